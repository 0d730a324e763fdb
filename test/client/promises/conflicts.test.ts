/** The calls that read and then write: each change is applied once, or its outcome is reported truthfully. */
import { describe, expect, test } from 'vitest';
import type { CallOptions, Client } from '../../../client/index.ts';
import { problem } from '../fake.ts';
import { errorOf } from './failures.ts';
import { behindGateway, losesResponse } from './gateway.ts';

/** Adds one to `n`, and calls `between` after each read. */
type AddOne = (db: Client, between: () => unknown, options?: CallOptions) => Promise<unknown>;

const update: AddOne = (db, between, options) =>
  db.update(
    'n',
    async (n: number = 0) => {
      await between();
      return n + 1;
    },
    options,
  );
const transaction: AddOne = (db, between, options) =>
  db.transaction(async (tx) => {
    const n = Number((await tx.get('n'))?.text());
    await between();
    tx.put('n', n + 1);
  }, options);

describe.each([
  ['update', 'precondition-failed', update],
  ['transaction', 'txn-conflict', transaction],
])('%s', (_, conflict, addOne) => {
  test.each([
    [0, 500],
    [400, 3_000],
    [400, 3_500],
  ])('on a busy key, %i ms away, gives up within %i ms and writes nothing', (ms, limitMs) =>
    behindGateway(async ({ db, direct, fail, sleep }) => {
      fail(/^/, (_, forward) => sleep(ms).then(forward));
      let runs = 0;
      const interfere = () => direct.put('n', 10 * ++runs);
      await interfere();
      const sinceMs = Date.now();
      const error = await errorOf(addOne(db, interfere, { timeout: `${limitMs}ms` }));
      expect(error).toMatchObject({
        code: conflict,
        outcome: 'not-applied',
        details: { key: 'n' },
      });
      expect(runs).toBeGreaterThan(2);
      expect(Date.now() - sinceMs).toBeLessThanOrEqual(limitMs);
      expect(runs).toBeLessThan(15);
      expect((await direct.get('n'))?.json()).toBe(10 * runs);
    }),
  );

  test('does not run again after a write whose outcome is unknown', () =>
    behindGateway(async ({ db, direct, fail, repair }) => {
      for (const code of ['tenant-replaced', 'reply-too-large', 'compacted', 'unauthenticated']) {
        repair();
        await direct.put('n', 0);
        const error = await errorOf(
          addOne(db, () => {
            fail(/^/, problem(400, code), 1);
            fail(/^/, losesResponse, 1);
          }),
        );
        expect(error).toMatchObject({ code, outcome: 'unknown', retryable: false });
        expect((await direct.get('n'))?.json()).toBe(1);
      }
    }));

  test('writes nothing once it is aborted', () =>
    behindGateway(async ({ db }) => {
      const stop = new AbortController();
      await db.put('n', 0);
      for (const between of [() => stop.abort(), () => expect.unreachable()]) {
        const error = await errorOf(addOne(db, between, { signal: stop.signal }));
        expect(error).toMatchObject({ code: 'aborted', outcome: 'not-applied' });
      }
      expect((await db.get('n'))?.json()).toBe(0);
    }));
});

test("a transaction's conflict names the key that has changed", () =>
  behindGateway(async ({ db, direct, events }) => {
    for (const key of ['kept', 'changed', 'deleted']) await direct.put(key, 1);
    const keys = ['changed', 'deleted', 'created', 'listed/a'];
    const pending = [...keys];
    await db.transaction(async (tx) => {
      await Promise.all([
        ...['missing', 'kept', ...keys.slice(0, 3)].map((key) => tx.get(key)),
        tx.list({ prefix: 'empty/' }),
        tx.list({ prefix: 'listed/' }),
      ]);
      const key = pending.shift();
      if (key) await (key === 'deleted' ? direct.delete(key) : direct.put(key, 2));
      tx.put('n', 1);
    });
    expect(events).toMatchObject(
      keys.map((key, at) => ({
        type: 'retry',
        failures: at + 1,
        error: { retryable: true, details: { key } },
      })),
    );
  }));
