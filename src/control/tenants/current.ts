/**
 * `default` exists without anybody creating it, and so do implicit tenants. Their record is written by the first
 * operation that changes them. Until then they have an unwritten record, whose `modRevision` is 0.
 */

import { defaultTenant, withHistory } from '../../api/member.ts';
import { settingsFrom } from '../../api/tenant-settings.ts';
import { groupSize } from '../../group/env.ts';
import { groupStatus } from '../../group/status.ts';
import { fullSize } from '../nodes/sizes.ts';
import { type ControlContext, readRow, tenantKey } from '../registry.ts';
import { isReachedByName } from '../rows/implicit.ts';
import { retiredKey, type Tenant, type TenantRecord } from '../rows/record.ts';
import { readRecord } from '../rows/records.ts';
import { votersIn } from './create.ts';
import { TenantError } from './errors.ts';
import { historyOfGroup, historyOfNewTenant } from './history.ts';
import { firstIdOf } from './names.ts';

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
  const status = await groupStatus(context.env, id, { [withHistory]: '1' });
  const voters = votersIn(status);
  if (voters === 0 && !isDefault) return null;
  const size = voters ? await fullSize(context, id, voters) : groupSize(context.env);
  const tenant: Tenant = {
    name,
    id,
    revision: 1,
    state: 'active',
    ...settingsFrom({ size }),
    ...(voters === 0 ? historyOfNewTenant(context.env) : historyOfGroup(status)),
    // Its creation time was never recorded.
    created_at: new Date(0).toISOString(),
  };
  const flags = { isResizing: false, growsWithNodes: size === 1, stateBefore: null };
  return { tenant, due: null, ...flags, modRevision: 0n };
}
