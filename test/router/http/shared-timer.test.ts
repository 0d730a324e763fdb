/** Concurrent waits share one timer, and each has its own deadline. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { RequestTimer } from '../../../src/group/request-timer.ts';

/** Each test starts later than the last, because the router's clock is monotonic. */
let now = Date.now();
beforeEach(() => {
  now += 60_000;
  vi.useFakeTimers({ now });
});
afterEach(() => void vi.useRealTimers());

const never = new Promise<string>(() => {});

test('each wait resolves with its result or times out, and no timer is left', async () => {
  const timer = new RequestTimer({ isShared: true });
  const ended: (readonly [string, string | null])[] = [];
  const wait = (name: string, ms: number, work: Promise<string>) =>
    void timer.wait(ms, work).then((result) => ended.push([name, result]));
  wait('long', 1_200, never);
  wait('done', 50, Promise.resolve('result'));
  wait('short', 100, never);
  // One request has finished, and the others still wait.
  timer.stop();
  expect(vi.getTimerCount()).toBe(1);
  await vi.advanceTimersByTimeAsync(99);
  expect(ended).toEqual([['done', 'result']]);
  await vi.advanceTimersByTimeAsync(1);
  expect(ended.slice(1)).toEqual([['short', null]]);
  await vi.advanceTimersByTimeAsync(1_099);
  expect([ended.length, vi.getTimerCount()]).toEqual([2, 1]);
  await vi.advanceTimersByTimeAsync(1);
  expect([ended.at(-1), vi.getTimerCount()]).toEqual([['long', null], 0]);
});
