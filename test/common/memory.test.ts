/**
 * The isolate's memory budget: shrinking caches, waiting requests, and reclaiming memory from lost
 * holders.
 */
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { Account, CacheAccount } from '../../src/common/memory/account.ts';
import { configureMemory, memoryBudget } from '../../src/common/memory/budget.ts';
import { sendCounted } from '../../src/common/memory/send.ts';
import { Reservation, Share } from '../../src/common/memory/share.ts';
import { configOf } from '../../src/common/settings/config.ts';

const MiB = 1024 * 1024;

beforeEach(() => {
  vi.useFakeTimers();
});
afterEach(() => {
  vi.unstubAllGlobals();
  vi.useRealTimers();
});

class TestCache {
  readonly account = new CacheAccount(this);

  constructor(bytes: number) {
    this.account.set(bytes);
  }

  shrink(): number {
    return 0;
  }
}

function within(ms: number) {
  const deadline = Date.now() + ms;
  return { leftMs: () => deadline - Date.now() };
}

function holding(stage: 'requests' | 'responses', bytes: number, lifetimeMs = 60_000): Share {
  const share = new Share(stage, lifetimeMs);
  share.set(bytes);
  return share;
}

describe('caches', () => {
  it('stay within half of the budget, however many there are', () => {
    const caches = Array.from({ length: 200 }, () => new TestCache(4 * MiB));
    const bytes = caches.reduce((sum, { account }) => sum + account.bytes, 0);
    expect(bytes).toBe(memoryBudget().caches.bytes);
    expect(bytes).toBeLessThanOrEqual(32 * MiB);
    expect(bytes).toBeGreaterThan(16 * MiB);
  });

  it('are emptied when idle, before a larger one that is in use', () => {
    const [idle, busy] = [new TestCache(9 * MiB), new TestCache(10 * MiB)];
    new TestCache(20 * MiB);
    expect([idle.account.bytes, busy.account.bytes]).toEqual([9 * MiB, 10 * MiB]);
    busy.account.set(24 * MiB);
    expect([idle.account.bytes, busy.account.bytes]).toEqual([0, 24 * MiB]);
  });

  it('shrink before a request waits', () => {
    const caches = Array.from({ length: 30 }, () => new TestCache(MiB));
    expect(new Reservation('responses', 1_000).tryTake(24 * MiB)).toBe(true);
    expect(new Reservation('responses', 1_000).tryTake(24 * MiB)).toBe(true);
    expect(caches.filter(({ account }) => account.bytes > 0).length).toBeLessThanOrEqual(8);
    expect(new Reservation('responses', 1_000).tryTake(2 * MiB)).toBe(false);
  });
});

it('the account of an evicted owner is closed once the owner has been collected', () => {
  const [alive, evicted] = [{}, {}];
  class CollectingRef {
    readonly deref: () => object | undefined;
    constructor(target: object) {
      this.deref = () => (target === evicted ? undefined : target);
    }
  }
  vi.stubGlobal('WeakRef', CollectingRef);
  new Account('memtables', alive).set(MiB);
  new Account('memtables', evicted).set(2 * MiB);
  for (let sweeps = 0; sweeps < 2; sweeps += 1) {
    vi.advanceTimersByTime(1_000);
    memoryBudget().sweep();
  }
  expect(memoryBudget().memtables.bytes).toBe(MiB);
});

describe('requests that wait', () => {
  it('are admitted in order of arrival, and a modest one passes them', async () => {
    const first = holding('requests', 20 * MiB);
    const admitted: number[] = [];
    for (const size of [20, 3, 0.5]) {
      const share = new Reservation('requests', 5_000);
      void share.take(size * MiB, within(5_000)).then(() => admitted.push(size));
    }
    await vi.advanceTimersByTimeAsync(100);
    expect(admitted).toEqual([0.5]);
    first.release();
    await vi.advanceTimersByTimeAsync(200);
    expect(admitted.toSorted()).toEqual([0.5, 20, 3]);
  });

  it('time out before their deadline, and hold nothing', { tags: 'long' }, async () => {
    holding('responses', 64 * MiB);
    const share = new Reservation('requests', 5_000);
    const waiting = within(5_000);
    const ended = share.take(MiB, waiting).then((isTaken) => [isTaken, waiting.leftMs()]);
    await vi.advanceTimersByTimeAsync(5_000);
    expect(await ended).toEqual([false, 1_000]);
    const { requests, rejections } = memoryBudget();
    expect([requests.bytes, requests.line.size, rejections]).toEqual([0, 0, 1]);
  });

  it('proceed one at a time if earlier stages hold the whole budget', () => {
    holding('requests', 64 * MiB);
    const [first, second] = [new Reservation('calls', 5_000), new Reservation('calls', 5_000)];
    expect([first.tryTake(4 * MiB), second.tryTake(4 * MiB)]).toEqual([true, false]);
    first.release();
    expect(second.tryTake(4 * MiB)).toBe(true);
  });

  it('reclaim the memory and queue position of requests that ended without releasing them', async () => {
    holding('responses', 48 * MiB, 1_000);
    const neverResumes = { leftMs: () => 60_000, pause: () => new Promise<void>(() => {}) };
    void new Reservation('responses', 60_000).take(48 * MiB, neverResumes);
    const taken = new Reservation('responses', 5_000).take(48 * MiB, within(5_000));
    await vi.advanceTimersByTimeAsync(4_000);
    expect(await taken).toBe(true);
  });
});

describe('a large response', () => {
  const body = new Uint8Array(4 * MiB).map((_, at) => at % 251);
  const held = () => memoryBudget().responses.bytes;

  it('counts until it has been read, and less with each piece', async () => {
    const reader = sendCounted(body, 'responses', undefined).getReader();
    await vi.advanceTimersByTimeAsync(30_000);
    memoryBudget().sweep();
    expect(held()).toBe(body.length);
    const pieces: Uint8Array[] = [];
    for (let next = await reader.read(); !next.done; next = await reader.read()) {
      await vi.advanceTimersByTimeAsync(10_000);
      pieces.push(next.value);
      expect(held()).toBe(body.length - pieces.length * next.value.length);
    }
    expect(Buffer.concat(pieces).equals(body)).toBe(true);
    expect(vi.getTimerCount()).toBe(0);
  });

  it.each(['disconnects', 'cancels', 'stalls'])('is released if its reader %s', async (how) => {
    const client = new AbortController();
    const stream = sendCounted(body, 'responses', client.signal);
    if (how === 'disconnects') client.abort();
    if (how === 'cancels') await stream.cancel();
    await vi.advanceTimersByTimeAsync(how === 'stalls' ? 61_000 : 0);
    expect([held(), vi.getTimerCount()]).toEqual([0, 0]);
  });

  it.each([
    ['within seconds', [3_001, 2_001]],
    ['by the first sweep after a minute', [60_001]],
  ])('is released %s if its object is aborted', (_, pauses) => {
    sendCounted(body, 'responses', undefined);
    vi.clearAllTimers();
    for (const ms of pauses) {
      vi.advanceTimersByTime(ms);
      memoryBudget().sweep();
    }
    expect(held()).toBe(0);
  });

  it('still counts if the isolate stalls, and sweeps run before the overdue timers', () => {
    sendCounted(body, 'responses', undefined);
    for (let stall = 0; stall < 3; stall += 1) {
      for (const ms of [10_000, 1_000, 1_000]) {
        vi.setSystemTime(Date.now() + ms);
        memoryBudget().sweep();
      }
      expect(held()).toBe(body.length);
      vi.advanceTimersByTime(1_000);
    }
  });
});

it.each([
  ['268435456', 256],
  ['1000', 64],
  ['much', 64],
])('MEMORY_BUDGET_BYTES=%s gives %i MiB', (text, size) => {
  configureMemory(configOf({ MEMORY_BUDGET_BYTES: text }).memoryBudgetBytes);
  expect(memoryBudget().bytes).toBe(size * MiB);
});
