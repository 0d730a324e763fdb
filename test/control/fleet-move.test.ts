// @module-tag nightly
/** Moves between regions, the leader's region and automatic replacement, in virtual time. */
import { afterEach, describe, expect, test, vi } from 'vitest';
import type { TenantUsage } from '../../src/common/reports/usage.ts';
import { usageEveryMs } from '../../src/common/reports/usage.ts';
import { dateMs } from '../../src/common/runtime/clock.ts';
import { replaceMembers } from '../../src/control/members/loop.ts';
import { commit, readRow } from '../../src/control/registry.ts';
import { reportUsage } from '../../src/control/usage/reports.ts';
import type { JsonResponse } from '../sim/fleet.ts';
import { Acme, europe, minuteMs, pacific } from '../sim/fleet-members.ts';
import { beginIsolate } from '../support/isolate.ts';
import { restoreClock } from '../support/real-clock.ts';

afterEach(() => {
  restoreClock();
  vi.restoreAllMocks();
});

const inPacific = [701, 801, 861];

/** Starts a move to the Pacific that stays in its copying phase until `drop` is reset. */
async function stuckMove(vars = {}): Promise<Acme> {
  const acme = await Acme.create({ regions: europe }, vars);
  acme.group.drop = ({ to, path }) => to === 861 && path === 'peer';
  await acme.patch({ regions: pacific });
  await acme.pass(3_000);
  return acme;
}

describe('a move', () => {
  test('fails none of many concurrent writes', async () => {
    const acme = await Acme.create();
    const { fleet } = acme;
    fleet.latencyMs = () => 1 + 20 * fleet.world.random();
    await acme.patch({ regions: pacific });
    const writes: Promise<JsonResponse | null>[] = [];
    while (fleet.registryKeys('due/').length > 0) {
      writes.push(fleet.request('PUT', `/t/acme/v1/kv/load-${writes.length}`, 1));
      await acme.pass(20);
    }
    const responses = await fleet.world.settle(Promise.all(writes));
    expect(responses.filter((response) => response?.status !== 201)).toEqual([]);
    await acme.expectSettled(inPacific, pacific, 801);
  });

  test('keeps copying while a new member lacks entries, however few they are', async () => {
    const acme = await stuckMove();
    acme.group.drop = ({ to, path }) => (to === 801 || to === 861) && path === 'peer';
    for (let count = 0; count < 3; count += 1) expect(await acme.write()).toBe(true);
    acme.group.drop = ({ to, path }) => to === 801 && path === 'peer';
    await acme.pass(20_000);
    expect(acme.group.status(801).lastIndex).toBeGreaterThan(0);
    expect((await acme.record()).move?.phase).toBe('copying');
    acme.group.drop = () => false;
    await acme.write();
    await acme.pass(minuteMs);
    await acme.expectSettled(inPacific, pacific, 801);
  });

  test('leaves forwarding records that a new isolate can follow after ten moves', {
    tags: 'long',
  }, async () => {
    const acme = await Acme.create();
    const stops = [
      pacific,
      ['apac-ne', 'apac-se', 'me'],
      ['enam', 'enam', 'enam'],
      ['afr', 'sam', 'sam'],
    ];
    for (let move = 0; move < 10; move += 1) {
      const regions = stops[move % stops.length];
      const started = await acme.patch({ regions });
      expect([started?.status, started?.json.move.to]).toEqual([202, regions]);
      await acme.pass(5_000);
      expect((await acme.record()).move).toBeUndefined();
      beginIsolate();
      expect(await acme.write()).toBe(true);
    }
    await acme.pass(5 * minuteMs);
    // The slots of the second move are in use for the third time.
    await acme.expectSettled([821, 841, 901], stops[1] as string[], 821);
    expect((await acme.record()).revision).toBe(11);

    const { groupId } = acme.newest;
    for (const slot of [1, 2, 3, 4]) acme.group.wipe(slot);
    beginIsolate();
    expect((await acme.request('GET', '/t/acme/v1/kv/key-0'))?.status).toBe(200);
    expect([acme.holders, acme.newest.groupId]).toEqual([[821, 841, 901], groupId]);

    expect((await acme.request('DELETE', '/admin/tenants/acme?purge=1'))?.status).toBe(204);
    expect(acme.holders).toEqual([]);
    const ping = { case: 'ping', value: {} } as never;
    for (const slot of acme.group.slots) {
      const { outcome } = await acme.fleet.world.settle(acme.group.request(slot, ping));
      expect([slot, outcome.value]).toMatchObject([slot, { error: 'TenantDeleted' }]);
    }
  });

  test('keeps the members that are in a wanted region, and changes the size with them', async () => {
    const acme = await Acme.create();
    await acme.patch({ regions: ['eeur', 'weur', 'enam'] });
    await acme.pass(minuteMs);
    await acme.expectSettled([1, 2, 3], ['eeur', 'weur', 'enam'], 2);
    await acme.patch({ size: 1, regions: ['oc'] });
    await acme.pass(minuteMs);
    await acme.expectSettled([861], ['oc'], 861);
    expect((await acme.patch({ size: 3 }))?.status).toBe(200);
    await acme.expectSettled([861, 862, 863], ['oc'], 861);
    expect((await acme.patch({ regions: ['oc'] }))?.status).toBe(200);
  });

  test('rejects more regions than members, and unknown regions', async () => {
    const acme = await Acme.create({ size: 1 });
    for (const body of [{ regions: pacific }, { regions: ['moon'] }, { jurisdiction: 'eu' }])
      expect((await acme.patch(body))?.status).toBe(400);
    expect((await acme.request('PUT', '/t/acme/v1/members', { voters: [] }))?.status).toBe(400);
    expect((await acme.record()).revision).toBe(1);
  });

  test('reports its progress, accepts a third set of regions, and allows other changes', async () => {
    const acme = await stuckMove();
    const record = await acme.record();
    expect(record.attention).toBeUndefined();
    expect(record.members).toEqual([1, 2, 3, ...inPacific]);
    expect(record.move).toMatchObject({
      reason: 'regions',
      phase: 'copying',
      from: europe,
      to: pacific,
      joining: inPacific,
      leaving: [1, 2, 3],
    });
    const clone = await acme.request('POST', '/admin/tenants/acme/clone', { as: 'copy' });
    expect([clone?.status, clone?.json.regions, clone?.json.move]).toEqual([
      201,
      pacific,
      undefined,
    ]);
    expect((await acme.patch({ state: 'suspended' }))?.status).toBe(200);
    expect(await acme.write()).toBe(false);
    const third = ['apac', 'weur', 'wnam'];
    expect((await acme.patch({ regions: third }))?.json.move).toMatchObject({
      from: europe,
      to: third,
    });
    await acme.pass(5 * minuteMs);
    await acme.patch({ state: 'active' });
    await acme.expectSettled([1, 701, 801], third, 801);
  });

  test('abandons a new member that never responds, and uses another slot in its region', async () => {
    const acme = await stuckMove();
    await acme.pass(15 * minuteMs);
    await acme.expectSettled([701, 801, 862], pacific, 801);
  });

  test('of a tenant without regions is cancelled by removing them again', async () => {
    const acme = await Acme.create({});
    await acme.patch({ regions: pacific });
    await acme.until(() => acme.newest.voters.includes(801) && acme.newest.learners.includes(2));
    await acme.patch({ regions: null });
    await acme.pass(5 * minuteMs);
    await acme.expectSettled([1, 2, 3], []);
  });

  test.each([[europe], [[]]])(
    'is cancelled to %j while an old member that was demoted has to catch up',
    async (regions) => {
      const acme = await Acme.create(regions.length > 0 ? { regions } : {});
      await acme.patch({ regions: pacific });
      await acme.until(() => acme.newest.voters.includes(801) && acme.newest.learners.includes(2));
      acme.group.drop = ({ to, path }) => to === 2 && path === 'peer';
      await acme.patch({ regions });
      await acme.pass(20_000);
      acme.group.drop = () => false;
      await acme.write();
      await acme.pass(5 * minuteMs);
      await acme.expectSettled([1, 2, 3], regions);
    },
  );

  test('cannot be revived by a request that arrives after its cancellation', async () => {
    const acme = await Acme.create();
    const [stale, view] = [await acme.record(), acme.group.status(1)];
    await acme.patch({ state: 'suspended' });
    const late = (tenant: typeof stale, leader: typeof view) =>
      acme.fleet.world.settle(replaceMembers(acme.context, tenant, leader, [1, 2, 3], inPacific));
    await expect(late(stale, view)).rejects.toThrow('acme');
    await expect(late(await acme.record(), { ...view, learners: [4] })).rejects.toThrow('acme');
    expect(acme.newest.learners).toEqual([]);
    await late(await acme.record(), view);
    expect(acme.newest.learners).toEqual(inPacific);
  });

  test('is not undone in the record by a late report, or by a member that missed its removal', async () => {
    const acme = await Acme.create();
    const old = { id: 'acme', name: 'acme', members: [1, 2, 3], bytes: 1, revision: 2, index: 3 };
    const report = (usage: TenantUsage) =>
      acme.fleet.world.settle(reportUsage(acme.context.env, usage));
    const atMs = dateMs();
    await acme.patch({ regions: pacific });
    await acme.pass(minuteMs);
    await report({ ...old, atMs });
    await report({ ...old, atMs: dateMs(), isFromFollower: true, isLeaderless: true });
    expect(await acme.record()).toMatchObject({ regions: pacific, members: inPacific });
  });

  test('deletes a large old member in several turns, also across a restart', async () => {
    const acme = await Acme.create({ size: 1 });
    const sql = acme.group.sql(1);
    await acme.patch({ regions: ['oc'] });
    await acme.until(() => acme.group.slots.includes(861) && acme.newest.leaderPlace === 861);
    sql.run('CREATE TABLE IF NOT EXISTS kv_page_next (id INTEGER PRIMARY KEY, data BLOB)');
    const sizes: number[] = [];
    for (let id = 1; id <= 40; id += 1)
      sql.run('INSERT INTO kv_page_next VALUES (?, zeroblob(1048576))', id);
    acme.group.onStep = (slot) => {
      const mebibytes = Math.floor(sql.bytesInUse / 2 ** 20);
      if (slot !== 1 || mebibytes >= 40 || sizes.includes(mebibytes)) return;
      if (sizes.push(mebibytes) === 2) acme.group.stop(1, 'crash');
    };
    await acme.pass(5 * minuteMs);
    expect(sizes).toEqual([32, 24, 16, 8, 0]);
    await acme.expectSettled([861], ['oc'], 861);
    expect(acme.group.hasAlarm(1)).toBe(false);
  });

  test('pauses while the tenant is deleted, and a purge wipes the new members too', async () => {
    const acme = await stuckMove();
    expect((await acme.request('DELETE', '/admin/tenants/acme'))?.status).toBe(200);
    acme.group.drop = () => false;
    await acme.pass(10 * minuteMs);
    await acme.request('POST', '/admin/tenants/acme/undelete', { id: 'acme' });
    await acme.pass(5 * minuteMs);
    await acme.expectSettled(inPacific, pacific, 801);
    await acme.patch({ regions: ['me'] });
    await acme.until(() => acme.holders.includes(901));
    expect((await acme.request('DELETE', '/admin/tenants/acme?purge=1'))?.status).toBe(204);
    await acme.pass(5 * minuteMs);
    expect([acme.holders, acme.fleet.registryKeys('due/')]).toEqual([[], []]);
  });

  test('resumes with the next report after an older version has dropped its job', async () => {
    const acme = await stuckMove();
    const context = acme.context;
    const row = await acme.fleet.world.settle(readRow(context, 'tenants/acme'));
    const stored = JSON.parse(row?.text ?? '');
    const put = [['tenants/acme', JSON.stringify({ ...stored, due: null })]] as const;
    await acme.fleet.world.settle(commit(context, { unchanged: [], put, drop: [stored.due] }));
    acme.group.drop = () => false;
    await acme.pass(usageEveryMs);
    expect((await acme.record()).attention).toContain('unfinished');
    acme.group.stopAll();
    await acme.write();
    await acme.pass(5 * minuteMs);
    await acme.expectSettled(inPacific, pacific, 801);
  });
});

test('the record follows members that a client sets through either API', async () => {
  const acme = await Acme.create();
  await acme.request('PUT', '/t/acme/v1/members', { voters: [1, 2, 801] });
  await acme.pass(1_000);
  await acme.expectSettled([1, 2, 801], ['weur', 'eeur', 'apac']);
  const call = (name: string, body: object) =>
    acme.request('POST', `/t/acme/v3/cluster/member/${name}`, body);
  const added = await call('add', { peerURLs: ['http://place-861:2380'], isLearner: true });
  await acme.pass(1_000);
  expect(await acme.record()).toMatchObject({ members: [1, 2, 801, 861], size: 3 });
  expect((await acme.record()).attention).toBeUndefined();
  await call('promote', { ID: added?.json.member.ID });
  await call('remove', { ID: acme.group.status(2).memberId });
  await acme.pass(1_000);
  await acme.expectSettled([1, 801, 861], ['weur', 'apac', 'oc']);
});

describe('the leader', () => {
  async function failOver(acme: Acme, slot: number): Promise<void> {
    acme.down.add(slot);
    while (!(await acme.write()));
    expect(acme.newest.leaderPlace).not.toBe(slot);
    acme.down.delete(slot);
  }

  test('returns to the first region after each fault, whether the tenant is busy or idle', async () => {
    const acme = await Acme.create();
    await failOver(acme, 1);
    for (let writes = 0; writes < 30; writes += 1) {
      expect(await acme.write()).toBe(true);
      await acme.pass(100);
    }
    expect(acme.newest.leaderPlace).toBe(1);
    await failOver(acme, 1);
    await acme.pass(5 * minuteMs);
    expect(acme.newest.leaderPlace).toBe(1);
    expect(acme.group.slots.filter((slot) => acme.group.hasAlarmToday(slot))).toEqual([]);
    await acme.pass(30 * 60 * minuteMs);
    expect(acme.fleet.world.isQuiet).toBe(true);
  });

  test('stays where a client has put it, also across restarts, until the next election', async () => {
    const acme = await Acme.create();
    expect((await acme.request('POST', '/t/acme/v1/leader', { to: 3 }))?.status).toBe(200);
    await acme.pass(minuteMs);
    acme.group.stopAll();
    await acme.write();
    await acme.pass(minuteMs);
    expect(acme.newest.leaderPlace).toBe(3);
    await failOver(acme, 3);
    await acme.pass(5 * minuteMs);
    expect(acme.newest.leaderPlace).toBe(1);
  });

  test('follows PREFERRED_LEADERS rather than the first region', async () => {
    const acme = await Acme.create({ regions: europe }, { PREFERRED_LEADERS: '2' });
    await acme.patch({ regions: ['apac', 'eeur', 'enam'] });
    await acme.pass(5 * minuteMs);
    await acme.expectSettled([2, 3, 801], ['apac', 'eeur', 'enam'], 2);
  });
});

describe('a lost member', () => {
  test('is replaced after an hour by default, and wipes itself if it ever returns', async () => {
    const acme = await Acme.create();
    acme.down.add(3);
    await acme.write();
    await acme.pass(59 * minuteMs);
    expect(acme.newest.voters).toEqual([1, 2, 3]);
    await acme.pass(5 * minuteMs);
    await acme.expectSettled([1, 2, 721], europe, 1);
    acme.down.clear();
    await acme.pass(60 * minuteMs);
    expect(acme.holders).toEqual([1, 2, 721]);
  });

  test('is replaced if its storage is gone, also in a tenant without a record', async () => {
    const acme = new Acme({ OPEN_TENANTS: 'true', MEMBERS: '3', REPLACE_AFTER: '1m' });
    await acme.write();
    await acme.pass(1_000);
    acme.group.wipe(2);
    await acme.write();
    await acme.pass(5 * minuteMs);
    expect([acme.newest.voters, acme.holders]).toEqual([
      [1, 3, 4],
      [1, 3, 4],
    ]);
    expect(acme.fleet.registryKeys('due/')).toEqual([]);
  });

  test('stays if it returns in time, if no majority is healthy, or if replacement is off', async () => {
    const acme = await Acme.create({ regions: europe }, { REPLACE_AFTER: '4m' });
    acme.down.add(3);
    await acme.write();
    await acme.pass(2 * minuteMs);
    acme.down.add(2);
    await acme.pass(10 * minuteMs);
    const jobs = (await acme.request('GET', '/admin/jobs?failing=1'))?.json.items;
    expect(jobs).toMatchObject([
      { kind: 'replacement', error: expect.stringContaining('majority') },
    ]);
    acme.down.clear();
    await acme.write();
    await acme.pass(60 * minuteMs);
    await acme.expectSettled([1, 2, 3], europe);

    const off = await Acme.create({ regions: europe }, { REPLACE_AFTER: 'off' });
    off.down.add(3);
    await off.write();
    await off.pass(180 * minuteMs);
    expect([off.newest.voters, off.fleet.registryKeys('due/')]).toEqual([[1, 2, 3], []]);
  });
});
