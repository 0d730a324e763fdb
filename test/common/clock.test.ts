import { afterEach, expect, it } from 'vitest';
import {
  configureClock,
  endTimeSliceAfter,
  restartSteadyClock,
  SteadyClock,
} from '../../src/common/runtime/clock.ts';

afterEach(restartSteadyClock);

/** Returns the steady clock's reading for each of these wall clock times, in order. */
function read(...wallTimes: number[]): number[] {
  let wall = 0;
  const clock = new SteadyClock(() => wall);
  return wallTimes.map((at) => {
    wall = at;
    return clock.now();
  });
}

it('keeps advancing after the wall clock of a self-hosted node is set back', () => {
  configureClock({ platform: 'self-hosted' });
  expect(read(10_000, 12_000, 2_000, 2_500)).toEqual([10_000, 12_000, 12_000, 12_500]);
});

it('does not mistake late timers for a clock that was set back', () => {
  const late = Array.from({ length: 100 }, (_, n) => [10_000 + n, 9_500 + n]).flat();
  expect(read(...late, 10_200).at(-1)).toBe(10_200);
});

it('keeps its highest reading on Cloudflare, however late a timer is', () => {
  configureClock({});
  expect(read(10_000, 12_200, 10_050, 12_300)).toEqual([10_000, 12_200, 12_200, 12_300]);
});

it('restores the real clock after a time slice, even if it is read too few times', async () => {
  const { now } = Date;
  endTimeSliceAfter(2, 101);
  const [first = 0, ...later] = [Date.now(), Date.now(), Date.now()];
  expect([later, Date.now]).toEqual([[first, first + 101], now]);
  endTimeSliceAfter(2, 101);
  Date.now();
  await Promise.resolve();
  expect(Date.now).toBe(now);
});
