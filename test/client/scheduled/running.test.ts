/** How the leader runs scheduled calls, and what happens when they fail (src/node-do/scheduled/README.md). */
import { expect } from 'vitest';
import { NonRetryableError, type TaskContext } from '../../../client/index.ts';
import { kinds } from '../../../src/kv/state/records.ts';
import type { TaskInstance } from '../../sim/task-objects.ts';
import { all, fill, timed, type VirtualTenant } from '../transaction/virtual.ts';
import {
  bare,
  brief,
  forever,
  hour,
  leaderOf,
  listed,
  listFunctions,
  lose,
  minute,
  notify,
  other,
  problemsOf,
  recordsOf,
  release,
  runsOf,
  second,
  single,
  state,
  withCalls,
} from './kit.ts';

const fail = () => Promise.reject(new Error('broken'));
const crash = ({ members }: VirtualTenant, { env }: TaskContext) => {
  const instance: TaskInstance = Object(env).instance;
  members.world.schedule(5, () => instance.stop());
  return forever();
};

withCalls('both kinds get a context', async (tenant) => {
  const at = new Date(Date.now() + minute);
  const contexts: unknown[] = [];
  state.inProcedure = (_tx, _input, context) => contexts.push(context);
  state.inTask = (input, { db }) => db.put('from the task', input);
  await tenant.db.transaction((tx) => {
    tx.schedule(release, 'a', { id: 'a', at });
    tx.schedule(notify, '1', { id: 'a', at });
  });
  await tenant.sleep(hour);
  await release(tenant.db, 'direct');
  const context = { tenant: 'default', id: 'a', attempt: 1, scheduledAt: at, skippedPeriods: 0 };
  expect(contexts).toEqual([context, undefined]);
  expect([runsOf('a'), await tenant.numberAt('from the task')]).toMatchObject([[context], 1]);
});

/** Uses up the members' notes of commits, so that a restart does not replay the last entry. */
async function writeSparsely(tenant: VirtualTenant) {
  for (let n = 0; n < 10; n += 1) {
    await tenant.db.transaction((tx) => tx.schedule(bare, '', { id: 'later', after: '1d' }));
    await tenant.sleep(second);
  }
}

for (const [who, lateMs] of [
  ['leader', second],
  ['follower', 15 * second],
] as const)
  withCalls(`a ${who} that has not replayed a call still runs it on time`, async (tenant) => {
    await writeSparsely(tenant);
    const atMs = Date.now() + 15 * second;
    await tenant.db.transaction((tx) => tx.schedule(release, 'a', { at: atMs }));
    await tenant.sleep(10 * second);
    if (who === 'follower') lose(tenant, leaderOf(tenant));
    tenant.members.stopAll();
    await tenant.sleep(hour);
    expect(await tenant.numberAt('done/a')).toBe(1);
    expect((await tenant.numberAt('at/a')) - atMs).toBeLessThan(lateMs);
  });

withCalls(
  'a leader that has not replayed the end of a run reports no interruption',
  async (tenant) => {
    await writeSparsely(tenant);
    await tenant.db.transaction((tx) => tx.schedule(release, 'a'));
    await tenant.sleep(second);
    tenant.members.stopAll();
    expect(await tenant.numberAt('done/a')).toBe(1);
    await tenant.sleep(minute);
    expect(tenant.members.log.filter((line) => line.includes('has failed'))).toEqual([]);
  },
);

const harms: Record<string, (tenant: VirtualTenant) => void> = {
  'the leader is lost': (tenant) => lose(tenant, leaderOf(tenant)),
  "the leader's alarm is dropped": (tenant) => tenant.members.setAlarm(leaderOf(tenant), null),
  'all alarms are dropped, and a member restarts': ({ members }) => {
    for (const slot of [1, 2, 3]) members.setAlarm(slot, null);
    members.stopAll();
    members.instance(2);
  },
};

for (const [name, harm] of Object.entries(harms))
  withCalls(`a call needs no request if ${name}`, async (tenant) => {
    const atMs = Date.now() + 10 * minute;
    await tenant.db.transaction((tx) => tx.schedule(notify, 'a', { id: 'a', at: atMs }));
    await tenant.sleep(minute);
    tenant.members.evictIdle();
    harm(tenant);
    await tenant.sleep(hour);
    expect(runsOf('a').map((run) => run.atMs - atMs < 15 * second)).toEqual([true]);
  });

withCalls(
  'a procedure that is canceled or replaced after its claim never commits',
  async (tenant) => {
    const { db } = tenant;
    tenant.latencyMs = (from) => (from > 0 ? 12 : 1);
    const atMs = Date.now() + minute;
    await db.transaction((tx) => {
      for (let n = 0; n < 30; n++)
        tx.schedule(release, `old ${n}`, { id: n, at: atMs + 1_000 * n });
    });
    // Each change arrives a little later than the last, from before the claim until after the commit.
    const wereGone = await all(30, async (n) => {
      await tenant.sleep(atMs + 1_000 * n - 40 + 4 * n - Date.now());
      const then = await db
        .transaction((tx) => {
          if (n % 2) tx.cancel(release, n);
          else tx.schedule(release, 'new', { id: n, after: '1m' });
          tx.put(`changed/${n}`, '');
        })
        .then(() => db.get(`changed/${n}`));
      await tenant.sleep(500);
      const done = await db.get(`done/old ${n}`);
      expect(done?.revision ?? 0).toBeLessThan(then?.revision ?? 0);
      return done !== null;
    });
    await tenant.sleep(hour);
    expect([new Set(wereGone).size, await tenant.numberAt('done/new'), recordsOf(tenant)]).toEqual([
      2,
      15,
      [],
    ]);
  },
);

withCalls(
  'a task is retried with growing pauses and one key, and then set aside',
  async (tenant) => {
    const { db } = tenant;
    state.inTask = fail;
    await db.transaction((tx) => tx.schedule(notify, 'a', { id: 'a' }));
    await tenant.sleep(25 * hour);
    const runs = runsOf('a');
    const pauses = runs.slice(1).map((run, n) => run.atMs - (runs[n]?.atMs ?? 0));
    expect(runs.map(({ attempt }) => attempt)).toEqual([1, 2, 3, 4, 5, 6, 7, 8, 9]);
    expect(pauses.every((ms, n) => ms >= 2_000 * 4 ** n && ms < 4_200 * 4 ** n)).toBe(true);
    expect(await listed(tenant, { failed: true })).toMatchObject([
      {
        function: 'notify',
        state: 'failed',
        attempts: 9,
        error: 'Error: broken',
        nextAttemptAt: null,
      },
    ]);
    expect(problemsOf(tenant)).toEqual(['failed-calls']);
    expect(tenant.members.log.join()).toContain(
      'Tenant default: attempt 9 of notify "a" has failed for good',
    );

    state.inTask = () => {};
    expect(await db.scheduled.retry(notify, 'a')).toBe(true);
    await tenant.sleep(second);
    expect(new Set(runsOf('a').map(({ idempotencyKey }) => idempotencyKey)).size).toBe(1);
    expect([runsOf('a').length, problemsOf(tenant), recordsOf(tenant)]).toEqual([10, [], []]);
  },
);

withCalls('retry cannot make a waiting call run early', async (tenant) => {
  await tenant.db.transaction((tx) => tx.schedule(notify, 'a', { id: 'a', every: '1d' }));
  expect(await tenant.db.scheduled.retry(notify, 'a')).toBe(false);
  await tenant.sleep(hour);
  expect(state.runs).toEqual([]);
});

withCalls(
  'a permanent error ends the attempts, and the application is told once',
  async (tenant) => {
    state.inTask = () => Promise.reject(new NonRetryableError('gone'));
    await tenant.db.transaction((tx) => tx.schedule(brief, 'a "$&" b', { id: 'a' }));
    await tenant.sleep(hour);
    expect([runsOf('a').length, await tenant.numberAt('reports')]).toEqual([1, 1]);
    expect((await tenant.db.get('report'))?.json()).toEqual({
      function: 'brief',
      id: 'a',
      scheduledAtMs: runsOf('a')[0]?.scheduledAt.getTime(),
      input: 'a "$&" b',
      attempts: 1,
      error: 'NonRetryableError: gone',
    });
  },
);

class Declined extends NonRetryableError {
  override readonly name = 'Declined';
}

const permanentErrors = {
  'a subclass with its own name': new Declined('the card has expired'),
  "Workflows' class": Object.assign(new Error('gone'), { name: 'NonRetryableError' }),
};

for (const [kind, error] of Object.entries(permanentErrors))
  withCalls(`an error of ${kind} is permanent too`, async (tenant) => {
    state.inTask = state.inProcedure = () => Promise.reject(error);
    await tenant.db.transaction((tx) => {
      tx.schedule(notify, 'a');
      tx.schedule(release, 'a');
    });
    await tenant.sleep(minute);
    const failed = { state: 'failed', attempts: 1 };
    expect(await listed(tenant)).toMatchObject([failed, failed]);
  });

const failures: Record<string, typeof state.inProcedure> = {
  'Error: broken': fail,
  'already exists': (tx) => tx.create('warm', 1),
  'counter-limit': (tx) => tx.increment('warm', { max: 1 }),
  'use a task': () => forever(),
  'lease not found': (tx) => tx.put('a', 1, { lease: '7' }),
  'not an Error': () => Promise.reject(Object.create(null)),
};

for (const [message, work] of Object.entries(failures))
  withCalls(`a procedure's failure is recorded: ${message}`, async (tenant) => {
    state.inProcedure = work;
    await tenant.db.transaction((tx) => tx.schedule(single, 'a', { id: 'a' }));
    await tenant.sleep(minute);
    expect((await tenant.db.scheduled.get(single, 'a'))?.error).toContain(message);
    expect(await tenant.numberAt('reports')).toBe(1);
  });

withCalls('a procedure does not fail because of a write that is only pending', async (tenant) => {
  tenant.latencyMs = (from) => (from > 0 ? 12 : 1);
  const seen: boolean[] = [];
  state.inProcedure = async (tx, input) => {
    if (input === 'reader') {
      seen.push((await tx.get('x')) !== null);
      if (seen.at(-1)) throw new Error('x exists');
    } else if (!(await tx.get('z'))) tx.put('x', 1);
  };
  const atMs = Date.now() + minute;
  await tenant.db.transaction((tx) => {
    tx.schedule(bare, 'doomed', { at: atMs });
    tx.schedule(single, 'reader', { at: atMs });
  });
  // The leader does not predict this write, which follows the claim, and makes the first procedure's commit fail.
  await tenant.sleep(atMs + 5 - Date.now());
  await tenant.db.put('z', 1);
  await tenant.sleep(minute);
  expect([seen[0], seen.at(-1), await listed(tenant)]).toEqual([true, false, []]);
});

withCalls(
  'a task that hangs is aborted, and delays no request, procedure or other function',
  async (tenant) => {
    const { db } = tenant;
    state.inTask = (input) => input === 'hangs' && forever();
    await db.transaction((tx) => {
      for (let n = 0; n < 20; n++) tx.schedule(brief, 'hangs', { id: n });
    });
    const atMs = Date.now() + 500;
    await db.transaction((tx) => {
      tx.schedule(other, 'b', { id: 'b', at: atMs });
      tx.schedule(release, 'b', { at: atMs });
    });
    expect(await timed(() => db.put('a', 1))).toBeLessThan(50);
    await tenant.sleep(second);
    expect(state.runs.map(({ name }) => name)).toEqual(['brief', 'brief', 'brief', 'other']);
    expect((await tenant.numberAt('at/b')) - atMs).toBeLessThan(100);
    await tenant.sleep(1.5 * hour);
    expect(runsOf('0').map(({ signal }) => signal.reason.name)).toEqual([
      'TimeoutError',
      'TimeoutError',
    ]);
    expect(await tenant.numberAt('reports')).toBe(20);
  },
);

withCalls('a task that returns an error response has failed', async (tenant) => {
  const responses = [new Response('down', { status: 503 }), new Response('sent')];
  state.inTask = (_, { attempt }) => responses[attempt - 1];
  await tenant.db.transaction((tx) => tx.schedule(notify, 'a', { id: 'a' }));
  await tenant.sleep(second);
  expect(await listed(tenant)).toMatchObject([
    { error: 'it returned a response with the status 503' },
  ]);
  await tenant.sleep(minute);
  expect([runsOf('a').length, await listed(tenant)]).toEqual([2, []]);
  expect(responses.map(({ bodyUsed }) => bodyUsed)).toEqual([true, true]);
});

withCalls(
  'a task that records its key writes once, even if it is retried days later',
  async (tenant) => {
    state.inTask = async (_, { db, idempotencyKey }) => {
      await db.transaction(async (tx) => {
        if (await tx.get(`refunds/${idempotencyKey}`)) return;
        tx.put(`refunds/${idempotencyKey}`, '');
        tx.increment('credits');
      });
      await fail();
    };
    await tenant.db.transaction((tx) => tx.schedule(brief, 'a', { id: 'a' }));
    await tenant.sleep(48 * hour);
    await tenant.db.scheduled.retry('brief', 'a');
    await tenant.sleep(second);
    expect([runsOf('a').length, (await tenant.db.get('credits'))?.text()]).toEqual([3, '1']);
  },
);

for (const [hours, error] of [
  [1, null],
  [48, expect.stringContaining('resend-too-late')],
] as const)
  withCalls(
    `a late retry does not repeat a \`once\` write after ${hours} hours`,
    async (tenant) => {
      const { db } = tenant;
      const errors: unknown[] = [];
      state.inTask = async (_, { db, idempotencyKey: once }) => {
        // Random keys are new in each attempt, so their writes state no age.
        await db.increment('attempts');
        errors.push(await db.increment('credits', { by: 10, once }).then(() => null, String));
        if (errors.length < 3) await fail();
      };
      // The age counts from the first attempt, and not from this time.
      await db.transaction((tx) =>
        tx.schedule(brief, 'a', { id: 'a', at: Date.now() - 999 * hour }),
      );
      await tenant.sleep(hours * hour);
      // Each of these writes evicts responses that are older than a day.
      for (let n = 0; n < 30; n++) await db.put('other', n, { once: `other ${n}` });
      await db.scheduled.retry(brief, 'a');
      await tenant.sleep(second);
      const stored = [await tenant.numberAt('credits'), await tenant.numberAt('attempts')];
      expect([stored, errors]).toEqual([
        [10, 3],
        [null, null, error],
      ]);
    },
  );

withCalls('a task that returns because of its signal has failed', async (tenant) => {
  state.inTask = (_, { signal }) =>
    new Promise((resolve) => signal.addEventListener('abort', resolve));
  await tenant.db.transaction((tx) => tx.schedule(brief, 'a', { id: 'a' }));
  await tenant.sleep(minute);
  expect((await tenant.db.scheduled.get(brief, 'a'))?.error).toContain('TimeoutError');
});

for (const how of ['replaced', 'canceled and scheduled again', 'left on a former leader'])
  withCalls(`a task does not overlap with a run that is ${how}`, async (tenant) => {
    const { db, members } = tenant;
    state.inTask = () => tenant.sleep(25 * second);
    await db.transaction((tx) => tx.schedule(notify, 'old', { id: 'a' }));
    await tenant.sleep(second);
    if (how.startsWith('canceled')) await db.transaction((tx) => tx.cancel(notify, 'a'));
    if (how.startsWith('left')) members.drop = ({ from, to }) => from === 1 || to === 1;
    await db.transaction((tx) => tx.schedule(notify, 'new', { id: 'a', ifExists: 'keep' }));
    await tenant.sleep(10 * minute);
    const [first, next, ...more] = runsOf('a');
    expect((next?.atMs ?? 0) - (first?.atMs ?? 0)).toBeGreaterThanOrEqual(25 * second);
    expect([next?.idempotencyKey === first?.idempotencyKey, more, recordsOf(tenant, 2)]).toEqual([
      false,
      [],
      [],
    ]);
  });

withCalls('a task that crashes its object uses up only its own attempts', async (tenant) => {
  await tenant.db.transaction((tx) =>
    tx.schedule(brief, 'is quick, so the others share an object'),
  );
  await tenant.sleep(second);
  state.inTask = (input, context) =>
    input === 'crashes' ? crash(tenant, context) : tenant.sleep(100);
  await tenant.db.transaction((tx) => {
    for (const id of ['a', 'b', 'c']) tx.schedule(brief, id === 'b' ? 'crashes' : 'works', { id });
  });
  await tenant.sleep(hour);
  expect(['a', 'b', 'c'].map((id) => runsOf(id).length)).toEqual([2, 2, 2]);
  expect(await listed(tenant)).toMatchObject([
    { id: 'b', state: 'failed', error: expect.stringContaining('interrupted') },
  ]);
});

withCalls(
  'a task that crashes its isolate interrupts each other task twice at most',
  async (tenant) => {
    state.inTask = async (input) => {
      await tenant.sleep(input === 'crashes' ? 10 * second : 20 * second);
      if (input === 'crashes') tenant.members.taskObjects.stop();
    };
    await tenant.db.transaction((tx) => {
      for (const id of ['a', 'b', 'c'])
        tx.schedule(notify, id === 'b' ? 'crashes' : 'works', { id });
    });
    await tenant.sleep(hour);
    expect(['a', 'c'].map((id) => runsOf(id).length)).toEqual([3, 3]);
    expect(await listed(tenant)).toMatchObject([{ id: 'b' }]);
  },
);

withCalls('a single interruption costs no attempt', async (tenant) => {
  state.inTask = (_, context) => (context.attempt === 1 ? crash(tenant, context) : fail());
  await tenant.db.transaction((tx) => tx.schedule(brief, 'a', { id: 'a' }));
  await tenant.sleep(hour);
  expect(runsOf('a')).toHaveLength(3);
});

withCalls(
  'a repeating call does not drift, survives a final failure, and ends when it is canceled',
  async (tenant) => {
    const { db } = tenant;
    const startMs = Date.now() + minute;
    state.inTask = async (_, { scheduledAt }) => {
      await tenant.sleep(1_500);
      if (scheduledAt.getTime() === startMs + 2 * minute) await fail();
    };
    await db.transaction((tx) => tx.schedule(brief, 'a', { id: 'a', at: startMs, every: '1m' }));
    await tenant.sleep(3.5 * minute);
    expect([problemsOf(tenant), await tenant.numberAt('reports')]).toEqual([['failed-calls'], 1]);
    await tenant.sleep(startMs + 5 * minute + second - Date.now());
    expect(problemsOf(tenant)).toEqual([]);
    await db.transaction((tx) => tx.cancel(brief, 'a'));
    await tenant.sleep(hour);
    expect(runsOf('a').map(({ scheduledAt }) => (Number(scheduledAt) - startMs) / minute)).toEqual([
      0, 1, 2, 2, 3, 4, 5,
    ]);
    expect(new Set(runsOf('a').map(({ idempotencyKey }) => idempotencyKey)).size).toBe(6);
    expect(recordsOf(tenant)).toEqual([]);
  },
);

withCalls('a repeating procedure can cancel itself', async (tenant) => {
  state.inProcedure = async (tx, id) => {
    if ((await tx.get(`done/${id}`))?.text() === '2') tx.cancel(release, id);
  };
  await tenant.db.transaction((tx) => tx.schedule(release, 'a', { id: 'a', every: '1m' }));
  await tenant.sleep(hour);
  expect([await tenant.numberAt('done/a'), recordsOf(tenant)]).toEqual([3, []]);
});

for (const work of [release, notify])
  withCalls(
    `a ${work === notify ? 'task' : 'procedure'} that keeps scheduling itself at once is slowed down`,
    async (tenant) => {
      state.inProcedure = (tx) => tx.schedule(release, 'a');
      state.inTask = (_, { db }) =>
        db.transaction((tx) => {
          tx.increment('done/a');
          tx.schedule(notify, 'a');
        });
      await tenant.db.transaction((tx) => tx.schedule(work, 'a'));
      await tenant.sleep(10 * second);
      expect(await tenant.numberAt('done/a')).toSatisfy((count) => count > 20 && count < 30);
      expect(tenant.members.log.filter((line) => line.includes('waits a second'))).toHaveLength(1);
    },
  );

withCalls(
  'a call waits for a Worker that lists its function, and is reported as overdue',
  async (tenant) => {
    await tenant.db.transaction((tx) => tx.schedule(release, 'a', { after: '1m' }));
    tenant.members.functionOf = () => undefined;
    await tenant.sleep(10 * minute);
    expect(problemsOf(tenant)).toEqual([]);
    await tenant.sleep(30 * hour);
    expect([problemsOf(tenant), tenant.members.alarms(1).fired < 70]).toEqual([
      ['overdue-calls'],
      true,
    ]);
    listFunctions(tenant);
    await tenant.sleep(hour + minute);
    expect([recordsOf(tenant), problemsOf(tenant), await tenant.numberAt('done/a')]).toEqual([
      [],
      [],
      1,
    ]);
  },
);

withCalls('a full tenant runs its tasks, and the procedures that delete', async (tenant) => {
  const { db } = tenant;
  await fill(db, 'old/', 10);
  state.inProcedure = (tx, input) => {
    if (input !== 'cleans') return;
    tx.delete('old/1000');
    tx.put('cleaned', 1);
  };
  await db.transaction((tx) => {
    tx.schedule(bare, 'cleans', { after: '1m' });
    tx.schedule(release, 'adds', { id: 'adds', after: '1m' });
    tx.schedule(notify, 'a', { id: 'a', after: '1m' });
  });
  tenant.restart({ quotaBytes: 1 });
  await expect(db.put('more', 1)).rejects.toMatchObject({ code: 'space-quota' });
  await tenant.sleep(2 * hour);
  expect([await tenant.numberAt('cleaned'), runsOf('a').length]).toEqual([1, 1]);
  expect([await listed(tenant), problemsOf(tenant)]).toMatchObject([
    [{ id: 'adds', attempts: 0 }],
    ['overdue-calls'],
  ]);
});

withCalls(
  'in another deployment, procedures run, and tasks wait until they are resumed',
  async (tenant) => {
    const { db, members } = tenant;
    state.inProcedure = (tx) => tx.schedule(notify, 'later', { id: 'later' });
    await db.transaction((tx) => {
      tx.schedule(release, 'a', { after: '1m' });
      tx.schedule(notify, 'a', { id: 'a', after: '1m' });
    });
    members.deployment = 'rehearsal';
    await tenant.sleep(hour);
    expect([await tenant.numberAt('done/a'), state.runs, problemsOf(tenant)]).toEqual([
      1,
      [],
      ['held-calls'],
    ]);
    expect(await listed(tenant)).toMatchObject([{ state: 'held' }, { state: 'held' }]);
    expect(await db.scheduled.resume()).toBe(true);
    await tenant.sleep(second);
    expect([state.runs.length, problemsOf(tenant)]).toEqual([2, []]);
  },
);

withCalls('malformed records block no other call', async (tenant) => {
  const { db, members } = tenant;
  await db.transaction((tx) => {
    for (const id of ['a', 'b']) tx.schedule(release, id, { id, after: '1m' });
  });
  await tenant.sleep(second);
  for (const slot of [1, 2, 3]) {
    const sql = members.sql(slot);
    sql.run("UPDATE kv_record SET data = x'ff' WHERE kind = ? AND name = 'release a'", kinds.call);
    for (const name of ['prelease', 'prelease 0 x', 'prelease 0000000000000001 missing'])
      sql.run("INSERT INTO kv_record VALUES (?, ?, 1, x'', NULL)", kinds.dueCall, name);
  }
  tenant.restart();
  await tenant.sleep(hour);
  expect([await tenant.numberAt('done/b'), await listed(tenant), problemsOf(tenant)]).toEqual([
    1,
    [],
    [],
  ]);
});

withCalls(
  'a task whose claim has run out before it began is claimed again at once',
  async (tenant) => {
    const { db, members } = tenant;
    tenant.latencyMs = (from) => (from > 0 ? 12 : 1);
    const atMs = Date.now() + minute;
    await db.transaction((tx) => tx.schedule(notify, 'a', { id: 'a', at: atMs }));
    // The clocks jump while the claim commits, as when a test skips another tenant's time.
    await tenant.sleep(atMs + 10 - Date.now());
    for (const slot of [1, 2, 3]) members.skew(slot, minute);
    await tenant.sleep(second);
    expect(runsOf('a').map(({ attempt }) => attempt)).toEqual([1]);
  },
);
