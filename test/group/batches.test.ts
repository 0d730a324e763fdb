/** Requests to one member share a batch when that saves work, and no client depends on another. */

import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { ReusedStubs } from '../../self-hosted/worker/reused-stubs.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { MemberBatches } from '../../src/group/batches.ts';
import type { Address } from '../../src/group/post.ts';

/** Each test starts at a later time, because the router's clock never goes back. */
let now = Date.now();
beforeEach(() => {
  now += 60_000;
  vi.useFakeTimers({ now });
});
afterEach(() => {
  vi.useRealTimers();
});

const to = { env: {} } as Address;
const encoder = new TextEncoder();
const decoder = new TextDecoder();

/**
 * Creates a queue whose batches take `takesMs`, and records the names of the requests in each sent
 * batch.
 */
function createQueue(takesMs = 10, onReply: (name: string) => void = () => {}) {
  const left: string[][] = [];
  const failed: string[] = [];
  const deadlines: unknown[] = [];
  const batches = new MemberBatches(async ({ memoryWait }, bodies) => {
    const names = bodies.map((body) => decoder.decode(body).trimEnd());
    left.push(names);
    deadlines.push(memoryWait?.untilMs);
    await new Promise((resolve) => setTimeout(resolve, takesMs));
    if (names.includes('bad')) throw new Error('broken');
    return bodies;
  });
  const add = (
    name: string,
    { untilMs = steadyMs() + 5_000, bytes = name.length, replyBytes = 0 } = {},
  ) => {
    const body = encoder.encode(name.padEnd(bytes));
    const resolve = () => onReply(name);
    const reject = () => failed.push(name);
    const from = { ...to, memoryWait: { untilMs, isWrite: true } };
    return batches.add({ to: from, body, untilMs, replyBytes, resolve, reject }, () => {});
  };
  return { left, failed, deadlines, add };
}

const advance = (ms: number) => vi.advanceTimersByTimeAsync(ms);

test('a single request is sent at once', async () => {
  const { left, add } = createQueue();
  add('a');
  await advance(0);
  expect(left).toEqual([['a']]);
  await advance(10);
  add('b');
  await advance(0);
  expect(left).toEqual([['a'], ['b']]);
});

test('requests that are added in the same tick share a batch', async () => {
  const { left, add } = createQueue();
  for (const name of ['a', 'b', 'c']) add(name);
  await advance(0);
  expect(left).toEqual([['a', 'b', 'c']]);
});

test('writes that return values share no more than one reply can hold, and the earliest deadline', async () => {
  const { left, deadlines, add } = createQueue();
  const nowMs = steadyMs();
  const replyBytes = 6 * 1024 * 1024;
  for (const [name, leftMs] of Object.entries({ a: 9_000, b: 3_000, c: 5_000 }))
    add(name, { untilMs: nowMs + leftMs, replyBytes });
  await advance(30);
  expect(left).toEqual([['a', 'b'], ['c']]);
  expect(deadlines).toEqual([nowMs + 3_000, nowMs + 5_000]);
});

test('while a batch is in flight, later requests gather briefly and do not wait for it to complete', async () => {
  const { left, add } = createQueue(100);
  add('a');
  await advance(0);
  add('b');
  await advance(1);
  add('c');
  await advance(1);
  expect(left).toEqual([['a']]);
  await advance(2);
  expect(left).toEqual([['a'], ['b', 'c']]);
});

test('requests that completed together share a batch again when all have returned', async () => {
  const { left, add } = createQueue();
  const names = ['a', 'b', 'c', 'd', 'e', 'f', 'g', 'h'];
  for (const name of names) add(name);
  await advance(10);
  for (const name of names.slice(0, 7)) add(name);
  await advance(0);
  expect(left).toHaveLength(1);
  add('h');
  await advance(0);
  expect(left).toEqual([names, names]);
});

test('a request does not wait long for clients that do not return', async () => {
  const { left, add } = createQueue();
  for (const name of ['a', 'b', 'c', 'd', 'e']) add(name);
  await advance(10);
  add('a');
  await advance(1);
  expect(left[1]).toEqual(['a']);
});

/** Adds a request every millisecond, whether or not earlier ones have completed. */
async function steadily(add: (name: string) => void, forMs: number): Promise<void> {
  for (let ms = 0; ms < forMs; ms++) {
    add('steady');
    await advance(1);
  }
}

test('a batch does not wait for clients that send at a fixed rate', async () => {
  const { left, add } = createQueue(10);
  await steadily(add, 400);
  // A batch takes 10 ms. Most are sent as soon as the previous one completes, with those that came
  // meanwhile.
  const sizes = left.slice(-32).map(({ length }) => length);
  expect(sizes.filter((size) => size <= 10).length).toBeGreaterThanOrEqual(28);
});

test('clients that resend at once converge on one batch', async () => {
  const { left, add } = createQueue(10, (name) => {
    if (name !== 'steady') setTimeout(() => add(name), 1);
  });
  await steadily(add, 400);
  const names = Array.from({ length: 16 }, (_, n) => `client ${n}`);
  // They begin in two groups, each of which comes while the other one's batch is in flight.
  for (const name of names.slice(0, 8)) add(name);
  await advance(5);
  for (const name of names.slice(8)) add(name);
  await advance(500);
  expect(left.at(-1)).toHaveLength(names.length);
});

test('a batch whose sender has gone is sent by the next request', async () => {
  const { left, add } = createQueue(1_000);
  add('a');
  await advance(0);
  add('b');
  await advance(0);
  // Time passes, but no timer of the sender fires any more.
  vi.setSystemTime(Date.now() + 100);
  add('c');
  expect(left).toEqual([['a'], ['b', 'c']]);
  await advance(10);
  expect(left).toHaveLength(2);
});

test('a sender does not count as lost because its member is slow', async () => {
  const hasLostSender = createQueue(1e9).add('a');
  for (let check = 0; check < 4; check++) {
    await advance(500);
    expect(hasLostSender()).toBe(false);
  }
});

test('a clock that is set back delays no request', async () => {
  const { left, add } = createQueue();
  add('a');
  await advance(0);
  vi.setSystemTime(Date.now() - 3_600_000);
  add('b');
  await advance(10);
  expect(left).toEqual([['a'], ['b']]);
});

test('a request whose deadline has passed is not sent', async () => {
  const { left, failed, add } = createQueue(1_000);
  add('a');
  await advance(0);
  add('late', { untilMs: steadyMs() + 50 });
  await advance(0);
  vi.setSystemTime(Date.now() + 100);
  add('b');
  expect([left, failed]).toEqual([[['a'], ['b']], ['late']]);
});

test('all requests of a failed batch are rejected, and the next batch is not affected', async () => {
  const { left, failed, add } = createQueue();
  for (const name of ['a', 'bad']) add(name);
  await advance(10);
  expect(failed).toEqual(['a', 'bad']);
  add('b');
  await advance(10);
  expect([left.at(-1), failed.length]).toEqual([['b'], 2]);
});

test('a batch takes no more than a megabyte', async () => {
  const { left, add } = createQueue();
  for (const name of ['a', 'b', 'c', 'd']) add(name, { bytes: 400_000 });
  await advance(5);
  expect(left).toEqual([
    ['a', 'b'],
    ['c', 'd'],
  ]);
});

test('a batch that never completes delays later requests only for a limited time', async () => {
  const { left, add } = createQueue(1e9);
  add('lost');
  await advance(2_500);
  add('a');
  await advance(0);
  expect(left).toEqual([['lost'], ['a']]);
});

test('a batch uses only the stubs of the request that sends it', async () => {
  const used: unknown[] = [];
  const batches = new MemberBatches(async ({ stubs }, bodies) => {
    used.push(stubs);
    return bodies;
  });
  const ignore = () => {};
  const request = {
    body: new Uint8Array(600_000),
    untilMs: steadyMs() + 5_000,
    resolve: ignore,
    reject: ignore,
  };
  batches.add({ ...request, to: { ...to, stubs: new ReusedStubs(steadyMs) } }, ignore);
  // This request does not fit, so it sends the first one.
  batches.add({ ...request, to }, ignore);
  await advance(100);
  expect(used).toEqual([undefined, undefined]);
});
