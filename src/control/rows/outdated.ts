/** Detects a record that is behind its group, because a recovery of the registry has lost a change. */

import { isOnRemovedNode } from '../../api/cluster/node-list.ts';
import { skippedRevisions } from '../../api/limits.ts';
import { type MemberStatus, systemTenant, type TenantId, withHistory } from '../../api/member.ts';
import {
  currentMembers,
  type GroupStatus,
  groupStatus,
  hasDeletionTombstone,
  newestOf,
} from '../../group/status.ts';
import { Unfinished } from '../jobs/job.ts';
import { type ControlContext, readPage } from '../registry.ts';
import { deletedKey, hasServed, type Tenant, type TenantRecord } from './record.ts';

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

/** Whether the group was closed or purged by a change that the recovered registry lacks. */
export function hasMissedClosure(
  record: TenantRecord,
  { members }: GroupStatus,
  newest?: MemberStatus,
) {
  if (record.tenant.deleted_at || !hasServed(record)) return false;
  if (!newest) return members.some(hasDeletionTombstone);
  return newest.isDeleted && (newest.settingsRevision ?? 0) > record.tenant.revision;
}
