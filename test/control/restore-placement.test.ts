// @module-tag nightly
/** Where stores return, in the benchmark's emulation of Cloudflare. The operator is in Europe. */
import { expect, test } from 'vitest';
import { bundleFile } from '../../bench/app/bundle.ts';
import { Stores } from '../../bench/app/stores.ts';
import { regionOfSlot } from '../../src/common/placement/location-hints.ts';
import type { Tenant } from '../../src/common/protocol/responses/tenant.ts';
import { configOf } from '../../src/common/settings/config.ts';
import { envAtReportedHome } from '../../src/control/tenants/home.ts';
import { routing } from '../support/routing.ts';
import { captureLog } from './recovery.ts';

captureLog();
const bundle = await bundleFile('src/index.ts');
const asia = 'apac oc wnam';

async function placeOf(site: Stores, name: string) {
  await site.world.pass(60_000);
  const { id, members = [], regions } = await site.must<Tenant>('GET', `/admin/tenants/${name}`);
  expect(regions).toEqual([]);
  return members.map((slot) => site.regionOf(id, slot)).join(' ');
}

test.each([
  [{}, [1, 2, 3], { 1: 'weur', 2: 'eeur', 3: 'weur' }, '1=weur,2=eeur,3=weur'],
  [{}, [2, 3, 801], { 1: 'apac', 2: 'oc', 3: 'wnam' }, '1=apac,2=oc,3=wnam'],
  [{}, [2, 3, 4], { 1: 'weur', 2: 'oc', 3: 'wnam', 4: 'apac' }, '1=oc,2=wnam,3=apac'],
  [{}, [1, 2, 3], { 1: null }, ''],
  [{ LOCATION_HINTS: '1=enam' }, [1], { 1: 'apac' }, '1=enam'],
  [{ SERVING_SINCE: '1' }, [1], { 1: 'apac' }, ''],
])('with %j, the voters %j in %j get the hints "%s"', (env, voters, regions, hints) => {
  const usage = { members: [...voters, 717], learners: [717], regions };
  expect(
    configOf(envAtReportedHome({ ...env, routing } as never, usage as never)).locationHints,
  ).toBe(hints);
});

test('stores keep their places through a dry run, a replacement and two recoveries', async () => {
  let site = new Stores(bundle, 'uncounted');
  await site.populate(0);
  for (const [name, size] of Object.entries({ near: 3, written: 3, single: 1, deleted: 1 }))
    await site.world.settle(site.signUp(name, 'apac', { size }));
  await site.world.pass(60_000);
  await site.must('DELETE', '/admin/tenants/deleted');
  for (const isFirst of [true, false]) {
    await site.backUp();
    const { deployment } = await site.must<{ deployment: string }>('GET', '/admin/backups/status');
    site = site.lose();
    if (isFirst) await site.must('POST', '/admin/restore', { dry_run: true });
    if (isFirst) await site.world.settle(site.signUp('written', 'weur'));
    await site.recover({ deployment, replace: true });
    expect([await placeOf(site, 'near'), await placeOf(site, 'written')]).toEqual([asia, asia]);
    expect([site.regionOf('single', 1), site.regionOf('deleted', 1)]).toEqual(['apac', 'apac']);
  }
  site.close();
});

test('a restore in place and an emptying keep the place, unless a read chose it', async () => {
  const site = new Stores(bundle, 'uncounted', { OPEN_TENANTS: 'true' });
  await site.populate(0);
  await site.world.settle(site.signUp('acme', 'apac'));
  await site.backUp();
  const [backup] = site.bucket.names('acme');
  await site.must('POST', '/admin/tenants/acme/restore', { backup, replace: true });
  expect(await placeOf(site, 'acme')).toBe(asia);
  await site.must('POST', '/admin/tenants/acme/replace', {});
  expect(await placeOf(site, 'acme')).toBe(asia);

  await site.must('GET', '/t/unused/v1/kv?prefix=a', undefined, 'apac');
  await site.must('POST', '/admin/tenants/unused/restore', { backup });
  expect(await placeOf(site, 'unused')).toBe('weur eeur enam');

  await site.backUp();
  const next = site.lose();
  await next.recover();
  expect(await placeOf(next, 'acme')).toBe(asia);
  next.close();
});

test('a store whose region is down returns near the registry', async () => {
  const lost = new Stores(bundle, 'uncounted', { MEMBERS: '1' });
  await lost.populate(3);
  await lost.backUp();
  const site = lost.lose();
  site.hangs = (name) => regionOfSlot(Number(name.split('/')[1])) === 'apac';
  await site.recover();
  expect(['c1', 'c2'].map((name) => site.regionOf(name, 1))).toEqual(['enam', 'weur']);
  site.close();
});
