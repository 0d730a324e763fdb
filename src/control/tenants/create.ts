/**
 * Creates a tenant: writes its record first, and then creates its group.
 *
 * See src/control/tenants/README.md#terms for the terms holder, first ID and retired.
 */

import { jurisdictions, namespaceFor } from '../../common/placement/jurisdiction.ts';
import { defaultTenant, type TenantId, withHistory } from '../../common/protocol/member.ts';
import { configOf } from '../../common/settings/config.ts';
import {
  changedSettings,
  newNameProblem,
  regionsProblem,
  type SomeSettings,
  settingsFrom,
} from '../../common/settings/tenant-settings.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import { groupSize, isCluster } from '../../group/env.ts';
import { groupStatus, hasDeletionTombstone, newestOf } from '../../group/status.ts';
import { configuredDestination } from '../backups/storage.ts';
import type { ControlEnv } from '../env.ts';
import { readGroupMove, sizeToRecord } from '../members/group-move.ts';
import type { Outage } from '../node-control.ts';
import {
  type AuditEvent,
  type ControlContext,
  RegistryError,
  readRow,
  retryOnConflict,
  tenantKey,
} from '../registry.ts';
import { mayHaveLostTenants } from '../rows/outdated.ts';
import {
  envFor,
  hasReadSettings,
  retiredKey,
  type Tenant,
  type TenantRecord,
} from '../rows/record.ts';
import { firstDue, readRecord } from '../rows/records.ts';
import { isRunning, readRestore } from '../rows/restore.ts';
import { readTenantRestore } from '../rows/tenant-restore.ts';
import { checkReadSettings, checkRestored, hasDataError, TenantError } from './errors.ts';
import { findOutage } from './founders.ts';
import { historyOfGroup, historyOfNewTenant } from './history.ts';
import { resumeCreation } from './missed.ts';
import { firstIdOf, newIdIn } from './names.ts';
import {
  checkNameInOutage,
  concludeInOutage,
  prepareInOutage,
  retireGuessedId,
  withMissingMembers,
} from './outage.ts';
import { finishCreation, type OperationResult, tryStep } from './steps.ts';
import { closePredecessors, takeName } from './take-name.ts';
import { countVoters, votersIn } from './voters.ts';

/** The settings of a new tenant. Those left out are the deployment's. */
export interface TenantSpec extends SomeSettings {
  /** The name already has data that the registry does not know of, and keeps it. */
  readonly adopt: boolean;
}

/**
 * Creates the tenant. Repeating the call finishes a creation that was interrupted. An active tenant is unfinished
 * while it lacks its replicas or local reads. With `creationKey`, the call fails if another one has created the tenant.
 * Throws TenantError.
 */
export async function createTenant(
  context: ControlContext,
  name: string,
  spec: TenantSpec,
  creationKey?: string,
): Promise<OperationResult & { readonly isNew: boolean }> {
  const { record, outage, isRetired, existed } = await retryOnConflict(async () => {
    const checked = await checkCreation(context, name, spec, true, creationKey);
    if ('existing' in checked) return { record: checked.existing, isRetired: true, existed: true };
    const { tenant, retiredRevision, outage } = checked;
    const isRetired = retiredRevision > 0n;
    // The name's predecessors are closed first, because that may refuse the request, and choosing the founders
    // (founders.ts) leaves tombstones behind.
    if (outage) await closePredecessors(context, tenant);
    const start = outage && (await prepareInOutage(context, tenant, outage, isRetired));
    const audit = ['tenant-create', name, { id: tenant.id, ...spec }] as const;
    const hasDefaultSize = spec.size === undefined;
    const record = await insertRecord(context, tenant, retiredRevision, audit, hasDefaultSize, {
      ...start,
      ...(spec.adopt && { isBeingAdopted: true }),
      creationKey,
    });
    return { record, outage, isRetired };
  });
  if (isOtherCall(record, creationKey)) return refuseExisting(context, record);
  if (record.tenant.state !== 'creating')
    return { ...progressOf(record), isNew: creationKey !== undefined };
  const stepped = await tryStep(context, record, existed ? resumeCreation : finishCreation);
  let { tenant } = stepped;
  if (outage && stepped.isFinished) {
    await concludeInOutage(context, tenant, outage, isRetired);
    tenant = await withMissingMembers(context, tenant, outage);
  }
  const created = { ...stepped, tenant };
  if (!created.isFinished || !hasReadSettings(tenant)) return { ...created, isNew: true };
  const stored = await readRecord(context, tenantKey(name)).catch((error) => {
    if (!(error instanceof RegistryError)) throw error;
  });
  const isSame = stored?.tenant.id === tenant.id;
  return { ...(isSame ? progressOf(stored) : { ...created, isFinished: false }), isNew: true };
}

const isOtherCall = (record: TenantRecord, creationKey: string | undefined) =>
  creationKey !== undefined && creationKey !== record.creationKey;

/** Finishes the other call's creation first, because the caller may go on to use the tenant in the error. */
async function refuseExisting(context: ControlContext, record: TenantRecord): Promise<never> {
  const { name, state } = record.tenant;
  const { tenant } = state === 'creating' ? await tryStep(context, record, resumeCreation) : record;
  if (tenant.state === 'creating')
    throw new TenantError('not-ready', `another request is still creating ${name}; retry later`);
  const message = `${name} already exists; choose another name, or to accept an existing tenant, pass ifNotExists: true (--if-not-exists)`;
  throw new TenantError('exists', message, tenant);
}

function progressOf({ tenant, due }: TenantRecord): OperationResult {
  return { tenant, isFinished: due === null || !hasReadSettings(tenant) };
}

/**
 * Runs all checks of a creation, which a dry run shares. It writes nothing. If `checksForData` is
 * false, the tenant's objects are not contacted. Throws TenantError.
 */
export async function checkCreation(
  context: ControlContext,
  name: string,
  spec: TenantSpec,
  checksForData = true,
  creationKey?: string,
): Promise<
  { existing: TenantRecord } | { tenant: Tenant; retiredRevision: bigint; outage: Outage | null }
> {
  if (name === defaultTenant) checkNewName(name);
  const existing = await readRecord(context, tenantKey(name));
  if (existing !== null) {
    await checkRestored(context, existing);
    if (!isOtherCall(existing, creationKey)) checkSameSettings(existing, spec);
    return { existing };
  }
  // An adoption skips the rules for new names, because its tenant already has data under the name.
  if (spec.adopt) await checkNotRetiring(context, name);
  else checkNewName(name);
  const retired = await readRow(context, retiredKey(name));
  const [isRetired, retiredRevision] = [retired !== null, retired?.modRevision ?? 0n];
  const outage = checksForData && !spec.adopt ? await findOutage(context.env) : null;
  const tenant = await (checksForData
    ? tenantForFreeName(context, name, spec, isRetired, outage)
    : newTenant(context, name, spec, isRetired, false));
  return { tenant, retiredRevision, outage };
}

/**
 * Returns the new tenant after checking that no implicit tenant has the name. It writes nothing. Throws
 * TenantError.
 */
export async function tenantForFreeName(
  context: ControlContext,
  name: string,
  spec: TenantSpec,
  isRetired: boolean,
  outage: Outage | null,
): Promise<Tenant> {
  if (outage === null) return newTenant(context, name, spec, isRetired);
  // The nodes that are down may have an older group of this name, so the ID is random.
  const tenant = await newTenant(context, name, spec, isRetired, false, true);
  if (!isRetired) await checkNameInOutage(context, name, outage);
  return tenant;
}

/** Throws TenantError for a name that no new tenant can have. */
export function checkNewName(name: string): void {
  const problem = newNameProblem(name);
  if (problem !== null) throw new TenantError('invalid', problem);
}

/** Writes the record of a new tenant. Throws Conflict if the name was taken or retired meanwhile. */
export async function insertRecord(
  context: ControlContext,
  tenant: Tenant,
  retiredRevision: bigint,
  audit: AuditEvent,
  hasDefaultSize: boolean,
  start: Partial<
    Pick<
      TenantRecord,
      'copy' | 'founders' | 'placement' | 'isResizing' | 'isBeingAdopted' | 'creationKey'
    >
  > = {},
): Promise<TenantRecord> {
  const growsWithNodes = hasDefaultSize && tenant.size === 1;
  const due = firstDue(tenant);
  const record = { tenant, due, isResizing: false, growsWithNodes, stateBefore: null, ...start };
  const retiresName =
    start.founders ??
    start.copy?.founders ??
    (retiredRevision === 0n && (await retireGuessedId(context, tenant)));
  return takeName(context, null, record, {
    unchanged: [[retiredKey(tenant.name), retiredRevision]],
    put: retiresName ? [[retiredKey(tenant.name), '']] : [],
    audit,
  });
}

/** Throws TenantError if the existing tenant has other settings. A setting that is left out matches any value. */
function checkSameSettings({ tenant }: TenantRecord, spec: TenantSpec): void {
  const other = Object.keys(changedSettings(tenant, spec));
  if (other.length === 0) return;
  const message = `${tenant.name} already exists with different settings: ${other.join(' and ')}`;
  throw new TenantError('exists', message, tenant);
}

export async function newTenant(
  context: ControlContext,
  name: string,
  spec: TenantSpec,
  isRetired: boolean,
  checksForData = true,
  needsRandomId = false,
): Promise<Tenant> {
  const { env } = context;
  const { adopt } = spec;
  const { size, regions, jurisdiction } = checkedPlacement(env, spec);
  // An application or a certificate may still name a tenant that a recovery has lost without a trace.
  const mayBeReused = isRetired || (!adopt && (await mayHaveLostTenants(context)));
  const isFirst = !mayBeReused && !needsRandomId && jurisdiction === null;
  const tenant: Tenant = {
    name,
    // No id is used twice, so late requests for a deleted tenant never reach the next holder. The
    // first tenant of a name is found without the registry.
    id: isFirst ? firstIdOf(name) : newIdIn(jurisdiction),
    revision: 1,
    state: 'creating',
    ...settingsFrom({ ...spec, size, regions }),
    created_at: new Date().toISOString(),
  };
  if (!mayBeReused && tenant.id !== name) tenant.origin = { id: tenant.id, is_first: true };
  if (!adopt) checkReadSettings(env, tenant);
  if (jurisdiction !== null) checkJurisdiction(env, tenant.id);
  const move = adopt ? await readGroupMove(context, tenant.id) : null;
  const status = checksForData
    ? await groupStatus(envFor(env, tenant), tenant.id, { [withHistory]: '1' })
    : null;
  const voters = status ? votersIn(status) : [];
  if (adopt && voters.length === 0)
    throw new TenantError(
      'not-found',
      `adopt: no tenant named ${name} has any data. A tenant with a generated ID cannot be adopted; restore it from a backup instead`,
    );
  if (!adopt && voters.length > 0) throw hasDataError(name);
  // With OPEN_TENANTS, now or later, routers would find an earlier implicit tenant under the name.
  const mayBeImplicit = status !== null && !isFirst && !isRetired;
  if (mayBeImplicit && (await countVoters(env, firstIdOf(name))) > 0) throw hasDataError(name);
  // A creation during an outage has retired the first ID, and was interrupted before it wrote the record.
  if (!adopt && isCluster(env) && status?.members.some(hasDeletionTombstone))
    return newTenant(context, name, spec, isRetired, false, true);
  if (!adopt) return { ...tenant, ...historyOfNewTenant(env) };
  const group = (status && newestOf(status)) ?? { voters };
  const adopted = { ...tenant, size: await sizeToRecord(context, tenant.id, move, group) };
  return checkReadSettings(env, { ...adopted, ...(status && historyOfGroup(status)) });
}

/** Returns the size, regions and jurisdiction of a new tenant, with their defaults. Throws TenantError. */
function checkedPlacement(env: ControlEnv, spec: TenantSpec) {
  const { size = groupSize(env), jurisdiction = null } = spec;
  const jurisdictionRegions: readonly string[] =
    jurisdiction === null ? [] : jurisdictions[jurisdiction];
  const { regions = jurisdictionRegions.slice(0, size) } = spec;
  const problem = regionsProblem(regions, size, jurisdiction);
  if (problem !== null) throw new TenantError('invalid', `regions: ${problem}`);
  if (spec.adopt && (spec.size !== undefined || regions.length > 0))
    throw new TenantError('invalid', 'adopt: an adopted tenant keeps its size and regions');
  return { size, regions, jurisdiction };
}

/**
 * Throws TenantError if a running restore is about to retire the name, because its first ID was a purged
 * customer's.
 */
async function checkNotRetiring(context: ControlContext, name: string): Promise<void> {
  if (configuredDestination(context.env, null) === 'none') return;
  if ((await readTenantRestore(context, firstIdOf(name)))?.state.step !== 'retiring') return;
  if (isRunning(await readRestore(context)))
    throw new TenantError('not-ready', `a restore is still freeing the name ${name}; retry later`);
}

function checkJurisdiction(env: ControlEnv, id: TenantId): void {
  // With OPEN_TENANTS a name is used as an id without querying the registry, and such an id has no
  // jurisdiction.
  if (configOf(env).openTenants)
    throw new TenantError(
      'invalid',
      `jurisdiction: not available while ${spelled('OPEN_TENANTS')} is "true"`,
    );
  try {
    namespaceFor(env.RAFT_NODE, id);
  } catch {
    throw new TenantError('invalid', 'jurisdiction: only available on Cloudflare');
  }
}
