/** A customer is the tenants of one name that have the same origin. Finds one from any ID that it has had. */
import { type TenantId, tenantPattern, withMetrics } from '../../common/protocol/member.ts';
import { groupStatus, newestOf } from '../../group/status.ts';
import { readSavedGroups } from '../backups/groups.ts';
import { type ControlContext, readFirstOf, readRow } from '../registry.ts';
import { readFormerId } from '../rows/former-id.ts';
import { readAnyRecord } from '../rows/implicit.ts';
import {
  deletedKey,
  originOf,
  parseRecord,
  purgedKey,
  retiredKey,
  type TenantRecord,
} from '../rows/record.ts';
import { deletedRowsOf, readRecord } from '../rows/records.ts';
import { parseOrFailed, tenantRestoreKey } from '../rows/tenant-restore.ts';
import { parseUsageHistory, usedKey } from '../rows/used.ts';
import { tenantOfId } from '../tenants/by-id.ts';
import { TenantError } from '../tenants/errors.ts';

export interface Customer {
  readonly name: string;
  readonly origin: TenantId;
}

/** `given` saves querying the tenant's group, which may be down. Throws TenantError and RegistryError. */
export async function nameOfId(
  context: ControlContext,
  id: TenantId,
  given?: string,
): Promise<string | null> {
  const former = await readFormerId(context, id);
  if (former) return former.name;
  const row = await readFirstOf(context, [usedKey(id), tenantRestoreKey(id)]);
  if (row) return (row.key === usedKey(id) ? parseUsageHistory(row) : parseOrFailed(row)).name;
  if (given !== undefined) return given;
  const holder = await tenantOfId(context.env, id);
  const status = holder && (await groupStatus(context.env, holder, { [withMetrics]: '1' }));
  // A concurrent request may have deleted the tenant.
  const name =
    (status && newestOf(status)?.metrics?.name) || (await readFormerId(context, id))?.name;
  if (name || holder === null) return name ?? null;
  throw new TenantError('not-ready', `tenant ${id} is unavailable; retry, or also pass its name`);
}

/** Null if the registry does not record which customer had the ID. */
export async function originOfId(
  context: ControlContext,
  name: string,
  id: TenantId,
): Promise<TenantId | null> {
  const holder = (await readAnyRecord(context, name))?.tenant;
  if (holder && [holder.id, originOf(holder).id].includes(id)) return originOf(holder).id;
  const deleted = await readRecord(context, deletedKey(id));
  if (deleted) return originOf(deleted.tenant).id;
  if (tenantPattern.test(id)) {
    const { saved } = await readSavedGroups(context, name);
    return saved?.origin.id ?? ((await readRow(context, retiredKey(name))) && id);
  }
  const former = await readFormerId(context, id);
  if (former) return former.origin.id;
  const restore = await readRow(context, tenantRestoreKey(id));
  const state = restore && parseOrFailed(restore).state;
  return state && 'entry' in state && state.entry.record
    ? originOf(state.entry.record.tenant).id
    : null;
}

/** Null if this deployment has no trace of the ID. A future tenant may then still get it. */
export async function findCustomer(
  context: ControlContext,
  name: string,
  id: TenantId,
): Promise<Customer | null> {
  const origin = await originOfId(context, name, id);
  if (origin !== null) return { name, origin };
  if (id === name) return null;
  // The ID may have been purged without a record of its origin, as by a lost deployment.
  const customer = { name, origin: id };
  const trace = await readFirstOf(context, [purgedKey(name, id), usedKey(id)]);
  return trace || (await copiesOf(context, customer)).length > 0 ? customer : null;
}

/** The customer's records, beginning with the one that has the name. */
export async function copiesOf(
  context: ControlContext,
  { name, origin }: Customer,
): Promise<TenantRecord[]> {
  return (await recordsNamed(context, name)).filter(({ tenant }) => originOf(tenant).id === origin);
}

/** The records of all tenants that have had the name and are not purged yet, beginning with its holder. */
export async function recordsNamed(context: ControlContext, name: string): Promise<TenantRecord[]> {
  const holder = await readAnyRecord(context, name);
  const deleted = (await deletedRowsOf(context, name)).map(parseRecord);
  // An undeletion may have moved a record during the scan.
  const records = [holder, await readAnyRecord(context, name), ...deleted]
    .filter((record) => record !== null)
    .filter(({ tenant }) => tenant.name === name);
  return [...new Map(records.map((record) => [record.tenant.id, record])).values()];
}
