/** docs/reference/metrics.md explains why each metric of etcd that Quorate does not export is missing. */
import { readFileSync } from 'node:fs';
import { expect, test } from 'vitest';
import { etcdNames } from './etcd-names.ts';

const page = readFileSync('docs/reference/metrics.md', 'utf8');
const namePattern = /`((?:etcd|grpc|quorate|process|go|os|promhttp)_[a-z0-9_*]+)`/g;

function namesIn(title: string): string[] {
  const section = page.split(`\n## ${title}\n`)[1]?.split('\n## ')[0] ?? '';
  return [...section.matchAll(namePattern)].map(([, name = '']) => name);
}

const offered = [...namesIn('Members'), ...namesIn('Routers')];
const missing = namesIn('Unsupported etcd metrics');
const isMissing = (name: string) =>
  missing.some((pattern) => new RegExp(`^${pattern.replaceAll('*', '.*')}$`).test(name));

test.each(etcdNames)("etcd's %s is either exported or documented as unsupported", (name) => {
  expect([offered.includes(name), isMissing(name)].filter(Boolean)).toHaveLength(1);
});
