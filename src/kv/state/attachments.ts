/**
 * Which keys are attached to a lease: kv_lease_key, derived from the newest version of each key.
 *
 * Whoever writes a version with another lease than the one before it updates this table, so a
 * long-lived lease does not collect keys that it has lost. A row counts only if the newest version
 * of its key has that lease. So rows that a snapshot, an undone change or the delete of a large range
 * leaves behind do no harm. Compaction deletes those of old versions.
 */
import { keyAfter } from '../common/bounds.ts';
import { perSet, type SetSql } from '../common/table-sets.ts';
import { defaultPageLimits } from '../storage/limits.ts';
import type { Attachment } from '../storage/version.ts';
import type { Store } from './store.ts';

/** Rows looked at in one statement. */
const pageRows = 1_000;
/** Keys are not empty, so none comes before this one. */
const firstKey = new Uint8Array([0]);

const insertRow = perSet(({ leaseKey }) => `INSERT OR IGNORE INTO ${leaseKey} VALUES (?, ?)`);
const findRow = perSet(({ leaseKey }) => `SELECT 1 FROM ${leaseKey} WHERE lease = ? AND key = ?`);
const deleteRow = perSet(({ leaseKey }) => `DELETE FROM ${leaseKey} WHERE lease = ? AND key = ?`);
const deleteUpTo = perSet(({ leaseKey }) => `DELETE FROM ${leaseKey} WHERE lease = ? AND key <= ?`);
const deleteLease = perSet(({ leaseKey }) => `DELETE FROM ${leaseKey} WHERE lease = ?`);
const countRows = perSet(
  ({ leaseKey }) => `SELECT count(*) FROM (SELECT 1 FROM ${leaseKey} WHERE lease = ? LIMIT ?)`,
);
const selectKeys = perSet(
  ({ leaseKey }) => `
  SELECT key FROM ${leaseKey} WHERE lease = ?1 AND key >= ?2 AND (?3 IS NULL OR key < ?3)
  ORDER BY key LIMIT ?4`,
);

type Source = Pick<Store, 'sql' | 'versions' | 'progress'>;

export function attach(sql: SetSql, { lease, key }: Attachment): void {
  // An entry that is applied again must not write, because the storage may refuse that.
  if (!sql.first(findRow, lease, key)) sql.repeat(insertRow, lease, key);
}

/** Does nothing if the newest version of the key still has this lease. */
export function detachOld({ sql, versions }: Source, { lease, key }: Attachment): void {
  if (versions.latest(key)?.lease !== lease) sql.repeat(deleteRow, lease, key);
}

/** Counts at most `atMost` rows of a lease, also rows that do not count. */
export function countAttached(sql: SetSql, lease: string, atMost: number): number {
  return sql.first(countRows, lease, atMost)?.[0] as number;
}

/** Deletes the rows of a lease up to this key; null: all of them. */
export function forgetKeys(sql: SetSql, lease: string, last: Uint8Array | null): void {
  if (last) sql.run(deleteUpTo, lease, last);
  else sql.run(deleteLease, lease);
}

/**
 * The keys attached to a lease, in byte order and in pages; a page may be empty. A page ends with
 * the key that exceeds `bytesMax`, because a key may be as long as a request. Each page shows the
 * state in which it is read.
 */
export function* attachedKeys(
  { sql, versions, progress }: Source,
  lease: string,
  bytesMax = defaultPageLimits.bytesMax,
): Generator<Uint8Array[], void> {
  for (let start: Uint8Array | null = firstKey; start; ) {
    const keys: Uint8Array[] = [];
    let rows = 0;
    let bytes = 0;
    let last: Uint8Array = start;
    const { revision } = progress;
    for (const [key] of sql.iterate(selectKeys, lease, start, null, pageRows)) {
      last = key as Uint8Array;
      rows += 1;
      bytes += last.length;
      if (versions.at(last, revision)?.lease === lease) keys.push(last);
      if (bytes > bytesMax) break;
    }
    start = rows === pageRows || bytes > bytesMax ? keyAfter(last) : null;
    yield keys;
  }
}

/** The first keys that are attached to a lease, from `start` on and before `end`, if that is no null. */
export function firstAttached(
  { sql, versions, progress }: Source,
  lease: string,
  [start, end]: readonly [start: Uint8Array, end: Uint8Array | null],
  atMost: number,
): Uint8Array[] {
  const keys: Uint8Array[] = [];
  for (let from: Uint8Array | null = start; from && keys.length < atMost; ) {
    const page: Uint8Array[] = sql
      .all(selectKeys, lease, from, end, atMost)
      .map(([key]) => key as Uint8Array);
    keys.push(...page.filter((key) => versions.at(key, progress.revision)?.lease === lease));
    from = page.length < atMost ? null : keyAfter(page.at(-1) as Uint8Array);
  }
  return keys.slice(0, atMost);
}

/** All keys attached to the lease; null: more than a reply may hold. Yields between pages. */
export function* keysInReply(store: Store, lease: string): Generator<void, Uint8Array[] | null> {
  const keys: Uint8Array[] = [];
  let bytesLeft = store.limits.replyBytes;
  let isFirst = true;
  for (const page of attachedKeys(store, lease)) {
    if (!isFirst) yield;
    isFirst = false;
    for (const key of page) {
      keys.push(key);
      bytesLeft -= key.length;
    }
    if (bytesLeft < 0) return null;
  }
  return keys;
}
