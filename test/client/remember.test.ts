/** `remember` runs work once, and shares its result. */
import { once } from 'node:events';
import * as v from 'valibot';
import { describe, expect, expectTypeOf, onTestFinished, test, vi } from 'vitest';
import { type Client, type RememberOptions, ResultNotStored } from '../../client/index.ts';
import { releasedClient } from '../support/released-client.ts';
import { fakeTime, pass, problem, requestContext, settled } from './fake.ts';
import { inProcess } from './in-process.ts';
import { intercepted, losing } from './intercept.ts';

const never = () => expect.unreachable('the work ran again');

/** Begins work that ends when the test settles it. */
async function begin(db: Client, options?: RememberOptions) {
  const work = Promise.withResolvers<unknown>();
  const begun = Promise.withResolvers<AbortSignal>();
  const run = ({ signal }: { signal: AbortSignal }) => {
    begun.resolve(signal);
    return work.promise;
  };
  const result = db.remember('k', run, options).catch((error) => error);
  return { ...work, result, signal: await begun.promise };
}

test('20 concurrent callers run the work once with at most 60 calls, and a hit is one read', async () => {
  const { db, group, requests } = inProcess();
  const work = vi.fn(async () => {
    await expect.poll(() => group.sizes?.watches).toBe(19);
    return { at: new Date(0) };
  });
  const results = await Promise.all(
    Array.from({ length: 20 }, () => db.remember('k', work, { claimTtl: '5m' })),
  );
  expect(results).toEqual(Array(20).fill({ at: '1970-01-01T00:00:00.000Z' }));
  expect(work).toHaveBeenCalledOnce();
  expect(requests.splice(0).length).toBeLessThanOrEqual(60);
  await db.remember('k', never);
  expect(requests).toEqual(['GET /v1/kv/k']);
});

test.each([0, '', false, null, undefined, { claim: 'a' }])('%j is remembered', async (value) => {
  const { db } = inProcess();
  expect([await db.remember('k', () => value), await db.remember('k', never)]).toEqual([
    value,
    value,
  ]);
});

test('a result lasts for its ttl, or until the key is deleted', async () => {
  const { db, group } = inProcess();
  await db.remember('k', () => 1, { ttl: '1h' });
  group.host.nowMs += 3_500_000;
  expect(await db.remember('k', never)).toBe(1);
  group.host.nowMs += 200_000;
  expect(await db.remember('k', () => 2)).toBe(2);
  expect((await db.get('k'))?.expiresAt).toBeNull();
  await db.delete('k');
  expect(await db.remember('k', () => 3)).toBe(3);
});

test('if the work throws, its caller gets the error and a waiter takes over', async () => {
  const { db, group } = inProcess();
  const first = await begin(db, { claimTtl: '1h' });
  const second = db.remember('k', () => 'second', { claimTtl: '1h' });
  await expect.poll(() => group.sizes?.watches).toBe(1);
  first.reject('failed');
  expect([await first.result, await second]).toEqual(['failed', 'second']);
});

test('a waiter takes over an expired claim, whose work then stores nothing', async () => {
  const { db, group } = inProcess();
  const first = await begin(db, { claimTtl: '1h' });
  const second = db.remember('k', () => 'second', { claimTtl: '300ms' });
  await expect.poll(() => group.sizes?.watches).toBe(1);
  group.host.nowMs += 3_700_000;
  expect(await second).toBe('second');
  first.resolve('first');
  expect(await first.result).toMatchObject({
    code: 'claim-lost',
    outcome: 'unknown',
    result: 'first',
  });
  expect(await db.remember('k', never)).toBe('second');
});

test.each(['resolve', 'reject'] as const)(
  'a deleted claim cannot %s over the next one',
  async (end) => {
    const { db } = inProcess();
    const first = await begin(db, { claimTtl: '300ms' });
    await db.delete('k');
    const second = await begin(db);
    if (!first.signal.aborted) await once(first.signal, 'abort');
    first[end](end === 'reject' ? first.signal.reason : 'first');
    expect(await first.result).toMatchObject({ code: 'claim-lost' });
    second.resolve('second');
    expect(await second.result).toBe('second');
  },
);

test('the claim is renewed while the work runs', async () => {
  fakeTime();
  onTestFinished(() => void vi.useRealTimers());
  const { db, group } = inProcess();
  const first = await settled(begin(db));
  for (let seconds = 0; seconds < 70; seconds++) {
    group.host.nowMs += 1_000;
    await pass(1_000);
  }
  first.resolve('kept');
  expect(await settled(first.result)).toBe('kept');
});

test('one unbroken waitUntil covers long work', async () => {
  fakeTime();
  onTestFinished(() => void vi.useRealTimers());
  const { pending, waitUntil } = requestContext();
  const db = intercepted(inProcess(), (_, send) => send(), { waitUntil });
  const first = await settled(begin(db, { claimTtl: '1h' }));
  for (let ms = 0; ms < 35_000; ms += 250) {
    await pass(250);
    expect(pending.size).toBe(1);
  }
  first.resolve('kept');
  expect(await settled(first.result)).toBe('kept');
  await pass(10);
  expect(pending.size).toBe(0);
});

test('a signal ends the wait, but not the work', async () => {
  const { db, group } = inProcess();
  const stop = new AbortController();
  const first = await begin(db, { signal: stop.signal });
  const second = db.remember('k', never, { signal: stop.signal });
  await expect.poll(() => group.sizes?.watches).toBe(1);
  stop.abort();
  await expect(second).rejects.toMatchObject({ code: 'aborted' });
  first.resolve('first');
  expect(await first.result).toBe('first');
});

test('an abort during the claim gives it up', async () => {
  const service = inProcess();
  const stop = new AbortController();
  const db = intercepted(
    service,
    losing(2, async () => stop.abort()),
  );
  await expect(db.remember('k', never, { signal: stop.signal })).rejects.toMatchObject({
    code: 'aborted',
  });
  await expect.poll(() => service.db.get('k')).toBeNull();
});

test.each([1, 2, 3])('the work runs once if response %i is lost', async (number) => {
  const db = intercepted(inProcess(), losing(number));
  expect([await db.remember('k', () => 1), await db.remember('k', never)]).toEqual([1, 1]);
});

test('a result that may have been stored before its key was deleted has an unknown outcome', async () => {
  const service = inProcess();
  const db = intercepted(
    service,
    losing(3, () => service.db.delete('k')),
  );
  await expect(db.remember('k', () => 1)).rejects.toMatchObject({
    code: 'claim-lost',
    outcome: 'unknown',
  });
});

test('an invalid result, option or stored value throws, and leaves no claim', async () => {
  const { db } = inProcess();
  await expect(db.remember('k', () => new Map())).rejects.toThrow('cannot be stored as JSON');
  await expect(db.remember('k', never, { ttl: '0s' })).rejects.toThrow('above 0');
  await db.put('k', { done: true }, { ifRevision: 0 });
  await expect(db.remember('k', never)).rejects.toThrow('did not write');
});

describe('finished work whose result cannot be stored', () => {
  async function expectNotStored(call: Promise<unknown>, code: string, result: unknown) {
    const error = (await call.catch((thrown) => thrown)) as ResultNotStored;
    expect(error).toBeInstanceOf(ResultNotStored);
    expect(error).toMatchObject({ code, outcome: 'unknown', retryable: false });
    expect(error.message).toContain('has finished, but its result was not stored');
    expect(error.result).toBe(result);
    expect(Object.keys(error)).not.toContain('result');
  }

  test.each([
    ['a Response', new Response('shipped'), 'invalid-value'],
    ['a BigInt', { id: 1n }, 'invalid-value'],
    ['NaN', Number.NaN, 'invalid-value'],
    ['2 MB', 'x'.repeat(2e6), 'value-too-large'],
  ])('says so, and carries %s', async (_, result, code) => {
    const { db } = inProcess();
    await expectNotStored(
      db.remember('k', () => result),
      code,
      result,
    );
    expect(await db.get('k')).toBeNull();
  });

  test('says so in a full tenant', async () => {
    let sent = 0;
    const full = problem(507, 'space-quota') as () => Response;
    const db = intercepted(inProcess(), async (_, send) => (++sent === 3 ? full() : send()));
    await expectNotStored(
      db.remember('k', () => 1),
      'space-quota',
      1,
    );
  });

  test('says so if it does not match the schema', async () => {
    const call = inProcess().db.remember('k', () => 1 as never, { schema: v.string() });
    await expectNotStored(call, 'invalid-value', 1);
  });
});

test.each([{ timeout: '0s' }, { timeout: 5 }, { wait: 'soon' }])(
  '%j is refused before the work runs',
  async (options) => {
    const call = inProcess().db.remember('k', never, options as never);
    await expect(call).rejects.toMatchObject({ code: 'invalid-value', outcome: 'not-applied' });
  },
);

test.each([
  { ttl: null },
  { ttl: '999999d' },
  { schema: {} },
  { schema: { '~standard': {} } },
  { reject: true },
])('%j is refused before the work', async (options) => {
  const { db, requests } = inProcess();
  await expect(db.remember('k', never, options as never)).rejects.toMatchObject({
    code: 'invalid-value',
    outcome: 'not-applied',
  });
  expect(requests).toEqual([]);
});

test('a schema gives every caller the real types, and without one, bytes are refused', async () => {
  const { db } = inProcess();
  const result = { at: new Date(0), bytes: Uint8Array.of(1, 2), id: '12' };
  const schema = v.object({ at: v.date(), bytes: v.instance(Uint8Array), id: v.string() });
  const first = await db.remember('k', () => result, { schema });
  expectTypeOf(first.at).toEqualTypeOf<Date>();
  expect([first, await db.remember('k', never, { schema })]).toEqual([result, result]);
  expect(await db.remember('b', () => result.bytes, { schema: schema.entries.bytes })).toEqual(
    result.bytes,
  );
  expect(await db.remember('s', () => '12', { schema: v.string() })).toBe('12');
  expect(
    await db.remember('u', () => undefined, { schema: v.optional(v.string()) }),
  ).toBeUndefined();
  await db.put('p', result, { schema });
  await expect(db.remember('thumbnail', () => result.bytes)).rejects.toThrow('is a Uint8Array');
  await expect(db.put('avatar', { image: Buffer.from('a') })).rejects.toThrow('"image"');
});

test('bytes that the schema does not restore are refused', async () => {
  const schema = v.looseObject({ id: v.number() });
  const work = () => ({ id: 1, image: Uint8Array.of(1) });
  await expect(inProcess().db.remember('loose', work, { schema })).rejects.toThrow('"image"');
});

test('ttl can depend on the result, and a mistake in it loses no work', async () => {
  const { db, group } = inProcess();
  await db.remember('k', () => ({ seconds: 100 }), { ttl: ({ seconds }) => `${seconds}s` });
  const mistakes = {
    thrown: () => expect.unreachable('no expiry'),
    negative: () => '-5s' as const,
  };
  for (const [key, ttl] of Object.entries(mistakes)) {
    await expect(db.remember(key, () => 1, { ttl })).rejects.toMatchObject({
      message: expect.stringMatching(/stored without a TTL.*(no expiry|-5s is not a duration)/),
      outcome: 'unknown',
    });
  }
  group.host.nowMs += 90_000;
  expect(await db.remember('k', never)).toEqual({ seconds: 100 });
  for (const key of Object.keys(mistakes)) expect(await db.remember(key, never)).toBe(1);
  group.host.nowMs += 20_000;
  expect(await db.get('k')).toBeNull();
});

describe('reject', () => {
  const reject = (result: unknown) => result === 'old';

  test('replaces a result once, with at most 60 calls for 20 callers', async () => {
    const { db, group, requests } = inProcess();
    await db.remember('k', () => 'old');
    requests.length = 0;
    // The provider returns the same token again.
    const work = vi.fn(async () => {
      await expect.poll(() => group.sizes?.watches).toBe(19);
      return 'old';
    });
    await Promise.all(
      Array.from({ length: 20 }, () => db.remember('k', work, { reject, claimTtl: '5m' })),
    );
    expect(work).toHaveBeenCalledOnce();
    expect(requests.length).toBeLessThanOrEqual(60);
  });

  test('leaves a running claim alone', async () => {
    const { db, group } = inProcess();
    const first = await begin(db);
    const second = db.remember('k', never, { reject: () => true });
    await expect.poll(() => group.sizes?.watches).toBe(1);
    first.resolve('new');
    expect([await first.result, await second]).toEqual(['new', 'new']);
  });

  test.each([
    ['was replaced', (db: Client) => db.remember('k', () => 'newer', { reject }), 'newer'],
    ['was deleted', (db: Client) => db.delete('k'), 'own'],
    ['was touched', (db: Client) => db.touch('k', { ttl: '1h' }), 'own'],
  ])('handles a result that %s after its read', async (_, meanwhile, expected) => {
    const service = inProcess();
    await service.db.remember('k', () => 'old');
    const db = intercepted(service, (request, send) =>
      request.startsWith('GET') ? send().finally(() => meanwhile(service.db)) : send(),
    );
    expect(await db.remember('k', () => 'own', { reject })).toBe(expected);
  });

  test.each([1, 2, 3])('runs the work once if response %i is lost', async (number) => {
    const service = inProcess();
    await service.db.remember('k', () => 'old');
    const db = intercepted(service, losing(number));
    expect([
      await db.remember('k', () => 1, { reject }),
      await db.remember('k', never, { reject }),
    ]).toEqual([1, 1]);
  });
});

test.each(['0s', '100ms'] as const)(
  'a waiter gives up after %s, but a free key needs no wait',
  async (wait) => {
    const { db } = inProcess();
    const first = await begin(db, { wait, claimTtl: '1h' });
    await expect(db.remember('k', never, { wait, claimTtl: '1h' })).rejects.toMatchObject({
      code: 'claim-held',
      status: 409,
      retryable: true,
      outcome: 'not-applied',
    });
    first.resolve('first');
    expect([await first.result, await db.remember('k', never, { wait })]).toEqual([
      'first',
      'first',
    ]);
  },
);

test('work that times out frees its key, and stores nothing when it finishes later', async () => {
  const { db } = inProcess();
  const first = await begin(db, { timeout: '50ms', claimTtl: '1h' });
  expect(await first.result).toMatchObject({ code: 'work-timeout', outcome: 'unknown' });
  expect(first.signal.reason).toBe(await first.result);
  first.resolve('late');
  expect(await db.remember('k', () => 'second', { wait: '0s', timeout: '1h' })).toBe('second');
  expect(await db.remember('k', never)).toBe('second');
});

test('a client of the last release shares a key with this one', async () => {
  const { db, fetch, group } = inProcess();
  const old = releasedClient().connect({ fetch });
  const options = {
    ttl: () => '1h' as const,
    wait: '1h',
    timeout: '1h',
    schema: v.string(),
    reject: () => true,
  } as const;
  const waitFor = async (
    first: Awaited<ReturnType<typeof begin>>,
    second: Promise<unknown>,
    result: string,
  ) => {
    await expect.poll(() => group.sizes?.watches).toBe(1);
    first.resolve(result);
    expect([await first.result, await second]).toEqual([result, result]);
    await expect.poll(() => group.sizes?.watches).toBe(0);
  };
  await waitFor(await begin(old), db.remember('k', never, options), 'by the release');
  await waitFor(await begin(db, options), old.remember('k', never), 'replaced');
  const hung = await begin(db, { ...options, timeout: '100ms' });
  expect(await old.remember('k', () => 'taken over')).toBe('taken over');
  expect(await hung.result).toMatchObject({ code: 'work-timeout' });
});

test('only `reject` replaces a result that fails the schema', async () => {
  const { db } = inProcess();
  await db.remember('a', () => ({ id: 1 }));
  const schema = v.object({ scope: v.string() });
  let runs = 0;
  const call = (reject?: (result: { scope: string }) => boolean) =>
    db.remember('a', () => ({ scope: `run ${++runs}` }), { schema, reject });
  const invalid = { code: 'invalid-value' };
  await expect(call()).rejects.toMatchObject(invalid);
  await expect(call(() => false)).rejects.toMatchObject(invalid);
  await expect(call(({ scope }) => scope.length === 0)).rejects.toMatchObject(invalid);
  const results = await Promise.all([1, 2, 3].map(() => call(({ scope }) => !scope)));
  expect(results).toEqual(Array(3).fill({ scope: 'run 1' }));
});
