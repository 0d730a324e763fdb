/** Changes a tenant: writes the desired state into its record, and then applies it to the group. */

import { votersOf } from '../../common/reports/usage.ts';
import {
  changedSettings,
  type LabelsPatch,
  labelsMax,
  mergedLabels,
  regionsProblem,
  type SettingsPatch,
  settingList,
} from '../../common/settings/tenant-settings.ts';
import { groupSize } from '../../group/env.ts';
import { jobTimeMs } from '../agreed-time.ts';
import { placesByRegion } from '../env.ts';
import { dueKey } from '../jobs/job.ts';
import { hasMoveWithoutJob } from '../legacy/repairs.ts';
import { voterMoveOf, withMove } from '../members/move.ts';
import { hasImposedSize, placerOf } from '../members/region-placer.ts';
import { applyRecord, disableLocalReads } from '../members/settings.ts';
import { type ControlContext, commit, retryOnConflict, tenantKey } from '../registry.ts';
import { placementOf, regionsToRegrow, type Tenant, type TenantRecord } from '../rows/record.ts';
import { firstDue, writeRecord } from '../rows/records.ts';
import { reportsOf } from '../rows/reports.ts';
import { lacksLocalReads } from '../usage/attention.ts';
import { currentRecord } from './current.ts';
import {
  asNotReady,
  checkReadSettings,
  checkRestored,
  noSuchTenant,
  TenantError,
} from './errors.ts';
import { hasLostDeletion, lostDeletionReason } from './missed.ts';
import { finishChange, type OperationResult, tryStep } from './steps.ts';

/** A merge patch (RFC 7396), so null removes a label or a limit. */
export interface TenantPatch extends Omit<SettingsPatch, 'labels'> {
  readonly size?: number | undefined;
  readonly state?: 'active' | 'suspended' | undefined;
  readonly labels?: LabelsPatch;
  /** Only a migration removes the default history policy (history.ts). */
  readonly default_history?: null;
}

/** Receives the tenant that is about to change, and throws to prevent the change. */
export type Precondition = (tenant: Tenant) => void;

/** Whether the nodes of a cluster give `default` more members than this. A tenant file may still state such a size. */
export function isOutgrownSize({ env }: ControlContext, name: string, size: unknown): boolean {
  return typeof size === 'number' && placerOf(env).isOutgrown(env, name, size);
}

/**
 * A script may give every tenant the size of a new one, including a cluster's `default`.
 * Returns the patch without that size.
 */
export function withoutFormerSize(
  context: ControlContext,
  name: string,
  patch: TenantPatch,
): TenantPatch {
  const { size, ...others } = patch;
  return isOutgrownSize(context, name, size) && size === groupSize(context.env) ? others : patch;
}

/** Applies a patch to the tenant that has the name. Throws TenantError. */
export async function changeTenant(
  context: ControlContext,
  name: string,
  patch: TenantPatch,
  check: Precondition,
): Promise<OperationResult> {
  const record = await retryOnConflict(async () => {
    const before = await currentRecord(context, name);
    if (before === null) throw noSuchTenant(context.env, name);
    check(before.tenant);
    const tenant = await checkChange(context, before, patch);
    if (before.tenant.state === 'creating')
      throw new TenantError(
        'not-ready',
        `${name} is still being created; repeat the PUT request to complete it`,
      );
    // A recovered registry may have lost the tenant's deletion (missed.ts). Such a tenant must not change, because
    // each change raises the record's revision, which would eventually reopen the group.
    if (await hasLostDeletion(context, before).catch(asNotReady)) {
      // This empty commit throws Conflict if the tenant was in fact deleted just now, and the change is retried.
      await commit(context, {
        unchanged: [[tenantKey(name), before.modRevision]],
        put: [],
        drop: [],
      });
      throw new TenantError('not-ready', lostDeletionReason(name));
    }
    return save(context, before, tenant, patch);
  });
  if (record.due === null) return { tenant: record.tenant, isFinished: true };
  const { tenant } = record;
  if (tenant.move === undefined || isAwaited(record, patch))
    return tryStep(context, record, finishChange);
  // The job moves the members. Other settings take effect now, without waiting for the move.
  const { move: _, ...settled } = tenant;
  const apply = async () => {
    await disableLocalReads(context, (await applyRecord(context, record)).tenant);
    return settled;
  };
  const { isFinished } = await tryStep(context, record, apply);
  const changesVoters = (patch.size ?? patch.regions) !== undefined || patch.regions === null;
  const needsMove =
    (changesVoters && voterMoveOf(record) !== undefined) || waitsForMove(tenant, patch);
  return { tenant, isFinished: isFinished && !needsMove };
}

/** Whether the patch changes replicas or turns on local reads, which takes effect only at the end of a move. */
function waitsForMove({ replicas }: Tenant, patch: TenantPatch): boolean {
  return (patch.replicas !== undefined && replicas !== undefined) || patch.local_reads === true;
}

/** Whether the request runs the record's move itself, and waits for it. */
function isAwaited({ tenant }: TenantRecord, patch: TenantPatch): boolean {
  const reason = tenant.move?.reason;
  if (reason === 'size') return patch.size !== undefined;
  return reason === 'replicas' && waitsForMove(tenant, patch);
}

/** The checks of a change, which a dry run shares. Returns the changed tenant. Throws TenantError. */
export async function checkChange(
  context: ControlContext,
  record: TenantRecord,
  patch: TenantPatch,
): Promise<Tenant> {
  await checkRestored(context, record);
  const { name, size } = record.tenant;
  if (hasImposedSize(context.env, name) && (patch.size ?? size) !== size)
    throw new TenantError(
      'invalid',
      'size: default has a member on every node; add or remove a node to change its size',
    );
  const tenant = patched(record, patch);
  // The limits on replicas and local reads are checked only if the patch affects them, so a tenant that
  // already exceeds them can still get other changes.
  const affectsReads = patch.size || patch.replicas || patch.local_reads;
  return affectsReads ? checkReadSettings(context.env, tenant) : tenant;
}

/** Whether the group's size differs from the record's, which etcd's calls to add and remove members do not update. */
async function hasOtherSize(context: ControlContext, record: TenantRecord): Promise<boolean> {
  const usage = (await reportsOf(context, [record])).get(record.tenant.id);
  return usage !== undefined && votersOf(usage).length !== record.tenant.size;
}

/** Whether a patch that changes nothing has to turn on local reads again before it reports success. */
async function checksLocalReads(context: ControlContext, record: TenantRecord, patch: TenantPatch) {
  if (record.tenant.local_reads !== true || record.due !== null) return false;
  if (patch.local_reads === true) return true;
  return lacksLocalReads(record, (await reportsOf(context, [record])).get(record.tenant.id));
}

/** Returns the same tenant if the patch changes nothing. Throws TenantError. */
function patched(record: TenantRecord, patch: TenantPatch): Tenant {
  const { tenant } = record;
  if (patch.jurisdiction !== undefined && patch.jurisdiction !== tenant.jurisdiction)
    throw new TenantError(
      'invalid',
      `jurisdiction: cannot be changed; the tenant has ${tenant.jurisdiction ?? 'none'}`,
    );
  const { size = tenant.size, state = tenant.state } = patch;
  const labels = mergedLabels(tenant.labels, patch.labels);
  const labelCount = Object.keys(labels).length;
  if (labelCount > labelsMax)
    throw new TenantError(
      'invalid',
      `labels: ${labelCount} labels exceed the limit of ${labelsMax}`,
    );
  const listed = size > tenant.size ? regionsToRegrow(record) : tenant.regions;
  // The members that a smaller size removes are those in the last regions.
  const regions = patch.regions === undefined ? listed.slice(0, size) : [...(patch.regions ?? [])];
  const problem = patch.regions ? regionsProblem(regions, size, tenant.jurisdiction) : null;
  if (problem !== null) throw new TenantError('invalid', `regions: ${problem}`);
  const next = { ...tenant, state, ...changedSettings(tenant, { ...patch, regions, labels }) };
  if (patch.default_history === null) delete next.default_history;
  if (JSON.stringify(next) === JSON.stringify(tenant)) return tenant;
  const updated_at = new Date().toISOString();
  return { ...next, revision: tenant.revision + 1, updated_at };
}

function withoutFormerRegions({ placement, ...record }: TenantRecord): TenantRecord {
  return { ...record, placement: placement && { ...placement, formerRegions: undefined } };
}

async function save(
  context: ControlContext,
  before: TenantRecord,
  tenant: Tenant,
  patch: TenantPatch,
): Promise<TenantRecord> {
  const move = voterMoveOf(before);
  const isOtherSize =
    tenant.size !== before.tenant.size ||
    (patch.size !== undefined && !move && (await hasOtherSize(context, before)));
  const growsWithNodes = before.growsWithNodes && patch.size === undefined;
  const isSame = tenant === before.tenant && growsWithNodes === before.growsWithNodes;
  const hasLostJob = hasMoveWithoutJob(before);
  // Regions mean nothing on a cluster of nodes, so there they are only recorded.
  const isByRegion = placesByRegion(context.env);
  // A patch that repeats the tenant's replicas checks the group again, and repairs it.
  const checksReplicas =
    isByRegion && patch.replicas !== undefined && tenant.replicas !== undefined;
  const withReplicas = (after: TenantRecord) =>
    checksReplicas && !move && !before.isResizing ? withMove(before, after, 'replicas') : after;
  const setsRegions = patch.regions !== undefined;
  const forgetsRegions = setsRegions && before.placement?.formerRegions !== undefined;
  if (isSame && !isOtherSize && !hasLostJob && !forgetsRegions) {
    const next = withReplicas(before);
    const hasWork = isAwaited(next, patch) || (await checksLocalReads(context, before, patch));
    return hasWork ? writeRecord(context, before, { ...next, due: firstDue(tenant) }) : before;
  }
  const audit = ['tenant-change', tenant.name, { id: tenant.id, ...patch }] as const;
  const write = (after: TenantRecord) =>
    writeRecord(context, before, setsRegions ? withoutFormerRegions(after) : after, { audit });
  const after = { ...before, tenant, growsWithNodes };
  const isOtherRegions = isByRegion && tenant.regions.join() !== before.tenant.regions.join();
  if (isOtherRegions && setsRegions) return write(withMove(before, after, 'regions'));
  // The request runs the first step of a resize itself, so the job must not compete with it.
  if (isOtherSize && isByRegion) {
    const resizing = withMove(before, after, 'size');
    return write(move?.reason === 'regions' ? resizing : { ...resizing, due: firstDue(tenant) });
  }
  const next = withReplicas(after);
  if (isAwaited(next, patch)) return write({ ...next, due: firstDue(tenant) });
  if (next.tenant.move) return write({ ...next, due: dueKey(jobTimeMs(), tenant.id) });
  const isResizing = before.isResizing || isOtherSize;
  // A group reports to the registry only once it has settings.
  const isNew = before.modRevision === 0n;
  const isForGroup =
    isNew ||
    isResizing ||
    patch.local_reads === true ||
    tenant.state !== before.tenant.state ||
    tenant.default_history !== before.tenant.default_history ||
    settingList.some(({ name, forMembers }) => forMembers && tenant[name] !== before.tenant[name]);
  const due = isForGroup ? firstDue(tenant) : before.due;
  const placement = isOtherRegions ? placementOf(before) : before.placement;
  return write({ ...after, due, isResizing, placement });
}
