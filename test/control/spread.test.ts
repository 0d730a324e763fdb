/** Where members are created on Cloudflare, and how a group that depends on one region is reported. */
import { afterEach, describe, expect, test, vi } from 'vitest';
import { hintsOfSlot } from '../../src/common/placement/spread.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { regionRisk } from '../../src/group/region-risk.ts';
import { Acme, europe, minuteMs, pacific } from '../sim/fleet-members.ts';
import { restoreClock } from '../support/real-clock.ts';

afterEach(() => {
  restoreClock();
  vi.restoreAllMocks();
});

const id = 'acme' as TenantId;
const inUs = `_us_${'0'.repeat(32)}` as TenantId;

test.each([
  ['', id, 'weur eeur enam weur eeur enam'],
  ['1=mars,=', id, 'weur eeur enam weur eeur enam'],
  ['1=oc,2=apac,3=enam,6=weur', id, 'oc apac enam oc apac weur'],
  ['1=apac-ne', id, 'apac-ne oc wnam apac-ne oc wnam'],
  ['1=sam,2=weur', id, 'sam weur wnam sam weur wnam'],
  ['4=oc', id, 'oc apac wnam oc apac wnam'],
  ['1=oc,2=oc,3=oc', id, 'oc oc oc oc oc oc'],
  ['1=weur,2=eeur,3=enam', inUs, 'wnam enam enam wnam enam enam'],
])('the hints "%s" give every slot of %s a region', (list, tenant, expected) => {
  const hints = [1, 2, 3, 4, 5, 6].map((slot) => hintsOfSlot(list, tenant, slot).hint);
  expect(hints.join(' ')).toBe(expected);
});

test.each([
  [europe, undefined, undefined],
  [[...europe, 'oc', null], undefined, undefined],
  [['weur', 'eeur', undefined], undefined, undefined],
  [[null], 'one-member', undefined],
  [['oc', 'oc', 'oc'], 'one-region', undefined],
  [['enam', 'sam', 'weur'], 'shared-region', 'enam,weur,wnam'],
  [['apac-se', 'apac', 'oc'], 'shared-region', 'apac-se,oc,wnam'],
  [[...europe, 'weur'], 'shared-region', 'weur,eeur,enam --size 5'],
  [[...pacific, null, null], 'unknown-region', 'apac,oc,wnam'],
])('voters in %j have the risk %s', (regions, reason, flags) => {
  const risk = regionRisk(id, 'acme', regions);
  const command = flags && `quorate tenants update acme --regions ${flags}`;
  expect([risk?.reason, risk?.command]).toEqual([reason, command]);
});

test('a jurisdiction needs no attention, and an implicit tenant is adopted before it moves', () => {
  const regions = ['enam', 'wnam', 'enam'];
  expect(regionRisk(inUs, 'acme', regions)).toEqual({
    reason: 'jurisdiction',
    detail: expect.any(String),
  });
  expect(regionRisk(id, '', regions)?.command).toMatch(/^quorate tenants create acme --adopt && /);
});

describe('on Cloudflare', { tags: 'long' }, () => {
  /** `unhinted` are the slots that an earlier version has created without a hint. */
  async function create(spec: object, unhinted: number[] = [], vars = {}) {
    const acme = new Acme(vars);
    Object.assign(acme.group, { hasRegions: true, unhinted });
    expect((await acme.request('PUT', '/admin/tenants/acme', spec))?.status).toBe(201);
    acme.group.unhinted = [];
    await acme.write();
    await acme.pass(5_000);
    return acme;
  }
  async function change(acme: Acme, patch: object) {
    await acme.patch(patch);
    await acme.pass(2 * minuteMs);
  }
  const regionsOf = ({ holders, group }: Acme) => holders.map((slot) => group.createdIn.get(slot));
  const riskOf = async (acme: Acme) =>
    (await acme.request('GET', '/t/acme/v1/status'))?.json.region_risk;

  test.each([
    [1, [], [1, 2, 3, 4, 5]],
    [3, [4, 5], [1, 2, 3, 761, 781]],
    [1, [2, 3], [1, 4, 5, 721, 781]],
  ])(
    '%i members with the unhinted slots %j grow into %j, and shrink again',
    async (size, unhinted, voters) => {
      const acme = await create({ size }, unhinted);
      await change(acme, { size: 5 });
      await acme.expectSettled(voters, []);
      expect(await riskOf(acme)).toBeUndefined();
      await change(acme, { size: 3 });
      expect(regionsOf(acme).sort()).toEqual(europe.toSorted());
      expect(await acme.record()).toMatchObject({ regions: [], member_regions: regionsOf(acme) });
    },
  );

  test.each(['size', 'members'])(
    'a tenant that shrinks to one member by its %s regrows into its regions',
    async (way) => {
      const acme = await create({ size: 3, regions: pacific });
      if (way === 'size') await acme.patch({ size: 1 });
      else await acme.request('PUT', '/t/acme/v1/members', { voters: [1], learners: [] });
      await acme.pass(2 * minuteMs);
      await acme.expectSettled([1], ['apac']);
      await change(acme, { size: 3 });
      await acme.expectSettled([1, 2, 3], pacific);
      for (const patch of [{ size: 1 }, { regions: ['apac'] }, { size: 3 }])
        await change(acme, patch);
      expect(regionsOf(acme)).toEqual(['apac', 'apac', 'apac']);
    },
  );

  test('a tenant without regions regrows into those of the deployment', async () => {
    const acme = await create({ size: 3 }, [], { LOCATION_HINTS: '1=oc,2=weur,3=enam' });
    for (const size of [1, 3]) await change(acme, { size });
    expect(regionsOf(acme)).toEqual(['oc', 'weur', 'enam']);
  });

  test('a tenant that has been idle since version 0.3.0 needs attention, and is woken only for that', async () => {
    const acme = await create({ size: 3 }, [2, 3]);
    await acme.rewrite('usage/acme', ({ regions: _, ...report }) => report);
    await acme.pass(minuteMs);
    const list = async () => (await acme.request('GET', '/admin/tenants?attention=1'))?.json;
    acme.down.add(3);
    expect(await list()).toMatchObject({ items: [], unchecked: 1 });
    acme.down.clear();
    expect((await list()).items).toMatchObject([{ attention: ['region-risk'] }]);
    acme.group.refuse = vi.fn(() => false);
    expect((await list()).unchecked).toBeUndefined();
    expect(acme.group.refuse).not.toHaveBeenCalled();
  });

  test('a group grows evenly while a voter is down', async () => {
    const acme = await create({ size: 3 });
    acme.down.add(3);
    await acme.patch({ size: 5 });
    acme.down.clear();
    await acme.pass(2 * minuteMs);
    expect(regionsOf(acme)).toEqual([...europe, 'weur', 'eeur']);
  });

  test('a group that was put into one region grows there, and needs no attention', async () => {
    const acme = await create({ size: 1 }, [], { LOCATION_HINTS: '1=oc,2=oc,3=oc' });
    await change(acme, { size: 3 });
    await acme.expectSettled([1, 2, 3], []);
    expect((await riskOf(acme)).reason).toBe('one-region');
  });

  test('old slots that are added by hand are reported until the tenant has moved', async () => {
    const acme = await create({ size: 3 }, [4, 5]);
    await acme.request('PUT', '/t/acme/v1/members', { voters: [1, 2, 3], learners: [4, 5] });
    await acme.pass(5_000);
    await acme.request('PUT', '/t/acme/v1/members', { voters: [1, 2, 3, 4, 5], learners: [] });
    await acme.pass(5_000);
    const region_risk = {
      reason: 'unknown-region',
      command: `quorate tenants update acme --regions ${europe}`,
    };
    expect(await riskOf(acme)).toMatchObject(region_risk);
    expect(await acme.record()).toMatchObject({ attention: ['region-risk'], region_risk });
    expect((await acme.request('GET', '/t/acme/v1/overview'))?.json.problems).toMatchObject([
      { reason: 'region-risk' },
    ]);
    await change(acme, { regions: europe });
    await acme.expectSettled([1, 2, 3, 761, 781], europe);
    expect(await riskOf(acme)).toBeUndefined();
  });

  test("a learner that is added by hand stays in the tenant's regions", async () => {
    const acme = await create({ size: 1, regions: ['oc'] });
    await acme.request('PUT', '/t/acme/v1/members', { voters: [1], learners: [9] });
    expect(acme.group.createdIn.get(9)).toBe('oc');
  });

  test.each([
    [{ size: 5 }, 2, [1, 3, 4, 5, 721]],
    [{ regions: pacific }, 701, [702, 801, 861]],
  ])(
    'after %j, only the lost member %i is replaced, and the voters stay spread',
    async (patch, lost, voters) => {
      const acme = await create({ size: 3 }, [], { REPLACE_AFTER: '1m' });
      await change(acme, patch);
      acme.down.add(lost);
      await acme.write();
      await acme.pass(15 * minuteMs);
      expect(acme.holders).toEqual(voters);
    },
  );

  test('default and the registry are reported without a record', async () => {
    const acme = new Acme({ MEMBERS: '3' });
    for (const name of ['default', '_system'])
      Object.assign(acme.fleet.group(name), { hasRegions: true, unhinted: [2, 3] });
    await acme.request('PUT', '/v1/kv/a', 1);
    await acme.request('PUT', '/admin/tenants/acme', { size: 1 });
    await acme.pass(1_000);
    expect(
      (await acme.request('GET', '/admin/tenants?attention=1&include=default'))?.json.built_in,
    ).toMatchObject(
      ['tenants update default', 'registry move'].map((command) => ({
        attention: ['region-risk'],
        region_risk: { command: `quorate ${command} --regions ${europe}` },
      })),
    );
  });
});
