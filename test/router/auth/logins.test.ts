/** Frequent logins: the cache of correct passwords, and the limits on concurrent checks. */

import { afterEach, expect, test, vi } from 'vitest';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { tryAcquirePermit, waitForPermit } from '../../../src/router/auth/login-limits.ts';
import {
  cachedPasswordHash,
  forgetAccepted,
  rememberAccepted,
} from '../../../src/router/auth/password-cache.ts';

afterEach(() => void vi.useRealTimers());

test('the stored hash of a correct password is cached until it is invalidated', () => {
  rememberAccepted('a', 'kept');
  expect([cachedPasswordHash('a'), cachedPasswordHash('b'), cachedPasswordHash(null)]).toEqual([
    'kept',
    null,
    null,
  ]);
  forgetAccepted('a');
  expect(cachedPasswordHash('a')).toBeNull();
});

test('the cache keeps the 10,000 most recently used passwords', () => {
  for (let n = 0; n < 10_000; n += 1) rememberAccepted(`${n}`, 'kept');
  cachedPasswordHash('0');
  rememberAccepted('one more', 'kept');
  expect([
    cachedPasswordHash('0'),
    cachedPasswordHash('1'),
    cachedPasswordHash('one more'),
  ]).toEqual(['kept', null, 'kept']);
});

test('password checks for the same user and client run one at a time', () => {
  const release = tryAcquirePermit('u', 1_000);
  expect([tryAcquirePermit('u', 1_000), tryAcquirePermit('u', 2_999)]).toEqual([null, null]);
  expect(tryAcquirePermit('v', 1_000)).not.toBeNull();
  release?.();
  expect(tryAcquirePermit('u', 1_000)).not.toBeNull();
});

test('an abandoned permit expires, and releasing it late does not release its successor', () => {
  const release = tryAcquirePermit('w', 1_000);
  expect(tryAcquirePermit('w', 3_000)).not.toBeNull();
  release?.();
  expect(tryAcquirePermit('w', 3_000)).toBeNull();
  // The clock was set back.
  expect(tryAcquirePermit('w', 0)).not.toBeNull();
});

test("waiting is limited by the login's deadline and by the number of waiters", async () => {
  const soon = { atMs: steadyMs() + 5, byClient: true };
  expect(await waitForPermit(0, soon)).toBe(false);
  const later = { atMs: steadyMs() + 10_000, byClient: true };
  const waits = Array.from({ length: 1_001 }, () => waitForPermit(0, later));
  expect((await Promise.all(waits)).filter((isAllowed) => !isAllowed)).toHaveLength(1);
  expect(await waitForPermit(0, later)).toBe(true);
});

test('a login whose deadline passes during a stall stops waiting', async () => {
  vi.useFakeTimers();
  const waited = waitForPermit(0, { atMs: steadyMs() + 1_000, byClient: true });
  vi.advanceTimersByTime(2_000);
  expect(await waited).toBe(false);
  vi.useRealTimers();
});

test('waiters whose clients have disconnected are eventually no longer counted', async () => {
  vi.useFakeTimers();
  const deadline = () => ({ atMs: steadyMs() + 10_000, byClient: true });
  // The runtime drops these requests, so their waits never return.
  for (let n = 0; n < 1_000; n += 1) void waitForPermit(0, deadline());
  vi.clearAllTimers();
  expect(await waitForPermit(0, deadline())).toBe(false);
  vi.advanceTimersByTime(5_000);
  const waited = waitForPermit(0, deadline());
  await vi.runAllTimersAsync();
  expect(await waited).toBe(true);
});
