/**
 * The job that rebalances the members of all tenants after a node has joined or left. A new member first
 * copies the data, and then takes the old one's vote in one change.
 */

import * as v from 'valibot';
import { reasonOf } from '../../../src/backup/files.ts';
import {
  defaultTenant,
  isDefaultId,
  systemTenant,
  type TenantId,
} from '../../../src/common/protocol/member.ts';
import { dateMs, steadyMs } from '../../../src/common/runtime/clock.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import { hasTime, withOwnDeadline } from '../../../src/control/jobs/budget.ts';
import {
  dueKey,
  duePrefix,
  failureKey,
  type Job,
  type JobOutcome,
  parseJobKey,
  Unfinished,
} from '../../../src/control/jobs/job.ts';
import { continuePass, type PassItem } from '../../../src/control/jobs/pass.ts';
import { parseRow } from '../../../src/control/parse-row.ts';
import { type ControlContext, readRows } from '../../../src/control/registry.ts';
import { startDeadline } from '../../../src/group/deadline.ts';
import {
  type GroupStatus,
  groupStatus,
  hasDeletionTombstone,
  newestOf,
} from '../../../src/group/status.ts';
import { nodeList } from '../../common/node-list.ts';
import { pingAllNodes, skipUnreachableNodes } from '../../common/nodes.ts';
import { balanceGroup, movesAtOnce } from './balance.ts';
import { changeNodes, newestNodes, withoutNode } from './change.ts';
import { hasVacancy, upgradeRebalanceState } from './legacy.ts';
import { finishRemoval, labelOf } from './removal.ts';
import { startMembers } from './roster.ts';
import { forgetSize, readSizes } from './sizes.ts';
import { markSpread } from './spread.ts';
import { tenantsOf } from './tenants.ts';
import { renewTombstones, spreadTombstones } from './tombstones.ts';
import { representsNodes, type SizeSource } from './wanted-voters.ts';

const changeWithinMs = 15_000;
/** One attempt has to check all tenants. */
const removalWithinMs = 45_000;

/**
 * Members usually catch up within this time, so until then a failed pass is repeated at once. A job that has
 * backed off does not do that again, because each pass queries every tenant.
 */
const fastRetryWindowMs = 25_000;
const repeatAfterMs = 1_000;
/** The rows of this many jobs fit in one transaction. */
const coveredJobsMax = 32;
/** An operator is waiting for a removal, so it does not back off. */
const removalRetryMs = 10_000;

/** The job's state. A new job has none. */
const progressSchema = v.object({
  /** The version of the list of nodes that this pass works with. */
  version: v.optional(v.number()),
  /** The cursor of the pass. */
  after: v.string(),
  /** The number of tenants that have failed in this pass, and the last error. */
  failures: v.number(),
  error: v.optional(v.string()),
  /** The fewest failures of any earlier pass, and when a pass last improved on that. */
  best: v.optional(v.object({ failures: v.number(), atMs: v.number() })),
});
type Progress = v.InferOutput<typeof progressSchema>;

/**
 * The job is not exclusive, because the node that is removed may be the one that runs it. The next
 * leader of the registry then continues at once.
 */
export async function rebalance(
  context: ControlContext,
  { state, failures }: Job,
): Promise<JobOutcome> {
  const isNew = upgradeRebalanceState(state.text) === '';
  const stored = isNew ? undefined : parseRow(progressSchema, state);
  return rebalanceAll(context, failures > 0, stored);
}

async function rebalanceAll(
  step: ControlContext,
  hasBackedOff: boolean,
  stored?: Progress,
): Promise<JobOutcome> {
  const { env } = step;
  const blocked = await finishRemovals(step);
  // A removal may have used up the step's time, and must not hold up the other tenants.
  const context = hasTime(step) ? step : withOwnDeadline(step);
  const version = nodeList(env)?.version;
  const start: Progress = { version, after: '', failures: 0 };
  // Tenants that were already balanced may need a node that has joined since.
  const before = stored?.version === version ? (stored ?? start) : start;
  const tenants = await tenantsOf(env);
  if (tenants === null) return { status: 'retry', error: 'no node has listed its tenants' };
  const sizes = await readSizes(context);
  const { after, errors, isFinished } = await continuePass<TenantId>(
    context,
    { after: before.after, paused: [] },
    {
      concurrency: movesAtOnce,
      itemsAfter: (position) => passItemsOf(tenants).filter((item) => item.position > position),
      run: (tenant) =>
        rebalanceTenant(env, tenant, sizes.get(tenant)).then(
          () => 'done',
          (error) => ({ error: reasonOf(error) }),
        ),
    },
  );
  const [failures, error] = [before.failures + errors.length, errors.at(-1) ?? before.error];
  const proceed = (progress: Progress, afterMs: number): JobOutcome => {
    const state = JSON.stringify(progress);
    return { status: 'continue', atMs: dateMs() + afterMs, state, keepsError: true };
  };
  if (!isFinished || nodeList(env)?.version !== version)
    return proceed({ ...before, after, failures, error }, 0);
  if (blocked)
    return {
      status: 'retry',
      error: blocked,
      state: JSON.stringify(start),
      pauseMs: removalRetryMs,
    };
  if (failures === 0) {
    await markSpread(env, version);
    return { status: 'done' };
  }
  const best =
    before.best && before.best.failures <= failures ? before.best : { failures, atMs: dateMs() };
  if (!hasBackedOff && dateMs() - best.atMs < fastRetryWindowMs) {
    const drop = await coveredJobRows(withOwnDeadline(step));
    return { ...proceed({ ...start, best }, repeatAfterMs), writes: { put: [], drop } };
  }
  return {
    status: 'retry',
    error: `${failures} of ${tenants.length} tenants have not been rebalanced yet: ${error}`,
    state: JSON.stringify(start),
  };
}

/**
 * Each change of the nodes adds a job, and all of them would repeat the same pass. The next pass covers those that
 * are due before it. They are dropped in the commit that schedules it, so one job always remains.
 */
async function coveredJobRows(context: ControlContext): Promise<string[]> {
  const end = dueKey(dateMs() + repeatAfterMs, '');
  const rows = await readRows(context, duePrefix, end, coveredJobsMax);
  return rows
    .filter(({ key }) => parseJobKey(key).kind === 'rebalance')
    .flatMap(({ key }) => [key, failureKey(key)]);
}

/** Returns why a node cannot leave yet, if there is such a node. */
async function finishRemovals(context: ControlContext): Promise<string | undefined> {
  const { env } = context;
  const known = nodeList(env)?.version;
  const list = await newestNodes(context);
  // The request that changed the list may have been interrupted before it told the other nodes.
  if (list.version !== known) await pingAllNodes(env);
  if (hasVacancy(list)) await changeNodes(context, withoutNode(0));
  let blocked: string | undefined;
  for (const node of list.nodes.filter(({ leaving }) => leaving)) {
    const deadline = startDeadline(removalWithinMs, steadyMs());
    await finishRemoval({ env: await skipUnreachableNodes(env), deadline }, node).catch((error) => {
      blocked = `${labelOf(node)} is still being removed: ${reasonOf(error)}`;
    });
  }
  return blocked;
}

/** The registry comes first, because each change of the nodes needs it, and then `default`. */
function passItemsOf(tenants: readonly TenantId[]): PassItem<TenantId>[] {
  const rank = (id: TenantId) => (id === systemTenant ? 0 : isDefaultId(id) ? 1 : 2);
  return tenants
    .map((task) => ({ position: `${rank(task)}${task}`, task }))
    .sort((a, b) => (a.position < b.position ? -1 : 1));
}

/** Throws Unfinished if the tenant has to be checked again. */
async function rebalanceTenant(
  env: ControlEnv,
  tenant: TenantId,
  source?: SizeSource,
): Promise<void> {
  const before = await groupStatus(env, tenant);
  const newest = newestOf(before);
  const deadline = startDeadline(changeWithinMs, steadyMs());
  if (newest === undefined && tenant === defaultTenant)
    await renewTombstones({ env, deadline }, tenant);
  // A purged tenant's tombstones still name its last members, whose nodes may have left.
  if (newest === undefined && before.members.some(hasDeletionTombstone))
    return source?.formerSize ? forgetSize({ env, deadline }, tenant) : undefined;
  if (newest === undefined) return requireAllReachable(before);
  const started = representsNodes(env, tenant, newest, source)
    ? await startMembers({ env, deadline }, tenant)
    : null;
  // A leaving node stays in `etcdctl member list` until the other tenants have left it.
  if (isDefaultId(tenant) && nodeList(env)?.nodes.some(({ leaving }) => leaving)) return;
  const status = started?.hasChanged ? await groupStatus(env, tenant) : before;
  requireAllReachable(await balanceGroup({ env, deadline }, status, source));
  if (source?.record) await spreadTombstones({ env, deadline }, source.record);
  // Voters that share a node can leave only after the new one has been promoted.
  if (started?.hasUnstarted && newestOf(status)?.learners.length)
    throw new Unfinished(`a new member of ${defaultTenant} is still copying its data`);
}

/** A node that has just joined does not serve yet, so its members are unknown. */
function requireAllReachable({ tenant, members }: GroupStatus): void {
  const unreachable = members.find((member) => 'error' in member);
  if (unreachable) throw new Unfinished(`member ${unreachable.place} of ${tenant} is unreachable`);
}
