/** How many idempotent writes a tenant accepts, in virtual time. */
import { afterEach, describe, expect, test, vi } from 'vitest';
import { type Client, connect } from '../../client/index.ts';
import { baseRulesVersion } from '../../src/kv/common/rules-versions.ts';
import { defaultLimits } from '../../src/kv/state/store.ts';
import type { ClusterOptions } from '../sim/cluster.ts';
import { minute } from '../sim/disaster.ts';
import { Fleet } from '../sim/fleet.ts';
import { hashAt, machineAt } from '../sim/support.ts';
import { beginIsolate } from '../support/isolate.ts';

afterEach(() => {
  vi.restoreAllMocks();
  Reflect.deleteProperty(performance, 'now');
});

const numbers = (count: number, from = 0) => Array.from({ length: count }, (_, n) => from + n);

async function start(groups: ClusterOptions = {}) {
  beginIsolate();
  const fleet = new Fleet(1, { MEMBERS: `${groups.size ?? 3}` }, { groups });
  const { world } = fleet;
  performance.now = Date.now;
  // Without this preference, the keys of `pay` count as the client's random ones.
  const fetch = (url: string, init?: RequestInit) => {
    const request = new Request(url, init);
    if (request.headers.get('prefer') === 'key=chosen') request.headers.delete('prefer');
    return fleet.stream(request);
  };
  const db = connect({ fetch }, { token: 'secret' });
  await world.settle(db.put('first', '', { once: false }));
  const group = fleet.group('default');
  group.decodesMessages = false;
  const pay = (n: number) => db.increment('paid', { once: String(n).padStart(32, '0') });
  return {
    world,
    group,
    db,
    /** Returns the errors. */
    async payAll(payments: readonly number[]) {
      const results = await world.settle(Promise.allSettled(payments.map(pay)));
      return results.flatMap((result) => (result.status === 'rejected' ? result.reason : []));
    },
    paid: async () => (await world.settle(db.get('paid')))?.json(),
    rules: () => group.status(1).rules?.applied,
    /** Calls `write` at this rate. Returns the errors. */
    async writeFor(
      seconds: number,
      perSecond: number,
      write: (db: Client, n: number) => Promise<unknown>,
    ) {
      const errors: unknown[] = [];
      for (const second of numbers(seconds)) {
        const writes = numbers(perSecond, second * perSecond).map((n) =>
          write(db, n).catch((error) => errors.push(error)),
        );
        await world.settle(Promise.all([...writes, fleet.sleep(1_000)]));
        group.traffic.length = 0;
      }
      return errors;
    },
  };
}

const refusal = {
  retryable: true,
  outcome: 'not-applied',
  message: expect.stringContaining('`once: false`'),
};

describe('a queue of 20 responses', () => {
  function startSmall(groups?: ClusterOptions) {
    vi.spyOn(defaultLimits, 'onceRecords', 'get').mockReturnValue(20);
    return start(groups);
  }

  test('grows tenfold under rules 21, and then refuses only idempotent writes', async () => {
    const { world, db, payAll, paid, rules } = await startSmall();
    expect(await payAll(numbers(200))).toEqual([]);
    expect(rules()).toBe(21);
    expect(await payAll([200])).toMatchObject([{ code: 'overloaded', ...refusal }]);
    await world.settle(db.put('plain', '', { once: false }));
    expect([await payAll(numbers(200)), await paid()]).toEqual([[], 200]);
    await world.pass(90_000);
    expect([await payAll([200]), await paid()]).toEqual([[], 201]);
  });

  test.each(['stays awake', 'is evicted'])(
    'shrinks after a burst in a tenant that %s',
    async (state) => {
      const { world, group, payAll, paid } = await startSmall();
      const surplus = () => [1, 2, 3].map((slot) => machineAt(group, slot).responses.surplus);
      await payAll(numbers(150));
      await world.pass(minute);
      expect(surplus()).toEqual([130, 130, 130]);
      if (state === 'is evicted') group.stopAll();
      await world.pass(5 * minute);
      expect(surplus()).toEqual([0, 0, 0]);
      group.stopAll();
      group.traffic.length = 0;
      await world.pass(60 * minute);
      expect(group.traffic).toEqual([]);
      expect([await payAll(numbers(20, 130)), await paid()]).toEqual([[], 150]);
      await world.pass(1_000);
      expect(hashAt(group, 2)).toBe(hashAt(group, 1));
    },
  );
});

describe('default writes', { tags: 'long' }, () => {
  const put = (db: Client, n: number) => db.put(`keys/${n % 100}`, n, { once: true });
  const small = { size: 1, settings: { quotaBytes: 2 << 20 } } as const;

  test('at 100 a second adopt no newer rules', { tags: 'nightly' }, async () => {
    const { writeFor, rules } = await start({ size: 1 });
    expect([await writeFor(2_000, 100, put), rules()]).toEqual([[], baseRulesVersion]);
  });

  test('at 100 a second fit into a quota of 2 MiB for ten minutes', {
    tags: 'nightly',
  }, async () => {
    const { writeFor } = await start(small);
    expect(await writeFor(600, 100, put)).toEqual([]);
  });

  test('that fill the quota with responses are refused, and other writes are not', async () => {
    const { world, db, writeFor, payAll, paid } = await start({
      ...small,
      settings: { quotaBytes: 1 << 20 },
    });
    await payAll([0]);
    let errors: unknown[] = [];
    for (let second = 0; second < 60 && errors.length === 0; second += 1)
      errors = await writeFor(1, 1_000, put);
    expect(errors[0]).toMatchObject({ code: 'space-quota', ...refusal });
    const large = 'x'.repeat(20_000);
    expect(
      await writeFor(5, 20, (db, n) => db.put(`plain/${n % 10}`, large, { once: false })),
    ).toEqual([]);
    expect([await payAll([0]), await paid()]).toEqual([[], 1]);
    await world.pass(2 * minute);
    await world.settle(put(db, 0));
  });
});
