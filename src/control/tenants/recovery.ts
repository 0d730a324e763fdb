/**
 * A member may have missed its group's deletion or fence. Recovering the group from that member would
 * reopen it, although its name may belong to another group by now (consensus-rules.md 19). A recovered
 * registry may likewise have missed changes that the groups have.
 */

import { dateMs, steadyMs } from '../../api/clock.ts';
import { isOnRemovedNode } from '../../api/cluster/node-list.ts';
import { skippedRevisions } from '../../api/limits.ts';
import {
  type MemberStatus,
  systemTenant,
  type TenantId,
  withHistory,
  withMetrics,
} from '../../api/member.ts';
import { startDeadline } from '../../group/deadline.ts';
import {
  currentMembers,
  type GroupStatus,
  groupStatus,
  newestOf,
  witnessesOf,
} from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import { dueKey, Unfinished } from '../jobs/job.ts';
import {
  type ControlContext,
  RegistryError,
  readPage,
  retryOnConflict,
  tenantKey,
} from '../registry.ts';
import { deletedKey, type Tenant } from '../rows/record.ts';
import { readRecord, writeRecord } from '../rows/records.ts';

interface Recovery {
  readonly id: TenantId;
  readonly name: string;
  /** Whether the registry has confirmed that the group may serve. */
  readonly isConfirmed: boolean;
  /** The members before the recovery. */
  readonly status: GroupStatus;
}

/** Returns null if the group has to stay closed. */
export async function prepareRecovery(
  env: ControlEnv,
  id: TenantId,
  known?: GroupStatus,
): Promise<Recovery | null> {
  const status = known ?? (await groupStatus(env, id, { [withMetrics]: '1' }));
  const name = newestOf(status)?.metrics?.name || id;
  if (id === systemTenant) return { id, name, isConfirmed: true, status };
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  try {
    const mayServe = await retryOnConflict(async () => {
      const holder = await readRecord(context, tenantKey(name));
      if (holder === null) return (await readRecord(context, deletedKey(id))) === null;
      if (holder.tenant.id !== id) return false;
      // A replacement that has already committed its fence gets a conflict, and commits it again.
      if (holder.replacement) await writeRecord(context, holder, holder);
      return true;
    });
    return mayServe ? { id, name, isConfirmed: true, status } : null;
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    // The registry may have lost its quorum with the same nodes, which must not prevent a recovery.
    const isClosed = witnessesOf(status).some(({ isDeleted }) => isDeleted);
    return isClosed ? null : { id, name, isConfirmed: false, status };
  }
}

/**
 * The survivor may have missed settings, such as those that reopen its group, so the tenant's job sends
 * them again. Returns a warning if the registry is unavailable.
 */
export async function finishRecovery(
  env: ControlEnv,
  { id, name, isConfirmed }: Recovery,
): Promise<string | undefined> {
  if (id === systemTenant)
    return 'the registry may have lost recent changes, so repeat any recent revocations and changes to tenants';
  const advice =
    'the recovered member may have outdated settings; when the registry is back, change any setting to send them all again';
  if (!isConfirmed)
    return `the registry is unavailable, so make sure that ${name} was not deleted or replaced. Also, ${advice}`;
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  try {
    await retryOnConflict(async () => {
      const holder = await readRecord(context, tenantKey(name));
      if (holder?.tenant.id !== id || holder.tenant.state === 'creating') return;
      await writeRecord(context, holder, { ...holder, due: dueKey(dateMs(), id) });
    });
    return undefined;
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    return `the registry is unavailable, so ${advice}`;
  }
}

export interface Copies {
  readonly status: GroupStatus;
  readonly newest: MemberStatus | undefined;
}

/** Returns null if the registry was never recovered, so that no group can be ahead of it. Throws Unfinished. */
export async function copiesAfterRecovery(
  context: ControlContext,
  id: TenantId,
): Promise<Copies | null> {
  const { env } = context;
  // Unlike the status, this read does not wait for a member that hangs.
  if ((await readPage(context, deletedKey(id), '', 1)).revision < skippedRevisions) return null;
  const registry = newestOf(await groupStatus(env, systemTenant));
  if (registry && !registry.givenUp) return null;
  const status = await groupStatus(env, id, { [withHistory]: '1' });
  const copies = currentMembers(status.members);
  const silent = status.members.filter(
    (slot) =>
      'error' in slot && !slot.damage && !slot.isLost && !isOnRemovedNode(env, id, slot.place),
  );
  if (silent.length > 0 && silent.length >= copies.length)
    throw new Unfinished(
      `too few members of ${id} respond to check the recovered registry's record`,
    );
  const [newest] = copies.sort((a, b) => (b.settingsRevision ?? 0) - (a.settingsRevision ?? 0));
  return { status, newest };
}

/** For a tenant that is listed as deleted or as being created: whether its group has been opened since. Throws Unfinished. */
export async function hasLostOpening(
  context: ControlContext,
  { id, revision }: Tenant,
): Promise<boolean> {
  const { settingsRevision = 0, isDeleted } =
    (await copiesAfterRecovery(context, id))?.newest ?? {};
  return isDeleted ? settingsRevision > revision : settingsRevision >= revision;
}

/** Throws Unfinished if a deleted tenant may have served since. */
export async function requireStillDeleted(context: ControlContext, tenant: Tenant): Promise<void> {
  if (await hasLostOpening(context, tenant))
    throw new Unfinished(
      `the recovered registry lists ${tenant.name} (ID ${tenant.id}) as deleted, but it was opened later; undelete or purge it`,
    );
}
