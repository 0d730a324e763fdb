/** GET /admin/usage returns the usage that the members have counted, by tenant and day. */

import { beforeEach, expect, test } from 'vitest';
import type { CountedDay } from '../../src/common/reports/usage.ts';
import { dayMs } from '../../src/common/util/parse-time.ts';
import { reportUsage } from '../../src/control/usage/reports.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';

let fleet: ManualFleet;
const send: AdminClient = (...args) => fleet.client()(...args);
const today = Date.parse('2026-12-21') / dayMs;
const counted = (day: number, requests: number, instance = 'a'): CountedDay => ({
  day: today + day,
  life: instance,
  requests,
  rowsWritten: 4 * requests,
  awakeMs: 500 * requests,
});
const report = (name: string, ...days: CountedDay[]) =>
  fleet.run(
    reportUsage(fleet.fake.env, { id: name, name, bytes: 1_000 * (days[0]?.requests ?? 0), days }),
  );
const billed = async (query = '') => {
  const { items } = (await send('GET', `/admin/usage${query}`)).json;
  return items.map((item: Record<string, unknown>) => [
    item.day,
    item.name,
    item.requests,
    item.bytes,
  ]);
};

beforeEach(() => {
  beginIsolate();
  fleet = new ManualFleet({ MEMBERS: '1' });
  fleet.world.now = Date.parse('2026-12-21T12:00Z');
});

test("a repeated report counts once, and each instance adds to the day's usage", async () => {
  await send('PUT', '/admin/tenants/acme');
  for (const requests of [5, 7, 7, 6]) await report('acme', counted(0, requests));
  await report('acme', counted(0, 3, 'b'));
  const { items } = (await send('GET', '/admin/usage')).json;
  expect(items).toEqual([
    {
      day: '2026-12-21',
      name: 'acme',
      id: 'acme',
      requests: 10,
      rows_written: 40,
      awake_seconds: 5,
      bytes: 3_000,
    },
  ]);
});

test("idle days are billed for the previous day's storage, and no tenant is called", async () => {
  for (const name of ['acme', 'b']) await send('PUT', `/admin/tenants/${name}`);
  await report('acme', counted(-4, 2));
  await report('acme', counted(-2, 3));
  await report('b', counted(0, 1));
  const callsBefore = fleet.tenantCalls().length;
  expect(await billed('?from=2026-12-18&to=2026-12-24')).toEqual([
    ['2026-12-18', 'acme', 0, 2_000],
    ['2026-12-19', 'acme', 3, 3_000],
    ['2026-12-20', 'acme', 0, 3_000],
    ['2026-12-21', 'acme', 0, 3_000],
    ['2026-12-21', 'b', 1, 1_000],
  ]);
  expect(await billed('?id=b&from=2026/12/18&to=21+Dec+2026')).toEqual([
    ['2026-12-21', 'b', 1, 1_000],
  ]);
  expect(fleet.tenantCalls().length).toBe(callsBefore);
});

test('a tenant that wakes after more than 400 days is billed for its storage in between', async () => {
  await send('PUT', '/admin/tenants/acme');
  await report('acme', counted(-500, 2));
  await report('acme', counted(0, 3));
  expect(await billed('?from=2026-12-20&to=2026-12-21')).toEqual([
    ['2026-12-20', 'acme', 0, 2_000],
    ['2026-12-21', 'acme', 3, 3_000],
  ]);
});

test('a deleted tenant is billed until its data are wiped, and its days are kept', async () => {
  await send('PUT', '/admin/tenants/acme');
  await report('acme', counted(0, 2));
  await send('DELETE', '/admin/tenants/acme');
  await report('acme', counted(0, 4));
  await send('DELETE', '/admin/tenants/acme?purge=1&id=acme');
  await report('acme', counted(0, 9));
  fleet.world.now = Date.parse('2026-12-23T12:00Z');
  expect(await billed('?from=2026-12-20&to=2026-12-23')).toEqual([
    ['2026-12-21', 'acme', 4, 4_000],
  ]);
  fleet.world.now = Date.parse('2028-02-01');
  await fleet.runJobs();
  expect(fleet.registryKeys()).toEqual(['purged/acme/acme', 'retired/acme']);
});

test('a report from a purged tenant is not stored', async () => {
  await send('PUT', '/admin/tenants/acme');
  await send('DELETE', '/admin/tenants/acme?purge=1');
  await report('acme', counted(0, 2));
  expect(await billed()).toEqual([]);
});

test('Accept or `as` selects CSV, and names are escaped so that they are not formulas', async () => {
  // Only an implicit tenant can have such a name.
  await fleet.client({ ...fleet.fake.env, OPEN_TENANTS: 'true' })('PUT', '/t/-1/v1/kv/a', 1);
  for (const name of ['acme', '-1']) {
    await send('PUT', `/admin/tenants/${name}`, { adopt: name !== 'acme' });
    await report(name, counted(0, 2));
  }
  const lines = [
    'day,name,id,requests,rows_written,awake_seconds,bytes',
    "2026-12-21,'-1,'-1,2,8,1,2000",
    '2026-12-21,acme,acme,2,8,1,2000',
  ];
  const app = createRouter();
  const get = (path: string, accept: string) =>
    fleet.run(
      app.request(path, { headers: { authorization: 'Bearer secret', accept } }, fleet.fake.env),
    );
  for (const [path, accept] of [
    ['/admin/usage', 'text/csv'],
    ['/admin/usage?as=csv', '*/*'],
  ] as const) {
    const response = await get(path, accept);
    expect(response.headers.get('content-type')).toBe('text/csv; charset=utf-8');
    expect((await response.text()).split('\r\n')).toEqual([...lines, '']);
  }
  const asJson = await get('/admin/usage?as=json', 'text/csv');
  expect(asJson.headers.get('content-type')).toBe('application/json');
});

test('a page never splits a tenant, and 400 days are kept', { tags: 'long' }, async () => {
  const names = Array.from({ length: 27 }, (_, n) => `t-${String(n).padStart(2, '0')}`);
  for (const name of names) {
    await send('PUT', `/admin/tenants/${name}`);
    await report(name, counted(0, 1), counted(-399, 1), counted(-400, 1));
  }
  const path = '/admin/usage?from=2025-11-17&to=2026-12-21';
  const first = await send('GET', path);
  expect(first.json.items).toHaveLength(25 * 400);
  expect(first.headers.get('link')).toContain('cursor=t-24');
  const second = await send('GET', `${path}&cursor=${first.json.next_cursor}`);
  expect(second.json.items).toHaveLength(2 * 400);
  expect(second.json.next_cursor).toBe(null);
});

test.each([
  'from=2026-02-30',
  'from=21.12.2026',
  'from=2026-12-21T10:00Z',
  'from=2026-12-22&to=2026-12-21',
  'from=2020-01-01',
  'as=xml',
  'id=a/b',
])('the query %s is rejected', async (query) => {
  expect((await send('GET', `/admin/usage?${query}`)).status).toBe(400);
});
