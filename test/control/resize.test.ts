// @module-tag long
/** Resizes, restores and node changes all use the move loop. These tests run in virtual time. */
import { afterEach, describe, expect, test, vi } from 'vitest';
import { adoptList, type NodeList, nodeOf } from '../../self-hosted/common/node-list.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { dateMs } from '../../src/common/runtime/clock.ts';
import { dueKey, jobIds } from '../../src/control/jobs/job.ts';
import { Acme, europe, minuteMs } from '../sim/fleet-members.ts';
import { restoreClock } from '../support/real-clock.ts';

afterEach(() => {
  restoreClock();
  vi.restoreAllMocks();
});

/** These slots respond to queries, but receive no log entries. */
function starve(acme: Acme, slots: readonly number[]): void {
  acme.group.drop = ({ to, path }) => slots.includes(to) && path === 'peer';
}

const resize = async (acme: Acme, size: number) =>
  (await acme.request('PATCH', '/admin/tenants/acme?timeout=3', { size }))?.status;

async function setMembers(acme: Acme, voters: number[], learners: number[]): Promise<void> {
  expect((await acme.request('PUT', '/t/acme/v1/members', { voters, learners }))?.status).toBe(200);
}

function expectMembers(acme: Acme, voters: number[], learners: number[] = []): void {
  const sorted = (slots: readonly number[]) => slots.toSorted((a, b) => a - b);
  const { newest, fleet } = acme;
  expect([sorted(newest.voters), sorted(newest.learners)]).toEqual([voters, learners]);
  expect(acme.holders).toEqual(sorted([...voters, ...learners]));
  expect(['due/', 'moves/', 'failures/'].flatMap((prefix) => fleet.registryKeys(prefix))).toEqual(
    [],
  );
}

describe('a resize', () => {
  test('that is undone while the new members are copying removes them again', async () => {
    const acme = await Acme.create({ size: 1 });
    starve(acme, [2, 3]);
    expect([await resize(acme, 3), acme.newest.learners]).toEqual([202, [2, 3]]);
    await acme.pass(10_000);
    expect(await resize(acme, 1)).toBe(200);
    starve(acme, []);
    await acme.pass(2 * minuteMs);
    await acme.expectSettled([1], []);
  });

  test("neither removes nor promotes an operator's learner", async () => {
    const acme = await Acme.create({ size: 1 });
    await setMembers(acme, [1], [2]);
    starve(acme, [3]);
    expect(await resize(acme, 3)).toBe(202);
    expect(await resize(acme, 1)).toBe(200);
    expect(acme.newest.learners).toEqual([2]);
    starve(acme, []);
    expect(await resize(acme, 3)).toBe(200);
    await acme.pass(2 * minuteMs);
    expectMembers(acme, [1, 3, 4], [2]);
  });

  test('returns 200 if members are far apart, a voter is down, or a new member needs 10 s', async () => {
    const acme = await Acme.create({ regions: europe });
    acme.fleet.latencyMs = () => 100;
    acme.down.add(3);
    starve(acme, [4]);
    acme.fleet.world.schedule(10_000, () => starve(acme, []));
    const grown = await acme.patch({ size: 5 });
    expect([grown?.status, grown?.json.move]).toEqual([200, undefined]);
    expect((await acme.request('POST', '/t/acme/v1/leader', { to: 5 }))?.status).toBe(200);
    expect((await acme.patch({ size: 1 }))?.status).toBe(200);
    expect(acme.newest).toMatchObject({ voters: [1], learners: [] });
  });

  test('ends when a client sets the members itself', async () => {
    const acme = await Acme.create({ size: 1 });
    starve(acme, [2, 3]);
    await resize(acme, 3);
    await setMembers(acme, [1], []);
    starve(acme, []);
    await acme.pass(3 * minuteMs);
    await acme.expectSettled([1], []);
  });

  test('that version 0.2.0 has begun is finished with its learners', async () => {
    const acme = await Acme.create({ size: 1 });
    await setMembers(acme, [1], [2, 3, 9]);
    const due = dueKey(dateMs() + 1_000, 'acme');
    await acme.rewrite('tenants/acme', (stored) => ({ ...stored, size: 3, isResizing: true, due }));
    await acme.rewrite(due, () => 'acme');
    await acme.pass(minuteMs);
    expectMembers(acme, [1, 2, 3], [9]);
  });
});

test.each([
  ['although a late message made it a member', 0],
  ['when it returns after the move', 10 * minuteMs],
])('a new member that a redirected move has abandoned wipes itself %s', async (_, downMs) => {
  const acme = await Acme.create({ size: 1 });
  starve(acme, downMs === 0 ? [861] : [862]);
  await acme.patch(downMs === 0 ? { regions: ['oc'] } : { size: 3, regions: ['oc'] });
  await acme.pass(3_000);
  await acme.request('DELETE', '/admin/tenants/acme');
  await acme.request('POST', '/admin/tenants/acme/undelete', { id: 'acme' });
  starve(acme, []);
  if (downMs > 0) acme.down.add(861);
  await acme.patch({ size: 1, regions: ['sam'] });
  await acme.pass(downMs + 2 * minuteMs);
  acme.down.clear();
  await acme.pass(2 * downMs);
  await acme.expectSettled([741], ['sam'], 741);
});

describe('a tenant that is restored under an unused name', () => {
  async function restore(prepare: (acme: Acme) => void = () => {}) {
    const acme = new Acme({ OPEN_TENANTS: 'true', MEMBERS: '3' });
    const { fleet } = acme;
    const headers = { authorization: 'Bearer secret' };
    await acme.request('PUT', '/t/source/v1/kv/a', 1);
    const file = await fleet.world.settle(fleet.fetch('/t/source/v1/snapshot', { headers }));
    prepare(acme);
    const init = { method: 'POST', headers, body: file?.body ?? null };
    const sent = await fleet.world.settle(fleet.fetch('/t/acme/v1/restore', init, 20 * minuteMs));
    return { acme, status: sent?.status, ...JSON.parse(new TextDecoder().decode(sent?.body)) };
  }

  test.each<[string, (acme: Acme) => void]>([
    ['at once', () => {}],
    [
      'after two minutes',
      (acme) => {
        starve(acme, [3]);
        acme.fleet.world.schedule(2 * minuteMs, () => starve(acme, []));
      },
    ],
    [
      'although the registry goes down after its group is founded',
      (acme) => {
        acme.fleet.group('_system').refuse = () => acme.group.status(1).born;
      },
    ],
  ])('gets its members %s, and the response is 201', async (_, prepare) => {
    const { acme, status, voters, warning } = await restore(prepare);
    expect([status, voters]).toEqual([201, [1, 2, 3]]);
    const isRegistered = acme.fleet.registryKeys('tenants/acme').length > 0;
    expect(warning).toEqual(isRegistered ? undefined : expect.stringContaining('--adopt'));
    await acme.pass(minuteMs);
    expectMembers(acme, [1, 2, 3]);
  });

  test('is not founded while the registry is down, and the response is 503', async () => {
    const { acme, status } = await restore(({ fleet }) => {
      fleet.group('_system').refuse = () => true;
    });
    expect(status).toBe(503);
    acme.fleet.group('_system').refuse = () => false;
    await acme.pass(minuteMs);
    expect((await acme.request('GET', '/t/acme/v1/kv/a'))?.status).toBe(404);
  });

  test('serves with one member if the others cannot join, and adds them later', {
    tags: 'long',
  }, async () => {
    const { acme, ...response } = await restore(({ group }) => {
      group.drop = ({ path }) => path === 'peer';
    });
    expect(response).toMatchObject({ status: 202, voters: [1], wanted: [1, 2, 3] });
    expect(await acme.write()).toBe(true);
    starve(acme, []);
    await acme.pass(15 * minuteMs);
    expect([acme.newest.voters.length, acme.newest.learners]).toEqual([3, []]);
  });
});

describe('on a cluster of nodes', () => {
  const listOf = (numbers: number[], version: number): NodeList => ({
    version,
    next: 5,
    ring: [1, 2, 3].map((node) => ({ node, since: 1 })),
    nodes: numbers.map((number) => ({ number, name: `n${number}`, url: `http://n${number}` })),
  });
  const create = (size: number, vars = {}) => {
    const NODES = JSON.stringify(listOf([1, 2, 3], 1));
    return Acme.create({ size }, { NODES, listCache: {}, NODE: '1', ...vars });
  };
  const slotAt = (acme: Acme, node: number) =>
    [1, 2, 3].find((slot) => nodeOf(acme.context.env, 'acme' as TenantId, slot) === node) ?? 0;

  test("undoing a resize removes its learners, but not an operator's", async () => {
    const acme = await create(1);
    await setMembers(acme, [1], [2]);
    starve(acme, [3]);
    expect([await resize(acme, 3), acme.newest.learners]).toEqual([202, [2, 3]]);
    expect((await acme.record()).move).toBeUndefined();
    expect(await resize(acme, 1)).toBe(200);
    starve(acme, []);
    await acme.pass(2 * minuteMs);
    expectMembers(acme, [1], [2]);
    expect(await resize(acme, 3)).toBe(200);
    expectMembers(acme, [1, 2, 3]);
  });

  test('a resize that a node of version 0.2.0 undoes is not finished by its job', async () => {
    const acme = await create(1);
    starve(acme, [3]);
    await resize(acme, 3);
    const undone = { size: 1, revision: 3, isResizing: false, due: null };
    await acme.rewrite('tenants/acme', (stored) => ({ ...stored, ...undone }));
    starve(acme, []);
    await acme.pass(3 * minuteMs);
    expectMembers(acme, [1]);
  });

  test('a member on a removed node is replaced, however long the copy takes', {
    tags: 'long',
  }, async () => {
    const acme = await create(3);
    const gone = slotAt(acme, 3);
    await setMembers(acme, [1, 2, 3], [slotAt(acme, 2) + 6]);
    const { learners } = acme.newest;
    await acme.request('GET', '/v1/kv/founds-default');
    acme.down.add(gone);
    adoptList(acme.context.env, listOf([1, 2, 4], 2));
    starve(acme, [1004]);
    // Version 0.1.0 stored the job's last pause.
    await acme.rewrite(dueKey(dateMs() + 1_000, jobIds.rebalance), () => '60000');
    await acme.pass(7 * minuteMs);
    starve(acme, []);
    await acme.write();
    await acme.pass(30 * minuteMs);
    expectMembers(acme, [...[1, 2, 3].filter((slot) => slot !== gone), 1004], [...learners]);
  });

  test('a wiped member gets its own slot again if no other node is free', async () => {
    const acme = await create(3, { REPLACE_AFTER: '1m' });
    const before = acme.group.status(2).memberId;
    acme.group.wipe(2);
    await acme.write();
    await acme.pass(5 * minuteMs);
    expectMembers(acme, [1, 2, 3]);
    expect(acme.group.status(2).memberId).not.toBe(before);
  });
});
