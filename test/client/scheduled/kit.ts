/** A tenant in virtual time whose members list a few functions, which each test gives their behavior. */
import {
  type CallContext,
  type FailedCall,
  procedure,
  type ScheduledCall,
  type TaskContext,
  type Transaction,
  task,
} from '../../../client/index.ts';
import { callDepthHeader } from '../../../src/common/protocol/scheduled.ts';
import { Listing } from '../../../src/router/procedures/listing.ts';
import { runningMemberOf } from '../../sim/deployment/sites.ts';
import { type VirtualTenant, virtual } from '../transaction/virtual.ts';

export const second = 1_000;
export const minute = 60 * second;
export const hour = 60 * minute;
export const forever = () => new Promise<never>(() => {});

type Run = Omit<TaskContext, 'env' | 'db'> & { readonly name: string; readonly atMs: number };

const initial = () => ({
  /** Every attempt of a task. */
  runs: [] as Run[],
  inTask: (_input: string, _context: TaskContext): unknown => undefined,
  inProcedure: (_tx: Transaction, _input: string, _context?: CallContext): unknown => undefined,
  inHandler: (_tx: Transaction, _failed: FailedCall<string>): unknown => undefined,
});
export const state = initial();

export const runsOf = (id: string) => state.runs.filter((run) => run.id === id);

const recorded = (name: string) => (input: string, context: TaskContext) => {
  state.runs.push({ ...context, name, atMs: Date.now() });
  return state.inTask(input, context);
};

/** Counts its commits in `done/INPUT`, and stores the time of the last one in `at/INPUT`. */
export const release = procedure('release', async (tx, input: string, context) => {
  await state.inProcedure(tx, input, context);
  tx.increment(`done/${input}`);
  tx.put(`at/${input}`, Date.now());
});
/** Writes only what the test makes it write. */
export const bare = procedure('bare', async (tx, input: string, context) => {
  await state.inProcedure(tx, input, context);
});
const report = procedure('report', (tx, failed: FailedCall<string>) => {
  state.inHandler(tx, failed);
  tx.increment('reports');
  tx.put('report', { ...failed });
});
export const notify = task('notify', recorded('notify'));
export const other = task('other', recorded('other'));
export const wide = task('wide', recorded('wide'), { concurrency: 128, timeout: '5m' });
export const brief = task('brief', recorded('brief'), {
  attempts: 2,
  timeout: '2s',
  onFailure: report,
});
export const single = procedure(
  'single',
  async (tx, input: string) => void (await state.inProcedure(tx, input)),
  { attempts: 1, onFailure: report },
);

const listing = new Listing([release, bare, notify, other, wide, brief, single]);

export function listFunctions(tenant: VirtualTenant, listed = listing): void {
  tenant.list(listed.planners);
  tenant.members.functionOf = (instance, name) =>
    listed.functionOf(name, {
      env: { instance },
      open(depth) {
        const store = tenant.store(1);
        const headers = { authorization: 'Bearer secret', [callDepthHeader]: String(depth) };
        const fetch = (url: string, init?: RequestInit) =>
          store.fetch(url, { ...init, headers: { ...init?.headers, ...headers } });
        return { ...store, fetch, procedures: { fetch } };
      },
    });
}

export const withCalls = (title: string, run: (tenant: VirtualTenant) => Promise<void>) =>
  virtual(title, (tenant) => {
    Object.assign(state, initial());
    listFunctions(tenant);
    return run(tenant);
  });

export const leaderOf = ({ members }: VirtualTenant) => members.leader() ?? 1;

const memberAt = (tenant: VirtualTenant, slot: number) =>
  runningMemberOf(tenant.members.instance(slot));

export const problemsOf = (tenant: VirtualTenant) =>
  memberAt(tenant, leaderOf(tenant))?.scheduled.problems;

/** The names of a member's records of calls, without the home. */
export function recordsOf(tenant: VirtualTenant, slot = 1): unknown[] {
  const calls = memberAt(tenant, slot)?.machine.calls;
  if (!calls) throw new Error(`slot ${slot} has no member`);
  const entries = calls.heads.flatMap((head) => calls.queue(head, 1_000)).map(({ entry }) => entry);
  const names = [false, true].flatMap((onlyFailed) => calls.names('', 1_000, onlyFailed));
  return [...names, ...entries, ...calls.runs.keys()];
}

export async function listed({ db }: VirtualTenant, options = {}): Promise<ScheduledCall[]> {
  const calls = [];
  for await (const call of db.scheduled.list(options)) calls.push(call);
  return calls;
}

/** No message reaches or leaves this member any more. */
export function lose({ members }: VirtualTenant, slot: number): void {
  members.drop = ({ from, to }) => from === slot || to === slot;
  members.stop(slot, 'lost');
  members.setAlarm(slot, null);
}
