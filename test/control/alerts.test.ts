/**
 * The operator's webhook is notified when a tenant starts to need attention, and when it recovers.
 */
import { createHmac } from 'node:crypto';
import { beforeEach, expect, test, vi } from 'vitest';
import { defaultTenant } from '../../src/common/protocol/member.ts';
import type { TenantUsage } from '../../src/common/reports/usage.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { commit } from '../../src/control/registry.ts';
import { alertsOf } from '../../src/control/rows/alerts.ts';
import { reportUsage, saveReport } from '../../src/control/usage/reports.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';

interface Delivery {
  readonly url: string;
  readonly headers: Headers;
  readonly text: string;
  // biome-ignore lint/suspicious/noExplicitAny: as the webhook gets it.
  readonly body: any;
}

const secret = Buffer.from('a secret of some length').toString('base64');
const deliveries: Delivery[] = [];
let status = 200;
let retryAfter = '';
let fleet: ManualFleet;
const send: AdminClient = (...args) => fleet.client()(...args);

const webhook = {
  fetch: async (url: string, init: RequestInit) => {
    const text = String(init.body);
    deliveries.push({ url, headers: new Headers(init.headers), text, body: JSON.parse(text) });
    return new Response(status < 300 ? null : 'no_service', {
      status,
      headers: { 'retry-after': retryAfter },
    });
  },
};

const report = (more: Partial<TenantUsage> = {}) => {
  const members = [1, 2, 3];
  const usage = { id: 'acme', name: 'acme', atMs: 0, members, bytes: 1, revision: 7 };
  return fleet.run(reportUsage(fleet.fake.env, { ...usage, ...more }));
};
const reasons = () => deliveries.map(({ body }) => body.data.attention);

beforeEach(async () => {
  beginIsolate();
  deliveries.length = 0;
  status = 200;
  retryAfter = '';
  vi.spyOn(console, 'error').mockImplementation(() => {});
  fleet = new ManualFleet({
    MEMBERS: '1',
    ALERT_URL: 'https://pager.example/quorate',
    ALERT_SECRET: `whsec_${secret}`,
    ALERTS: webhook as unknown as Fetcher,
  });
  await send('PUT', '/admin/tenants/acme', { size: 3 });
});

test('alerts when a tenant becomes full, and again when it has recovered', async () => {
  await report();
  await fleet.runJobs();
  expect(deliveries).toEqual([]);
  await report({ alarms: ['NOSPACE'], silent: [2] });
  await fleet.runJobs();
  await report();
  await fleet.runJobs();
  await fleet.runJobs();
  expect(reasons()).toEqual([['full', 'silent-member'], []]);
  expect(deliveries[0]?.body).toMatchObject({ type: 'tenant.attention', data: { name: 'acme' } });
});

test("neither a follower's nor a removed member's report overrides the leader's", async () => {
  await report({ index: 9, silent: [3] });
  await fleet.runJobs();
  await report({ index: 9, isFromFollower: true, silent: [] });
  await fleet.runJobs();
  await report({ index: 5, isFromFollower: true, members: [1, 2, 4], isLeaderless: true });
  await fleet.runJobs();
  expect(reasons()).toEqual([['silent-member']]);
});

test("a leader's recovery counts although a follower's report has overtaken it", async () => {
  await report({ index: 9, silent: [3] });
  await fleet.runJobs();
  await report({ index: 9, isFromFollower: true, atMs: 2, bytes: 2 });
  const context = { env: fleet.fake.env, deadline: startDeadline(5_000, steadyMs()) };
  const usage = { id: 'acme', name: 'acme', members: [1, 2, 3], bytes: 1, revision: 7 };
  await fleet.run(saveReport(context, { ...usage, index: 9, atMs: 1, silent: [] }, true));
  await fleet.runJobs();
  expect(reasons()).toEqual([['silent-member'], []]);
});

test('each message is signed', async () => {
  await report({ alarms: ['CORRUPT'] });
  await fleet.runJobs();
  const [{ headers, text } = { headers: new Headers(), text: '' }] = deliveries;
  const signed = `${headers.get('webhook-id')}.${headers.get('webhook-timestamp')}.${text}`;
  const key = Buffer.from(secret, 'base64');
  const signature = createHmac('sha256', key).update(signed).digest('base64');
  expect(headers.get('webhook-signature')).toBe(`v1,${signature}`);
});

test('a message is retried until the webhook accepts it', async () => {
  status = 503;
  await report({ alarms: ['NOSPACE'] });
  await fleet.runJobs();
  await fleet.runJobs();
  expect(deliveries.length).toBe(1);
  fleet.skip(61_000);
  status = 200;
  await fleet.runJobs();
  fleet.skip(3_600_000);
  await fleet.runJobs();
  expect(deliveries.length).toBe(2);
  expect(new Set(deliveries.map(({ headers }) => headers.get('webhook-id'))).size).toBe(1);
});

test('no alert is sent for a tenant that has been deleted in the meantime', async () => {
  await report({ alarms: ['NOSPACE'] });
  await send('DELETE', '/admin/tenants/acme');
  await fleet.runJobs();
  expect(deliveries).toEqual([]);
});

const hourMs = 3_600_000;
function runAfter(ms: number) {
  fleet.skip(ms);
  return fleet.runJobs();
}
async function alertWith(variables: object = {}) {
  Object.assign(fleet.fake, { env: { ...fleet.fake.env, ...variables } });
  await report({ alarms: ['NOSPACE'] });
  await runAfter(1);
  await runAfter(1);
}
const errors = async () =>
  (await send('GET', '/admin/jobs?failing=1')).json.items.map(
    ({ error }: { error: string }) => error,
  );
const store = (put: [string, string][]) =>
  fleet.run(
    commit(
      { env: fleet.fake.env, deadline: startDeadline(null, steadyMs()) },
      { unchanged: [], put, drop: [] },
    ),
  );

test('a message describes its event, and keeps its body when the tenant has recovered', async () => {
  status = 503;
  const timestamp = new Date().toISOString();
  await report({ alarms: ['NOSPACE'] });
  fleet.skip(5);
  await report({ bytes: 500 });
  await runAfter(5);
  await runAfter(5);
  status = 200;
  await report({ bytes: 900 });
  await runAfter(hourMs);
  const byId = Map.groupBy(deliveries, ({ headers }) => headers.get('webhook-id'));
  const pairs = [...byId.values()];
  expect(pairs.map((pair) => pair.length)).toEqual([2, 2]);
  for (const [first, second] of pairs) expect(second?.text).toBe(first?.text);
  const events = pairs.map(([first]) => [
    first?.body.timestamp === timestamp,
    first?.body.data.attention,
  ]);
  expect(events.sort()).toEqual([
    [false, []],
    [true, ['full']],
  ]);
});

test('a message has a User-Agent, and a sentence for chat services', async () => {
  await alertWith();
  expect(deliveries[0]?.url).toBe('https://pager.example/quorate');
  expect(deliveries[0]?.headers.get('user-agent')).toBe('Quorate');
  expect(deliveries[0]?.body.text).toContain('tenant acme needs attention: its storage quota');
  Object.assign(fleet.fake, { env: { ...fleet.fake.env, ALERT_FORMAT: 'text' } });
  await report();
  await runAfter(1);
  expect(deliveries[1]?.body).toEqual({
    text: expect.stringContaining('acme no longer needs attention'),
  });
});

test('credentials in the URL become basic auth', async () => {
  await alertWith({ ALERT_URL: 'https://ann:p%40ß:100%@pager.example/quorate\n' });
  expect(deliveries[0]?.url).toBe('https://pager.example/quorate');
  const credentials = Buffer.from('ann:p@ß:100%').toString('base64');
  expect(deliveries[0]?.headers.get('authorization')).toBe(`Basic ${credentials}`);
});

test.each([
  ['seconds', () => '7200'],
  ['a date', () => new Date(Date.now() + 2 * hourMs).toUTCString()],
])('Retry-After in %s postpones the next attempt', async (_, header) => {
  [status, retryAfter] = [429, header()];
  await alertWith();
  await runAfter(1.9 * hourMs);
  expect(deliveries.length).toBe(1);
  await runAfter(0.2 * hourMs);
  expect(deliveries.length).toBe(2);
});

test('after 410 Gone, nothing is sent for a day, or until the URL changes', {
  tags: 'long',
}, async () => {
  status = 410;
  await alertWith();
  await report();
  await runAfter(hourMs);
  expect(deliveries.length).toBe(1);
  expect(await errors()).toEqual(Array(2).fill(expect.stringContaining('410 Gone')));
  await alertWith({ ALERT_URL: 'https://pager.example/new' });
  expect(deliveries.length).toBe(2);
  await runAfter(24 * hourMs);
  await report();
  await runAfter(1);
  expect(deliveries.length).toBe(3);
});

test("attempts end after three days, and the receiver's reason is listed", async () => {
  status = 404;
  await alertWith();
  await runAfter(72 * hourMs);
  await runAfter(2 * hourMs);
  expect(deliveries.length).toBe(2);
  expect(await errors()).toEqual([expect.stringMatching(/three days.*404: no_service/)]);
});

test.each([
  [{ ALERT_SECRET: 'not base64!' }, 'ALERT_SECRET is invalid'],
  [{ ALERT_URL: 'pager.example/secret' }, 'ALERT_URL is not a valid URL'],
  [{ ALERTS: { fetch: (url: string) => Promise.reject(`cannot load ${url}`) } }, 'pager.example'],
])('an error names its cause, but not the path of the URL: %j', async (variables, cause) => {
  await alertWith(variables);
  const [error] = await errors();
  expect(error).toContain(cause);
  expect(error).not.toMatch(/\/(quorate|secret)/);
});

test('an alert that version 0.1.0 has stored is delivered', async () => {
  const stored = JSON.stringify({ name: 'acme', message: 'msg_1', pauseMs: 60_000 });
  await store([[`due/${Date.now()}/alert/acme`, stored]]);
  await runAfter(1);
  expect(deliveries.map(({ headers }) => headers.get('webhook-id'))).toEqual(['msg_1']);
});

test('the default tenant has no record, but gets alerts', async () => {
  const tenant = { id: defaultTenant, name: defaultTenant };
  await store(alertsOf(fleet.fake.env, { tenant }, [], ['unsaved']));
  await runAfter(1);
  expect(deliveries[0]?.body.data).toEqual({ ...tenant, attention: ['unsaved'] });
});

test('an expiring token is reported until it has been unused for three days', async () => {
  const token = { id: 'a1', name: '<!channel>', expiresMs: Date.now() + 240 * hourMs };
  await report({ expiringTokens: [{ ...token, usedMs: Date.now() }] });
  await runAfter(71 * hourMs);
  expect(deliveries[0]?.body.text).toMatch(/about to expire: a1 on 20[\d-]+ \(/);
  // A leader that has restarted no longer knows about the token.
  await report({ bytes: 500 });
  const attention = async () => (await send('GET', '/admin/tenants/acme')).json.attention;
  expect(await attention()).toEqual(['token-expiring']);
  await runAfter(2 * hourMs);
  expect(await attention()).toBeUndefined();
  await report({ bytes: 500 });
  await runAfter(1);
  expect(reasons()).toEqual([['token-expiring'], []]);
});
