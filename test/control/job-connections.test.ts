/** The connections of a registry member's jobs, and the width of their passes. */
import { describe, expect, test } from 'vitest';
import { R2Files } from '../../src/backup/r2.ts';
import { sleep, steadyMs } from '../../src/common/runtime/clock.ts';
import { limited, type Target } from '../../src/common/runtime/subrequests.ts';
import { JobConnections } from '../../src/control/jobs/connections.ts';
import { type Cursor, continuePass, type PassProgress } from '../../src/control/jobs/pass.ts';
import type { Seat } from '../../src/control/jobs/width.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { Bucket } from '../sim/disaster.ts';
import { runOnClockOf } from '../sim/virtual-clock.ts';
import { World } from '../sim/world.ts';
import { ConnectionPool } from '../support/platform-limits.ts';
import { captureLog } from './recovery.ts';

captureLog();
const times = <T>(length: number, create: (index: number) => T) =>
  Array.from({ length }, (_, index) => create(index));
const slowBucket: Target = { name: 'bucket', isBucket: true };
const registry = { name: '_system', slot: 1 };

async function member(countsObjects: boolean) {
  const world = new World(1);
  runOnClockOf(world);
  const pool = new ConnectionPool();
  const send = ({ slot }: Target, work: () => Promise<unknown>, signal?: AbortSignal) =>
    slot && !countsObjects ? work() : pool.run(work, signal);
  const connections: JobConnections = new JobConnections({ run: async (_, call) => call(1) }, () =>
    send(registry, () => sleep(1).then(() => connections.probe.hold())),
  );
  const call = (to: Target, ms: number) =>
    connections.run('internal', (_, signal) => send(to, () => sleep(ms), signal), to);
  const timed = async (work: () => Promise<unknown>) => {
    const startMs = world.now;
    await world.settle(work());
    return world.now - startMs;
  };
  await world.settle(Promise.all(times(4, () => call(registry, 200))));
  return { world, connections, call, timed, raft: () => send(registry, () => sleep(10)) };
}

describe.each([true, false])('if calls to objects count: %s', (countsObjects) => {
  test('the probe finds that out, and Raft does not wait for the jobs', async () => {
    const { connections, call, timed, raft, world } = await member(countsObjects);
    expect(connections.isWide).toBe(!countsObjects);
    times(30, (at) => call(at % 2 ? registry : { name: `t${at}`, slot: 1 }, 900));
    await world.pass(200);
    expect(await timed(() => Promise.all([raft(), raft()]))).toBe(10);
  });

  test.each([
    ['a bucket', () => slowBucket],
    ['every bucket', (at: number) => ({ ...slowBucket, name: `bucket ${at % 2}` })],
    ['a region', (at: number) => ({ name: `t${at}`, slot: 1 })],
  ])('%s that hangs does not stop other calls, also after a retreat', async (_, targetOf) => {
    const { connections, call, timed, world } = await member(countsObjects);
    times(8, async (at) => {
      for (;;) await call(targetOf(at), 1e9).catch(() => {});
    });
    for (let round = 0; round < 4; round += 1) {
      await world.pass(10_000);
      for (const to of [registry, { name: 'healthy', slot: 1 }, { name: 'webhook' }])
        expect(await timed(() => call(to, 10))).toBeLessThan(200);
      connections.retreat();
    }
  });

  test("a purge's marker overtakes a slow bucket's queue, and passes stop adding to it", async () => {
    const { connections, call, timed } = await member(countsObjects);
    void Promise.allSettled(times(50, () => call(slowBucket, 11_000)));
    expect(await timed(() => call({ ...slowBucket, isUrgent: true }, 10))).toBe(11_010);
    await timed(() => call(slowBucket, 11_000));
    expect(connections.tasksMax).toBe(countsObjects ? 3 : 5);
  });

  test('passes start no more tasks than slow objects get connections', async () => {
    const { connections, call, timed, world } = await member(countsObjects);
    await timed(() => call({ name: 'slow', slot: 1 }, 2_500));
    expect(connections.tasksMax).toBe(countsObjects ? 2 : Infinity);
    await world.pass(11_000);
    expect(connections.tasksMax).toBe(Infinity);
  });

  test('calls that never end do not block their bucket for good', async () => {
    const { call, timed, world } = await member(countsObjects);
    times(countsObjects ? 3 : 5, () => call(slowBucket, 1e9));
    await world.pass(301_000);
    expect(await timed(() => call(slowBucket, 10))).toBe(10);
  });

  test('a write that has queued for ten seconds stays unsent', async () => {
    const { connections, world } = await member(countsObjects);
    const bucket = new Bucket();
    const binding = bucket.binding(() => sleep(11_000));
    const files = new R2Files(
      limited({ subrequests: connections }, 'internal', binding, slowBucket),
    );
    void Promise.allSettled(times(6, (at) => files.write(String(at), new Uint8Array(1))));
    await world.pass(120_000);
    expect(bucket.names('')).toEqual(times(countsObjects ? 3 : 5, String));
  });
});

test('a slow registry beside many calls narrows the budget for a while', async () => {
  const { connections, call, world } = await member(false);
  await world.settle(Promise.all(times(10, () => call(registry, 1_500))));
  expect(connections.isWide).toBe(false);
  await world.pass(30_000);
  expect(connections.isWide).toBe(true);
});

describe('a pass over 300 tenants', () => {
  type Work = (seat: Seat, running: number) => Promise<unknown>;

  async function pass(countsObjects: boolean, bytes: number, work: Work = () => sleep(1_000)) {
    const { world, connections } = await member(countsObjects);
    const items = times(300, (task) => ({ position: String(1_000 + task), task, bytes }));
    const done = new Set<number>();
    const widths: number[] = [];
    let running = 0;
    for (let cursor: Cursor<number> | null = { after: '', paused: [] }; cursor;) {
      let widest = 0;
      const env = { subrequests: connections } as never;
      const step: Promise<PassProgress<number>> = continuePass<number>(
        { env, deadline: startDeadline(25_000, steadyMs()) },
        cursor,
        {
          concurrency: 4,
          quickMs: 4_000,
          itemsAfter: (after) => items.filter(({ position }) => position > after),
          async run(task, seat) {
            widest = Math.max(widest, ++running);
            await work(seat, running).finally(() => running--);
            done.add(task);
            return 'done';
          },
        },
      );
      const progress = await world.settle(step);
      widths.push(widest);
      cursor = progress.isFinished ? null : progress;
    }
    expect(done.size).toBe(300);
    return widths;
  }

  test('widens only for small and quick tenants, and only if calls to objects do not count', async () => {
    expect(Math.max(...(await pass(false, 1e5)))).toBeGreaterThan(50);
    expect(Math.max(...(await pass(true, 1e5)))).toBe(4);
    expect(Math.max(...(await pass(false, 3e6)))).toBe(4);
    expect(Math.max(...(await pass(false, 1e5, () => sleep(5_000))))).toBe(4);
  });

  test('repeats the tasks that fail in a crowd, four at a time', async () => {
    const [first, second] = await pass(false, 1e5, async (_, running) => {
      await sleep(1_000);
      if (running > 10) throw new Error('throttled');
    });
    expect(first).toBeGreaterThan(10);
    expect(second).toBe(4);
  });

  test('holds only four tenants that have grown since their reports', async () => {
    let [started, held, heldMax] = [0, 0, 0];
    await pass(false, 1e5, async ({ reserve }) => {
      await sleep(100);
      if (started++ < 150) return;
      await reserve(5e7);
      heldMax = Math.max(heldMax, ++held);
      await sleep(3_000);
      held -= 1;
    });
    expect(heldMax).toBe(4);
  });
});
