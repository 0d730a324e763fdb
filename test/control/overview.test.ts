/**
 * GET /admin/tenants for operators: which tenants need attention, which are the largest, and the
 * totals.
 */

import { beforeEach, expect, test } from 'vitest';
import type { TenantUsage } from '../../src/common/reports/usage.ts';
import { reportUsage } from '../../src/control/usage/reports.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { readMetrics, sampleValue } from '../support/prometheus.ts';
import { createRouter } from '../support/router.ts';

let fleet: ManualFleet;
const send: AdminClient = (...args) => fleet.client()(...args);

/** Creates a tenant and reports this usage as its leader would. */
async function create(name: string, bytes: number, more: Partial<TenantUsage> = {}, body = {}) {
  const spec = { regions: ['weur', 'eeur', 'enam'], ...body };
  expect((await send('PUT', `/admin/tenants/${name}`, spec)).status).toBe(201);
  const usual = { members: [1, 2, 3], quotaBytes: 1_000, alarms: [], silent: [], revision: 7 };
  await fleet.run(
    reportUsage(fleet.fake.env, { id: name, name, atMs: 0, bytes, regions: {}, ...usual, ...more }),
  );
}

async function list(query: string) {
  const { json } = await send('GET', `/admin/tenants?${query}`);
  const names = json.items?.map(({ name }: { name: string }) => name);
  return { ...json, names };
}

beforeEach(() => {
  beginIsolate();
  fleet = new ManualFleet();
});

test('lists why each tenant needs attention, and wakes none', { tags: 'long' }, async () => {
  await create('fine', 500);
  await create('reclaims', 1_000, { neededBytes: 400 });
  await create('full', 950, { alarms: ['NOSPACE'] });
  await create('nearly', 900);
  await create('over', 1_000);
  await create('silent', 1, { silent: [3] });
  await create('small', 1, { members: [1, 2] });
  await create('lost', 1, { isLeaderless: true });
  await create('eager', 1, { isLimited: true });
  await create('wrong', 1, { alarms: ['CORRUPT'] });
  await send('PUT', '/admin/tenants/unknown');
  const callsBefore = fleet.tenantCalls().length;
  const { items, totals } = await list('attention=1');
  const reasons = items.map(({ name, attention }: Record<string, unknown>) => [name, attention]);
  expect(Object.fromEntries(reasons)).toEqual({
    eager: ['limited'],
    full: ['full'],
    lost: ['no-leader'],
    nearly: ['nearly-full'],
    over: ['full'],
    silent: ['silent-member'],
    small: ['members'],
    wrong: ['corrupt'],
  });
  expect(totals).toEqual({ tenants: 11, bytes: 4_355, attention: 8, complete: true });
  expect((await send('GET', '/admin/tenants/nearly')).json.attention).toEqual(['nearly-full']);
  expect(fleet.tenantCalls().length).toBe(callsBefore);
});

test('the metrics count the tenants that need attention, and wake none', async () => {
  await create('full', 950, { alarms: ['NOSPACE'] });
  await create('over', 1_000, { silent: [3] });
  const scrape = async () => {
    const headers = { authorization: 'Bearer secret' };
    const response = await fleet.run(
      createRouter().request('/metrics?place=tenants', { headers }, fleet.fake.env),
    );
    const read = readMetrics(await response.text());
    const of = (reason: string) => sampleValue(read, 'quorate_tenants_unwell', { reason });
    return [of('full'), of('silent-member'), of('corrupt')];
  };
  const callsBefore = fleet.tenantCalls().length;
  expect(await scrape()).toEqual([2, 1, 0]);
  const { length } = fleet.fake.sent;
  expect(await scrape()).toEqual([2, 1, 0]);
  expect([fleet.tenantCalls().length, fleet.fake.sent.length]).toEqual([callsBefore, length]);
});

test('a step that is not done after a minute needs attention', async () => {
  await create('acme', 1);
  const { onOtherRequest: other, script } = fleet.fake;
  fleet.fake.onOtherRequest = (name, url, body) =>
    name.startsWith('_system') ? other(name, url, body) : new Response(null, { status: 500 });
  fleet.fake.script = (sent) => {
    if (sent.tenant === 'acme') throw new Error('gone');
    return script(sent);
  };
  const patch = send('PATCH', '/admin/tenants/acme?timeout=100ms', { quota_bytes: 2_000_000 });
  expect((await patch).status).toBe(202);
  expect((await list('attention=1')).names).toEqual([]);
  fleet.skip(61_000);
  expect((await list('attention=1')).items).toMatchObject([{ attention: ['unfinished'] }]);
});

test('lists the largest tenants first, in pages, with totals for the filtered set', {
  tags: 'long',
}, async () => {
  for (const [name, bytes] of Object.entries({ a: 5, b: 700, c: 5, d: 60, e: 0 }))
    await create(name, bytes, {}, { labels: name === 'e' ? {} : { plan: 'gold' } });
  const pages: string[][] = [];
  let cursor = '';
  do {
    const { names, next_cursor, totals } = await list(`sort=bytes&label=plan&limit=2${cursor}`);
    expect(totals).toEqual({ tenants: 4, bytes: 770, attention: 0, complete: true });
    pages.push(names);
    cursor = next_cursor === null ? '' : `&cursor=${next_cursor}`;
  } while (cursor !== '');
  expect(pages).toEqual([
    ['b', 'd'],
    ['a', 'c'],
  ]);
  expect((await list('limit=2')).totals).toBeUndefined();
});

test('a cursor from another sort order is rejected', async () => {
  for (const query of ['cursor=5.a', 'sort=bytes&cursor=a', 'attention=1&cursor=5.a'])
    expect(await list(query)).toMatchObject({ code: 'bad-request' });
});

test('deleted tenants count with the size that they had', async () => {
  await create('acme', 500);
  await send('DELETE', '/admin/tenants/acme');
  expect(await list('state=deleted&sort=bytes')).toMatchObject({
    items: [{ id: 'acme', usage: { bytes: 500 } }],
    totals: { tenants: 1, bytes: 500 },
  });
});

test.each(['default', '_system'])('an expiring token of %s is listed too', async (name) => {
  await create('fine', 1);
  expect((await list('attention=1')).built_in).toBeUndefined();
  const token = { id: 'a1', name: 'ci', expiresMs: Date.now() + 86_400_000, usedMs: Date.now() };
  const usage = { id: name, name, atMs: 0, members: [1], bytes: 1, revision: 7 };
  await fleet.run(reportUsage(fleet.fake.env, { ...usage, expiringTokens: [token] }));
  const built_in = [{ name, attention: ['token-expiring'], expiring_tokens: [{ name: 'ci' }] }];
  expect(await list('attention=1')).toMatchObject({ items: [], built_in });
  expect(await list('')).toMatchObject({ names: ['fine'], built_in });
  expect((await list('label=plan')).built_in).toBeUndefined();
});

test('lists the nodes and whether they respond, and wakes no tenant', async () => {
  expect((await send('GET', '/admin/nodes')).json).toEqual({ nodes: [] });
  const nodes = ['a', 'b', 'c', ''].map((name, at) => ({
    number: at + 1,
    name,
    url: `http://n${at}`,
  }));
  const cluster = {
    NODE: '1',
    NODES: JSON.stringify({ version: 1, next: 5, ring: [], nodes }),
    NODE_2: { fetch: async () => new Response(null, { status: 204 }) },
    NODE_3: { fetch: () => Promise.reject(new Error('refused')) },
  };
  const { json } = await fleet.client({ ...fleet.fake.env, ...cluster })('GET', '/admin/nodes');
  const states = json.nodes.map(({ state }: { state: string }) => state);
  expect(states).toEqual(['reachable', 'reachable', 'unreachable', 'expected']);
  expect(fleet.tenantCalls()).toEqual([]);
});
