/** Reads and writes the records of tenants, each with the key of its unfinished step (record.ts). */
import { dateMs } from '../../api/clock.ts';
import {
  type Change,
  type ControlContext,
  commit,
  dueKey,
  type Row,
  readRow,
  readRows,
  tenantKey,
} from '../registry.ts';
import {
  deletedKey,
  firstLookMs,
  parseRecord,
  serializeRecord,
  type Tenant,
  type TenantRecord,
} from './record.ts';

const pageMax = 1_000;

/** Null: there is none. */
export async function readRecord(
  context: ControlContext,
  key: string,
): Promise<TenantRecord | null> {
  const row = await readRow(context, key);
  return row && parseRecord(row);
}

/** The key of a step that a request begins now. */
export function firstDue({ id }: Tenant): string {
  return dueKey(dateMs() + firstLookMs, id);
}

/**
 * Writes `after` in place of `before`. `more`: what changes with it. Null: another request has changed
 * the record meanwhile.
 */
export async function writeRecord(
  context: ControlContext,
  before: Pick<TenantRecord, 'tenant' | 'due' | 'modRevision'>,
  after: Omit<TenantRecord, 'modRevision'>,
  { unchanged = [], put = [], drop = [], ...more }: Partial<Change> = {},
): Promise<TenantRecord | null> {
  const { tenant, due } = after;
  const [from, to] = [keyOf(before.tenant), keyOf(tenant)];
  const [former, next] = due === before.due ? [null, null] : [before.due, due];
  const modRevision = await commit(context, {
    unchanged: [[from, before.modRevision], ...unchanged],
    put: [
      [to, serializeRecord(after)],
      ...(next === null ? [] : [[next, tenant.name] as const]),
      ...put,
    ],
    drop: [...(from === to ? [] : [from]), ...(former === null ? [] : [former]), ...drop],
    ...more,
  });
  return modRevision === null ? null : { ...after, modRevision };
}

/** A deleted tenant has given its name up. */
function keyOf({ name, id, state }: Tenant): string {
  return state === 'deleted' || state === 'purging' ? deletedKey(id) : tenantKey(name);
}

/** What else the registry has of these tenants, which are in the order of their names. */
export async function rowsBeside(
  context: ControlContext,
  keyOf: (name: string) => string,
  records: readonly TenantRecord[],
): Promise<Row[]> {
  const [first, last] = [records[0], records.at(-1)];
  const found: Row[] = [];
  if (first === undefined || last === undefined) return found;
  // No name has a character that stands before a hyphen, so this is the key after the last one.
  const end = `${keyOf(last.tenant.name)} `;
  for (let from = keyOf(first.tenant.name); ; ) {
    const rows = await readRows(context, from, end, pageMax);
    found.push(...rows);
    const next = rows.at(-1);
    if (next === undefined || rows.length < pageMax) return found;
    from = `${next.key} `;
  }
}
