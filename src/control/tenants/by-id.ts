/**
 * Finds the group for an ID that an application has stored (src/control/tenants/README.md#opening-a-tenant-by-its-id).
 * The ID leads to its own group, and later to the tenant with the same origin. It never creates a tenant.
 *
 * See src/control/tenants/README.md#terms for the terms origin, successor and closed.
 */

import { foundingSlots } from '../../common/protocol/limits.ts';
import {
  isDefaultId,
  isTenantId,
  type TenantId,
  withMetrics,
} from '../../common/protocol/member.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { perEnv, withConfig } from '../../common/settings/config.ts';
import { RecentMap } from '../../common/util/recent-map.ts';
import { startDeadline } from '../../group/deadline.ts';
import { groupSize } from '../../group/env.ts';
import { groupOf, isDeleted } from '../../group/group.ts';
import { refused } from '../../group/result.ts';
import {
  groupStatus,
  hasDeletionTombstone,
  isInitialized,
  isOpen,
  memberStatus,
  newestOf,
  replacedBy,
} from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import { type ControlContext, RegistryError, readRow } from '../registry.ts';
import { type FormerId, readFormerId } from '../rows/former-id.ts';
import { readAnyRecord } from '../rows/implicit.ts';
import { originOf } from '../rows/record.ts';
import { parseOrFailed, tenantRestoreKey } from '../rows/tenant-restore.ts';
import { findHolder, learnClosed, learnOpen, learnRecord, notCreatedError } from './names.ts';
import { shareLookup } from './shared-lookup.ts';

/** The name that an ID has had, and its origin if that is known. */
type Lead = Pick<FormerId, 'name'> & Partial<FormerId>;

const replacements = perIsolate(() => new RecentMap<TenantId, TenantId>(10_000));

/**
 * The group that serves the ID's tenant, or null if there is none. With `mayGuess`, the result need not exist, so
 * the caller must send only client calls, with the env of `neverFounding`. Throws RegistryError.
 */
export function tenantOfId(
  env: ControlEnv,
  id: string,
  mayGuess = false,
): TenantId | null | Promise<TenantId | null> {
  // The IDs of `default` are refused, because any call would create it, and it is no customer's store.
  if (!isTenantId(id) || isDefaultId(id)) return null;
  const last = replacements().get(id) ?? id;
  const { exists, isDeleted: isClosed } = groupOf(last);
  if (!isClosed && (exists || mayGuess)) return last;
  return shareLookup(env, `id ${id}`, async () => {
    const isFound = !isDeleted(last) && (await hasOpenGroup(env, last));
    const tenant = isFound ? last : await findByOrigin(env, id);
    if (tenant === null) return null;
    if (tenant !== last) {
      // Another group has the name, so this one is closed (consensus rule 19).
      learnClosed(last);
      replacements().set(id, tenant);
    }
    groupOf(tenant).exists = true;
    return tenant;
  });
}

async function mayFound(env: ControlEnv, id: TenantId): Promise<boolean> {
  // A former member creates no group. It redirects the call, which is quicker than finding the group first.
  const first = await shareLookup(env, `first slot ${id}`, () => memberStatus(env, id, 1, {}));
  const hasLeft = 'born' in first && !first.isDeleted && first.voters.length > 0;
  if (hasLeft || (await tenantOfId(env, id)) === id) return true;
  // The client's call is not sent, so no refusal will tell this router that the group is closed.
  if (hasDeletionTombstone(first)) learnClosed(id);
  return false;
}

/** Returns an env whose client calls create no group for an ID that has no tenant (group/post.ts). */
export const neverFounding = perEnv((env: ControlEnv) => ({
  ...withConfig(env, {}),
  mayFound,
})) as <Env extends ControlEnv>(env: Env) => Env;

/**
 * Whether the ID has a group that is not closed, or null if no member knows. The first founding member that
 * responds decides, so that a distant or unreachable one causes no delay.
 */
export async function hasOpenGroup(env: ControlEnv, id: TenantId): Promise<boolean | null> {
  const views = foundingSlots.slice(0, groupSize(env)).map(async (slot) => {
    const status = await memberStatus(env, id, slot, {});
    const isWitness = isInitialized(status) || hasDeletionTombstone(status);
    return isWitness ? !status.isDeleted : Promise.reject(status);
  });
  // If no founding member knows, the group may have moved to other slots.
  return Promise.any(views).catch(async () => isOpen(await groupStatus(env, id)));
}

async function findByOrigin(env: ControlEnv, id: TenantId): Promise<TenantId | null> {
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  const former =
    (await readFormerId(context, id)) ??
    (await readUnrestored(context, id)) ??
    (await askGroups(env, id));
  if (former === null || former === 'open') return former && learnOpen(id);
  const record = await readAnyRecord(context, former.name);
  if (record === null) return null;
  const { tenant } = record;
  if (tenant.id !== id && ![id, former.origin?.id].includes(originOf(tenant).id)) return null;
  if (tenant.state === 'creating') throw await notCreatedError(context, record);
  return learnRecord(record);
}

/** Finds the name of a tenant that waits for a restore, and so has no group yet. */
async function readUnrestored(context: ControlContext, id: TenantId): Promise<Lead | null> {
  const restored = await readRow(context, tenantRestoreKey(id));
  return restored && { name: parseOrFailed(restored).name };
}

/**
 * Queries the ID's group and its successors, for an ID without a row in the registry. That includes a tenant
 * that was replaced, and purged without a trace.
 */
async function askGroups(env: ControlEnv, id: TenantId): Promise<Lead | 'open' | null> {
  const status = await groupStatus(env, id);
  if (isOpen(status)) return 'open';
  if (replacedBy(status)) {
    const holder = await findHolder(env, id);
    if (holder === null) return null;
    const name = newestOf(await groupStatus(env, holder, { [withMetrics]: '1' }))?.metrics?.name;
    if (name) return { name };
  } else {
    const isUnused = status.members.every((slot) => 'born' in slot && !slot.born);
    if (isUnused || status.members.some(hasDeletionTombstone)) return null;
  }
  const detail = 'the tenant is unavailable or is being replaced; retry the request';
  throw new RegistryError(refused('NoLeader', false, detail), id);
}
