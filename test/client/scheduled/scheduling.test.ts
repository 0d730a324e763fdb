/** What a transaction does to scheduled calls (docs/develop/scheduled-work.md). */
import * as v from 'valibot';
import { expect, test } from 'vitest';
import {
  connect,
  procedure,
  type ScheduleOptions,
  type Transaction,
  task,
} from '../../../client/index.ts';
import { type LeaderView, plan } from '../../../client/transaction/plan.ts';
import { baseRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { txnSchema } from '../../../src/router/rest/keys/txn-schema.ts';
import { all } from '../transaction/virtual.ts';
import {
  bare,
  hour,
  listed,
  minute,
  notify,
  recordsOf,
  release,
  runsOf,
  second,
  state,
  withCalls,
} from './kit.ts';

test('a Worker of 0.12.0, which parses only the `txn` of a plan, cannot commit it without its calls', async () => {
  const parse = async (work: (tx: Transaction) => void) => {
    const planned = await plan({ revision: 1 } as LeaderView, async (tx) => {
      tx.put('hold', 1);
      work(tx);
      return '';
    });
    return v.is(txnSchema, Object(planned).txn);
  };
  expect(await parse(() => {})).toBe(true);
  expect(await parse((tx) => tx.schedule(release, 'hold'))).toBe(false);
});

withCalls('a call exists only if its transaction commits', async (tenant) => {
  const { db } = tenant;
  await db.put('taken', 1);
  const attempts = [
    () => Promise.reject(new Error('refused')),
    (tx) => tx.create('taken', 2),
    (tx) => tx.increment('taken', { max: 1 }),
  ] satisfies Parameters<typeof db.transaction>[0][];
  for (const fail of attempts)
    await expect(
      db.transaction(async (tx) => {
        tx.schedule(release, 'no');
        await fail(tx);
      }),
    ).rejects.toThrow();
  let runs = 0;
  await db.transaction(async (tx) => {
    await tx.get('taken');
    tx.schedule(release, `run ${++runs}`);
    if (runs === 1) await db.put('taken', 3);
  });
  await tenant.sleep(minute);
  expect((await db.list({ prefix: 'done/' })).items.map(({ key }) => key)).toEqual(['done/run 2']);
  expect(recordsOf(tenant)).toEqual([]);
});

withCalls(
  "a lock's transaction schedules only while it holds the lock, and its reads are true",
  async (tenant) => {
    const { db } = tenant;
    const lock = db.heldLock(await db.acquireLock('locks/a'));
    let runs = 0;
    await lock.transaction(async (tx) => {
      await tx.get('x');
      tx.schedule(release, 'held');
      if (++runs === 1) await db.put('x', 1);
    });
    await db.delete({ prefix: 'locks/' });
    await expect(lock.transaction((tx) => tx.schedule(release, 'lost'))).rejects.toThrow();
    await tenant.sleep(minute);
    expect([runs, await tenant.numberAt('done/held'), await tenant.numberAt('done/lost')]).toEqual([
      2, 1, 0,
    ]);
  },
);

withCalls('a call runs at its time, and scheduling takes one request', async (tenant) => {
  const { db } = tenant;
  const startMs = Date.now();
  await db.transaction((tx) => {
    tx.schedule(release, 'now');
    tx.schedule(release, 'after', { after: '10m' });
    tx.schedule(release, 'at', { at: new Date(startMs + hour) });
    tx.schedule(release, 'past', { at: startMs - hour });
  });
  expect(tenant.requests).toHaveLength(1);
  await tenant.sleep(2 * hour);
  for (const [name, ms] of Object.entries({ now: 0, after: 10 * minute, at: hour, past: 0 })) {
    const lateMs = (await tenant.numberAt(`at/${name}`)) - startMs - ms;
    expect(lateMs >= 0 && lateMs < 200, `${name} was ${lateMs} ms late`).toBe(true);
  }
});

withCalls(
  'an ID belongs to its function, and a replaced or canceled call leaves nothing behind',
  async (tenant) => {
    const { db } = tenant;
    await db.transaction((tx) => tx.schedule(notify, 'task', { id: 7, after: '1h' }));
    for (let n = 0; n < 30; n++)
      await db.transaction((tx) => tx.schedule(release, `v${n}`, { id: 7, after: '10m' }));
    await db.transaction((tx) => tx.schedule(release, 'kept out', { id: '7', ifExists: 'keep' }));
    expect(recordsOf(tenant)).toHaveLength(4);
    expect(await db.scheduled.get(release, 7)).toMatchObject({ input: 'v29', state: 'waiting' });
    await db.transaction((tx) => tx.cancel(release, 7));
    await tenant.sleep(2 * hour);
    expect([(await db.list({ prefix: 'done/' })).items, runsOf('7').length]).toEqual([[], 1]);
    expect(recordsOf(tenant)).toEqual([]);
  },
);

withCalls('a canceled call wakes no member', async (tenant) => {
  await tenant.db.transaction((tx) => tx.schedule(release, 'a', { id: 'a', after: '10m' }));
  await tenant.db.transaction((tx) => tx.cancel(release, 'a'));
  await tenant.sleep(minute);
  const fired = () => [1, 2, 3].map((slot) => tenant.members.alarms(slot).fired);
  const before = fired();
  await tenant.sleep(30 * minute);
  expect(fired()).toEqual(before);
});

withCalls('no operation on keys reaches a call', async (tenant) => {
  const { db } = tenant;
  const { revision } = await db.put('a', 1);
  await db.transaction((tx) => tx.schedule(release, 'a', { after: '10m' }));
  expect((await db.list({ prefix: '' })).items.map(({ key }) => key)).toEqual(['a', 'warm']);
  await db.delete({ start: '\0' });
  await db.revert({ start: '\0', at: revision });
  await tenant.sleep(hour);
  expect(await tenant.numberAt('done/a')).toBe(1);
});

withCalls(
  'a transaction has 128 writes and 128 calls, also in a scheduled procedure',
  async (tenant) => {
    const fill = (count: number) => (tx: Parameters<typeof state.inProcedure>[0]) => {
      for (let n = 0; n < 128; n++) tx.put(`k${n}`, n);
      for (let n = 0; n < count; n++) tx.schedule(notify, 'a', { id: n, after: '1h' });
    };
    await expect(tenant.db.transaction(fill(129))).rejects.toMatchObject({ code: 'txn-too-large' });
    state.inProcedure = fill(128);
    await tenant.db.transaction((tx) => tx.schedule(bare, ''));
    await tenant.sleep(minute);
    await tenant.db.transaction((tx) => {
      for (let n = 0; n < 100; n++) tx.schedule(release, 'a', { id: n, after: '1h' });
    });
    expect(await listed(tenant)).toHaveLength(228);
    expect(await listed(tenant, { function: notify })).toHaveLength(128);
  },
);

const mistakes: [object, string][] = [
  [{ at: 1_800_000_000 }, 'not in seconds'],
  [{ at: new Date(Number.NaN) }, 'valid Date'],
  [{ at: '2030-01-01' }, 'pass a Date'],
  [{ at: Date.now() * 1_000 }, 'within 100 years'],
  [{ at: Date.now(), after: '1m' }, 'not both'],
  [{ after: 600 }, 'with a unit'],
  [{ after: undefined }, 'empty "after"'],
  [{ id: undefined }, 'empty "id"'],
  [{ id: 'a\0' }, 'needs an ID'],
  [{ every: '1m' }, 'needs an "id"'],
  [{ id: 'a', every: '10ms' }, 'at least 1s'],
  [{ id: 'a', ifExists: 'skip' }, "'replace' or 'keep'"],
  [{ delay: '1m' }, 'no option "delay"'],
];

withCalls('a mistake fails the transaction, even if the callback catches it', async (tenant) => {
  const { db } = tenant;
  for (const [options, message] of mistakes) {
    const swallowing = db.transaction((tx) => {
      tx.put('a', 1);
      try {
        tx.schedule(release, 'a', options as ScheduleOptions);
      } catch {}
    });
    await expect(swallowing).rejects.toThrow(message);
  }
  await expect(db.transaction((tx) => tx.schedule({} as never))).rejects.toThrow(
    'result of procedure()',
  );
  await expect(db.transaction((tx) => tx.schedule(release, new Date() as never))).rejects.toThrow(
    'JSON',
  );
  await expect(db.transaction((tx) => tx.schedule(release, 'x'.repeat(9_000)))).rejects.toThrow(
    '8192',
  );
  expect([await db.get('a'), await tenant.rules()]).toEqual([null, baseRulesVersion]);
});

withCalls('the leader checks the function, whatever the caller has listed', async (tenant) => {
  const { db } = tenant;
  const unlisted = [task('missing', () => {}), task('release', () => {})];
  for (const work of unlisted)
    await expect(
      db.transaction((tx) => {
        tx.put('a', 1);
        tx.schedule(work);
      }),
    ).rejects.toMatchObject({
      message: expect.stringContaining('withProcedures'),
      outcome: 'not-applied',
    });
  expect([await db.get('a'), await tenant.rules()]).toEqual([null, baseRulesVersion]);
  const copy = procedure('release', (_tx, _input: string) => {});
  await db.transaction((tx) => tx.schedule(copy, 'a'));
  await tenant.sleep(second);
  expect(await tenant.numberAt('done/a')).toBe(1);
});

withCalls('a client with a URL cannot schedule, and its error says so', async (tenant) => {
  const remote = connect({ fetch: tenant.store().fetch }, { token: 'secret' });
  await expect(
    remote.transaction((tx) => {
      tx.put('a', 1);
      tx.schedule(notify, 'a');
    }),
  ).rejects.toMatchObject({
    code: 'permission-denied',
    message: expect.stringContaining('openTenant'),
  });
  const init = {
    method: 'POST',
    body: '{"txn":{},"calls":[]}',
    headers: { authorization: 'Bearer secret' },
  };
  expect((await tenant.fetch('/commit', init))?.status).toBe(404);
  expect(await tenant.db.get('a')).toBeNull();
});

withCalls('looking for a call to cancel adopts no rules', async (tenant) => {
  const { scheduled } = tenant.db;
  const results = [
    await scheduled.cancel(release, 'a'),
    await scheduled.retry('release', 'a'),
    await scheduled.resume(),
  ];
  await tenant.db.transaction(async (tx) =>
    tx.put('isScheduled', (await tx.scheduled(release, 'a')) !== null),
  );
  expect([results, await tenant.rules()]).toEqual([[false, false, false], baseRulesVersion]);
});

for (const where of ['transaction', 'procedure'])
  withCalls(
    `a ${where} that reads a call commits only if the call is unchanged`,
    async (tenant) => {
      const { db } = tenant;
      state.inProcedure = async (tx) => {
        const call = await tx.scheduled(notify, 'sum');
        tx.put('last', Number(call?.input ?? 0) + 1);
        tx.schedule(notify, String(Number(call?.input ?? 0) + 1), { id: 'sum', after: '1h' });
        expect((await tx.scheduled(notify, 'sum'))?.input).toBe((await tx.get('last'))?.text());
      };
      await all(8, () =>
        where === 'procedure' ? bare(db, '') : db.transaction((tx) => state.inProcedure(tx, '')),
      );
      expect([
        (await db.scheduled.get(notify, 'sum'))?.input,
        await tenant.numberAt('last'),
      ]).toEqual(['8', 8]);
    },
  );

withCalls(
  'a callback that throws after it has seen keys and a call of different times runs again',
  async (tenant) => {
    const { db } = tenant;
    await db.transaction((tx) => {
      tx.put('hold', 1);
      tx.schedule(release, 'a', { id: 'a', after: '1h' });
    });
    let runs = 0;
    await db.transaction(async (tx) => {
      const hold = await tx.get('hold');
      if (++runs === 1)
        await db.transaction((own) => {
          own.delete('hold');
          own.cancel(release, 'a');
        });
      if (!hold !== !(await tx.scheduled(release, 'a')))
        throw new Error('a hold without its release');
    });
    expect(runs).toBe(2);
  },
);
