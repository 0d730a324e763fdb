/** Tasks run in objects of their own (src/node-do/scheduled/README.md#task-objects). */
import { expect, test } from 'vitest';
import {
  NonRetryableError,
  type Schedulable,
  type TaskContext,
  task,
} from '../../../client/index.ts';
import type { TaskInstance } from '../../sim/task-objects.ts';
import { all, timed, type VirtualTenant } from '../transaction/virtual.ts';
import {
  brief,
  forever,
  hour,
  leaderOf,
  listed,
  lose,
  minute,
  notify,
  problemsOf,
  runsOf,
  second,
  state,
  wide,
  withCalls,
} from './kit.ts';

const instanceOf = ({ env }: TaskContext): TaskInstance => Object(env).instance;
const attempts = () => state.runs.map(({ attempt }) => attempt);

/** A request that takes one of the object's six connections. */
const request = (tenant: VirtualTenant, context: TaskContext, ms: number) =>
  instanceOf(context).meter.connections.run(() => tenant.sleep(ms), context.signal);

async function scheduleMany({ db }: VirtualTenant, work: Schedulable<string>, count: number) {
  const at = Date.now() + second;
  for (let from = 0; from < count; from += 100)
    await db.transaction((tx) => {
      for (let id = from; id < Math.min(count, from + 100); id++)
        tx.schedule(work, 'a', { id, at });
    });
}

/** Lets the leader learn that the function is quick. */
async function runQuickly(tenant: VirtualTenant, work: Schedulable<string>): Promise<void> {
  await tenant.db.transaction((tx) => tx.schedule(work, 'a'));
  await tenant.sleep(second);
  state.runs.length = 0;
}

test.for([0, 1.5, 129, '3'])('task() refuses the concurrency %j', (concurrency) => {
  expect(() => task('a', () => {}, { concurrency } as never)).toThrow('from 1 to 128');
});

withCalls('a task starts a new chain of calls, and leaves nothing behind', async (tenant) => {
  const depths: number[] = [];
  state.inTask = (_, context) => void depths.push(instanceOf(context).meter.depth);
  await scheduleMany(tenant, notify, 10);
  await tenant.sleep(5 * second);
  expect([depths, [...tenant.members.taskObjects.stored]]).toEqual([Array(10).fill(0), []]);
});

withCalls('tasks with many slow requests delay neither puts nor each other', async (tenant) => {
  const { db, members } = tenant;
  members.countsCalls = true;
  tenant.restart();
  await db.put('a', 0);
  const { term } = members.status(leaderOf(tenant));
  state.inTask = (_, context) => all(6, () => request(tenant, context, 20 * second));
  await scheduleMany(tenant, wide, 128);
  for (let n = 0; n < 25; n++) {
    await tenant.sleep(second);
    expect(await timed(() => db.put('a', n))).toBeLessThan(50);
  }
  expect([attempts(), await listed(tenant)]).toEqual([Array(128).fill(1), []]);
  expect(members.status(leaderOf(tenant)).term).toBe(term);
});

withCalls('a function runs three tasks at once, and its backlog is logged once', async (tenant) => {
  state.inTask = () => tenant.sleep(2 * second);
  await scheduleMany(tenant, notify, 12);
  await tenant.sleep(2 * second);
  expect(state.runs).toHaveLength(3);
  await tenant.sleep(minute);
  const lines = tenant.members.log.filter((line) => line.includes('`concurrency`'));
  expect([state.runs.length, lines]).toEqual([12, [expect.stringContaining('calls of notify')]]);
});

withCalls("quick tasks share objects, within one invocation's subrequests", async (tenant) => {
  const { members } = tenant;
  await runQuickly(tenant, wide);
  const refusals = new Set<unknown>();
  state.inTask = async (_, context) => {
    for (let n = 0; n < 10; n++) refusals.add(instanceOf(context).meter.count('external'));
    await tenant.sleep(20);
  };
  await scheduleMany(tenant, wide, 400);
  await tenant.sleep(1_500);
  expect([state.runs.length, [...refusals]]).toEqual([400, [null]]);
  expect(new Set(members.taskObjects.called).size).toBeLessThanOrEqual(30);
});

withCalls('a timeout that a neighbor has caused costs no attempt', async (tenant) => {
  await runQuickly(tenant, brief);
  state.inTask = (_, context) => all(6, () => request(tenant, context, 1_500));
  await scheduleMany(tenant, brief, 3);
  await tenant.sleep(4_200);
  // The first task takes all connections. The others run again without a pause, in an object each.
  expect(attempts()).toEqual([1, 1, 1, 2, 2]);
  await tenant.sleep(second);
  expect(await listed(tenant)).toEqual([]);
});

withCalls('a quick task does not wait for the report of a slow neighbor', async (tenant) => {
  await runQuickly(tenant, notify);
  state.inTask = (_, { id }) => id === '0' && tenant.sleep(20 * second);
  await scheduleMany(tenant, notify, 3);
  await tenant.sleep(2 * second);
  expect(await listed(tenant)).toMatchObject([{ id: '0' }]);
});

withCalls('a task that has finished is not repeated if its leader is lost', async (tenant) => {
  const { members } = tenant;
  state.inTask = () => tenant.sleep(5 * second);
  await scheduleMany(tenant, notify, 6);
  await tenant.sleep(2 * second);
  const leader = leaderOf(tenant);
  lose(tenant, leader);
  members.drop = ({ from, to, path }) => to === leader || (from === leader && path === 'peer');
  // The new leader knows which slots are taken.
  await tenant.db.put('a', 1);
  await tenant.sleep(500);
  expect(state.runs).toHaveLength(3);
  await tenant.sleep(hour);
  expect([attempts(), await listed(tenant)]).toEqual([Array(6).fill(1), []]);
});

type Objects = VirtualTenant['members']['taskObjects'];
const firstTimes = (count: number) => () => count-- > 0;

const mishaps: Record<string, (objects: Objects) => void> = {
  'every alarm is a minute late': (objects) => {
    objects.alarmDelayMs = () => minute;
  },
  'the alarm for its second batch is late': (objects) => {
    let count = 0;
    objects.alarmDelayMs = () => (++count === 4 ? minute : 1);
  },
  'batches are lost': (objects) => {
    objects.losesBatch = firstTimes(10);
  },
  'reports are lost': (objects) => {
    const isEarly = firstTimes(10);
    objects.losesReport = ({ endings }) => endings.length > 0 && isEarly();
  },
  'most objects run version 0.13.0': (objects) => {
    objects.refuses = (name) => !/\d[05]$/.test(name);
  },
};

for (const [name, harm] of Object.entries(mishaps))
  withCalls(`a task runs once, in its first attempt, if ${name}`, async (tenant) => {
    harm(tenant.members.taskObjects);
    state.inTask = () => tenant.sleep(2 * second);
    await scheduleMany(tenant, notify, 6);
    await tenant.sleep(10 * minute);
    expect([attempts(), await listed(tenant)]).toEqual([Array(6).fill(1), []]);
  });

withCalls('a lost batch is not followed by another for the same object', async (tenant) => {
  tenant.members.taskObjects.losesBatch = firstTimes(1);
  tenant.members.taskObjects.alarmDelayMs = (name) => (name.endsWith('/0') ? 1 : minute);
  state.inTask = () => tenant.sleep(5 * second);
  await scheduleMany(tenant, notify, 2);
  await tenant.sleep(3 * second);
  expect(attempts()).toEqual([1]);
});

withCalls('another object takes over from one whose alarm is late', async (tenant) => {
  tenant.members.taskObjects.alarmDelayMs = (name) => (name.endsWith('/0') ? minute : 1);
  await tenant.db.transaction((tx) => tx.schedule(notify, 'a'));
  await tenant.sleep(1_500);
  expect(attempts()).toEqual([1]);
});

withCalls('an object that lacks the function gives its task back', async (tenant) => {
  const { members } = tenant;
  const { functionOf } = members;
  members.functionOf = (at, name) =>
    'name' in at && at.name.endsWith('/0') ? undefined : functionOf(at, name);
  await tenant.db.transaction((tx) => tx.schedule(notify, 'a'));
  await tenant.sleep(500);
  expect(attempts()).toEqual([1]);
});

withCalls('a leader that no longer lists a task still schedules its handler', async (tenant) => {
  const { members } = tenant;
  const { functionOf } = members;
  state.inTask = () => {
    members.functionOf = (at, name) =>
      'name' in at || name !== 'brief' ? functionOf(at, name) : undefined;
    throw new NonRetryableError('gone');
  };
  await tenant.db.transaction((tx) => tx.schedule(brief, 'a'));
  await tenant.sleep(second);
  expect(await tenant.numberAt('reports')).toBe(1);
});

withCalls('a leader that reaches no task object backs off, and reports that', async (tenant) => {
  const { members } = tenant;
  members.taskObjects.refuses = () => true;
  await tenant.db.transaction((tx) => tx.schedule(notify, 'a'));
  await tenant.sleep(hour);
  expect(members.taskObjects.called.length).toBeLessThan(200);
  expect([problemsOf(tenant), members.log.join()]).toEqual([
    ['overdue-calls'],
    expect.stringContaining('no task object can start them'),
  ]);
  members.taskObjects.refuses = () => false;
  await tenant.sleep(hour);
  expect(attempts()).toEqual([1]);
});

withCalls(
  'a late task is not overdue once it runs, but a backlog of slow ones is',
  async (tenant) => {
    const { members } = tenant;
    const seen = async (ms: number) => {
      const problems = new Set<unknown>();
      for (const untilMs = Date.now() + ms; Date.now() < untilMs; members.evictIdle()) {
        await tenant.sleep(5 * second);
        await tenant.db.get('any');
        for (const problem of problemsOf(tenant) ?? []) problems.add(problem);
      }
      return [...problems];
    };
    state.inTask = () => tenant.sleep(20 * second);
    await tenant.db.transaction((tx) => tx.schedule(notify, 'a', { after: '1m' }));
    await tenant.request('PATCH', '/admin/tenants/default', { state: 'suspended' });
    await tenant.sleep(hour);
    await tenant.request('PATCH', '/admin/tenants/default', { state: 'active' });
    expect(await seen(minute)).toEqual([]);
    await scheduleMany(tenant, notify, 120);
    expect(await seen(11 * minute)).toEqual(['overdue-calls']);
  },
);

withCalls('a long task keeps its object from being evicted', async (tenant) => {
  state.inTask = () => tenant.sleep(4 * minute);
  await tenant.db.transaction((tx) => tx.schedule(wide, 'a'));
  await tenant.sleep(hour);
  expect([attempts(), [...tenant.members.taskObjects.stored]]).toEqual([[1], []]);
});

withCalls('an object resets itself if its task ignores the signal', async (tenant) => {
  state.inTask = forever;
  await tenant.db.transaction((tx) => tx.schedule(brief, 'a', { id: 'a' }));
  await tenant.sleep(4 * second);
  const { resets, stored } = tenant.members.taskObjects;
  expect([resets, [...stored]]).toEqual([['a task has ignored its signal'], []]);
  expect(await listed(tenant)).toMatchObject([{ error: expect.stringContaining('TimeoutError') }]);
});

withCalls('rule 27: a task that starts late is aborted before its claim ends', async (tenant) => {
  const atMs = Date.now() + minute;
  tenant.members.taskObjects.losesBatch = () => Date.now() < atMs + 3_500;
  state.inTask = forever;
  await tenant.db.transaction((tx) => tx.schedule(brief, 'a', { id: 'a', at: atMs }));
  // The claim ends after 7 seconds. A task may need one to stop, and clocks may differ by another.
  await tenant.sleep(atMs + 5_050 - Date.now());
  expect(runsOf('a').map(({ signal }) => signal.aborted)).toEqual([true]);
});

withCalls('rule 27: a task does not start near the end of its claim', async (tenant) => {
  const atMs = Date.now() + minute;
  tenant.members.taskObjects.losesBatch = () => Date.now() < atMs + 4_500;
  state.inTask = () => tenant.sleep(second);
  await tenant.db.transaction((tx) => tx.schedule(brief, 'a', { id: 'a', at: atMs }));
  await tenant.sleep(2 * minute);
  // The only run has had its whole timeout, so it belongs to a new claim.
  expect(state.runs.map(({ attempt, signal }) => [attempt, signal.aborted])).toEqual([[1, false]]);
});

withCalls('deleting the tenant aborts its tasks, and starts no other', async (tenant) => {
  // The second task's batch arrives after the deletion.
  const deletedAtMs = Date.now() + second;
  const { taskObjects } = tenant.members;
  const { send } = taskObjects;
  taskObjects.send = async (from, report) => {
    const batch = await send(from, report);
    if (from.name.endsWith('/1')) await tenant.sleep(deletedAtMs + second - Date.now());
    return batch;
  };
  state.inTask = forever;
  await tenant.db.transaction((tx) => {
    for (const id of ['a', 'b']) tx.schedule(notify, id, { id });
  });
  await tenant.sleep(deletedAtMs - Date.now());
  await tenant.request('DELETE', '/admin/tenants/default');
  await tenant.sleep(5 * second);
  expect(state.runs.map(({ id, signal }) => [id, signal.aborted])).toEqual([['a', true]]);
});

withCalls('a task whose call is replaced with its claim delays no successor', async (tenant) => {
  const { db, members } = tenant;
  const isFirst = firstTimes(1);
  members.taskObjects.losesBatch = isFirst;
  await db.transaction((tx) => tx.schedule(notify, 'old', { id: 'a' }));
  await tenant.sleep(100);
  state.inTask = (input) => db.put('input', input);
  await db.transaction((tx) => tx.schedule(notify, 'new', { id: 'a' }));
  await tenant.sleep(second);
  expect([attempts(), (await db.get('input'))?.text()]).toEqual([[1], 'new']);
});
