/** `remember` runs work once, and shares its result. */
import { once } from 'node:events';
import { expect, onTestFinished, test, vi } from 'vitest';
import type { Client, RememberOptions } from '../../src/client/index.ts';
import { fakeTime, pass, settled } from './fake.ts';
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
  expect(await first.result).toMatchObject({ code: 'claim-lost', outcome: 'not-applied' });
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
