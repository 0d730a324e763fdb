/** Rate limits for password attempts. */
import { expect, test } from 'vitest';
import { LoginAttempts } from '../../src/common/auth/login-attempts.ts';

const allowed = (count: number, take: (at: number) => boolean): number =>
  Array.from({ length: count }, (_, at) => take(at)).filter(Boolean).length;

test('a client gets a burst of five attempts per user, refilled at one every two seconds', () => {
  const attempts = new LoginAttempts();
  expect(allowed(9, () => attempts.take('u', 'c', 0))).toBe(5);
  expect(allowed(2, () => attempts.take('u', 'c', 1_999))).toBe(0);
  expect(allowed(2, () => attempts.take('u', 'c', 2_000))).toBe(1);
  expect(allowed(9, () => attempts.take('u', 'c', 1_000_000))).toBe(5);
});

test('the limit does not affect other users or other clients', () => {
  const attempts = new LoginAttempts();
  allowed(9, () => attempts.take('u', 'c', 0));
  expect([attempts.take('v', 'c', 0), attempts.take('u', 'd', 0)]).toEqual([true, true]);
});

test('a correct password resets the limit', () => {
  const attempts = new LoginAttempts();
  allowed(5, () => attempts.take('u', 'c', 0));
  attempts.forget('u', 'c');
  expect(attempts.take('u', 'c', 0)).toBe(true);
});

test('a client that tries many user names is limited too', () => {
  const attempts = new LoginAttempts();
  expect(allowed(200, (at) => attempts.take(`u${at}`, 'c', 0))).toBe(50);
  expect(allowed(200, (at) => attempts.take(`v${at}`, 'c', 1_000))).toBe(10);
  expect(attempts.take('u', 'd', 1_000)).toBe(true);
});

test('successful attempts do not count, for any user', () => {
  const attempts = new LoginAttempts();
  const isTaken = (at: number) => {
    const taken = attempts.take(`u${at % 9}`, 'c', 0);
    attempts.forget(`u${at % 9}`, 'c');
    return taken;
  };
  expect(allowed(1_000, isTaken)).toBe(1_000);
  expect(allowed(200, (at) => attempts.take(`v${at}`, 'c', 0))).toBe(50);
});

test('setting the clock back grants no extra attempts', () => {
  const attempts = new LoginAttempts();
  allowed(5, () => attempts.take('u', 'c', 1_000_000));
  expect(attempts.take('u', 'c', 0)).toBe(false);
  expect(attempts.take('u', 'c', 1_999)).toBe(false);
});

test('the number of tracked clients is bounded', { tags: 'long' }, () => {
  const attempts = new LoginAttempts();
  for (let at = 0; at < 30_000; at += 1) attempts.take('u', `${at}`, 0);
  expect(attempts.size).toBeLessThanOrEqual(10_000);
});
