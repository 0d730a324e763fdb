/**
 * docs/reference/metrics.md lists every exported metric, and explains why etcd's other metrics are missing.
 */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { newCounters } from '../../../src/node-do/counters.ts';
import { createRouter } from '../../../src/router/app.ts';
import { readMetrics } from '../../support/prometheus.ts';
import { fakeMembers, success } from '../support/members.ts';
import { memberStatusOf } from '../support/metrics.ts';
import { etcdNames } from './etcd-names.ts';

const page = readFileSync('docs/reference/metrics.md', 'utf8');
const namePattern = /`((?:etcd|grpc|quorate|process|go|os|promhttp)_[a-z0-9_*]+)`/g;

async function exportedNames(): Promise<string[]> {
  const fake = fakeMembers(success);
  fake.onOtherRequest = (name) => Response.json(memberStatusOf(name, newCounters()));
  const app = createRouter();
  await app.request('/v3/kv/range', { method: 'POST', body: '{"key":"YQ=="}' }, fake.env);
  const response = await app.request('/metrics', {}, fake.env);
  return [...readMetrics(await response.text()).keys()];
}

function namesIn(title: string): string[] {
  const section = page.split(`\n## ${title}\n`)[1]?.split('\n## ')[0] ?? '';
  return [...section.matchAll(namePattern)].map(([, name = '']) => name);
}

const offered = [...namesIn('Members'), ...namesIn('Routers')];
const missing = namesIn('Unsupported etcd metrics');
const isMissing = (name: string) =>
  missing.some((pattern) => new RegExp(`^${pattern.replaceAll('*', '.*')}$`).test(name));

test('the exported and the documented metrics are the same', async () => {
  expect([...new Set(offered)].sort()).toEqual((await exportedNames()).sort());
});

test.each(etcdNames)("etcd's %s is either exported or documented as unsupported", (name) => {
  expect([offered.includes(name), isMissing(name)].filter(Boolean)).toHaveLength(1);
});
