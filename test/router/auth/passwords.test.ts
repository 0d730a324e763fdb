import { pbkdf2Sync } from 'node:crypto';
import { hashSync } from 'bcryptjs';
import { expect, onTestFinished, test, vi } from 'vitest';
import { hashPassword, verifyPassword } from '../../../src/router/auth/passwords.ts';

test('a password is stored as salted PBKDF2 with 100,000 rounds', { tags: 'long' }, async () => {
  const [first, second] = [await hashPassword('pw'), await hashPassword('pw')];
  expect(first).not.toBe(second);
  const [name, rounds, salt, key] = first.split('$') as [string, string, string, string];
  expect([name, rounds]).toEqual(['pbkdf2-sha256', '100000']);
  expect(Buffer.from(salt, 'base64url')).toHaveLength(16);
  const expected = pbkdf2Sync('pw', Buffer.from(salt, 'base64url'), 100_000, 32, 'sha256');
  expect(key).toBe(expected.toString('base64url'));
});

test('only the exact password matches its hash', { tags: 'long' }, async () => {
  const hash = await hashPassword('p\u00e4ss');
  const candidates = ['p\u00e4ss', 'p\u00e4s', 'p\u00e4ss ', '', 'P\u00e4ss'];
  expect(await Promise.all(candidates.map((candidate) => verifyPassword(candidate, hash)))).toEqual(
    [true, false, false, false, false],
  );
  expect(await verifyPassword('', await hashPassword(''))).toBe(true);
});

test('an empty or malformed hash does not match', { tags: 'long' }, async () => {
  for (const hash of ['', '$2a$10$abc', 'pbkdf2-sha256$x$a$b', 'pbkdf2-sha256$1$AAAA$'])
    expect(await verifyPassword('', hash)).toBe(false);
});

test.each([
  [4, 1],
  [10, 4],
])(
  'bcrypt with cost %i yields %i times while the clock is frozen',
  { tags: 'long' },
  async (cost, slices) => {
    const hash = hashSync('pw', cost);
    const frozen = vi.spyOn(Date, 'now').mockReturnValue(1);
    onTestFinished(() => frozen.mockRestore());
    const readings: number[] = [];
    const otherRequest = () => {
      readings.push(Date.now());
      next = setImmediate(otherRequest);
    };
    let next = setImmediate(otherRequest);
    const isRight = await verifyPassword('pw', hash).finally(() => clearImmediate(next));
    expect(isRight).toBe(true);
    expect(readings).toEqual(Array(slices).fill(1));
    expect(await verifyPassword('other', hash)).toBe(false);
    expect(Date.now).toBe(frozen);
  },
);
