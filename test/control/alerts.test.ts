/** The operator's webhook is told when a tenant begins to need somebody, and when that is over. */
import { createHmac } from 'node:crypto';
import { beforeEach, expect, test, vi } from 'vitest';
import type { TenantUsage } from '../../src/api/usage.ts';
import { runDueJobs } from '../../src/control/jobs/runner.ts';
import { reportUsage } from '../../src/control/usage/reports.ts';
import { beginIsolate } from '../support/isolate.ts';
import { asker, type Deployment, deployment } from './support.ts';

interface Told {
  readonly headers: Headers;
  readonly text: string;
  // biome-ignore lint/suspicious/noExplicitAny: as the webhook gets it.
  readonly body: any;
}

const secret = Buffer.from('a secret of some length').toString('base64');
const told: Told[] = [];
let status = 200;
let here: Deployment;
const ask = asker(() => here.fake.env);

/** Only this webhook can be reached. */
const webhook = {
  fetch: async (url: string, init: RequestInit) => {
    expect(url).toBe('https://pager.example/quorate');
    const text = String(init.body);
    told.push({ headers: new Headers(init.headers), text, body: JSON.parse(text) });
    return new Response(null, { status });
  },
};

const report = (more: Partial<TenantUsage> = {}) => {
  const members = [1, 2, 3];
  const usage = { id: 'acme', name: 'acme', atMs: 0, members, bytes: 1, revision: 7 };
  return reportUsage(here.fake.env, { ...usage, ...more });
};
const reasons = () => told.map(({ body }) => body.data.attention);

beforeEach(async () => {
  beginIsolate();
  told.length = 0;
  status = 200;
  here = deployment({
    ALERT_URL: 'https://pager.example/quorate',
    ALERT_SECRET: `whsec_${secret}`,
    ALERTS: webhook as unknown as Fetcher,
  });
  await ask('PUT', '/admin/tenants/acme', { size: 3 });
  return () => vi.useRealTimers();
});

test('a tenant that becomes full, and one that has room again', async () => {
  await report();
  await runDueJobs(here.fake.env);
  expect(told).toEqual([]);
  await report({ alarms: ['NOSPACE'], silent: [2] });
  await runDueJobs(here.fake.env);
  await report();
  await runDueJobs(here.fake.env);
  await runDueJobs(here.fake.env);
  expect(reasons()).toEqual([['full', 'silent-member'], []]);
  expect(told[0]?.body).toMatchObject({ type: 'tenant.attention', data: { name: 'acme' } });
});

test('each message is signed', async () => {
  await report({ alarms: ['CORRUPT'] });
  await runDueJobs(here.fake.env);
  const [{ headers, text } = { headers: new Headers(), text: '' }] = told;
  const signed = `${headers.get('webhook-id')}.${headers.get('webhook-timestamp')}.${text}`;
  const key = Buffer.from(secret, 'base64');
  const signature = createHmac('sha256', key).update(signed).digest('base64');
  expect(headers.get('webhook-signature')).toBe(`v1,${signature}`);
});

test('a message is repeated until the webhook takes it', async () => {
  vi.useFakeTimers({ toFake: ['Date'] });
  vi.spyOn(console, 'error').mockImplementation(() => {});
  status = 503;
  await report({ alarms: ['NOSPACE'] });
  await runDueJobs(here.fake.env);
  await runDueJobs(here.fake.env);
  expect(told.length).toBe(1);
  vi.setSystemTime(Date.now() + 61_000);
  status = 200;
  await runDueJobs(here.fake.env);
  vi.setSystemTime(Date.now() + 3_600_000);
  await runDueJobs(here.fake.env);
  expect(told.length).toBe(2);
  expect(new Set(told.map(({ headers }) => headers.get('webhook-id'))).size).toBe(1);
});

test('nothing is told of a tenant that was deleted meanwhile', async () => {
  await report({ alarms: ['NOSPACE'] });
  await ask('DELETE', '/admin/tenants/acme');
  await runDueJobs(here.fake.env);
  expect(told).toEqual([]);
});
