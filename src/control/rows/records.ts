/** Reads and writes the records of tenants, each together with its job (record.ts). */

import { isScratchId } from '../../common/protocol/drill.ts';
import { jobTimeMs } from '../agreed-time.ts';
import { dueKey, failureKey } from '../jobs/job.ts';
import {
  type ControlContext,
  commit,
  implicitKey,
  keyAfter,
  keysPerRead,
  prefixEnd,
  type RegistryChange,
  type Row,
  readKeys,
  readRow,
  readRows,
  scanRows,
  tenantKey,
} from '../registry.ts';
import { formerIdRows } from './former-id.ts';
import {
  deletedKey,
  firstRunDelayMs,
  hasServed,
  parseRecord,
  purgedKey,
  serializeRecord,
  type Tenant,
  type TenantRecord,
} from './record.ts';

export async function readRecord(
  context: ControlContext,
  key: string,
): Promise<TenantRecord | null> {
  const row = await readRow(context, key);
  return row && parseRecord(row);
}

/** The rows of the deleted tenants that may have had the name. They are not parsed, because some may be invalid. */
export async function deletedRowsOf(context: ControlContext, name: string): Promise<Row[]> {
  const found: Row[] = [];
  for await (const rows of scanRows(context, deletedKey(''), prefixEnd(deletedKey(''))))
    found.push(
      ...rows.filter(
        ({ key, text }) => key === deletedKey(name) || text.includes(`"name":"${name}"`),
      ),
    );
  return found;
}

/** The key of the job for a step that a request begins now. */
export function firstDue({ id }: Tenant): string {
  return dueKey(jobTimeMs() + firstRunDelayMs, id);
}

/** Whether a deleted tenant's group is known to serve no more writes or linearizable reads. */
export function isClosed({ tenant, due, closedRevision }: TenantRecord): boolean {
  if (closedRevision === tenant.revision) return true;
  // The job waits for the purge only if it has closed the group, or if the group never had the name.
  const { state, purge_at, id } = tenant;
  return state === 'deleted' && purge_at !== undefined && due === dueKey(Date.parse(purge_at), id);
}

/** Replaces `before` by `after`, in one transaction with the other changes. Throws Conflict. */
export async function writeRecord(
  context: ControlContext,
  before: Pick<TenantRecord, 'tenant' | 'due' | 'modRevision' | 'isBeingAdopted'>,
  after: Omit<TenantRecord, 'modRevision'>,
  { unchanged = [], put = [], drop = [], ...more }: Partial<RegistryChange> = {},
): Promise<TenantRecord> {
  const { tenant, due } = after;
  const [from, to] = [keyOf(before.tenant), keyOf(tenant)];
  const [oldJob, newJob] = due === before.due ? [null, null] : [before.due, due];
  // An implicit tenant that gets a record is backed up by that record from then on.
  const adopted =
    before.modRevision === 0n && tenant.id === tenant.name ? [implicitKey(tenant.id)] : [];
  const isPurge = tenant.state === 'purging' && before.tenant.state !== 'purging';
  const mayHaveBackups = hasServed({ stateBefore: null, ...before }) && !isScratchId(tenant.id);
  const modRevision = await commit(context, {
    unchanged: [[from, before.modRevision], ...unchanged],
    put: [
      [to, serializeRecord(after)],
      ...(newJob === null ? [] : [[newJob, tenant.name] as const]),
      ...(isPurge && mayHaveBackups ? [[purgedKey(tenant.name, tenant.id), ''] as const] : []),
      ...formerIdRows(tenant),
      ...put,
    ],
    drop: [...(from === to ? [] : [from]), ...jobKeys(oldJob), ...new Set([...adopted, ...drop])],
    ...more,
  });
  return { ...after, modRevision };
}

/** Removes the record and its job, in one transaction with the other changes. Throws Conflict. */
export async function dropRecord(
  context: ControlContext,
  { tenant, due, modRevision }: TenantRecord,
  { unchanged = [], put = [], drop: others = [], ...more }: Partial<RegistryChange> = {},
): Promise<void> {
  const key = keyOf(tenant);
  const drop = [key, ...jobKeys(due), ...others];
  await commit(context, {
    unchanged: [[key, modRevision], ...unchanged],
    put: [...formerIdRows(tenant), ...put],
    drop,
    ...more,
  });
}

const jobKeys = (due: string | null) => (due === null ? [] : [due, failureKey(due)]);

/** A deleted tenant has released its name, so its record is stored under its id. */
function keyOf({ name, id, state }: Tenant): string {
  return state === 'deleted' || state === 'purging' ? deletedKey(id) : tenantKey(name);
}

/** The rows that these tenants have under another prefix. The records are sorted by name. */
export async function relatedRows(
  context: ControlContext,
  keyOf: (name: string) => string,
  records: readonly { readonly tenant: { readonly name: string } }[],
): Promise<Row[]> {
  const wanted = new Set(records.map(({ tenant }) => keyOf(tenant.name)));
  const keys = [...wanted];
  if (keys.length <= keysPerRead) return readKeys(context, keys);
  // A range is cheaper, but many other tenants may lie between these.
  const rows = await readRows(context, keys[0] ?? '', keyAfter(keys.at(-1) ?? ''), keys.length);
  const reached = rows[keys.length - 1]?.key;
  const rest = reached === undefined ? [] : keys.filter((key) => key > reached);
  return [...rows.filter(({ key }) => wanted.has(key)), ...(await readKeys(context, rest))];
}
