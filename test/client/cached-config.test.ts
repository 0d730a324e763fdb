/** `config` with `maxAge`, against the real router. */

import * as v from 'valibot';
import { beforeEach, expect, test, vi } from 'vitest';
import { type ConnectOptions, connect } from '../../client/index.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { fakeMembers } from '../router/support/members.ts';
import { RealLeader } from '../router/support/real-leader.ts';
import { Group } from '../router/watch/group.ts';
import { createRouter } from '../support/router.ts';
import { waits } from '../support/waits.ts';

const app = createRouter();
let nowMs = 0;
let wallOffsetMs = Math.round(performance.timeOrigin);

beforeEach(() => {
  wallOffsetMs = Math.round(performance.timeOrigin);
  const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
  const wall = vi.spyOn(Date, 'now').mockImplementation(() => wallOffsetMs + nowMs);
  return () => {
    clock.mockRestore();
    wall.mockRestore();
  };
});

async function setUp() {
  let { env } = new Group();
  const serve = async (url: string, init?: object) => app.request(url, init, env);
  const admin = connect({ fetch: serve });
  await admin.put('flags/beta', true);
  const service = {
    urls: [] as string[],
    /** Replaces the response. */
    fault: null as null | (() => Promise<Response>),
    fetch: (url: string, init: object) => {
      service.urls.push(url);
      return service.fault?.() ?? serve(url, { ...init, headers: {} });
    },
  };
  const background: Promise<unknown>[] = [];
  const waitUntil = (work: Promise<unknown>) => background.push(work);
  /** Each call creates its own client, as a Worker's request does. */
  const flags = (options: ConnectOptions = {}, more = {}) =>
    connect(service, options).config('flags/', { maxAge: '10s', waitUntil, ...more });
  const replace = (other: RouterEnv) => {
    env = other;
  };
  return { admin, replace, service, flags, settle: () => Promise.all(background.splice(0)) };
}

const status = (code: number) => async () => new Response('no', { status: code });

test('serves from memory, and revalidates in the background without reading the values', async () => {
  const { service, flags, settle } = await setUp();
  expect(await flags()).toMatchObject({ values: { beta: true }, ageMs: 0, error: null });
  nowMs += 4_000;
  expect((await flags()).ageMs).toBe(4_000);
  expect(service.urls).toHaveLength(1);
  // The first revalidation learns the cluster ID.
  nowMs += 6_000;
  await flags();
  service.urls.length = 0;
  nowMs += 6_000;
  const served = await Promise.all([flags(), flags()]);
  expect(served.map(({ ageMs }) => ageMs)).toEqual([6_000, 6_000]);
  await settle();
  expect(service.urls).toEqual([expect.stringContaining('keys_only')]);
  expect((await flags()).ageMs).toBe(0);
});

test('returns no values older than maxAge, whatever has changed', async () => {
  const { admin, flags } = await setUp();
  await flags();
  for (const [change, values] of [
    [() => admin.put('flags/new', 1), { beta: true, new: 1 }],
    [() => admin.put('flags/new', 2), { beta: true, new: 2 }],
    [() => admin.delete('flags/beta'), { new: 2 }],
    [() => admin.delete('flags/new').then(() => admin.put('flags/other', 3)), { other: 3 }],
    [() => admin.delete('flags/other'), {}],
  ] as const) {
    await change();
    nowMs += 10_000;
    expect((await flags()).values).toEqual(values);
  }
});

test('notices a new tenant whose keys have the same revisions', async () => {
  const { admin, replace, flags } = await setUp();
  await flags();
  nowMs += 10_000;
  const { revision } = await flags();
  replace(fakeMembers(new RealLeader({ seed: 77 }).script).env);
  expect(await admin.put('flags/beta', false)).toMatchObject({ revision });
  nowMs += 10_000;
  expect((await flags()).get('beta')).toBe(false);
});

test('keeps the values during an outage, in which only the first call waits', async () => {
  const { service, flags, settle } = await setUp();
  await flags();
  service.fault = status(503);
  nowMs += 60_000;
  const stale = { values: { beta: true }, ageMs: 60_000, error: { status: 503 } };
  expect(await flags({}, { timeout: '50ms' })).toMatchObject(stale);
  const { promise, resolve } = Promise.withResolvers<Response>();
  service.fault = () => promise;
  nowMs += 5_000;
  expect(await flags()).toMatchObject({ ...stale, ageMs: 65_000 });
  service.fault = null;
  resolve(await status(503)());
  await settle();
  expect(await flags()).toMatchObject({ ageMs: 0, error: null });
});

test('a request without subrequests does not make others wait during an outage', async () => {
  const { service, flags, settle } = await setUp();
  await flags();
  service.fault = status(503);
  nowMs += 60_000;
  await flags({}, { timeout: '50ms' });
  service.fault = () => Promise.reject(new Error('Too many subrequests.'));
  nowMs += 5_000;
  await flags();
  await settle();
  service.urls.length = 0;
  service.fault = status(503);
  expect(await flags({}, { timeout: '50ms' })).toMatchObject({ error: { status: 503 } });
  expect(service.urls).toEqual([]);
});

test.each([401, 403])('drops the values after a %i, even in the background', async (code) => {
  const { service, flags, settle } = await setUp();
  await flags();
  service.fault = status(code);
  nowMs += 5_000;
  await flags();
  await settle();
  await expect(flags()).rejects.toMatchObject({ status: code });
  service.fault = status(503);
  await expect(flags({}, { timeout: '50ms' })).rejects.toMatchObject({ status: 503 });
});

test.each([
  ['a denial', status(401), { status: 'rejected', reason: { status: 401 } }],
  ['a success', null, { status: 'fulfilled', value: { error: null } }],
])('a slow revalidation that fails does not undo %s', async (_, fault, outcome) => {
  const { service, flags } = await setUp();
  await flags();
  const { promise, resolve } = Promise.withResolvers<Response>();
  service.fault = () => promise;
  nowMs += 10_000;
  const slow = flags();
  await vi.waitFor(() => expect(service.urls).toHaveLength(2), waits.prompt);
  service.fault = fault;
  nowMs += 3_000;
  await Promise.allSettled([flags()]);
  resolve(await status(503)());
  expect(await Promise.allSettled([slow])).toMatchObject([outcome]);
});

test('stops waiting for a request of another call that hangs', { tags: ['long'] }, async () => {
  const { service, flags } = await setUp();
  const stop = new AbortController();
  const { promise, reject } = Promise.withResolvers<Response>();
  service.fault = () => promise;
  const stuck = flags({}, { signal: stop.signal });
  await expect.poll(() => service.urls).toHaveLength(1);
  service.fault = null;
  expect((await flags()).get('beta')).toBe(true);
  stop.abort();
  reject(new Error('aborted'));
  await expect(stuck).rejects.toMatchObject({ code: 'aborted' });
});

test('shares nothing between tokens, tenants or bindings', async () => {
  const { service, flags } = await setUp();
  await flags({ token: 'ann' });
  service.fault = status(401);
  expect((await flags({ token: async () => 'ann' })).get('beta')).toBe(true);
  for (const other of [{}, { token: () => 'bob' }, { token: 'ann', tenant: 'acme' }])
    await expect(flags(other)).rejects.toMatchObject({ status: 401 });
  const elsewhere = connect({ fetch: status(401) }, { token: 'ann' });
  await expect(elsewhere.config('flags/', { maxAge: '10s' })).rejects.toThrow('401');
});

test('keeps the last version that matched the schema', async () => {
  const { admin, flags } = await setUp();
  const schema = v.object({ beta: v.boolean() });
  await flags({}, { schema });
  await admin.put('flags/beta', 'maybe');
  nowMs += 10_000;
  const kept = { values: { beta: true }, ageMs: 10_000, error: { code: 'invalid-value' } };
  expect(await flags({}, { schema })).toMatchObject(kept);
  // Another schema accepts the new version, but this schema keeps its own last match.
  await flags({}, { schema: v.object({}) });
  expect(await flags({}, { schema })).toMatchObject(kept);
});

test('parses only the settings that are used, and shares no objects between calls', async () => {
  const { admin, flags } = await setUp();
  await admin.put('flags/list', [1]);
  await flags();
  using parse = vi.spyOn(JSON, 'parse');
  const first = await flags();
  expect([first.get('beta'), first.get('toString')]).toEqual([true, undefined]);
  expect(parse.mock.calls).toEqual([['true']]);
  (first.get('list') as number[]).push(2);
  expect(first.values).toEqual({ beta: true, list: [1, 2] });
  expect((await flags()).values).toEqual({ beta: true, list: [1] });
});

test('a burst shares one load, even if its first caller aborts', async () => {
  const { service, flags } = await setUp();
  const stop = new AbortController();
  service.fault = () => {
    service.fault = null;
    stop.abort();
    return new Promise(() => {});
  };
  const first = flags({}, { signal: stop.signal }).catch(({ code }) => code);
  const burst = await Promise.all(Array.from({ length: 50 }, () => flags()));
  expect(burst.map(({ values }) => values)).toEqual(Array(50).fill({ beta: true }));
  expect([await first, service.urls.length]).toEqual(['aborted', 2]);
});

test('a revalidation that fails because the process was frozen is not an outage', async () => {
  const { admin, service, flags, settle } = await setUp();
  await flags();
  nowMs += 6_000;
  service.fault = async () => {
    nowMs += 60_000;
    throw new Error('the connection was closed');
  };
  await flags();
  await settle();
  service.fault = null;
  await admin.put('flags/beta', false);
  expect(await flags()).toMatchObject({ values: { beta: false }, error: null });
});

test('values age while the machine is suspended', async () => {
  const { admin, flags } = await setUp();
  await flags();
  await admin.put('flags/beta', false);
  wallOffsetMs += 60_000;
  expect((await flags()).get('beta')).toBe(false);
});

test('a suspension before the first load costs one revalidation', async () => {
  const { service, flags, settle } = await setUp();
  await flags({ token: 'ann' });
  wallOffsetMs += 60_000;
  await flags({ token: 'bob' });
  await flags({ token: 'bob' });
  const { length } = service.urls;
  expect(await flags({ token: 'bob' })).toMatchObject({ ageMs: 0 });
  await settle();
  expect(service.urls).toHaveLength(length);
});

test('the second call revalidates after a suspension during the first load', async () => {
  const { admin, service, flags } = await setUp();
  service.fault = async () => {
    service.fault = null;
    const response = await service.fetch(service.urls[0] as string, {});
    await admin.put('flags/beta', false);
    wallOffsetMs += 60_000;
    return response;
  };
  expect((await flags()).get('beta')).toBe(true);
  expect((await flags()).get('beta')).toBe(false);
});

test('a clock that is set back does not hide a suspension', async () => {
  const { admin, flags } = await setUp();
  await flags();
  await admin.put('flags/beta', false);
  wallOffsetMs += 60_000 - 3_600_000;
  expect((await flags()).get('beta')).toBe(false);
});

test('cf reaches the binding, and stores share a cache by namespace and tenant', async () => {
  const { service } = await setUp();
  const fetch = vi.fn(service.fetch);
  const keys = [
    [service, 'a'],
    [service, 'a'],
    [service, 'b'],
    [{}, 'a'],
  ];
  for (const [n, cacheKey] of keys.entries()) {
    const store = { fetch, cacheKey };
    await connect(store, { cf: { n } }).config('flags/', { maxAge: '10s' });
  }
  expect(fetch.mock.calls.map(([, init]) => init)).toMatchObject(
    [0, 2, 3].map((n) => ({ cf: { n } })),
  );
});

test('a mistake in an option shows at the first call that has it', async () => {
  const { flags } = await setUp();
  using warn = vi.spyOn(console, 'warn').mockImplementation(() => {});
  await flags({}, { waitUntil: () => expect.unreachable('Illegal invocation') });
  expect(warn).toHaveBeenCalledWith(expect.stringContaining('ctx.waitUntil(work)'));
  expect(() => flags({ onEvent: console as never })).toThrow('"onEvent"');
  await expect(flags({}, { timeout: 5 })).rejects.toThrow('not a duration');
  await expect(flags({}, { signal: AbortSignal.abort() })).rejects.toThrow('aborted');
});
