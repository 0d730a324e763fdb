// @module-tag long
/** Runs examples/homes in virtual time, with visitors on three continents. */
import { afterAll, beforeAll, expect, it } from 'vitest';
import { applications, Site } from '../../bench/app/applications.ts';
import type { Isolate, Origin } from '../../bench/app/cloud.ts';
import { homeNear, homeOfKey } from '../../examples/homes/homes.ts';

let site: Site;
const isolates: Partial<Record<Origin, Isolate>> = {};

beforeAll(async () => {
  site = await Site.deploy(applications.homes);
});
afterAll(() => site.close());

function start(origin: Origin, ip: string, method: string, session = '', path = '/') {
  isolates[origin] ??= site.newIsolate(origin);
  const headers = { 'cf-connecting-ip': ip, 'x-session': session };
  return isolates[origin](path, { method, headers }).then(async (response) => ({
    status: response.status,
    text: await response.text(),
  }));
}

const visit = (...request: Parameters<typeof start>) => site.world.settle(start(...request));

it.each([
  ['weur', /^eu\d\./],
  ['enam', /^na\d\./],
  ['apac', /^as\d\./],
] as const)('a session from %s lives nearby, and works from anywhere', async (origin, home) => {
  const { text: id } = await visit(origin, origin, 'POST');
  expect(id).toMatch(home);
  expect(await visit('apac', origin, 'GET', id)).toEqual({ status: 200, text: '{"cart":[]}' });
  expect(await visit('enam', origin, 'DELETE', id)).toMatchObject({ status: 200 });
  expect(await visit(origin, origin, 'GET', id)).toMatchObject({ status: 401 });
});

it('an ID that is malformed or names no listed home reaches no object', async () => {
  await site.operate('PUT', '/admin/tenants/private', {});
  await site.world.pass(3_600_000);
  const uuid = crypto.randomUUID();
  const unlisted = ['private', 'default', 'eu9', '_system', 'constructor', 'EU1', ''];
  const malformed = [
    '',
    'eu1',
    'eu1.',
    `eu1.${uuid}/x`,
    `x.eu1.${uuid}`,
    `eu1.${'a'.repeat(9_999)}`,
  ];
  const before = site.usage.objectRequests;
  for (const id of [...unlisted.map((name) => `${name}.${uuid}`), ...malformed])
    for (const method of ['GET', 'DELETE'])
      expect(await visit('weur', 'guesser', method, id), id).toMatchObject({ status: 401 });
  expect(site.usage.objectRequests).toBe(before);
});

it('a visitor cannot raise their limit by starting more sessions', async () => {
  const sent = Array.from({ length: 25 }, () => start('weur', 'eager', 'POST'));
  const responses = await site.world.settle(Promise.all(sent));
  expect(responses.filter(({ status }) => status === 200)).toHaveLength(20);
  expect(responses.filter(({ status }) => status === 429)).toHaveLength(5);
});

it('a hashed limit is exact across continents', async () => {
  const sent = (['weur', 'enam', 'apac'] as const).flatMap((origin) =>
    [1, 2, 3, 4].map((n) => start(origin, `${origin}${n}`, 'POST', '', '/coupons/SPRING')),
  );
  const responses = await site.world.settle(Promise.all(sent));
  expect(responses.filter(({ status }) => status === 200)).toHaveLength(5);
  expect(responses.filter(({ status }) => status === 409)).toHaveLength(7);
});

it('spreads sessions and keys over exactly the tenants of tenants.yaml', async () => {
  const keys = Array.from({ length: 100 }, (_, n) => String(n));
  const near = ['EU', 'NA', 'AS', 'constructor', undefined].flatMap((continent) =>
    keys.map((ip) => homeNear(continent, ip)),
  );
  expect(new Set(await Promise.all(near))).toEqual(new Set(site.tenants));
  expect(new Set(await Promise.all(keys.map(homeOfKey)))).toEqual(new Set(site.tenants));
});

it('creates no home for a visitor', async () => {
  const empty = await Site.deploy({ ...applications.homes, tenants: {} });
  const response = empty.newIsolate('weur')('/', { method: 'POST' });
  await expect(empty.world.settle(response)).rejects.toMatchObject({ code: 'tenant-not-found' });
  empty.close();
});
