/** A wrong setup is told apart from an outage. test/e2e/worker/wrong-setup.test.ts has the real mistakes. */

import { expect, test, vi } from 'vitest';
import {
  delay,
  fakeMembers,
  hang,
  reply,
  type Script,
  success,
  useColdIsolate,
} from '../router/support/members.ts';
import { createRouter } from '../support/router.ts';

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

const failing = (message: string) => () => Promise.reject(new Error(message));
const noSqlite = failing('SQL is not enabled for this Durable Object class.');

async function putOnce(script: Script): Promise<unknown> {
  const init = { method: 'PUT', body: '1', headers: { 'idempotency-key': 'a-key' } };
  const { env, sent } = fakeMembers(script);
  const response = app.request('/v1/kv/a', init, env);
  // The router first hashes the request, which takes real time.
  while (sent.length === 0) await vi.advanceTimersByTimeAsync(0);
  await vi.advanceTimersByTimeAsync(60_000);
  return (await response).json();
}

test.each<[string, Script]>([
  ['has no SQLite', noSqlite],
  ['has no fetch', failing(noFetch)],
  ['rejects the call', failing('the member returned status 426')],
  ['fails only after the write has gone to a second slot', () => delay(1_500).then(noSqlite)],
])('an idempotent write is not applied if the class %s', async (_, script) => {
  const problem = await putOnce(script);
  expect(problem).toMatchObject({ code: 'misconfigured', outcome: 'not-applied' });
});

test.each<[string, Script]>([
  ['a subclass drops the headers of each reply', () => reply({})],
  ['a subclass replaces each reply', failing('the member returned an invalid reply')],
  ['a subclass parses each reply', () => Promise.reject(new SyntaxError('Unexpected end'))],
  [
    "only the write's replies are invalid",
    (sent) =>
      sent.request.mayPropose ? failing('the member returned an invalid reply')() : success(sent),
  ],
  [
    'its first call is lost',
    ({ slot }) => (slot === 1 ? failing('Network connection lost.')() : noSqlite()),
  ],
  ['its first call is still open', ({ slot }) => (slot === 1 ? hang() : noSqlite())],
])('the outcome of an idempotent write stays unknown if %s', async (_, script) => {
  expect(await putOnce(script)).toMatchObject({ outcome: 'unknown' });
});

test('an idempotent write passes one broken member', async () => {
  const written: number[] = [];
  await putOnce((sent) => {
    if (sent.request.mayPropose) written.push(sent.slot);
    return sent.slot === 1 ? failing(noFetch)() : success(sent);
  });
  expect(written).toEqual([1, 2]);
});

test('an object without its name points to script_name, and not only to the runtime', async () => {
  const problem = await putOnce(
    failing('invalid object name undefined: expected {tenant}/{place}'),
  );
  const detail = expect.stringMatching(/script_name, run both Workers in one wrangler dev/);
  expect(problem).toMatchObject({ detail, outcome: 'not-applied' });
});
