/**
 * The steps that bring a tenant to the state in its record. Each is idempotent, so a step that was
 * interrupted anywhere is simply repeated. A step that cannot be completed yet throws Unfinished or
 * RegistryError.
 *
 * See src/control/tenants/README.md#terms for the terms job and closed.
 */

import { dateMs } from '../../common/runtime/clock.ts';
import { furtherSlots } from '../../group/env.ts';
import { agreedTime, jobTimeMs } from '../agreed-time.ts';
import { markPurged } from '../backups/deleted.ts';
import { saveGroups } from '../backups/groups.ts';
import { finalBackupKey } from '../backups/status.ts';
import { placesByRegion } from '../env.ts';
import { withPartOfDeadline } from '../jobs/budget.ts';
import { dueKey, Paused, Unfinished } from '../jobs/job.ts';
import { moveGroup } from '../members/group-move.ts';
import { continueMove, isMoving, lacksReplicas, withMove } from '../members/move.ts';
import { placerOf } from '../members/region-placer.ts';
import {
  applyRecord,
  applySettings,
  disableLocalReads,
  enableLocalReads,
  LocalReadsBlocked,
} from '../members/settings.ts';
import { createObjectsInRegions, wipeAllCopies } from '../members/slots.ts';
import { ChangeRefused, requireLeader } from '../membership.ts';
import { type ControlContext, RegistryError, retryOnConflict } from '../registry.ts';
import { copiesAfterRecovery, requireStillDeleted } from '../rows/outdated.ts';
import { envFor, hasReadSettings, type Tenant, type TenantRecord } from '../rows/record.ts';
import { dropRecord, firstDue, isClosed, writeRecord } from '../rows/records.ts';
import { closeUsageWrites } from '../usage/daily.ts';
import { copyKeys } from './copy.ts';
import { requireNodesToGrow, startFounders } from './founders.ts';

/** The result of an operation. If it is not finished, the tenant's job finishes it. */
export interface OperationResult {
  readonly tenant: Tenant;
  readonly isFinished: boolean;
}

/**
 * Runs a request's first step. The record has been written by then, so whatever stops the step must
 * not reach the client as an error which claims that nothing happened.
 */
export async function tryStep(
  context: ControlContext,
  record: TenantRecord,
  step: (context: ControlContext, record: TenantRecord) => Promise<Tenant>,
): Promise<OperationResult> {
  try {
    const tenant = await step(context, record);
    const isDeleted = tenant.deleted_at !== undefined;
    return { tenant, isFinished: isDeleted || tenant.move === undefined };
  } catch (error) {
    if (!(error instanceof Unfinished || error instanceof RegistryError)) throw error;
    const reason = error instanceof LocalReadsBlocked && { warning: error.message };
    return { tenant: { ...record.tenant, ...reason }, isFinished: false };
  }
}

/**
 * Creates the tenant's group, gives it its data and settings, and activates the record. Throws TenantError if the
 * tenant can never be created, in which case its record has been removed.
 */
export async function finishCreation(
  context: ControlContext,
  initial: TenantRecord,
): Promise<Tenant> {
  const founded = await startFounders(context, initial);
  const { tenant } = founded;
  const regionalContext = { ...context, env: envFor(context.env, tenant) };
  if (tenant.regions.length > 0 && !founded.founders && !founded.copy?.founders)
    await createObjectsInRegions(regionalContext, tenant.id);
  const record = await copyKeys(context, founded);
  await requireLeader(regionalContext, tenant.id);
  // An adopted group may have settings from a registry that was lost, and would ignore lower revisions.
  const group = await applySettings(context, tenant);
  // But the revision of a closure that a recovered registry has lost would hide that closure, and the next change would reopen the group.
  const hasLostClosure = group.isClosed && (await copiesAfterRecovery(context, tenant.id)) !== null;
  const { revision } = hasLostClosure ? tenant : group;
  const active: Tenant = { ...tenant, revision, state: 'active' };
  if (!record.isResizing && !hasReadSettings(tenant)) return settle(context, record, active);
  // The tenant serves while its replicas join, and so does a copy, which begins with one member.
  const lacksNodes = record.founders !== undefined && record.isResizing;
  const due = lacksNodes ? dueKey(jobTimeMs(), tenant.id) : firstDue(active);
  const founders = record.founders ?? record.copy?.founders;
  const growing = {
    ...record,
    tenant: active,
    due,
    founders,
    copy: undefined,
    isBeingAdopted: undefined,
  };
  const written = await writeRecord(context, record, growing);
  if (!lacksNodes) await tryStep(context, written, finishChange);
  return active;
}

/** Gives the group the settings and the members of the record. The result has a `move` until it is over. */
export async function finishChange(context: ControlContext, stored: TenantRecord): Promise<Tenant> {
  const moving = withNeededMove(context, stored);
  if (isMoving(moving)) {
    const moved = await continueMove(context, moving);
    return isMoving(moved) || moved.due === null ? moved.tenant : finishSettings(context, moved);
  }
  const record = await applyRecord(context, stored);
  await disableLocalReads(context, record.tenant);
  if (record.isResizing) await resizeOnNodes(context, record);
  return finishSettings(context, record);
}

async function resizeOnNodes(context: ControlContext, record: TenantRecord): Promise<void> {
  await requireNodesToGrow(context, record);
  const { id, name, size, revision } = record.tenant;
  if (!(await moveGroup(context, id, { size, name }, revision)))
    throw new Paused(`the new members of ${id} are still copying its data`);
  await placerOf(context.env).roster?.afterResize(context, id, name);
}

function withNeededMove({ env }: ControlContext, record: TenantRecord): TenantRecord {
  if (isMoving(record) || !placesByRegion(env)) return record;
  if (!record.isResizing && !lacksReplicas(env, record)) return record;
  return { ...withMove(record, record, record.isResizing ? 'size' : 'replicas'), due: record.due };
}

async function finishSettings(context: ControlContext, record: TenantRecord): Promise<Tenant> {
  await enableLocalReads(context, record.tenant);
  return settle(context, record, record.tenant);
}

async function settle(
  context: ControlContext,
  record: TenantRecord,
  tenant: Tenant,
): Promise<Tenant> {
  const { growsWithNodes, placement, creationKey } = record;
  const settled = { tenant, due: null, isResizing: false, growsWithNodes, stateBefore: null };
  await writeRecord(context, record, { ...settled, placement, creationKey });
  return tenant;
}

/** Closes the group of a deleted tenant, or purges it once it can no longer be undeleted. */
export async function finishDeletion(
  context: ControlContext,
  record: TenantRecord,
): Promise<Tenant> {
  const { tenant } = record;
  const purgeAt = Date.parse(tenant.purge_at ?? tenant.created_at);
  const isDue = dateMs() >= purgeAt && (await agreedTime(context)) >= purgeAt;
  if (isDue) return finishPurge(context, await beginPurge(context, record));
  const closed = await applyRecord(context, record).catch((error) => {
    // A closed tenant that never had a group, or has lost it, gets no new one.
    const hasNoGroup = error instanceof ChangeRefused && error.reason === 'TenantDeleted';
    if (!(hasNoGroup && isClosed(record))) throw error;
    return record;
  });
  const due = dueKey(lacksMembers(record) ? jobTimeMs() : purgeAt, tenant.id);
  await writeRecord(context, closed, { ...closed, due, closedRevision: closed.tenant.revision });
  return closed.tenant;
}

/** Whether the tenant was created while a node was down, and has not grown since. */
const lacksMembers = ({ founders, isResizing }: TenantRecord) =>
  founders !== undefined && isResizing;

/**
 * The job of a deleted tenant. It also adds the missing members, because a group with two voters
 * would not survive the replacement of a node, and could then not be undeleted.
 */
export async function maintainDeleted(
  context: ControlContext,
  record: TenantRecord,
): Promise<Tenant> {
  const isBeforePurge = dateMs() < Date.parse(record.tenant.purge_at ?? '');
  if (!isBeforePurge || !isClosed(record) || !lacksMembers(record))
    return finishDeletion(context, record);
  await resizeOnNodes(context, record);
  return finishDeletion(context, { ...record, isResizing: false });
}

/** Makes a deleted tenant's group commit its deletion, and records that. */
export async function closeGroup(
  context: ControlContext,
  record: TenantRecord,
): Promise<TenantRecord> {
  if (isClosed(record)) return record;
  const closed = await applyRecord(withPartOfDeadline(context), record);
  return writeRecord(context, closed, { ...closed, closedRevision: closed.tenant.revision });
}

/**
 * Marks the record as purging, after which the tenant cannot be undeleted. Only a purge that the operator
 * requested is audited.
 */
export async function beginPurge(
  context: ControlContext,
  record: TenantRecord,
  isRequested = false,
): Promise<TenantRecord> {
  if (!isRequested) await requireStillDeleted(context, record);
  const updated_at = new Date().toISOString();
  const tenant: Tenant = { ...record.tenant, state: 'purging', updated_at };
  const purging = {
    tenant,
    due: firstDue(tenant),
    isResizing: false,
    growsWithNodes: false,
    stateBefore: null,
    placement: record.placement,
    closedRevision: isClosed(record) ? tenant.revision : undefined,
  };
  const audit = ['tenant-purge', tenant.name, { id: tenant.id }] as const;
  return writeRecord(context, record, purging, isRequested ? { audit } : {});
}

/**
 * Wipes the tenant's members and drops its record. Closes the group first if it can, so that the name does not
 * have to wait for an unreachable member.
 */
export async function finishPurge(context: ControlContext, initial: TenantRecord): Promise<Tenant> {
  const record = await closeGroup(context, initial).catch((error) => {
    if (!(error instanceof Unfinished)) throw error;
    return initial;
  });
  const { tenant, placement } = record;
  // An open group must not be missed, even if the slots that pointed to it were lost with their nodes.
  const slots = [
    ...(placement?.slots ?? []),
    ...(isClosed(record) ? [] : furtherSlots(context.env, tenant.id)),
  ];
  await saveGroups(context, tenant);
  // The backups are marked as purged even if wiping fails, because the deployment may be lost before the last
  // copy can be wiped.
  await wipeAllCopies(context, tenant, slots).finally(() => markPurged(context, tenant));
  // Dropping the record is retried, because a member's last usage report may still arrive and conflict with it.
  await retryOnConflict(async () => {
    const writes = await closeUsageWrites(context, tenant.id);
    await dropRecord(context, record, { ...writes, drop: [finalBackupKey(tenant.id)] });
  });
  return tenant;
}
