/**
 * A member that is removed while it is unreachable, which is the usual reason, eventually deletes
 * all of its data.
 */
import { describe, expect, it } from 'vitest';
import { StateMachine } from '../../src/kv/state-machine.ts';
import type { Cluster } from '../sim/cluster.ts';
import { errorIn, idOf, remove } from '../sim/members.ts';
import { putOp, sendUntilServed, startCluster } from '../sim/support.ts';

const dayMs = 86_400_000;

/** Advances time, and lets the members hibernate whenever they can. */
async function pass(cluster: Cluster, ms: number, stepMs = 600_000): Promise<void> {
  for (let passed = 0; passed < ms; passed += stepMs) {
    await cluster.world.pass(stepMs);
    cluster.evictIdle();
  }
}

/**
 * Starts a group of three, removes one member while it is unreachable, and lets the group
 * hibernate.
 */
async function removeUnreachable(unreachable: number): Promise<Cluster> {
  const cluster = await startCluster();
  await sendUntilServed(cluster, putOp('a', 'x'), [1, 2, 3]);
  const id = await idOf(cluster, `place-${unreachable}`);
  cluster.stopAll();
  cluster.drop = ({ from, to }) => (from === unreachable) !== (to === unreachable);
  const others = [1, 2, 3].filter((slot) => slot !== unreachable);
  await sendUntilServed(cluster, putOp('a', 'y'), others);
  expect(errorIn(await remove(cluster, id))).toBe('ok');
  await pass(cluster, 60_000, 20_000);
  return cluster;
}

describe('a member that is removed while it is unreachable', () => {
  it.each([
    ['followed', 3],
    ['led', 1],
  ])(
    'and that %s deletes its data within twice the length of the outage, without any request',
    async (_, unreachable) => {
      const cluster = await removeUnreachable(unreachable);
      await pass(cluster, dayMs);
      cluster.drop = () => false;
      await pass(cluster, 2 * dayMs);
      expect(StateMachine.exists(cluster.sql(unreachable))).toBe(false);
      await pass(cluster, 2 * dayMs);
      expect([1, 2, 3].filter((slot) => cluster.hasAlarm(slot))).toEqual([]);
    },
  );

  it('costs each other member forty calls if it never comes back, and nothing after 30 days', {
    tags: 'long',
  }, async () => {
    const cluster = await removeUnreachable(3);
    cluster.traffic.length = 0;
    await pass(cluster, 32 * dayMs);
    const calls = cluster.traffic.filter(({ to }) => to === 3).length;
    expect(calls).toBeGreaterThan(60);
    expect(calls).toBeLessThanOrEqual(80);
    expect(cluster.traffic.length).toBe(calls);
    expect(cluster.hasAlarm(1) || cluster.hasAlarm(2)).toBe(false);
  });

  it('does not hide other due work when the platform has dropped the alarm', async () => {
    const cluster = await startCluster({ size: 5 });
    const minuteMs = 60_000;
    const { now: leftAt } = cluster.world;
    const passTo = (minute: number) =>
      pass(cluster, leftAt + minute * minuteMs - cluster.world.now, 20_000);
    const id = await idOf(cluster, 'place-5');
    cluster.drop = ({ to }) => to === 5;
    expect(errorIn(await remove(cluster, id))).toBe('ok');
    // The interval between checks doubles, so the next one is in the 32nd minute.
    await passTo(17);
    cluster.drop = ({ to }) => to >= 4;
    cluster.dropAlarm = () => true;
    await sendUntilServed(cluster, putOp('a', 'x'), [1]);
    await passTo(31);
    cluster.dropAlarm = () => false;
    await sendUntilServed(cluster, putOp('a', 'y'), [1]);
    await passTo(31.5);
    cluster.drop = ({ to }) => to === 5;
    await passTo(60);
    expect(cluster.status(4).revision).toBe(cluster.status(1).revision);
  });

  it('is still checked after the platform has dropped the alarm for it', async () => {
    const cluster = await removeUnreachable(3);
    cluster.dropAlarm = () => true;
    // The instance that missed the alarm keeps running.
    await sendUntilServed(cluster, putOp('a', 'z'), [1]);
    await cluster.world.pass(600_000);
    cluster.dropAlarm = () => false;
    expect(cluster.hasAlarm(1)).toBe(false);
    await sendUntilServed(cluster, putOp('a', 'z'), [1]);
    expect(cluster.hasAlarm(1)).toBe(true);
  });
});
