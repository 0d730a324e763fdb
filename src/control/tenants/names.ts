/**
 * Resolves a tenant name in a path to the tenant's id.
 *
 * With OPEN_TENANTS="true" every name is a tenant, and the first tenant of a name has the name as
 * its id, so no lookup is needed. Otherwise the registry lists the tenants. In both cases the id is
 * valid until a member or the registry reports its deletion, because no id is used twice.
 *
 * `default` never depends on the registry: it starts with its name as its id, and once it has been
 * replaced, the old group names its successor.
 *
 * If the registry has replicas, an isolate first looks up a name at the nearest one. An outdated
 * record is no worse than a cached id. Only the registry's leader can confirm that a tenant does
 * not exist, or what has become of a deleted one.
 */

import { steadyMs } from '../../api/clock.ts';
import { nodeList } from '../../api/cluster/node-list.ts';
import { configOf } from '../../api/config.ts';
import { isScratchName } from '../../api/drill.ts';
import type { EtcdErrorName } from '../../api/errors.ts';
import { perIsolate } from '../../api/isolate.ts';
import type { Jurisdiction } from '../../api/jurisdiction.ts';
import {
  defaultIdPrefix,
  defaultTenant,
  isDefaultId,
  systemTenant,
  type TenantId,
  tenantPattern,
} from '../../api/member.ts';
import { RecentMap } from '../../api/util/recent-map.ts';
import { startDeadline } from '../../group/deadline.ts';
import { groupOf, isDeleted } from '../../group/group.ts';
import { learnFromRecord } from '../../group/layout.ts';
import { refused } from '../../group/result.ts';
import { groupStatus, hasDeletionTombstone, replacedBy } from '../../group/status.ts';
import { followSuccessors } from '../../group/successor.ts';
import type { ControlEnv } from '../env.ts';
import { hasNearbyRegistry, readNearbyRow } from '../nearby.ts';
import {
  type ControlContext,
  forgetMiss,
  implicitKey,
  RegistryError,
  type Row,
  readRowWithMissCache,
  tenantKey,
} from '../registry.ts';
import {
  deletedKey,
  membersOfRecord,
  parseRecord,
  type Tenant,
  type TenantRecord,
} from '../rows/record.ts';
import { readRecord } from '../rows/records.ts';
import { isPlaceholder, unrestoredReason } from '../rows/tenant-restore.ts';

const namesMax = 10_000;
const cache = perIsolate(() => ({
  ids: new RecentMap<string, TenantId>(namesMax),
  /** The names of implicit tenants that were found while OPEN_TENANTS is off. */
  implicit: new RecentMap<string, true>(namesMax),
  /** The names that were looked up at a replica of the registry, with or without success. */
  lookedUpNearby: new RecentMap<string, true>(namesMax),
  /** The names that were looked up since their first tenant was found to be deleted. */
  lookedUpAgain: new RecentMap<string, true>(namesMax),
  /** Never evicted, unlike `ids`. */
  defaultId: defaultTenant,
  /**
   * The results of searches for the successors of deleted tenants. A null result expires after
   * `noSuccessorMs`.
   */
  successors: new RecentMap<TenantId, { id: TenantId | null; atMs: number }>(namesMax),
  /** When the registry last confirmed that a tenant is deleted. That expires after `noSuccessorMs` too. */
  deletedAtMs: new RecentMap<TenantId, number>(namesMax),
  /** When `checkForDeletion` last queried the registry. */
  checkedAtMs: new RecentMap<TenantId, number>(namesMax),
}));

const noSuccessorMs = 2_000;
const deletionCheck = { everyMs: 10_000, timeoutMs: 2_000 };

/**
 * The id of the tenant with this name, if there is one. A name that is not cached costs a call to
 * the registry, so unauthenticated callers are limited by `mayLookUp`. Throws RegistryError.
 */
export function idOf(
  env: ControlEnv,
  name: string,
  mayLookUp?: () => boolean,
): TenantId | null | Promise<TenantId | null> {
  if (mayLookUp === undefined && needsNearbyLookup(env, name))
    return learnNearby(env, name).then(() => idOf(env, name));
  const id = cachedIdOf(env, name);
  if (id !== null || !tenantPattern.test(name)) return id;
  if (name === defaultTenant) return findDefault(env);
  return mayLookUp?.() === false ? Promise.reject(tooManyNames()) : lookUpAny(env, name);
}

/** Like `idOf`, but null for an implicit tenant. */
export async function registeredIdOf(env: ControlEnv, name: string): Promise<TenantId | null> {
  if (name === defaultTenant) return idOf(env, name);
  if (!tenantPattern.test(name)) return null;
  if (needsNearbyLookup(env, name)) await learnNearby(env, name);
  const id = cache().ids.get(name);
  return id === undefined || isDeleted(id) ? lookUp(env, name) : id;
}

/** Whether this isolate knows nothing about the name, and a replica of the registry may. */
export function needsNearbyLookup(env: ControlEnv, name: string): boolean {
  if (!configOf(env).registryReplicas || cache().lookedUpNearby.get(name)) return false;
  return tenantPattern.test(name) && !isKnown(name) && hasNearbyRegistry(env);
}

function isKnown(name: string): boolean {
  const id = name === defaultTenant ? cache().defaultId : cache().ids.get(name);
  return (id !== undefined && id !== defaultTenant) || isDeleted(firstIdOf(name));
}

/** Remembers the tenant's id and members, if the nearest replica has the record of a tenant that serves. */
export async function learnNearby(env: ControlEnv, name: string): Promise<void> {
  const row = await readNearbyRow(env, tenantKey(name));
  cache().lookedUpNearby.set(name, true);
  // Another request may have learned something newer meanwhile.
  if (row === null || isKnown(name)) return;
  try {
    const { tenant } = parseRecord(row);
    if (tenant.state === 'active' && !isDeleted(tenant.id)) learnId(row);
  } catch (error) {
    // The request may not need the record. If it does, the leader's copy decides.
    if (!(error instanceof RegistryError)) throw error;
  }
}

/** The tenant's id, if it is known without a call to the registry. */
export function cachedIdOf(env: ControlEnv, name: string): TenantId | null {
  if (name === defaultTenant) {
    const { defaultId } = cache();
    return isDeleted(defaultId) ? null : defaultId;
  }
  if (!tenantPattern.test(name)) return null;
  const isOpen = configOf(env).openTenants && !isScratchName(name);
  const id =
    cache().ids.get(name) ?? (isOpen || cache().implicit.get(name) ? firstIdOf(name) : null);
  return id === null || isDeleted(id) ? null : id;
}

/** The first tenant of a name has it as its id, unless it has a jurisdiction. */
export const firstIdOf = (name: string) => name as TenantId;

/** Returns a random id, which is not a valid tenant name and is never reused. */
export function newIdIn(jurisdiction: Jurisdiction | null): TenantId {
  const random = crypto.randomUUID().replaceAll('-', '');
  return `_${jurisdiction === null ? '' : `${jurisdiction}_`}${random}` as TenantId;
}

export function newDefaultId(): TenantId {
  return (defaultIdPrefix + newIdIn(null).slice(defaultIdPrefix.length)) as TenantId;
}

/** Takes the first result from the replaced groups or the registry, because either may be unavailable. */
async function findDefault(env: ControlEnv): Promise<TenantId> {
  const searches = [followSuccessors(env, cache().defaultId), lookUp(env, defaultTenant)];
  const found = searches.map(async (search) => (await search) ?? Promise.reject(null));
  const id = await Promise.any(found).catch(({ errors }: AggregateError) => {
    const detail = `${defaultTenant} is being replaced; retry the request`;
    throw errors.find(Boolean) ?? new RegistryError(refused('NoLeader', false, detail));
  });
  return rememberId({ name: defaultTenant, id });
}

/**
 * The ID that serves the callers of `id` now: that of its successor if it has been replaced. Tokens and open
 * connections name a tenant by its ID. The successor's members decide whether a token is valid there. Throws
 * RegistryError.
 */
export function currentIdOf(env: ControlEnv, id: TenantId): TenantId | Promise<TenantId> {
  // A first tenant's id is its name, so its record can be looked up to find its members.
  const name = isDefaultId(id) ? defaultTenant : id;
  if (needsNearbyLookup(env, name)) return learnNearby(env, name).then(() => currentIdOf(env, id));
  if (isDefaultId(id)) return cachedIdOf(env, defaultTenant) ?? findDefault(env);
  return isDeleted(id) ? findSuccessor(env, id) : id;
}

/** Returns `id` itself if it has no successor. */
export async function findSuccessor(env: ControlEnv, id: TenantId): Promise<TenantId> {
  const cached = cache().successors.get(id);
  if (cached?.id && !isDeleted(cached.id)) return cached.id;
  if (cached?.id === null && steadyMs() - cached.atMs < noSuccessorMs) return id;
  const found = await followSuccessors(env, id);
  // `checkForDeletion` may have found the successor meanwhile.
  const newer = cache().successors.get(id)?.id;
  if (found === null && newer && !isDeleted(newer)) return newer;
  if (found !== null) groupOf(found).isDeleted = false;
  cache().successors.set(id, { id: found === id ? null : found, atMs: steadyMs() });
  return found ?? id;
}

/**
 * The tenant that has the name which `id` had: `id` itself or one of its successors. Null if that line of tenants
 * ends with a deletion. Unlike `findSuccessor`, it also finds a group that is closed for a replacement, which only
 * the registry can tell from a deleted one. Throws RegistryError.
 */
export async function findHolder(env: ControlEnv, id: TenantId): Promise<TenantId | null> {
  const { deletedAtMs, successors } = cache();
  if (steadyMs() - (deletedAtMs.get(id) ?? Number.NEGATIVE_INFINITY) < noSuccessorMs) return null;
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  const visited = new Set<TenantId>();
  for (let next: TenantId | undefined = id; next !== undefined; ) {
    // An earlier tenant was undeleted during the search.
    if (visited.has(next)) return next;
    visited.add(next);
    const deleted = await readRecord(context, deletedKey(next));
    if (deleted !== null) {
      next = deleted.tenant.replaced_by;
      continue;
    }
    const status = await groupStatus(env, next);
    if (!status.members.some(hasDeletionTombstone)) {
      // The group is about to open, so the next request has to look for it again.
      if (!successors.get(id)?.id || next === id) successors.delete(id);
      return next;
    }
    next = replacedBy(status);
  }
  deletedAtMs.set(id, steadyMs());
  return null;
}

/**
 * Called after a request has failed with this HTTP status. A group that is damaged or down cannot report that it was
 * deleted or replaced, so the registry has to.
 */
export async function checkForDeletion(
  env: ControlEnv,
  id: TenantId,
  status: number,
): Promise<void> {
  const mayStayDown = (status === 503 || status === 504) && nodeList(env) !== null;
  if (status !== 500 && !mayStayDown) return;
  const { checkedAtMs, successors } = cache();
  const now = steadyMs();
  if (
    id === systemTenant ||
    now - (checkedAtMs.get(id) ?? Number.NEGATIVE_INFINITY) < deletionCheck.everyMs
  )
    return;
  checkedAtMs.set(id, now);
  try {
    const context = { env, deadline: startDeadline(deletionCheck.timeoutMs, now) };
    const record = await readRecord(context, deletedKey(id));
    // A recovered registry may have missed an undeletion, so only another tenant of the name is proof (rule 19).
    const namesake = record && (await readRecord(context, tenantKey(record.tenant.name)));
    if (!namesake || namesake.tenant.id === id) return;
    groupOf(id).isDeleted = true;
    const holder = record.tenant.replaced_by && (await findHolder(env, id));
    if (holder) successors.set(id, { id: holder, atMs: now });
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
  }
}

/** Whether a tenant whose group refuses requests is known to be deleted, and not just being replaced. */
export async function isDeletionConfirmed(env: ControlEnv, id: TenantId): Promise<boolean> {
  try {
    return !isDefaultId(id) && (await findHolder(env, id)) === null;
  } catch (error) {
    if (error instanceof RegistryError) return false;
    throw error;
  }
}

/**
 * The error to report for a member's refusal. A fenced group refuses requests as a deleted one does, so the
 * client is told to retry unless the registry confirms the deletion (consensus-rules.md 16).
 */
export async function confirmedError(
  { env, tenant }: { readonly env: ControlEnv; readonly tenant: TenantId },
  error: EtcdErrorName,
): Promise<EtcdErrorName> {
  if (error !== 'TenantDeleted') return error;
  groupOf(tenant).isDeleted = true;
  return (await isDeletionConfirmed(env, tenant)) ? error : 'NoLeader';
}

/** Whether the name resolves to the tenant with this id. Throws RegistryError. */
export async function nameResolvesTo(
  env: ControlEnv,
  name: string,
  id: TenantId,
): Promise<boolean> {
  if (name === defaultTenant || isDefaultId(id)) return name === defaultTenant && isDefaultId(id);
  // The first tenant of a name has the name as its id, so no other name can resolve to it.
  if (id !== name && tenantPattern.test(id)) return false;
  if (needsNearbyLookup(env, name)) await learnNearby(env, name);
  // The cached ID may have lost the name, to a new tenant or to an undeleted one.
  return (
    cachedIdOf(env, name) === id ||
    (tenantPattern.test(name) && (await lookUpAny(env, name)) === id)
  );
}

function tooManyNames(): RegistryError {
  return new RegistryError(
    refused('TooManyRequests', false, 'too many lookups of unknown tenant names'),
  );
}

/** Like `lookUp`, but an implicit tenant keeps its name when OPEN_TENANTS is turned off. */
function lookUpAny(env: ControlEnv, name: string): Promise<TenantId | null> {
  return lookUp(env, name, configOf(env).openTenants ? [] : [implicitKey(name)]);
}

async function lookUp(
  env: ControlEnv,
  name: string,
  otherKeys: readonly string[] = [],
): Promise<TenantId | null> {
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  // An implicit tenant has no record until it is replaced, so an earlier miss does not mean that it is gone.
  if (isDeleted(firstIdOf(name)) && !cache().lookedUpAgain.get(name)) {
    cache().lookedUpAgain.set(name, true);
    forgetMiss(tenantKey(name));
  }
  const row = await readRowWithMissCache(context, tenantKey(name), ...otherKeys);
  if (row?.key !== tenantKey(name)) {
    cache().ids.delete(name);
    if (row === null) return null;
    cache().implicit.set(name, true);
    return firstIdOf(name);
  }
  const record = parseRecord(row);
  // A request now would create the group with the deployment's default regions and size.
  if (record.tenant.state === 'creating') throw await notCreatedError(context, record);
  return learnId(row);
}

/** The error for a request to a tenant in the state `creating`. */
export async function notCreatedError(context: ControlContext, record: TenantRecord) {
  const detail = isPlaceholder(record)
    ? await unrestoredReason(context, record.tenant)
    : `${record.tenant.name} is being created`;
  return new RegistryError(refused('NoLeader', false, detail));
}

/** Caches this record's tenant as the holder of its name. */
export function learnId(row: Row): TenantId {
  const record = parseRecord(row);
  const { tenant } = record;
  learnFromRecord(groupOf(tenant.id), membersOfRecord(record), tenant.local_reads === true);
  return rememberId(tenant);
}

export function rememberId({ name, id }: Pick<Tenant, 'name' | 'id'>): TenantId {
  // The tenant may have been deleted and undeleted.
  groupOf(id).isDeleted = false;
  if (name === defaultTenant) cache().defaultId = id;
  else cache().ids.set(name, id);
  return id;
}
