/** The records that a restore writes. They keep nothing about the lost deployment's members. */

import { jurisdictionOf } from '../../common/placement/jurisdiction.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { settingsFrom } from '../../common/settings/tenant-settings.ts';
import { groupSize } from '../../group/env.ts';
import type { ControlEnv } from '../env.ts';
import { placesByRegion } from '../env.ts';
import { placerOf } from '../members/region-placer.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import { envFor, type Tenant, type TenantRecord } from '../rows/record.ts';
import { firstDue } from '../rows/records.ts';

type SavedRecord = NonNullable<BackupEntry['record']>;
type UnwrittenRecord = Omit<TenantRecord, 'modRevision'>;

export const isDeletedEntry = ({ record }: BackupEntry) => record?.tenant.state === 'deleted';

/** Whether the entry is a deleted tenant that can no longer be undeleted. */
export const isExpired = ({ record }: BackupEntry) =>
  Date.parse(record?.tenant.purge_at ?? '') <= dateMs();

/**
 * A tenant without an explicit size gets this deployment's default size, as it would if nodes had
 * been added. It keeps `default_history`, because this restore compacts the history anyway (consensus-rules.md 20).
 */
export function restoredTenant(env: ControlEnv, { tenant, growsWithNodes }: SavedRecord): Tenant {
  const { move: _, replicas, local_reads, ...settings } = tenant;
  // The floor belongs to the lost group's revisions.
  if (tenant.replaced?.floor) settings.replaced = { ...tenant.replaced, floor: undefined };
  // A cluster of nodes has no regions for replicas.
  const reads = { replicas: placesByRegion(env) ? replicas : [], local_reads };
  const rest = { ...settings, ...settingsFrom({ ...settings, ...reads }) };
  const size = tenant.state === 'deleted' ? undefined : placerOf(env).imposedSize(env, tenant.name);
  if (size !== undefined) return { ...rest, size };
  return growsWithNodes ? { ...rest, size: groupSize(env) } : rest;
}

/** The default history that the tenant had when it was backed up. */
export const historyOfEntry = ({ record, fits }: BackupEntry): Pick<Tenant, 'default_history'> => ({
  default_history: record ? record.tenant.default_history : fits && 'fit',
});

/** The record of a tenant whose settings are unknown. */
export function defaultRecord(
  env: ControlEnv,
  name: string,
  id: TenantId,
  createdMs: number,
): SavedRecord {
  const size = groupSize(env);
  const tenant: Tenant = {
    name,
    id,
    revision: 1,
    state: 'active',
    ...settingsFrom({ size, jurisdiction: jurisdictionOf(id) }),
    created_at: new Date(createdMs).toISOString(),
  };
  return { tenant, growsWithNodes: size === 1, stateBefore: null };
}

/** Returns the record of a restored tenant, whose job applies the settings and adds the members. */
export function restoredRecord(env: ControlEnv, saved: SavedRecord): UnwrittenRecord {
  const tenant = restoredTenant(env, saved);
  const growsWithNodes = saved.growsWithNodes && tenant.size === 1;
  const { stateBefore } = saved;
  return {
    tenant,
    due: firstDue(tenant),
    isResizing: tenant.size > 1,
    growsWithNodes,
    stateBefore,
  };
}

export function placeholderOf(env: ControlEnv, saved: SavedRecord): UnwrittenRecord {
  const { tenant, ...rest } = restoredRecord(env, saved);
  return { ...rest, tenant: { ...tenant, state: 'creating' }, due: null };
}

/** The variables that create the tenant's objects in its regions. */
export const envOfEntry = (env: ControlEnv, { record }: BackupEntry) =>
  record ? envFor(env, restoredTenant(env, record)) : env;
