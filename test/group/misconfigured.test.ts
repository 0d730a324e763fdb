/** A wrong setup is told apart from an outage. test/e2e/wrong-setup.test.ts has the real mistakes. */
import { expect, test, vi } from 'vitest';
import { createRouter } from '../../src/router/app.ts';
import { fakeMembers, success, useColdIsolate } from '../router/support/members.ts';

const app = createRouter();
useColdIsolate();

const noFetch = 'Handler does not export a fetch() function.';

test.each([
  ['every member has the wrong class', noFetch, [1, 2, 3], 'misconfigured'],
  [
    'the runtime is too old to name its objects',
    'invalid object name undefined: expected {tenant}/{place}',
    [1, 2, 3],
    'misconfigured',
  ],
  ['one member runs a broken version', noFetch, [1], undefined],
  [
    'every member is reset',
    'Durable Object reset because its code was updated.',
    [1, 2, 3, 4, 5],
    'no-leader',
  ],
])('%s, and later none', async (_, message, slots, code) => {
  let broken = slots;
  const { env } = fakeMembers((sent) => {
    if (broken.includes(sent.slot)) throw new Error(message);
    return success(sent);
  });
  const list = async () => {
    const response = app.request('/v1/kv?prefix=a', {}, env);
    await vi.advanceTimersByTimeAsync(10_000);
    return ((await (await response).json()) as { code?: string }).code;
  };
  expect(await list()).toBe(code);
  broken = [];
  expect(await list()).toBeUndefined();
});
