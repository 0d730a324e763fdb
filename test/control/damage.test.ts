// @module-tag long
/** The control plane replaces damaged members. These tests run in virtual time. */

import { afterEach, beforeEach, describe, expect, test } from 'vitest';
import { nodeOf } from '../../self-hosted/common/node-list.ts';
import { voterSlots } from '../../src/common/placement/location-hints.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import {
  busyTables,
  changeValue,
  damageTuning,
  isKnownAsDamaged,
  makeUnreadable,
  restartProcess,
  revisionsPerHashCheck,
  snapshotTuning,
} from '../sim/damage.ts';
import { Acme, europe, minuteMs, pacific } from '../sim/fleet-members.ts';
import { getOp, hashAt } from '../sim/support.ts';
import { beginIsolate } from '../support/isolate.ts';
import { Random } from '../support/random.ts';
import { restoreClock } from '../support/real-clock.ts';
import type { AnyEnv } from '../support/routing.ts';

beforeEach(() => {
  beginIsolate();
});

afterEach(restoreClock);

function nodes(count = 3): Partial<AnyEnv> {
  const numbers = Array.from({ length: count }, (_, at) => at + 1);
  const list = {
    version: 1,
    next: count + 1,
    ring: numbers.map((node) => ({ node, since: 1 })),
    nodes: numbers.map((number) => ({ number, name: `n${number}`, url: `http://n${number}` })),
  };
  return { NODES: JSON.stringify(list), listCache: {}, NODE: '1' };
}

const create = (spec: object, vars: Partial<AnyEnv> = {}) =>
  Acme.create(spec, vars, { groups: { tuning: damageTuning } });

const sorted = (slots: readonly number[]) => slots.toSorted((a, b) => a - b);
const nodeAt = (acme: Acme, slot: number) => nodeOf(acme.context.env, 'acme' as TenantId, slot);

/** Returns the members as a new router sees them. */
async function membersOf(acme: Acme, prefix = '/t/acme') {
  beginIsolate();
  const { voters, learners } = (await acme.request('GET', `${prefix}/v1/members`))?.json ?? {};
  return { voters: sorted(voters), learners: sorted(learners) };
}

async function damage(acme: Acme, slot: number, ms = 30_000): Promise<void> {
  makeUnreadable(acme.group, slot, 'kv_history');
  while (!isKnownAsDamaged(acme.group, slot)) await acme.write();
  await acme.pass(ms);
}

async function passHashCheck(acme: Acme): Promise<void> {
  for (let n = 0; n < revisionsPerHashCheck; n += 1) await acme.write();
  await acme.pass(5_000);
}

async function expectHealthy(acme: Acme): Promise<void> {
  expect(await acme.write()).toBe(true);
  await acme.pass(1_000);
  const { voters, learners } = await membersOf(acme);
  const hashes = [...voters, ...learners].map((slot) => hashAt(acme.group, slot));
  expect(new Set(hashes).size).toBe(1);
  const listed = (await acme.request('GET', '/t/acme/v1/kv?prefix=key-&limit=1000'))?.json.items;
  const values = new Map(listed.map(({ key, value }: Record<string, string>) => [key, value]));
  expect(acme.keys.filter((key) => values.get(key) !== '1')).toEqual([]);
  expect((await acme.request('GET', '/t/acme/v1/overview'))?.json.problems).toEqual([]);
  const jobs = ['due/', 'moves/', 'missing/', 'failures/'];
  expect(jobs.flatMap((prefix) => acme.fleet.registryKeys(prefix))).toEqual([]);
}

async function expectPurged(acme: Acme): Promise<void> {
  expect((await acme.request('DELETE', '/admin/tenants/acme?purge=true'))?.status).toBeLessThan(
    300,
  );
  await acme.pass(minuteMs);
  expect([acme.holders, acme.fleet.registryKeys('damaged/')]).toEqual([[], []]);
}

describe('a damaged member', () => {
  test('is replaced in its region, and its copy is kept until the purge', async () => {
    const acme = await create({ regions: europe });
    await damage(acme, 1);
    await expectHealthy(acme);
    const { members } = (await acme.request('GET', '/t/acme/v1/members'))?.json ?? {};
    expect(members.map(({ region }: { region: string }) => region).sort()).toEqual(
      europe.toSorted(),
    );
    expect((await acme.record()).members).toHaveLength(3);
    expect([acme.holders.length, acme.holders.includes(1)]).toEqual([4, true]);
    await expectPurged(acme);
  });

  test.for([
    ['without regions', {}, () => ({})],
    ['with regions', { regions: europe }, () => ({})],
    ['on nodes', {}, nodes],
  ] as const)('is not the voter that a shrink keeps (%s)', async ([, spec, varsOf]) => {
    const acme = await create(spec, { ...varsOf(), REPLACE_AFTER: 'off' });
    await damage(acme, 1);
    await acme.patch({ size: 1 });
    await acme.pass(5 * minuteMs);
    const { voters } = await membersOf(acme);
    expect([voters.length, voters.includes(1)]).toEqual([1, false]);
    expect((await acme.record()).move).toBeUndefined();
    expect(await acme.write()).toBe(true);
  });

  test('is replaced on its own node if there is no other, again and again', async () => {
    const acme = await create({}, nodes());
    const node = nodeAt(acme, 1) ?? 0;
    for (const slot of [1, 1000 + node, 2000 + node]) await damage(acme, slot);
    expect((await membersOf(acme)).voters).toEqual([2, 3, 3000 + node]);
    await expectHealthy(acme);
    expect(acme.holders).toHaveLength(6);
    await expectPurged(acme);
  });

  test('is replaced on a free node if there is one', async () => {
    const acme = await create({}, nodes(4));
    await damage(acme, 2);
    expect((await membersOf(acme)).voters).toEqual([1, 3, 4]);
  });

  test('is rebuilt in its own slot if the disk has no room for two copies', async () => {
    const acme = await create({}, nodes());
    acme.group.hasRoom = false;
    await damage(acme, 1);
    expect([(await membersOf(acme)).voters, acme.holders]).toEqual([
      [1, 2, 3],
      [1, 2, 3],
    ]);
    await expectHealthy(acme);
  });

  test.each([
    ['regions', () => ({})],
    ['nodes', nodes],
  ])("is replaced if it is an operator's learner, with %s", async (_, vars) => {
    const acme = await create({}, vars());
    const body = { voters: [1, 2, 3], learners: [4] };
    expect((await acme.request('PUT', '/t/acme/v1/members', body))?.status).toBe(200);
    await acme.pass(1_000);
    await damage(acme, 4);
    const { voters, learners } = await membersOf(acme);
    expect([voters, learners.length, learners.includes(4)]).toEqual([[1, 2, 3], 1, false]);
    await expectHealthy(acme);
    await expectPurged(acme);
  });

  test.each(['default', '_system'])('of %s is replaced on its node', async (id) => {
    const acme = await create({}, { ...nodes(), MEMBERS: '3' });
    const write = async (n: number) => [
      (await acme.request('PUT', `/v1/kv/k${n}`, 1))?.status,
      (await acme.patch({ labels: { round: String(n) } }))?.status,
    ];
    expect(await write(0)).toEqual([201, 200]);
    const group = acme.fleet.group(id);
    makeUnreadable(group, 1, 'kv_history');
    await write(1);
    await acme.pass(minuteMs);
    const node = nodeOf(acme.context.env, id as TenantId, 1) ?? 0;
    expect(sorted(group.status(2).voters)).toEqual([2, 3, 1000 + node]);
    beginIsolate();
    expect(await write(2)).toEqual([201, 200]);
  });

  test('whose object cannot start is replaced on its node, unlike one that is overloaded', async () => {
    const acme = await create({}, nodes());
    const { group } = acme;
    const carry = group.carry.bind(group);
    let error = new Error('Durable Object is overloaded. Too many requests queued.');
    group.carry = (call, serve) => (call.to === 2 ? Promise.reject(error) : carry(call, serve));
    group.stop(2);
    await acme.write();
    await acme.pass(5 * minuteMs);
    expect((await membersOf(acme)).voters).toEqual([1, 2, 3]);
    error = new Error('internal error; reference = 1');
    await acme.pass(15 * minuteMs);
    expect((await membersOf(acme)).voters).toEqual([1, 3, 1000 + (nodeAt(acme, 2) ?? 0)]);
  });

  test('is reported, but stays, with REPLACE_AFTER=off', async () => {
    const acme = await create({}, { ...nodes(), REPLACE_AFTER: 'off' });
    await damage(acme, 1, 120 * minuteMs);
    expect(await acme.write()).toBe(true);
    expect((await membersOf(acme)).voters).toEqual([1, 2, 3]);
    expect((await acme.request('GET', '/t/acme/v1/overview'))?.json.problems).toContainEqual({
      reason: 'damaged',
      detail: expect.stringContaining('Member 1 is damaged and has stopped'),
    });
  });

  test('keeps its data if no healthy majority is left, and the error explains what to do', async () => {
    const acme = await create({}, nodes());
    acme.group.hasRoom = false;
    for (const slot of [1, 2]) makeUnreadable(acme.group, slot, 'raft_log');
    await acme.write();
    await acme.pass(120 * minuteMs);
    expect((await acme.request('PUT', '/t/acme/v1/kv/late', 1))?.json).toMatchObject({
      code: 'data-corrupt',
      detail: expect.stringMatching(/\/v1\/recover.*backup/),
    });
    const read = await acme.request('GET', '/t/acme/v1/kv/key-0?consistency=serializable');
    expect([read?.json, acme.holders]).toEqual([1, [1, 2, 3]]);
  });

  test.each(['unreadable', 'wrong'])(
    'leaves the read of a key that is %s to the healthy member',
    async (how) => {
      const acme = await create({}, { ...nodes(), REPLACE_AFTER: 'off' });
      const { group } = acme;
      if (how === 'wrong') changeValue(group, 1);
      else makeUnreadable(group, 1, 'kv_history');
      while (!isKnownAsDamaged(group, 1)) await acme.write();
      await damage(acme, 2);
      beginIsolate();
      const read = await acme.request('GET', '/t/acme/v1/kv/key-0?consistency=serializable');
      expect([read?.status, read?.json]).toEqual([200, 1]);
    },
  );

  test('that is a replica takes the slot of the oldest copy once its region has no other', async () => {
    const acme = await create({ size: 1, replicas: ['oc'] });
    for (const slot of [877, 878, 879, 880, 877, 878]) {
      expect((await membersOf(acme)).learners).toEqual([slot]);
      await damage(acme, slot);
    }
    expect((await membersOf(acme)).learners).toEqual([879]);
    await expectHealthy(acme);
    await expectPurged(acme);
  });

  test('that is a voter takes the slot of the oldest copy once its region has no other', async () => {
    const acme = await create({ regions: europe });
    for (const slot of [3, ...voterSlots('enam')]) await damage(acme, slot);
    expect((await membersOf(acme)).voters).toEqual([1, 2, 3]);
    await expectHealthy(acme);
  });

  test('is replaced again if its successor is damaged too, and both copies are purged', async () => {
    const acme = await create({}, nodes());
    const { group } = acme;
    const node = nodeAt(acme, 1) ?? 0;
    await damage(acme, 1, 0);
    await acme.until(() => group.status(2).learners.length > 0);
    makeUnreadable(group, 1000 + node, 'raft_log');
    await acme.write();
    await acme.pass(minuteMs);
    expect((await membersOf(acme)).voters).toEqual([2, 3, 2000 + node]);
    await expectPurged(acme);
  });
});

describe('rule 18: a wrong value in the leader', () => {
  async function withWrongLeader(spec: object, vars: Partial<AnyEnv> = {}): Promise<Acme> {
    const env = { ...vars, REPLACE_AFTER: '1m' };
    const acme = await Acme.create(spec, env, { groups: { tuning: snapshotTuning } });
    acme.group.hasRoom = false;
    for (let n = 0; n < 8; n += 1) {
      await acme.write();
      await acme.pass(100);
    }
    changeValue(acme.group, 1);
    return acme;
  }

  async function expectAlarmAndGoodCopies(acme: Acme, slots: number[]): Promise<void> {
    await passHashCheck(acme);
    await acme.pass(minuteMs);
    expect((await acme.request('PUT', '/t/acme/v1/kv/late', 1))?.json.code).toBe('data-corrupt');
    for (const slot of slots) {
      const read = new Request('http://x/t/acme/v3/kv/range', {
        method: 'POST',
        headers: { authorization: 'Bearer secret', 'kv-via': `place=${slot}` },
        body: JSON.stringify({ key: btoa('key-0'), serializable: true }),
      });
      const body = await acme.fleet.world.settle(acme.fleet.stream(read).then((one) => one.json()));
      expect(body).toMatchObject({ kvs: [{ value: btoa('1') }] });
    }
  }

  const setVoters = async (acme: Acme, voters: number[]) =>
    expect((await acme.request('PUT', '/t/acme/v1/members', { voters }))?.status).toBe(200);

  /** These are the steps in docs/operate/operations.md. */
  async function repairFromMember2(acme: Acme): Promise<void> {
    expect((await acme.request('POST', '/t/acme/v1/leader', { to: 2 }))?.status).toBe(200);
    await setVoters(acme, [2]);
    await setVoters(acme, [1, 2, 3]);
    const path = '/t/acme/v3/maintenance/alarm';
    for (const alarm of (await acme.request('POST', path, { action: 'GET' }))?.json.alarms ?? [])
      await acme.request('POST', path, { ...alarm, action: 'DEACTIVATE' });
  }

  test.each([
    ['regions', () => ({})],
    ['nodes', () => nodes(4)],
  ])("gets no support from a lost member's successor, with %s", async (_, vars) => {
    const acme = await withWrongLeader({}, vars());
    acme.down.add(3);
    await acme.write();
    await acme.pass(3 * minuteMs);
    expect((await membersOf(acme)).voters).not.toContain(3);
    await expectAlarmAndGoodCopies(acme, [2]);
  });

  test("gets no support from a damaged member's successor", async () => {
    const acme = await withWrongLeader({}, nodes());
    await damage(acme, 3);
    await expectAlarmAndGoodCopies(acme, [2]);
  });

  test('gets no support from a member that was rebuilt by hand, and an operator can correct it', async () => {
    const acme = await withWrongLeader({}, nodes());
    await setVoters(acme, [1, 2]);
    await setVoters(acme, [1, 2, 3]);
    await expectAlarmAndGoodCopies(acme, [2]);
    await repairFromMember2(acme);
    await expectHealthy(acme);
  });

  test('does not stop the replicas of a single voter', async () => {
    const acme = await withWrongLeader({ size: 1, replicas: ['oc', 'apac'] });
    await expectAlarmAndGoodCopies(acme, [817, 877]);
  });

  test('keeps the good copy during a move, which continues after the repair', async () => {
    const acme = await withWrongLeader({ regions: europe });
    await setVoters(acme, [1, 2]);
    await setVoters(acme, [1, 2, 3]);
    await passHashCheck(acme);
    await acme.patch({ regions: pacific });
    await expectAlarmAndGoodCopies(acme, [2]);
    expect(JSON.stringify((await acme.request('GET', '/admin/jobs'))?.json)).toContain('CORRUPT');
    await repairFromMember2(acme);
    await acme.pass(10 * minuteMs);
    await expectHealthy(acme);
    expect(acme.holders).toEqual([701, 801, 861]);
  });

  test('a replacement reports that it waits for a blocked shrink', async () => {
    const acme = await withWrongLeader({});
    await setVoters(acme, [1, 2]);
    await setVoters(acme, [1, 2, 3]);
    await passHashCheck(acme);
    acme.group.wipe(3);
    await acme.patch({ size: 1 });
    await acme.pass(5 * minuteMs);
    const jobs = async () => (await acme.request('GET', '/admin/jobs'))?.json.items;
    const error = expect.stringMatching(/member 3 of acme cannot be replaced yet.*CORRUPT/);
    expect(await jobs()).toContainEqual(expect.objectContaining({ kind: 'replacement', error }));
    await repairFromMember2(acme);
    await acme.pass(20 * minuteMs);
    expect(await jobs()).toEqual([]);
  });

  test('shows in HashKV, which an operator can compare before a move', async () => {
    const acme = await withWrongLeader({ regions: europe });
    const hashes = [];
    for (const slot of [1, 2, 3]) {
      const headers = { authorization: 'Bearer secret', 'kv-via': `place=${slot}` };
      const init = { method: 'POST', headers, body: '{"revision":9}' };
      const sent = acme.fleet.stream(new Request('http://x/t/acme/v3/maintenance/hashkv', init));
      hashes.push(
        await acme.fleet.world.settle(sent.then(async (one) => JSON.parse(await one.text()).hash)),
      );
    }
    expect(hashes[0]).not.toBe(hashes[1]);
    expect(hashes[1]).toBe(hashes[2]);
  });

  test('does not replace the good copy if that becomes unreachable during the alarm', async () => {
    const acme = await withWrongLeader({});
    await damage(acme, 3, 2 * minuteMs);
    acme.down.add(2);
    // Writes are rejected, but a change of settings makes the leader miss the member.
    await acme.patch({ requests_per_second: 1_000 });
    await acme.pass(20 * minuteMs);
    const jobs = (await acme.request('GET', '/admin/jobs'))?.json;
    expect(JSON.stringify(jobs)).toContain('not replaced during the CORRUPT alarm');
    acme.down.clear();
    await expectAlarmAndGoodCopies(acme, [2]);
  });
});

test('API_TOKEN can resolve a CORRUPT alarm of the registry, but not read its keys', async () => {
  const acme = await create({ size: 1 }, { OPEN_DEFAULT: 'true' });
  const { fleet } = acme;
  const setLearners = (learners: number[]) =>
    acme.request('PUT', '/t/_system/v1/members', { voters: [1], learners });
  const changeLabels = async () => {
    for (let n = 0; n < revisionsPerHashCheck; n += 1) await acme.patch({ labels: { n: `${n}` } });
    await acme.pass(5_000);
    return (await acme.patch({ labels: { n: 'last' } }))?.status;
  };
  await setLearners([877]);
  await acme.pass(1_000);
  changeValue(fleet.group('_system'), 877);
  expect(await changeLabels()).toBe(500);

  const path = '/t/_system/v3/maintenance/alarm';
  for (const token of ['', 'wrong'])
    expect((await fleet.world.settle(fleet.request('POST', path, {}, token)))?.status).toBeOneOf([
      400, 401,
    ]);
  expect((await acme.request('GET', '/t/_system/v1/kv'))?.status).toBe(400);

  await setLearners([]);
  await setLearners([877]);
  for (const alarm of (await acme.request('POST', path, { action: 'GET' }))?.json.alarms ?? [])
    await acme.request('POST', path, { ...alarm, action: 'DEACTIVATE' });
  expect(await changeLabels()).toBe(200);
  expect(hashAt(fleet.group('_system'), 877)).toBe(hashAt(fleet.group('_system'), 1));
});

describe('the simulation of damage', () => {
  const seeds = Array.from({ length: Number(process.env.DAMAGE_SEEDS ?? 3) }, (_, at) => at + 1);

  test.each(seeds)('loses no write and returns to full strength, with seed %i', async (seed) => {
    const random = new Random(seed);
    const size = random.pick([3, 3, 5]);
    const isOnNodes = seed % 2 === 0;
    const acme = await create({ size }, isOnNodes ? nodes(size) : {});
    const { group, fleet } = acme;
    group.hasRoom = random.next() < 0.7;
    for (let round = 0; round < 3; round += 1) {
      const { voters } = await membersOf(acme);
      const victims = [
        ...new Set([random.pick(voters), size === 5 ? random.pick(voters) : []].flat()),
      ];
      const before = victims.map((slot) => group.status(slot).incarnation);
      for (const slot of victims)
        if (random.next() < 0.4) changeValue(group, slot);
        else makeUnreadable(group, slot, random.pick(busyTables));
      const found = new Set<number>();
      // A crash cancels a hash check, so crashes begin once all damage is known.
      for (let writes = 0; found.size < victims.length; writes += 1) {
        expect(writes).toBeLessThan(10 * revisionsPerHashCheck);
        await acme.write();
        await acme.pass(50);
        for (const slot of victims) {
          const { damage, incarnation } = group.status(slot);
          if (!before.includes(incarnation)) found.add(slot);
          if (!damage) continue;
          const read = group.request(slot, getOp('key-0'), { serializable: true });
          const { outcome } = await fleet.world.settle(read);
          if (isKnownAsDamaged(group, slot)) expect(outcome.case).not.toBe('response');
        }
      }
      let crashes = 3;
      fleet.onCrashPoint = (crash) => {
        if (random.next() < 0.03 && crashes-- > 0) crash();
      };
      for (let step = 0; step < 5; step += 1) {
        await acme.write();
        await acme.pass(random.integer(0, 1_000));
        if (random.next() < 0.3) restartProcess(group, random.pick(victims));
      }
      await acme.pass(20 * minuteMs);
      fleet.onCrashPoint = null;
      await acme.pass(20 * minuteMs);
      // The new members become witnesses for the next round.
      await passHashCheck(acme);
      await expectHealthy(acme);
      const after = await membersOf(acme);
      expect([after.voters.length, after.learners]).toEqual([size, []]);
      if (isOnNodes)
        expect(new Set(after.voters.map((slot) => nodeAt(acme, slot))).size).toBe(size);
    }
    await expectPurged(acme);
  });
});
