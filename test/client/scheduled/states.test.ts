/** The edge cases of the state diagram in src/node-do/scheduled/README.md. */
import { describe, expect, test } from 'vitest';
import { NonRetryableError, type Transaction } from '../../../client/index.ts';
import { baseRulesVersion, callStatesRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { thisCode } from '../../../src/node-do/platform.ts';
import { endingOfResult, failureOf } from '../../../src/node-do/scheduled/endings.ts';
import { Application, send } from '../../control/calls.ts';
import type { VirtualTenant } from '../transaction/virtual.ts';
import {
  bare,
  brief,
  hour,
  listed,
  minute,
  notify,
  problemsOf,
  release,
  runsOf,
  second,
  single,
  state,
  withCalls,
} from './kit.ts';

const day = 24 * hour;
const fail = () => Promise.reject(new Error('broken'));
const status = (code: number) => new Response(null, { status: code });
const periodsOf = (id: string, startMs: number, everyMs: number) =>
  runsOf(id).map(({ scheduledAt }) => (Number(scheduledAt) - startMs) / everyMs);
const linesWith = ({ members }: VirtualTenant, text: string) =>
  members.log.filter((line) => line.includes(text));

describe('a result', () => {
  const circular: unknown[] = [];
  circular.push(circular);
  test.for<[string, unknown]>([
    ['succeeded', { data: 1, error: null }],
    ['succeeded', [status(200), status(303), status(304), { status: 'fulfilled', value: 1 }]],
    ['succeeded', { status: 'rejected', applicant: 'ann' }],
    ['succeeded', circular],
    ['failed', new Error('returned')],
    ['failed', status(429)],
    ['rejected', new NonRetryableError('returned')],
    ['unclear', { data: null, error: { statusCode: 429 } }],
    ['unclear', [status(200), status(500)]],
    ['unclear', [[new Error('returned')]]],
    ['unclear', [{ status: 'rejected', reason: undefined }]],
    ['unclear', [{ status: 'fulfilled', value: status(500) }]],
    ['unclear', status(302)],
  ])('counts as %s: %j', ([type, result]) => {
    expect(endingOfResult(result).type).toBe(type);
  });
});

test.for<[unknown, string]>([
  [new Error('a', { cause: new TypeError('b') }), 'Error: a (caused by TypeError: b)'],
  [new AggregateError([new Error('b'), 'c'], 'a'), 'AggregateError: a (caused by Error: b; c)'],
  [{ code: 7, message: 'a' }, '{"code":7,"message":"a"}'],
  [
    Object.create({ message: Object.create(null) }),
    'it threw a value that cannot be converted to a string',
  ],
])('a stored error has the details %#', ([thrown, error]) => {
  expect(failureOf(thrown)).toMatchObject({ type: 'failed', error });
});

test("Workflows' NonRetryableError is permanent under any name", () => {
  const { NonRetryableError: OfWorkflows } = { NonRetryableError: class extends Error {} };
  const error = Object.assign(new (class extends OfWorkflows {})(), { name: 'Declined' });
  expect(failureOf(error).type).toBe('rejected');
});

withCalls('a task that returns a failure is set aside, without its handler', async (tenant) => {
  state.inTask = () => ({ error: { statusCode: 429 } });
  await tenant.db.transaction((tx) => tx.schedule(brief, 'a'));
  await tenant.sleep(hour);
  const error = expect.stringMatching(/throw an error.*return nothing.*"statusCode":429/);
  expect(await listed(tenant)).toMatchObject([{ state: 'failed', attempts: 1, error }]);
  expect([problemsOf(tenant), await tenant.numberAt('reports')]).toEqual([['failed-calls'], 0]);
});

withCalls(
  '`keep` gives a task that has had an attempt a new key, and keeps its time',
  async (tenant) => {
    const { db } = tenant;
    state.inTask = fail;
    const save = (text: string) =>
      db.transaction(async (tx) => {
        tx.schedule(brief, text, {
          id: 'a',
          ifExists: 'keep',
          after: text === 'old' ? '0s' : '1h',
        });
        return tx.scheduled(brief, 'a');
      });
    await save('old');
    await tenant.sleep(second);
    const [paused] = await listed(tenant, { failing: true });
    const predicted = await save('new');
    const { nextAttemptAt } = paused ?? {};
    expect(await listed(tenant)).toEqual([
      { ...predicted, input: 'new', attempts: 0, nextAttemptAt },
    ]);
    expect(await listed(tenant, { failing: true })).toEqual([]);
    await tenant.sleep(minute);
    const [old, ...keys] = runsOf('a').map(({ idempotencyKey }) => idempotencyKey);
    expect([keys.length, new Set([old, ...keys]).size]).toEqual([2, 2]);
  },
);

withCalls('a task that is retried by hand still counts as begun', async (tenant) => {
  const { db } = tenant;
  state.inTask = () => Promise.reject(new NonRetryableError('gone'));
  await db.transaction((tx) => tx.schedule(notify, 'old', { id: 'a' }));
  await tenant.sleep(second);
  tenant.members.taskObjects.alarmDelayMs = () => 500;
  await db.scheduled.retry(notify, 'a');
  await db.transaction((tx) => tx.schedule(notify, 'new', { id: 'a', ifExists: 'keep' }));
  expect(await listed(tenant)).toMatchObject([{ input: 'new' }]);
});

for (const [days, periods] of [
  [95, [3, 4]],
  [5, [0, 1]],
] as const)
  withCalls(
    `a call that began ${days} days ago runs each period once, however often it is saved`,
    async (tenant) => {
      const at = Date.now() - days * day;
      const ran: number[] = [];
      state.inTask = () => tenant.sleep(second);
      state.inProcedure = (_tx, _input, call) =>
        ran.push((Number(call?.scheduledAt) - at) / (30 * day));
      // The saves meet a running call, a finished period, and a call that has only replaced another.
      for (const pauseMs of [500, 2 * second, second, 30 * day]) {
        const predicted = await tenant.db.transaction((tx) => {
          for (const work of [notify, release])
            tx.schedule(work, 'a', { id: 'a', at, every: '30d' });
          return tx.scheduled(notify, 'a');
        });
        expect((await listed(tenant))[0]?.scheduledAt).toEqual(predicted?.scheduledAt);
        await tenant.sleep(pauseMs);
      }
      expect([periodsOf('a', at, 30 * day), ran]).toEqual([periods, periods]);
    },
  );

describe('saving a repeating task', () => {
  const save = ({ db }: VirtualTenant, at: number, input: string) =>
    db.transaction((tx) => {
      tx.schedule(notify, input, { id: 'a', at, every: '30d' });
      return tx.scheduled(notify, 'a');
    });

  for (const [input, periods] of [
    ['same', [3, 3]],
    ['other', [3]],
  ] as const)
    withCalls(`during a pause, with the ${input} input`, async (tenant) => {
      const at = Date.now() - 95 * day;
      state.inTask = () => state.runs.length === 1 && fail();
      await save(tenant, at, 'same');
      await tenant.sleep(second);
      const predicted = await save(tenant, at, input);
      expect(await listed(tenant)).toEqual([predicted]);
      await tenant.sleep(hour);
      expect(periodsOf('a', at, 30 * day)).toEqual(periods);
      expect(new Set(state.runs.map(({ idempotencyKey }) => idempotencyKey)).size).toBe(1);
    });

  withCalls('keeps the number of the periods that a backlog has delayed', async (tenant) => {
    const at = Date.now() + second;
    const saveOften = () =>
      tenant.db.transaction((tx) => tx.schedule(notify, 'a', { id: 'a', at, every: '10s' }));
    state.inTask = (input) => input === 'slow' && tenant.sleep(25 * second);
    await saveOften();
    await tenant.sleep(2 * second);
    await tenant.db.transaction((tx) => {
      for (let n = 0; n < 6; n++) tx.schedule(notify, 'slow');
    });
    await tenant.sleep(45 * second);
    await saveOften();
    await tenant.sleep(10 * second);
    expect(periodsOf('a', at, 10 * second)).toEqual([0, 5]);
    expect(runsOf('a')[1]?.skippedPeriods).toBe(4);
  });

  withCalls('keeps a period that is claimed, and has not started', async (tenant) => {
    const at = Date.now() - 95 * day;
    let batches = 0;
    tenant.members.taskObjects.losesBatch = () => ++batches === 1;
    await save(tenant, at, 'same');
    await tenant.sleep(100);
    expect([await listed(tenant), state.runs]).toMatchObject([[{ state: 'running' }], []]);
    await save(tenant, at, 'same');
    await tenant.sleep(hour);
    expect(periodsOf('a', at, 30 * day)).toEqual([3]);
  });
});

withCalls('a period is left to a successor only if it has run', async (tenant) => {
  const at = Date.now() - hour;
  const save = async (first: number) => {
    await tenant.db.transaction((tx) =>
      tx.schedule(notify, 'a', { id: 'a', at: first, every: '1d' }),
    );
    await tenant.sleep(second);
    return periodsOf('a', at, day);
  };
  expect([await save(at + day), await save(at), await save(at + day), await save(at)]).toEqual([
    [],
    [0],
    [0],
    [0],
  ]);
});

withCalls(
  'after a suspension, the current period runs, and the others are counted',
  async (tenant) => {
    const at = Date.now() + minute;
    await tenant.db.transaction((tx) => tx.schedule(notify, 'a', { id: 'a', at, every: '1h' }));
    await tenant.request('PATCH', '/admin/tenants/default', { state: 'suspended' });
    await tenant.sleep(3.5 * hour);
    state.inTask = (_, { attempt }) => attempt === 1 && runsOf('a').length === 1 && fail();
    await tenant.request('PATCH', '/admin/tenants/default', { state: 'active' });
    await tenant.sleep(hour);
    expect(periodsOf('a', at, hour)).toEqual([3, 3, 4]);
    expect(runsOf('a').map(({ skippedPeriods }) => skippedPeriods)).toEqual([3, 3, 0]);
    expect(linesWith(tenant, 'notify "a" has skipped 3')).toHaveLength(1);
  },
);

withCalls('after a long retry, the latest period runs at once', async (tenant) => {
  const at = Date.now() + minute;
  state.inTask = () => Date.now() < at + 125 * minute && fail();
  await tenant.db.transaction((tx) => tx.schedule(notify, 'a', { id: 'a', at, every: '1h' }));
  await tenant.sleep(4 * hour);
  const [retry, next] = runsOf('a').slice(periodsOf('a', at, hour).lastIndexOf(0));
  const current = Math.floor((Number(retry?.atMs) - at) / hour);
  expect(next).toMatchObject({
    scheduledAt: new Date(at + current * hour),
    skippedPeriods: current - 1,
  });
  expect(Number(next?.atMs) - Number(retry?.atMs)).toBeLessThan(second);
  expect(linesWith(tenant, `has skipped ${current - 1}`)).toHaveLength(1);
});

/** The first period fails for good, and the second has had one failed attempt. */
async function failTwoPeriods(tenant: VirtualTenant): Promise<number> {
  const at = Date.now() + second;
  state.inTask = (_, { scheduledAt }) =>
    Promise.reject(new Error(`period ${(Number(scheduledAt) - at) / hour}`));
  await tenant.db.transaction((tx) => tx.schedule(brief, 'a', { id: 'a', at, every: '1h' }));
  await tenant.sleep(at + hour + second - Date.now());
  state.inTask = () => {};
  return at;
}

withCalls('the failed period is the one that is listed and retried', async (tenant) => {
  const at = await failTwoPeriods(tenant);
  expect(await listed(tenant)).toMatchObject([
    { state: 'failed', scheduledAt: new Date(at), error: 'Error: period 0' },
  ]);
  expect(await tenant.db.scheduled.retry(brief, 'a')).toBe(true);
  await tenant.sleep(minute);
  expect([periodsOf('a', at, hour), problemsOf(tenant)]).toEqual([[0, 0, 1, 0, 1], []]);
});

for (const when of ['never', 'before the handler', 'while the handler commits'])
  withCalls(
    `a handler cancels only the failed call, if a newer one comes ${when}`,
    async (tenant) => {
      const { db } = tenant;
      tenant.latencyMs = (from) => (from > 0 ? 12 : 0);
      const replace = () =>
        tenant
          .client({ oneWayMs: 0 })
          .transaction((tx) => tx.schedule(single, 'new', { id: 'a', after: '1d' }));
      state.inProcedure = fail;
      let runs = 0;
      state.inHandler = (tx, { id }) => {
        if (++runs === 1 && when === 'before the handler') void replace();
        if (runs === 1 && when !== 'never') throw new Error('not yet');
        tx.cancel(single, id);
        tx.cancel(single, 'reminder');
      };
      await db.transaction((tx) => {
        tx.schedule(single, 'old', { id: 'a' });
        tx.schedule(single, 'old', { id: 'reminder', after: '1d' });
      });
      await tenant.sleep(second);
      if (when.startsWith('while')) {
        // The replacement follows the handler's claim, and precedes its commit.
        const [handler] = await listed(tenant, { function: 'report' });
        await tenant.sleep(Number(handler?.nextAttemptAt) + 5 - Date.now());
        await replace();
      }
      await tenant.sleep(minute);
      expect((await listed(tenant)).map(({ input }) => input)).toEqual(
        when === 'never' ? [] : ['new'],
      );
    },
  );

withCalls('a procedure sees its own call as its commit leaves it', async (tenant) => {
  const at = Date.now() + second;
  const seen: unknown[] = [];
  state.inProcedure = async (tx, id) => {
    const next = await tx.scheduled(release, id);
    if (id === 'repeats') seen.push(next);
    else if (!next) tx.schedule(release, id, { id, after: '1m' });
  };
  await tenant.db.transaction((tx) => {
    tx.schedule(release, 'once', { id: 'once' });
    tx.schedule(release, 'repeats', { id: 'repeats', at, every: '1h' });
  });
  await tenant.sleep(2.5 * minute);
  expect([await tenant.numberAt('done/once'), seen]).toEqual([
    3,
    [await tenant.db.scheduled.get(release, 'repeats')],
  ]);
});

test('a resumed clone has its own keys for later periods, and a recovery does not', async () => {
  const site = new Application();
  await site.must('PUT', '/admin/tenants/acme', {});
  await site.withStore('acme', (db) =>
    db.transaction((tx) => {
      tx.schedule(send, { to: 'ann' }, { id: 'once', after: '1h' });
      tx.schedule(send, { to: 'ann' }, { id: 'repeats', every: '1h' });
    }),
  );
  await site.must('POST', '/admin/tenants/acme/clone', { as: 'copy' });
  await site.must('POST', '/t/copy/v1/scheduled/resume');
  site.deployments.set((await site.must('GET', '/admin/tenants/acme')).id, 'recovered');
  expect(await site.must('POST', '/t/acme/v1/scheduled/resume')).toEqual({ changed: true });
  await site.world.pass(1.5 * hour);
  const keyOf = (call: string) => site.keys[site.sent.indexOf(call)];
  expect(keyOf('copy once')).toBe(keyOf('acme once'));
  expect(keyOf('acme repeats')).toMatch(/^[\w-]{36}-\d+$/);
  expect(keyOf('copy repeats')).toMatch(/^\w{32}-\d+$/);
});

const pageBytes = 100_000;
const quotaBytes = 1024 * 1024;

for (const deleted of ['nothing', 'tiny', 'missing'])
  withCalls(
    `procedures that are due together and delete ${deleted} keep to the quota`,
    async (tenant) => {
      const { db } = tenant;
      tenant.latencyMs = (from) => (from > 0 ? 12 : 1);
      tenant.restart({ quotaBytes });
      state.inProcedure = (tx, n) => {
        if (deleted !== 'nothing') tx.delete(`${deleted}/${n}`);
        tx.put(`pages/${n}`, 'x'.repeat(pageBytes));
      };
      await db.transaction((tx) => {
        for (let n = 0; n < 30; n++) {
          tx.put(`tiny/${n}`, 1);
          tx.schedule(bare, String(n), { after: '1s' });
        }
      });
      await tenant.sleep(minute);
      const { items } = await db.list({ prefix: 'pages/' });
      expect(items.length * pageBytes).toSatisfy(
        (bytes) => bytes > quotaBytes / 2 && bytes < 1.2 * quotaBytes,
      );
      expect((await listed(tenant)).map(({ attempts }) => attempts)).toEqual(
        Array(30 - items.length).fill(0),
      );
    },
  );

withCalls('blocked calls do not starve a clean-up, and each is tried only once', async (tenant) => {
  const { db } = tenant;
  const at = Date.now() + minute;
  const tries = new Map<string, number>();
  state.inProcedure = (tx, input) => {
    tries.set(input, (tries.get(input) ?? 0) + 1);
    if (input === 'cleans') tx.delete('warm');
    else tx.put(input, 1);
  };
  for (const from of [100, 200])
    await db.transaction((tx) => {
      for (let id = from; id < from + 100; id++) tx.schedule(bare, `adds ${id}`, { id, at });
    });
  await db.transaction((tx) => tx.schedule(bare, 'cleans', { at: at + 20 * minute }));
  tenant.restart({ quotaBytes: 1 });
  // Each new instance has forgotten how far the last one has come.
  for (; Date.now() < at + 20 * minute + second; tenant.members.evictIdle())
    await tenant.sleep(second);
  expect([await db.get('warm'), tries.get('adds 299')]).toEqual([null, 1]);
  const blocked = { attempts: 0, error: expect.stringContaining('full') };
  expect(await listed(tenant)).toMatchObject(Array(200).fill(blocked));
});

withCalls('a claim that commits after its timeout costs no attempt', async (tenant) => {
  const { db, members } = tenant;
  const attempts: unknown[] = [];
  state.inProcedure = (_tx, _input, call) => attempts.push(call?.attempt);
  await db.transaction((tx) => tx.schedule(bare, 'a', { after: '1s' }));
  await tenant.sleep(500);
  members.dropResponse = ({ path }) => path === 'peer';
  await tenant.sleep(11 * second);
  members.dropResponse = () => false;
  members.drop = ({ from, path }) => path === 'peer' && from !== 1;
  await db.put('a', 1);
  await tenant.sleep(minute);
  expect([attempts, members.leader()]).toEqual([[1], 1]);
});

withCalls('a chain with an explicit delay is not slowed down', async (tenant) => {
  state.inProcedure = (tx) => tx.schedule(release, 'a', { after: '100ms' });
  await tenant.db.transaction((tx) => tx.schedule(release, 'a'));
  await tenant.sleep(10 * second);
  expect(await tenant.numberAt('done/a')).toBeGreaterThan(80);
  expect(linesWith(tenant, 'waits a second')).toEqual([]);
});

withCalls('a time can be negative, or come from Temporal', async (tenant) => {
  const at = Temporal.Instant.fromEpochMilliseconds(Date.now() + hour);
  await tenant.db.transaction((tx) => {
    tx.schedule(notify, 'a', { id: 'now', after: '-5s' });
    tx.schedule(notify, 'a', { at });
    tx.schedule(notify, 'a', { at: at.toZonedDateTimeISO('Asia/Tokyo') });
  });
  await tenant.sleep(second);
  const waiting = { scheduledAt: new Date(at.epochMilliseconds) };
  expect([runsOf('now').length, await listed(tenant)]).toMatchObject([1, [waiting, waiting]]);
  const plain = { at: new Temporal.PlainDate(2030, 1, 1) as never };
  await expect(tenant.db.transaction((tx) => tx.schedule(notify, 'a', plain))).rejects.toThrow(
    'ZonedDateTime',
  );
});

withCalls('the log names a function that has changed its kind', async (tenant) => {
  const { members } = tenant;
  await tenant.db.transaction((tx) => tx.schedule(release, 'a', { after: '1s' }));
  const { functionOf } = members;
  members.functionOf = (at) => functionOf(at, 'notify');
  await tenant.sleep(minute);
  expect(linesWith(tenant, 'calls of release are waiting')).toEqual([
    expect.stringContaining('no procedure'),
  ]);
});

describe('rules 22', () => {
  const runLastRelease = (tenant: VirtualTenant, isOld: boolean) => {
    tenant.members.codeOf = (slot) =>
      isOld && slot === 3 ? { ...thisCode, rules: baseRulesVersion } : thisCode;
    tenant.restart();
  };
  const commit = ({ db }: VirtualTenant, work: (tx: Transaction) => unknown) =>
    db.transaction(work);

  withCalls("are adopted with a tenant's first call, and not by a cancellation", async (tenant) => {
    await commit(tenant, (tx) => tx.cancel(release, 'a'));
    expect(await tenant.rules()).toBe(baseRulesVersion);
    await commit(tenant, (tx) => tx.schedule(release, 'a'));
    expect(await tenant.rules()).toBe(callStatesRulesVersion);
  });

  withCalls('are not adopted by steps that rules 21 get right', async (tenant) => {
    runLastRelease(tenant, true);
    await commit(tenant, (tx) => tx.schedule(release, 'first'));
    runLastRelease(tenant, false);
    state.inTask = (_, { id }) => (id === 'fails' ? fail() : tenant.sleep(second));
    await commit(tenant, (tx) => tx.schedule(brief, 'a', { id: 'fails' }));
    for (const pauseMs of [200, minute, 0]) {
      await commit(tenant, (tx) => {
        tx.schedule(notify, 'a', { id: 'kept', ifExists: 'keep' });
        tx.schedule(release, 'a', { id: 'repeats', every: '10s' });
        tx.schedule(release, 'a', { at: Date.now() - day });
      });
      await tenant.sleep(pauseMs);
    }
    expect(await tenant.db.scheduled.retry(brief, 'fails')).toBe(true);
    await tenant.sleep(minute);
    expect(await tenant.rules()).toBe(baseRulesVersion);
  });

  /** Each step returns what it has made of the call, and that is compared with its effect under rules 21 and 22. */
  const steps: Record<string, [(tenant: VirtualTenant) => Promise<unknown>, unknown, unknown]> = {
    '`keep` during a pause': [
      async (tenant) => {
        state.inTask = fail;
        for (const input of ['old', 'new']) {
          await commit(tenant, (tx) => tx.schedule(notify, input, { id: 'a', ifExists: 'keep' }));
          await tenant.sleep(500);
        }
        return (await listed(tenant))[0]?.input;
      },
      'old',
      'new',
    ],
    '`keep` while a failure commits': [
      async (tenant) => {
        tenant.latencyMs = (from, to) => (from > 0 && from !== to ? 30 : 0);
        const failed = Promise.withResolvers<void>();
        state.inTask = () => fail().finally(failed.resolve);
        await commit(tenant, (tx) => tx.schedule(notify, 'old', { id: 'a' }));
        await failed.promise;
        await commit(tenant, (tx) => tx.schedule(notify, 'new', { id: 'a', ifExists: 'keep' }));
        return (await listed(tenant))[0]?.input;
      },
      'old',
      'new',
    ],
    'a period that is long past': [
      async (tenant) => {
        const at = Date.now() - 3.5 * day;
        await commit(tenant, (tx) => tx.schedule(notify, 'a', { id: 'a', at, every: '1d' }));
        await tenant.sleep(second);
        return periodsOf('a', at, day);
      },
      [0],
      [3],
    ],
    'a period that has run': [
      async (tenant) => {
        const at = Date.now() - hour;
        for (const _ of ['first', 'second']) {
          await commit(tenant, (tx) => tx.schedule(notify, 'a', { id: 'a', at, every: '1d' }));
          await tenant.sleep(second);
        }
        return periodsOf('a', at, day);
      },
      [0, 0],
      [0],
    ],
    'the retry of a failed period': [
      async (tenant) => {
        const at = await failTwoPeriods(tenant);
        await tenant.db.scheduled.retry(brief, 'a');
        await tenant.sleep(second);
        return periodsOf('a', at, hour)[3];
      },
      1,
      0,
    ],
    'a delay in a long chain': [
      async (tenant) => {
        state.inProcedure = (tx) => tx.schedule(release, 'a', { after: '10ms' });
        await commit(tenant, (tx) => tx.schedule(release, 'a'));
        await tenant.sleep(3 * second);
        return (await tenant.numberAt('done/a')) > 30;
      },
      false,
      true,
    ],
  };

  for (const [name, [step, oldEffect, newEffect]] of Object.entries(steps))
    for (const staysOld of [true, false])
      withCalls(
        `are ${staysOld ? 'not adopted beside 0.13.0' : 'adopted'} for ${name}`,
        async (tenant) => {
          runLastRelease(tenant, true);
          await commit(tenant, (tx) => tx.schedule(release, 'first'));
          await tenant.sleep(second);
          runLastRelease(tenant, staysOld);
          expect([await step(tenant), await tenant.rules()]).toEqual(
            staysOld ? [oldEffect, baseRulesVersion] : [newEffect, callStatesRulesVersion],
          );
        },
      );
});
