/**
 * Gives a tenant's name to another group, its successor (successor.ts). The old group becomes a deleted tenant.
 *
 * 1. The tenant's record gets a `replacement` and a job, which repeats the other steps after a crash.
 * 2. The successor is closed, and the old group commits a fence.
 * 3. After a restore or an emptying, the successor's revision is raised above the old group's.
 * 4. One registry transaction swaps the two records. Until then the replacement can be canceled.
 * 5. The successor is opened, and the old group is sent its ID.
 *
 * The two groups are never open at the same time (consensus-rules.md 16).
 *
 * See src/control/tenants/README.md#terms for the terms closed and fence.
 */

import { defaultTenant, type TenantId } from '../../common/protocol/member.ts';
import { attentionReasons } from '../../common/protocol/responses/tenant.ts';
import type { TenantUsage } from '../../common/reports/usage.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { hasLeader } from '../../group/leader.ts';
import { refused } from '../../group/result.ts';
import { isUnsaved, readBackupStatus } from '../backups/status.ts';
import { failureKey, Unfinished } from '../jobs/job.ts';
import { hasImposedSize, placerOf } from '../members/region-placer.ts';
import { applySettings } from '../members/settings.ts';
import {
  type ControlContext,
  implicitKey,
  RegistryError,
  readFirstOf,
  retryOnConflict,
  tenantKey,
} from '../registry.ts';
import { alertsOf } from '../rows/alerts.ts';
import { requireStillDeleted } from '../rows/outdated.ts';
import {
  deletedKey,
  type Replacement,
  retiredKey,
  serializeRecord,
  type Tenant,
  type TenantRecord,
  usageKey,
} from '../rows/record.ts';
import { firstDue, readRecord, writeRecord } from '../rows/records.ts';
import { lastReport } from '../rows/reports.ts';
import { isHeld, unrestoredReason } from '../rows/tenant-restore.ts';
import { replaceableRecord } from './current.ts';
import { asDeleted, asUndeleted } from './deleted.ts';
import { checkRestored, noSuchTenant, TenantError } from './errors.ts';
import { type Replaced, raiseRevision, revisionAbove } from './fence.ts';
import { fenceAtFloor } from './floor.ts';
import { learnClosed, rememberId } from './names.ts';
import {
  finishChange,
  finishDeletion,
  finishPurge,
  type OperationResult,
  tryStep,
} from './steps.ts';
import { reservedMs } from './successor.ts';
import { closePredecessors, takeName } from './take-name.ts';
import { countVoters } from './voters.ts';

export interface ReplacementSpec extends Omit<Replacement, 'untilMs'> {
  /** The ID of the tenant that the caller expects to have the name. */
  readonly replaces: TenantId;
}

/**
 * Runs all steps of a replacement, and may be repeated. The result has the successor once it has the name. If
 * it still has the old tenant, the outcome is open, and the job completes or cancels the replacement. Throws
 * TenantError if the old tenant stays.
 */
export async function replaceTenant(
  context: ControlContext,
  name: string,
  spec: ReplacementSpec,
): Promise<OperationResult> {
  const record = await retryOnConflict(() => begin(context, name, spec));
  const { tenant, due } = record;
  if (tenant.id === spec.successor) {
    const isOpening = due !== null && record.replacement === undefined;
    return isOpening ? tryStep(context, record, finishChange) : { tenant, isFinished: true };
  }
  try {
    return await finishReplacement(context, record);
  } catch (error) {
    if (!(error instanceof Unfinished || error instanceof RegistryError)) throw error;
    return { tenant, isFinished: false };
  }
}

/**
 * Throws RegistryError with an unknown outcome if the replacement is unfinished, for a request that must report
 * a result.
 */
export function checkReplaced<P extends OperationResult>(progress: P, replaces: string): P {
  const { id, name } = progress.tenant;
  if (id !== replaces) return progress;
  const detail = `the replacement is unfinished, and will be completed or canceled in the background; it is complete once ${name} no longer has the ID ${id}`;
  throw new RegistryError(refused('OutcomeUnknown', true, detail), name);
}

async function begin(
  context: ControlContext,
  name: string,
  { replaces, ...wanted }: ReplacementSpec,
): Promise<TenantRecord> {
  const holder = await replaceableRecord(context, name);
  if (holder === null) throw noSuchTenant(context.env, name);
  const { tenant, replacement, modRevision } = holder;
  if (tenant.id === wanted.successor || replacement?.successor === wanted.successor) return holder;
  if (tenant.id !== replaces)
    throw new TenantError('exists', `another tenant is now named ${name}`, tenant);
  await checkReplaceable(context, holder);
  // The successor's group must exist. Otherwise any command would create it, and an empty tenant would take the name.
  if ((await countVoters(context.env, wanted.successor)) === 0)
    throw new TenantError('not-found', `the data that was to replace ${name} no longer exists`);
  await closePredecessors(context, { name, id: wanted.successor });
  const requested = { ...wanted, untilMs: dateMs() + reservedMs };
  return writeRecord(
    context,
    holder,
    { ...holder, due: firstDue(tenant), replacement: requested },
    { unchanged: modRevision === 0n ? [[retiredKey(name), 0n]] : [] },
  );
}

/** Runs the checks that can fail before a successor is prepared. Throws TenantError. */
export async function checkReplaceable(context: ControlContext, holder: TenantRecord) {
  const { name, id, state } = holder.tenant;
  await checkRestored(context, holder);
  if (state === 'creating') throw new TenantError('not-ready', `${name} is being created`);
  if (await hasLeader(context.env, id)) return;
  if (await isHeld(context, id))
    throw new TenantError('not-ready', await unrestoredReason(context, holder.tenant));
  const other = name === defaultTenant ? '' : ', or purge the tenant and create it again';
  throw new TenantError(
    'not-ready',
    `${name} has no leader, so it cannot be replaced; if its members are lost for good, recover it with POST /v1/recover first${other}`,
  );
}

/** Steps 2 to 5. Throws TenantError if it has canceled the replacement, or else Unfinished or RegistryError. */
export function finishReplacement(
  context: ControlContext,
  initial: TenantRecord,
): Promise<OperationResult> {
  const { name } = initial.tenant;
  return retryOnConflict(async () => {
    const record = await readRecord(context, tenantKey(name));
    const replacement = record?.replacement;
    if (!record || !replacement || replacement.successor !== initial.replacement?.successor)
      throw new Unfinished(`another request has completed or canceled the replacement of ${name}`);
    const successor = await readRecord(context, deletedKey(replacement.successor));
    try {
      if (successor?.tenant.state !== 'deleted')
        throw new TenantError('not-found', `the data that was to replace ${name} has been purged`);
      const replaced = await prepare(context, record, successor, replacement);
      return await swap(context, record, successor, replacement, replaced);
    } catch (error) {
      const isPastDeadline = error instanceof Unfinished && dateMs() > replacement.untilMs;
      if (!(error instanceof TenantError || isPastDeadline)) throw error;
      if (successor?.tenant.state === 'deleted') await requireStillDeleted(context, successor);
      await cancel(context, record);
      if (!isPastDeadline) throw error;
      throw new TenantError('not-ready', `${name} was not replaced: ${error.message}`);
    }
  });
}

async function prepare(
  context: ControlContext,
  record: TenantRecord,
  successor: TenantRecord,
  { ifEmpty, reason, setsFloor }: Replacement,
): Promise<Replaced> {
  const keepsOrder = setsFloor || reason === 'restore' || reason === 'undelete';
  // The successor is contacted before the fence, so the old group stays open if the successor does not respond.
  await applySettings(context, successor.tenant, successor.placement);
  if (keepsOrder && !ifEmpty) await raiseRevision(context, successor.tenant, 0);
  const replaced = await fenceAtFloor(context, record, ifEmpty);
  const floor = keepsOrder ? revisionAbove(replaced) : 0;
  if (floor > 0) await raiseRevision(context, successor.tenant, floor);
  return setsFloor && floor > 0 ? { ...replaced, floor } : replaced;
}

/**
 * Cancels the replacement. The settings that reopen the old group are newer than the fence, so a delayed fence
 * has no effect.
 */
async function cancel(context: ControlContext, record: TenantRecord): Promise<void> {
  const tenant = { ...record.tenant, revision: record.tenant.revision + 2 };
  // A node may have joined while `default` was closed.
  const followsNodes = hasImposedSize(context.env, tenant.name);
  const isResizing = record.isResizing || followsNodes;
  const open = { ...record, tenant, isResizing, due: firstDue(tenant), replacement: undefined };
  await tryStep(context, await writeRecord(context, record, open), finishChange);
}

/** Steps 4 and 5. The old group must be closed. */
export async function swap(
  context: ControlContext,
  record: TenantRecord,
  successor: TenantRecord,
  { reason }: Pick<Replacement, 'reason'>,
  replaced: Replaced,
): Promise<OperationResult> {
  const { name, revision } = record.tenant;
  const { id } = successor.tenant;
  const keepsData = reason === 'delete' || (reason !== 'purge' && !replaced.was_empty);
  const fenced = { ...record.tenant, revision: revision + 1, replaced_by: id };
  const deleted = await asDeleted(
    context,
    { ...record, tenant: fenced, replacement: undefined },
    keepsData ? configOf(context.env).keepDeletedDays : 0,
  );
  const predecessor = { ...deleted, closedRevision: deleted.tenant.revision };
  const { usage } = successor;
  const hasOtherJob = record.due !== null && record.due !== predecessor.due;
  const isDeletion = reason === 'delete' || reason === 'purge';
  const detail = isDeletion ? { id: replaced.id, replaced_by: id } : { id, replaced: replaced.id };
  const named = await takeName(context, successor, asHolder(context, record, successor, replaced), {
    holder: record,
    put: [
      [deletedKey(replaced.id), serializeRecord(predecessor)],
      [predecessor.due as string, name],
      [retiredKey(name), ''],
      ...(await alertsOfSwap(context, record, successor)),
      ...(usage ? [[usageKey(name), JSON.stringify(usage)] as const] : []),
    ],
    drop: [
      ...(hasOtherJob ? [record.due, failureKey(record.due)] : []),
      ...(usage ? [] : [usageKey(name)]),
    ],
    audit: [`tenant-${reason}`, name, detail],
  });
  learnClosed(replaced.id);
  rememberId(named.tenant);
  const [opened, closed] = await Promise.all([
    tryStep(context, named, finishChange),
    tryStep(context, { ...predecessor, modRevision: named.modRevision }, finishPredecessor),
  ]);
  return { tenant: opened.tenant, isFinished: opened.isFinished && closed.isFinished };
}

/**
 * Returns the rows that alert the operator to a change in the tenant's health. The old group's problems end with
 * the swap, and no report of the successor would show that.
 */
async function alertsOfSwap(
  context: ControlContext,
  { tenant }: TenantRecord,
  successor: TenantRecord,
) {
  const { alertUrl, backupEvery } = configOf(context.env);
  if (!alertUrl) return [];
  const { name, id } = tenant;
  const report = lastReport(await readFirstOf(context, [usageKey(name), implicitKey(name)]));
  const alertedIn = (usage?: TenantUsage | null) =>
    attentionReasons.filter((reason) => usage?.alerted?.includes(reason));
  const before = alertedIn(report);
  if (backupEvery && isUnsaved(await readBackupStatus(context, { name, id })))
    before.push('unsaved');
  return alertsOf(context.env, successor, before, alertedIn(successor.usage));
}

/** The successor's record once it has the name. */
function asHolder(
  { env }: ControlContext,
  record: TenantRecord,
  successor: TenantRecord,
  replaced: Replaced,
): Omit<TenantRecord, 'modRevision'> {
  const undeleted = asUndeleted(successor);
  // A client's If-Match for the old tenant must not match the new one.
  const revision = Math.max(undeleted.tenant.revision, record.tenant.revision + 1);
  const imposedSize = placerOf(env).imposedSize(env, record.tenant.name);
  const size = imposedSize ?? undeleted.tenant.size;
  return {
    ...undeleted,
    tenant: { ...undeleted.tenant, revision, size, replaced },
    isResizing: undeleted.isResizing || imposedSize !== undefined,
    growsWithNodes: (undeleted.growsWithNodes || record.growsWithNodes) && size === 1,
  };
}

/**
 * Finishes the deletion of the old group. A group that is purged at once learns its successor first, so that
 * routers never find it without one.
 */
async function finishPredecessor(
  context: ControlContext,
  predecessor: TenantRecord,
): Promise<Tenant> {
  if (predecessor.tenant.state === 'deleted') return finishDeletion(context, predecessor);
  await applySettings(context, predecessor.tenant, predecessor.placement);
  return finishPurge(context, predecessor);
}
