/** How watches behave when their members crash, hibernate or are removed, in virtual time. */
import { create } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { ChangeMembershipSchema } from '../../../src/common/gen/member_pb.js';
import { thisCode } from '../../../src/node-do/platform.ts';
import { getOp, machineAt, put, putOp, sendUntilServed, startCluster } from '../../sim/support.ts';
import { SimWatcher } from '../../sim/watch/sim-socket.ts';

describe('a watch at a member', () => {
  it.each([1, 2, 3])('receives committed changes at slot %i', async (slot) => {
    const cluster = await startCluster();
    const watcher = new SimWatcher(cluster, slot, 3);
    await cluster.world.pass(100);
    await put(cluster, 1, 'b', '1');
    await put(cluster, 1, 'b', '2');
    await cluster.world.pass(100);
    expect(watcher.events).toEqual(['+b=1@3', '+b=2@4']);
    expect(watcher.sockets).toBe(1);
  });

  it('receives nothing that is not durable yet', async () => {
    // A single member applies a write in the turn that stores it, so only the output gate holds the event back.
    const cluster = await startCluster({ size: 1, commitMs: 50 });
    const watcher = new SimWatcher(cluster, 1, 3);
    await cluster.world.pass(1_000);
    void cluster.request(1, putOp('b', '1'));
    await cluster.world.pass(40);
    expect([machineAt(cluster, 1).revision, watcher.events]).toEqual([3, []]);
    await cluster.world.pass(1_000);
    expect(watcher.events).toEqual(['+b=1@3']);
  });

  it.each(Array.from({ length: 24 }, (_, n) => 4 * n + 1))(
    'misses nothing if its member is aborted %i ms after a write',
    async (ms) => {
      const cluster = await startCluster({ commitMs: 20 });
      const watcher = new SimWatcher(cluster, 1, 3);
      await cluster.world.pass(1_000);
      void cluster.request(1, putOp('b', '1')).catch(() => {});
      await cluster.world.pass(ms);
      cluster.stop(1, 'aborted');
      await sendUntilServed(cluster, putOp('c', '1'), [2, 3]);
      await cluster.world.pass(5_000);
      const [first, ...more] = watcher.events.map((line) => line.split('@')[0]);
      // The first write may or may not have happened. If it did, it is delivered exactly once.
      expect(first === '+c=1' ? more : [first, ...more].slice(1)).toEqual(
        first === '+c=1' ? [] : ['+c=1'],
      );
      expect(watcher.sockets).toBe(2);
    },
  );

  it('survives hibernation on the same socket', async () => {
    const cluster = await startCluster();
    const watcher = new SimWatcher(cluster, 2, 3);
    for (let n = 0; n < 4; n += 1) {
      await cluster.world.pass(30_000);
      cluster.stopAll();
      await sendUntilServed(cluster, putOp('b', String(n)));
    }
    await cluster.world.pass(1_000);
    expect(watcher.events).toEqual(['+b=0@3', '+b=1@4', '+b=2@5', '+b=3@6']);
    expect(watcher.sockets).toBe(1);
  });

  it('costs an idle group no timer', async () => {
    const cluster = await startCluster();
    for (const slot of [1, 2, 3]) new SimWatcher(cluster, slot, 3);
    await cluster.world.pass(60_000);
    expect([1, 2, 3].map((slot) => cluster.status(slot).atRest)).toEqual([true, true, true]);
    expect(cluster.world.isQuiet).toBe(true);
  });

  it('moves to another member when its member is removed', async () => {
    const cluster = await startCluster();
    const watcher = new SimWatcher(cluster, 3, 3);
    await cluster.world.pass(100);
    const value = create(ChangeMembershipSchema, { voters: [1, 2], learners: [] });
    await cluster.world.settle(cluster.request(1, { case: 'changeMembership', value }));
    await cluster.world.pass(1_000);
    await put(cluster, 1, 'b', '1');
    await cluster.world.pass(1_000);
    expect(watcher.events).toEqual(['+b=1@3']);
    expect(watcher.slot).not.toBe(3);
  });

  it('moves to another member when its member can no longer apply entries', async () => {
    const code = new Map<number, typeof thisCode>();
    const cluster = await startCluster({
      codeOf: (at) => code.get(at) ?? { ...thisCode, rules: 2 },
    });
    code.set(3, { ...thisCode, rules: 1 });
    cluster.stop(3);
    const watcher = new SimWatcher(cluster, 3, 3);
    await cluster.world.pass(100);
    for (const value of ['1', '2']) await put(cluster, 1, 'b', value);
    await cluster.world.pass(5_000);
    expect(watcher.events).toEqual(['+b=1@3', '+b=2@4']);
  });

  it('reconnects for the missed events when its member installs a snapshot', {
    tags: 'long',
  }, async () => {
    const cluster = await startCluster();
    // It skips the large values, because it acknowledges no events.
    const watcher = new SimWatcher(cluster, 3, 27);
    await cluster.world.pass(1_000);
    cluster.drop = ({ from, to }) => from !== 0 && (from === 3 || to === 3);
    // The log is truncated because of its size.
    const large = 'x'.repeat(1_000_000);
    for (let n = 0; n < 24; n += 1) await put(cluster, 1, 'k', large);
    await cluster.world.pass(12_000);
    for (let n = 0; n < 16; n += 1) await put(cluster, 1, 'l', 'x');
    await cluster.world.pass(2_000);
    cluster.drop = () => false;
    await put(cluster, 1, 'a', '3');
    await cluster.world.pass(10_000);
    expect(watcher.sockets).toBe(2);
    const revisions = watcher.events.map((event) => Number(event.split('@')[1]));
    expect(revisions).toEqual(Array.from({ length: 16 + 1 }, (_, n) => 27 + n));
  });

  it('is notified that there is no leader only after its member has searched for one in vain', async () => {
    const cluster = await startCluster();
    const watcher = new SimWatcher(cluster, 2, 3);
    const isCut = ({ from, to }: { from: number; to: number }) =>
      [1, 3].some((slot) => from === slot || to === slot);
    await cluster.world.pass(60_000);
    // An idle member does not search, even though there is no quorum.
    cluster.drop = isCut;
    await cluster.world.pass(60_000);
    expect(watcher.leaderless).toBe(0);
    const pending = cluster.request(2, getOp('a'), { suspectTerm: 1n, timeoutMs: 6_000 });
    await cluster.world.pass(1_000);
    expect(watcher.leaderless).toBe(0);
    await cluster.world.pass(3_000);
    expect(watcher.leaderless).toBe(1);
    await cluster.world.settle(pending);
    cluster.drop = () => false;
    await sendUntilServed(cluster, putOp('b', '1'), [2]);
    await cluster.world.pass(10_000);
    expect(watcher.leaderless).toBe(1);
  });
});
