/** The client beside another copy of itself, on a framework's server, and for tenants with confusing names. */
import { afterEach, expect, test, vi } from 'vitest';
import { connectAdmin } from '../../client/entries/admin.ts';
import * as own from '../../client/index.ts';
import { copyOfClient } from './copy.ts';

const { connect } = own;
const failure = { code: 'code', message: 'message' };

afterEach(() => vi.unstubAllGlobals());

test('instanceof recognizes the errors of another copy, but no more', async () => {
  const other = await copyOfClient();
  class Declined extends own.QuorateError {}
  class Taken extends own.Conflict {}
  class TakenElsewhere extends other.Conflict {}
  const { QuorateError, Conflict, ResultNotStored } = own;
  const classes = Object.entries({ QuorateError, Conflict, ResultNotStored, Declined, Taken });
  const classesOf = (error: unknown) =>
    classes.flatMap(([name, type]) => (error instanceof type ? [name] : [])).join();
  for (const copy of [own, other]) {
    expect(classesOf(new copy.QuorateError(failure))).toBe('QuorateError');
    expect(classesOf(new copy.Conflict(failure, null))).toBe('QuorateError,Conflict');
    expect(classesOf(new copy.ResultNotStored('k', 1, ''))).toBe('QuorateError,ResultNotStored');
  }
  expect(classesOf(new Declined(failure))).toBe('QuorateError,Declined');
  expect(classesOf(new Taken(failure, null))).toBe('QuorateError,Conflict,Taken');
  expect(classesOf(new TakenElsewhere(failure, null))).toBe('QuorateError,Conflict');
  for (const value of [null, undefined, 'text', new Error(), Object.create(null), { ...failure }])
    expect(classesOf(value)).toBe('');
});

test('on a server, only the calls of a client for a path fail, and always say why', async () => {
  const fetch = vi.fn();
  vi.stubGlobal('fetch', fetch);
  const token = vi.fn();
  const db = connect('/kv', { token });
  const calls = [
    ...Array.from({ length: 20 }, () => () => db.put('a', 1)),
    () => db.watch({ key: 'a' }).next(),
    () => db.config('a/'),
    () => db.config('a/', { maxAge: '1s' }),
    () => db.withLock('locks/a', () => {}),
    () => connectAdmin('/kv').tenants.get('a'),
  ];
  for (const call of calls)
    await expect(call()).rejects.toMatchObject({
      message: expect.stringContaining('works only in a browser'),
      retryable: false,
      outcome: 'not-applied',
    });
  expect([fetch.mock.calls, token.mock.calls]).toEqual([[], []]);
  expect(() => connect('kv.example.com')).toThrow('is not an HTTP URL');
});

test.each(['v1', 'v2', 'v3', 't', 'admin', 'acme'])('a tenant can be named %s', async (name) => {
  const fetch = vi.fn(async (_: string) => Response.json({ revision: 2, created: true }));
  vi.stubGlobal('fetch', fetch);
  const url = `https://old.example/kv/t/${name}`;
  await connect(`${url}/`).put('a', 1);
  await connect('https://old.example/kv', { tenant: name }).put('a', 1);
  expect(fetch.mock.calls.flat().filter((part) => part === `${url}/v1/kv/a`)).toHaveLength(2);
  expect(() => connect(`${url}/v1`)).toThrow('must not include more than the address');
  expect(() => connectAdmin(url)).toThrow('omit the tenant');

  const redirected = (path: string) => {
    const headers = { location: `https://new.example/t/${name}${path}` };
    fetch.mockImplementation(async () => new Response(null, { status: 302, headers }));
    return expect(connect(url).increment('a')).rejects;
  };
  await redirected('/v1/increment/a').toMatchObject({
    message: expect.stringContaining(`redirects to https://new.example/t/${name},`),
    outcome: 'not-applied',
  });
  await redirected('/error').toMatchObject({ outcome: 'unknown' });
});
