/**
 * Finds the record of the tenant that has a name, even if the registry does not store one.
 *
 * `default` exists without anybody creating it, and so do implicit tenants. Their record is written by the first
 * operation that changes them. Until then they have an unwritten record, whose `modRevision` is 0.
 *
 * See src/control/tenants/README.md#terms for the term closed.
 */

import { defaultTenant, withHistory } from '../../common/protocol/member.ts';
import { groupSize } from '../../group/env.ts';
import { groupStatus, newestOf } from '../../group/status.ts';
import { readGroupMove, sizeToRecord } from '../members/group-move.ts';
import { type ControlContext, readRow, tenantKey } from '../registry.ts';
import { isReachedByName, unwrittenRecord } from '../rows/implicit.ts';
import { retiredKey, type TenantRecord } from '../rows/record.ts';
import { readRecord } from '../rows/records.ts';
import { TenantError } from './errors.ts';
import { historyOfGroup, historyOfNewTenant } from './history.ts';
import { firstIdOf } from './names.ts';
import { votersIn } from './voters.ts';

/** The record of the tenant that has the name. `default` always has one. Writes nothing. Throws TenantError. */
export function currentRecord(context: ControlContext, name: string) {
  return recordOf(context, name, name === defaultTenant);
}

/**
 * Like `currentRecord`, but an implicit tenant has a record too, so that replacing it adopts it.
 */
export async function replaceableRecord(context: ControlContext, name: string) {
  return recordOf(context, name, await isReachedByName(context, name));
}

async function recordOf(
  context: ControlContext,
  name: string,
  mayBeUnwritten: boolean,
): Promise<TenantRecord | null> {
  const stored = await readRecord(context, tenantKey(name));
  if (stored !== null || !mayBeUnwritten) return stored;
  const isDefault = name === defaultTenant;
  if ((await readRow(context, retiredKey(name))) !== null) {
    if (!isDefault) return null;
    throw new TenantError('not-ready', `${name} is being replaced or restored; retry later`);
  }
  const id = firstIdOf(name);
  const move = await readGroupMove(context, id);
  const status = await groupStatus(context.env, id, { [withHistory]: '1' });
  const voters = votersIn(status);
  const exists = voters.length > 0;
  if (!exists && !isDefault) return null;
  const newest = newestOf(status);
  const size = newest ? await sizeToRecord(context, id, move, newest) : groupSize(context.env, id);
  const history = exists ? historyOfGroup(status) : historyOfNewTenant(context.env);
  // The record starts at the group's own revision, because a group that has outlived its registry ignores older
  // settings. For a closed group it starts at 1, so that its settings do not reopen the group.
  const revision = (!newest?.isDeleted && newest?.settingsRevision) || 1;
  return unwrittenRecord(name, size, { revision, ...history });
}
