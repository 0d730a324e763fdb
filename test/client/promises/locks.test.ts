// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** Tests the manual's promises about acquiring a lock, waiting for it, and writing under it. */
import { describe, expect, test } from 'vitest';
import type { ManualLock } from '../../../client/index.ts';
import { hang, lost, problem, refused } from '../fake.ts';
import { errorOf, failures, page } from './failures.ts';
import { behindGateway, losesResponse, type Site } from './gateway.ts';

const joins = /^POST \/v1\/locks\/locks%2Fjob(\?|$)/;

const writes: Record<string, (lock: ManualLock, key: string) => Promise<unknown>> = {
  put: (lock, key) => lock.put(key, 2),
  'put with a TTL': (lock, key) => lock.put(key, 2, { ttl: '1h' }),
  'put with once': (lock, key) => lock.put(key, 2, { once: true }),
  touch: (lock, key) => lock.touch(key, { ttl: '1h' }),
  increment: (lock, key) => lock.increment(key),
  update: (lock, key) => lock.update(key, () => 2),
  transaction: (lock, key) => lock.transaction((tx) => tx.put(key, 2)),
};
const otherWrites: typeof writes = {
  delete: (lock, key) => lock.delete(key),
  'delete of a range': (lock, key) => lock.delete({ prefix: key }),
  txn: (lock, key) => lock.txn({ then: [{ type: 'put', key, value: 2 }] }),
};

test('every write succeeds for the holder, and changes nothing for a former holder', () =>
  behindGateway(async ({ db, sleep }) => {
    const released = db.heldLock(await db.acquireLock('locks/job'));
    await released.release();
    const expired = db.heldLock(await db.acquireLock('locks/job', { ttl: '2s' }));
    await sleep(4_000);
    const holder = db.heldLock(await db.acquireLock('locks/job'));
    const refusal = { code: 'fenced-out', outcome: 'not-applied', retryable: false };
    for (const [name, write] of Object.entries({ ...writes, ...otherWrites })) {
      const { revision } = await db.put('a', 1);
      for (const former of [released, expired])
        expect(await errorOf(write(former, 'a')), name).toMatchObject(refusal);
      expect((await db.get('a'))?.revision, name).toBe(revision);
      await write(holder, 'a');
      expect((await db.get('a'))?.revision, name).not.toBe(revision);
    }
  }));

test("a holder cannot write under the lock's name", () =>
  behindGateway(async ({ db }) => {
    const lock = db.heldLock(await db.acquireLock('locks/job'));
    for (const [name, write] of Object.entries(writes))
      expect(await errorOf(write(lock, 'locks/job/a')), name).toMatchObject({
        code: 'invalid-value',
      });
    expect(await lock.put('jobs', 1)).toMatchObject({ created: true });
  }));

test('heldLock accepts only a handle', () =>
  behindGateway(async ({ db }) => {
    const handle = { name: 'job', token: 2, lease: '-17' };
    expect(db.heldLock(handle).token).toBe(2);
    for (const wrong of [{ lease: 'x7' }, { lease: '7x' }, { token: '2' }, { name: null }])
      expect(() => db.heldLock({ ...handle, ...wrong } as never)).toThrow('needs the handle');
  }));

describe('an acquisition', () => {
  test('is retried after exactly the transient failures, and leaves no lease', () =>
    behindGateway(async ({ db, direct, fail }) => {
      for (const { name, respond, code, isTransient } of failures) {
        fail(joins, respond, 1);
        const result = await db.withLock('locks/job', () => 'held').catch((error) => error.code);
        expect(result, name).toMatch(isTransient ? /^held$/ : code);
      }
      expect(await direct.leases.list()).toEqual([]);
    }));

  test.each([
    ['a refused connection', 0, 'not-applied', refused],
    ['a lost connection', 10_000, 'unknown', lost],
    ['a new tenant', 10_000, 'not-applied', problem(503, 'not-ready', { creating: true })],
  ])('without a wait retries %s for %i ms, and is %s', (_, ms, outcome, fault) =>
    behindGateway(async ({ db, fail, sent }) => {
      const sinceMs = Date.now();
      fail(/^/, fault);
      expect(await errorOf(db.acquireLock('locks/job', { wait: '0s' }))).toMatchObject({ outcome });
      expect(Number(sent(joins).at(-1)?.atMs) - sinceMs).toBeCloseTo(ms, -3);
      expect(sent(joins).length).toBeLessThan(12);
      expect(Date.now() - sinceMs).toBeLessThan(ms + 6_000);
    }),
  );

  test('that is refused after a lost response is undone', () =>
    behindGateway(async ({ db, fail }) => {
      fail(joins, problem(403, 'permission-denied'));
      fail(joins, losesResponse, 1);
      expect(await errorOf(db.acquireLock('locks/job'))).toMatchObject({ outcome: 'not-applied' });
      expect(await db.leases.list()).toEqual([]);
    }));

  test('that is aborted beforehand sends nothing', () =>
    behindGateway(async ({ db, sent }) => {
      const error = await errorOf(db.acquireLock('locks/job', { signal: AbortSignal.abort() }));
      expect([error, sent()]).toMatchObject([{ code: 'aborted', outcome: 'not-applied' }, []]);
    }));

  test('returns a handle with nearly its whole TTL, even after a slow response', () =>
    behindGateway(async ({ db, fail, sleep, sent }) => {
      fail(joins, (_, forward) => forward().finally(() => sleep(4_000)));
      await db.acquireLock('locks/job');
      expect((await db.leases.list())[0]?.ttl).toBeGreaterThanOrEqual(29);
      await db.acquireLock('locks/quick');
      expect(sent(/quick/)).toHaveLength(1);
    }));
});

describe('a waiter', () => {
  const whileHeld = (run: (site: Site, holder: ManualLock) => Promise<void>) =>
    behindGateway(async (site) => {
      const { direct } = site;
      await run(
        site,
        direct.heldLock(await direct.acquireLock('locks/job', { ttl: '1h', owner: 'ann' })),
      );
    });

  test('gives up after `wait`, names the holder, and leaves the queue', () =>
    whileHeld(async ({ db }) => {
      for (const ms of [0, 3_000]) {
        const sinceMs = Date.now();
        expect(await errorOf(db.acquireLock('locks/job', { wait: `${ms}ms` }))).toMatchObject({
          code: 'lock-held',
          status: 409,
          retryable: true,
          outcome: 'not-applied',
          details: { holder: { owner: 'ann' } },
        });
        expect(Date.now() - sinceMs).toBeCloseTo(ms, -2);
        expect(await db.leases.list()).toHaveLength(1);
      }
    }));

  test(
    'keeps its position through an outage, and starts with nearly its whole TTL',
    { tags: 'long' },
    () =>
      whileHeld(async ({ db, direct, fail, proxy, sleep }, holder) => {
        fail(/^GET \/v1\/kv/, page(404), 1);
        const first = db.acquireLock('locks/job', { owner: 'bob' });
        await sleep(2_000);
        const second = direct.acquireLock('locks/job');
        fail(/^/, page(404), 3);
        proxy.cut();
        await sleep(47_000);
        await holder.release();
        const { lease, token } = await first;
        const leases = await db.leases.list();
        expect(leases.find(({ id }) => id === lease)?.ttl).toBeGreaterThanOrEqual(29);
        expect(await db.elect('locks/job', '').leader()).toEqual({ value: 'bob', token });
        expect((await second).token).toBeGreaterThan(token);
      }),
  );

  test('leaves the queue when it is aborted, and stops its requests', () =>
    whileHeld(async ({ db, direct, sleep, sent }) => {
      const stop = new AbortController();
      setTimeout(() => stop.abort(), 1_000);
      const error = await errorOf(db.acquireLock('locks/job', { signal: stop.signal }));
      expect(error).toMatchObject({ code: 'aborted', outcome: 'not-applied' });
      expect(await direct.leases.list()).toHaveLength(1);
      await sleep(30_000);
      expect(sent().at(-1)?.method).toBe('DELETE');
    }));

  test('gets a free lock without a wait, although a response is lost', () =>
    whileHeld(async ({ db, fail }, holder) => {
      await holder.release();
      fail(joins, losesResponse, 1);
      await db.withLock('locks/job', (lock) => lock.put('a', 1), { wait: '0s' });
      expect(await db.leases.list()).toEqual([]);
    }));
});

test("the caller's signal aborts the lock's, but the lock stays held until the work ends", () =>
  behindGateway(async ({ db, sleep }) => {
    const stop = new AbortController();
    await db.withLock(
      'locks/job',
      async (lock) => {
        stop.abort('enough');
        await sleep(40_000);
        expect([lock.signal.reason, lock.isHeld]).toEqual(['enough', false]);
        await lock.put('a', 1);
      },
      { signal: stop.signal },
    );
  }));

test('a release is retried for 15 seconds, and does not fail the work', () =>
  behindGateway(async ({ db, fail, sent }) => {
    const sinceMs = Date.now();
    fail(/^DELETE/, hang);
    expect(await db.withLock('locks/job', () => 'done')).toBe('done');
    expect(Date.now() - sinceMs).toBeCloseTo(15_000, -3);
    expect(sent(/^DELETE/).length).toBeGreaterThan(1);
  }));

test('a signal ends a campaign without an error, whether the candidate leads or waits', () =>
  behindGateway(async ({ db, api, sleep }) => {
    const stop = new AbortController();
    const leaders: string[] = [];
    const campaigns = ['ann', 'bob'].map(async (name, at) => {
      await sleep(at * 100);
      for await (const _ of db.elect('locks/job', name, { signal: stop.signal })) {
        leaders.push(name);
        await sleep(2_000);
      }
    });
    await sleep(1_000);
    expect((await api('GET', '/v1/locks')).json.locks).toMatchObject([{ kind: 'election' }]);
    stop.abort();
    await Promise.all(campaigns);
    expect([leaders, await db.elect('locks/job', '').leader()]).toEqual([['ann'], null]);
  }));

test('`isHeld` is false after a pause of the process, before any timer has fired', () =>
  behindGateway(({ db }) =>
    db.withLock('locks/job', (lock) => {
      performance.now = () => Date.now() + 30_000;
      expect([lock.isHeld, lock.signal.aborted]).toEqual([false, false]);
    }),
  ));
