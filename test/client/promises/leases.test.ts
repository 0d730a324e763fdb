/** Crosses everything that the client renews with every kind of failure. */
import { describe, expect, test } from 'vitest';
import type { Client } from '../../../client/index.ts';
import { hang, refused } from '../fake.ts';
import { errorOf, failures } from './failures.ts';
import { behindGateway, losesResponse } from './gateway.ts';

type Work = (held: { readonly signal: AbortSignal }) => Promise<void>;

const ttl = '30s';
const holders: Record<string, (db: Client, work: Work) => Promise<unknown>> = {
  async lease(db, work) {
    const lease = await db.leases.grant(ttl);
    await work(lease);
    await lease.end();
  },
  lock: (db, work) => db.withLock('locks/job', work, { ttl }),
  claim: (db, work) => db.remember('job', work, { claimTtl: ttl }),
};

describe.each(Object.keys(holders))('a held %s', (kind) => {
  const code = kind === 'claim' ? 'claim-lost' : 'lock-lost';

  /** Returns once the work has started. `end` finishes the work. */
  async function hold(db: Client) {
    const [started, work] = [Promise.withResolvers<AbortSignal>(), Promise.withResolvers<void>()];
    const ended = holders[kind]?.(db, ({ signal }) => {
      started.resolve(signal);
      return work.promise;
    }).catch(started.reject);
    const end = () => {
      work.resolve();
      return ended;
    };
    return { signal: await started.promise, end };
  }

  test('outlasts one failed renewal of any kind', () =>
    behindGateway(async ({ db, fail, sleep, takeStates }) => {
      const { signal } = await hold(db);
      for (const { name, respond } of failures) {
        fail(/^/, respond, 1);
        const states: string[] = [];
        while (states.length < 2 && !signal.aborted) {
          await sleep(5_300);
          states.push(...takeStates('lease'));
        }
        expect(states, name).toEqual(['late', 'renewed']);
      }
    }));

  test('is renewed three times per TTL, and not after its end', () =>
    behindGateway(async ({ db, direct, sleep, sent, takeStates }) => {
      const { end } = await hold(db);
      const before = sent().length;
      await sleep(35_000);
      expect(sent()).toHaveLength(before + 3);
      await end();
      if (kind !== 'claim') expect(await direct.leases.list()).toEqual([]);
      await sleep(60_000);
      expect(sent()).toHaveLength(before + 4);
      expect(takeStates('lease')).toEqual(['renewed', 'renewed', 'renewed']);
    }));

  test('reports nothing about a renewal that its end has interrupted', () =>
    behindGateway(async ({ db, fail, sleep, takeStates }) => {
      const { end } = await hold(db);
      fail(/^/, hang, 1);
      await sleep(11_000);
      await end();
      await sleep(60_000);
      expect(takeStates('lease')).toEqual([]);
    }));

  test.each(Object.entries({ hang, refused }))(
    'is given up just before it can expire: %s',
    (_, fault) =>
      behindGateway(async ({ db, fail, sleep, sent, takeStates }) => {
        const { signal, end } = await hold(db);
        fail(/^/, fault);
        await sleep(28_000);
        expect(signal.aborted).toBe(false);
        await sleep(1_500);
        expect(signal.reason).toMatchObject({ code });
        await sleep(20_000);
        expect(takeStates('lease').at(-1)).toBe('lost');
        const before = sent().length;
        expect(before).toBeLessThan(15);
        await end();
        if (kind !== 'claim') expect(sent()).toHaveLength(before + 1);
      }),
  );

  test('is lost at the first renewal after its revocation', () =>
    behindGateway(async ({ db, direct, api, sleep, takeStates }) => {
      const { signal } = await hold(db);
      for (const { id } of await direct.leases.list()) await api('DELETE', `/v1/leases/${id}`);
      await sleep(10_500);
      expect(signal.reason).toMatchObject({ code, cause: { outcome: 'not-applied' } });
      await sleep(30_000);
      expect(takeStates('lease')).toEqual(['lost']);
    }));

  test('counts its TTL from the request, however late the response is', () =>
    behindGateway(async ({ db, fail, sleep }) => {
      const { signal } = await hold(db);
      fail(/^/, refused);
      fail(/^/, (_, forward) => forward().finally(() => sleep(4_000)), 1);
      await sleep(38_000);
      expect(signal.aborted).toBe(false);
      await sleep(1_500);
      expect(signal.aborted).toBe(true);
    }));
});

test('a lease is granted and revoked once, although both responses are lost', () =>
  behindGateway(async ({ db, fail }) => {
    fail(/^POST/, losesResponse, 1);
    fail(/^DELETE/, losesResponse, 1);
    const lease = await db.leases.grant(ttl);
    await db.put('a', 1, { lease });
    expect(await db.leases.list({ keys: true })).toMatchObject([{ id: lease.id, keys: ['a'] }]);
    await lease.end();
    expect(await db.get('a')).toBeNull();
  }));

test.each([
  ['lease-not-found', (db: Client) => db.leases.grant('2s')],
  ['claim-lost', (db: Client) => db.remember('job', () => 1, { claimTtl: '2s' })],
])('a response that arrives after the TTL causes %s', (code, call) =>
  behindGateway(async ({ db, fail, sleep }) => {
    fail(/^POST/, (_, forward) => forward().finally(() => sleep(4_000)), 1);
    expect(await errorOf(call(db))).toMatchObject({ code });
  }),
);

test('the calls for leases and locks obey `timeout` and `signal`', () =>
  behindGateway(async ({ db, fail }) => {
    const lease = await db.leases.grant('1h');
    const lock = db.heldLock(await db.acquireLock('locks/job'));
    fail(/^/, hang);
    for (const call of [
      (options: object) => db.leases.grant(ttl, options),
      (options: object) => db.leases.list(options),
      (options: object) => db.elect('locks/job', '').leader(options),
      (options: object) => lease.end(options),
      (options: object) => lock.renew(options),
      (options: object) => lock.release(options),
    ]) {
      const sinceMs = Date.now();
      expect(await errorOf(call({ timeout: '2s' }))).toMatchObject({ code: 'no-answer' });
      const aborted = await errorOf(call({ signal: AbortSignal.abort() }));
      expect(aborted).toMatchObject({ code: 'aborted', outcome: 'not-applied' });
      expect(Date.now() - sinceMs).toBeCloseTo(2_000, -2);
    }
  }));

test('a claim is given up if its caller aborts while the request is on its way', () =>
  behindGateway(async ({ db, fail, sleep }) => {
    const stop = new AbortController();
    fail(/^POST/, (_, forward) => forward().finally(() => stop.abort()), 1);
    const error = await errorOf(db.remember('job', () => 1, { signal: stop.signal }));
    await sleep(100);
    expect([error.code, await db.get('job')]).toEqual(['aborted', null]);
  }));
