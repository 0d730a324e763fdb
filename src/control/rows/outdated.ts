/** Detects a record that is behind its group, because a recovery of the registry has lost a change. */

import { recoveredRevisionMin } from '../../common/keys/revision-floor.ts';
import { skippedRevisions } from '../../common/protocol/limits.ts';
import {
  type MemberStatus,
  systemTenant,
  type TenantId,
  withHistory,
} from '../../common/protocol/member.ts';
import { isOnRemovedNode } from '../../group/env.ts';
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
import { restoreKey } from './restore.ts';

/** Whether the registry may have lost tenants, in a disaster recovery or in the recovery of its own quorum. */
export async function mayHaveLostTenants(context: ControlContext): Promise<boolean> {
  const { rows, revision } = await readPage(context, restoreKey, '', 1);
  return rows.length > 0 || revision >= recoveredRevisionMin;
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
  const copies = await copiesOf(context, id);
  if (copies.silent > 0 && copies.silent >= currentMembers(copies.status.members).length)
    throw tooFewMembers(id);
  return copies;
}

/** Queries the group. `silent` is the number of slots that may have a copy but do not respond. */
export async function copiesOf({ env }: ControlContext, id: TenantId) {
  const status = await groupStatus(env, id, { [withHistory]: '1' });
  const { length: silent } = status.members.filter(
    (slot) =>
      'error' in slot && !slot.damage && !slot.isLost && !isOnRemovedNode(env, id, slot.place),
  );
  const [newest] = currentMembers(status.members).sort(
    (a, b) => (b.settingsRevision ?? 0) - (a.settingsRevision ?? 0),
  );
  return { status, newest, silent };
}

export const tooFewMembers = (id: TenantId) =>
  new Unfinished(`too few members of ${id} respond to check the recovered registry's record`);

/** Whether the key was created before a recovery of the registry, which skips revisions. */
export async function predatesRecovery(context: ControlContext, key: string): Promise<boolean> {
  const { rows, revision } = await readPage(context, key, '', 1);
  return rows.some(({ createRevision }) => revision - Number(createRevision) >= skippedRevisions);
}

/**
 * The change that the group has committed and the record lacks, if any.
 *
 * - `opening`: the record says that the tenant is deleted or is being created, but its group has been opened since.
 * - `closure`: the record says that the tenant serves, but its group has been deleted, fenced or purged since.
 */
export function compare(
  record: Pick<TenantRecord, 'tenant' | 'stateBefore' | 'isBeingAdopted'>,
  { status, newest }: Copies,
): 'opening' | 'closure' | null {
  const { revision, deleted_at } = record.tenant;
  const { settingsRevision = 0, isDeleted } = newest ?? {};
  if (deleted_at || !hasServed(record))
    return settingsRevision > revision || (settingsRevision === revision && !isDeleted)
      ? 'opening'
      : null;
  const isClosed = newest
    ? isDeleted && settingsRevision > revision
    : status.members.some(hasDeletionTombstone);
  return isClosed ? 'closure' : null;
}

/** Like `compare`, but queries the group if the registry was ever recovered. Throws Unfinished. */
export async function lostChangeOf(context: ControlContext, record: TenantRecord) {
  const copies = await copiesAfterRecovery(context, record.tenant.id);
  return copies && compare(record, copies);
}

/** Throws Unfinished if a deleted tenant may have served since. */
export async function requireStillDeleted(context: ControlContext, record: TenantRecord) {
  if ((await lostChangeOf(context, record)) === 'opening') throw lostOpening(record.tenant);
}

/**
 * For a deleted tenant whose group has ignored the deletion because it has newer settings. A deletion that followed
 * the registry's recovery still applies. One that preceded it was undone. Throws Unfinished in that case.
 */
export async function requireRecentDeletion(
  context: ControlContext,
  tenant: Tenant,
): Promise<void> {
  // Only a deletion creates this key.
  if (await predatesRecovery(context, deletedKey(tenant.id))) throw lostOpening(tenant);
}

const lostOpening = ({ name, id }: Tenant) =>
  new Unfinished(
    `the recovered registry lists ${name} (ID ${id}) as deleted, but it was opened later; undelete or purge it`,
  );
