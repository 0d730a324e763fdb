/**
 * The leases of the replicated state: their rows, and the changes that the host has not fetched
 * yet.
 *
 * This module has no clock: a lease expires only through a log entry. While a snapshot is open, the
 * row of a lease that the snapshot sees is retained, with the log index at which the lease was
 * deleted. So opening a snapshot copies nothing. Such rows are removed in bounded steps afterwards.
 *
 * Changes stay in memory until the progress is saved, because they can be replayed from the log. A
 * lease that is granted and deleted between two saves never gets a row. Opening a snapshot saves
 * the progress, so snapshots read only rows.
 */

import type { SqlValue } from '../common/sql.ts';
import { perSet, type SetSql } from '../common/table-sets.ts';
import type { Stamp } from '../storage/version.ts';
import type { OpenSnapshots } from './open-snapshots.ts';
import { RetainedRows } from './retained-rows.ts';

export interface Lease {
  readonly id: bigint;
  /**
   * The TTL in seconds, which is at least 2. It is 0 while the lease is being deleted: clients no
   * longer see the lease, but some of its keys remain.
   */
  readonly ttl: number;
  /**
   * The log index of the entry that granted the lease. An ID may be reused after its lease is
   * deleted.
   */
  readonly grant: number;
}

/** A lease that has no row yet. */
export interface UnsavedGrant {
  readonly lease: Lease;
  /** The wall time in the log entry that granted it, or null if the entry has none. */
  readonly time: number | null;
}

/**
 * The log indexes at which the deletion of a stored lease began (`ended`) and finished (`gone`).
 */
interface UnsavedDelete {
  readonly grant: number;
  readonly ended: number;
  readonly gone: number | null;
}

/** The host handles the fields in this order: `reset`, `ended`, `granted`. */
export interface LeaseChanges {
  /**
   * The host must discard all its lease state, because a snapshot was installed or the tenant was
   * resumed.
   */
  readonly reset: boolean;
  /** Leases that no longer exist. */
  readonly ended: readonly Lease[];
  /**
   * Existing leases that were granted, or whose deletion has begun (TTL 0). Each ID appears once.
   */
  readonly granted: readonly Lease[];
}

/**
 * A page begins after this lease's row, in the string order of IDs. The first page begins after ''
 * and 0.
 */
export interface LeasePosition {
  readonly id: string;
  readonly grant: number;
}

const columns = 'id, granted, iif(ended IS NULL, ttl, 0)';
const insertLease = perSet(({ lease }) => `INSERT INTO ${lease} VALUES (?, ?, ?, NULL, NULL)`);
const selectLease = perSet(
  ({ lease }) => `SELECT ${columns} FROM ${lease} WHERE id = ? AND gone IS NULL`,
);
const selectPage = perSet(
  ({ lease }) =>
    `SELECT ${columns} FROM ${lease} WHERE id > ? AND gone IS NULL ORDER BY id LIMIT ?`,
);
/**
 * Selects the next rows, with the TTL that a snapshot at index ?3 sees, or NULL if it doesn't see
 * the lease.
 */
const selectSeen = perSet(
  ({ lease }) => `
  SELECT id, granted, CASE
    WHEN granted > ?3 OR gone <= ?3 THEN NULL
    WHEN ended <= ?3 THEN 0
    ELSE ttl END
  FROM ${lease} WHERE (id, granted) > (?1, ?2) ORDER BY id, granted LIMIT ?4`,
);
const selectOneSeen = perSet(
  ({ lease }) => `
  SELECT 1 FROM ${lease} WHERE id = ?1 AND granted <= ?2 AND (gone IS NULL OR gone > ?2)`,
);
const setEnded = perSet(
  ({ lease }) => `UPDATE ${lease} SET ended = ? WHERE id = ? AND granted = ? AND ended IS NULL`,
);
const setGone = perSet(
  ({ lease }) =>
    `UPDATE ${lease} SET ended = ifnull(ended, ?), gone = ? WHERE id = ? AND granted = ?`,
);
const deleteLease = perSet(({ lease }) => `DELETE FROM ${lease} WHERE id = ? AND granted = ?`);

export class StoredLeases {
  private readonly sql: SetSql;
  private readonly snapshots: OpenSnapshots;
  /** Deleted rows that are retained for open snapshots. */
  readonly gone: RetainedRows;
  private readonly granted = new Map<bigint, Lease>();
  private ended: Lease[] = [];
  private reset = false;
  /** Saves each put with a TTL the query for its new ID. Null if unknown. */
  private isTableEmpty: boolean | null = null;
  private changes = 0;
  private savedChanges = 0;
  private readonly stamp: Stamp;
  private readonly unsavedGrants = new Map<bigint, UnsavedGrant>();
  private readonly unsavedDeletes = new Map<bigint, UnsavedDelete>();

  constructor(sql: SetSql, snapshots: OpenSnapshots, stamp: Stamp) {
    this.sql = sql;
    this.stamp = stamp;
    this.snapshots = snapshots;
    this.gone = new RetainedRows(sql, snapshots, 'lease', 'id, granted');
  }

  /**
   * Counts every change, so that a paged read can detect that its pages come from different states.
   */
  get changeCount(): number {
    return this.changes;
  }

  /** How many changes a restart would have to apply again. */
  get unsaved(): number {
    return this.changes - this.savedChanges;
  }

  find(id: bigint): Lease | null {
    const unsaved = this.unsavedGrants.get(id);
    if (unsaved) return unsaved.lease;
    if (this.isTableEmpty) return null;
    const row = this.sql.first(selectLease, id.toString());
    if (!row) this.isTableEmpty ??= !this.sql.first(selectPage, '', 1);
    return row ? this.current(leaseOf(row)) : null;
  }

  /** Returns null once the lease has a row. */
  grantTime(id: bigint): number | null {
    return this.unsavedGrants.get(id)?.time ?? null;
  }

  /** Returns leases in the order of their IDs as decimal strings. */
  page(after: bigint | null, limit: number): Lease[] {
    const from = after?.toString() ?? '';
    const rows = this.sql.all(selectPage, from, limit + this.unsavedDeletes.size);
    const leases = rows.flatMap((row) => this.current(leaseOf(row)) ?? []);
    const stored = leases.length;
    for (const { lease } of this.unsavedGrants.values())
      if (lease.id.toString() > from) leases.push(lease);
    if (leases.length > stored) leases.sort((a, b) => (`${a.id}` < `${b.id}` ? -1 : 1));
    return leases.slice(0, limit);
  }

  private current(stored: Lease): Lease | null {
    const end = this.unsavedDeletes.get(stored.id);
    if (!end) return stored;
    return end.gone === null ? { ...stored, ttl: 0 } : null;
  }

  /** Whether the snapshot opened at `index` sees this lease. */
  isInSnapshot(id: string, index: number): boolean {
    return this.sql.first(selectOneSeen, id, index) !== undefined;
  }

  /**
   * Returns the leases that the snapshot at `index` sees among the `rowsMax` rows after `after`,
   * which may be none. `next` is the start of the next page, or null if no rows follow.
   */
  snapshotPage(
    index: number,
    after: LeasePosition,
    rowsMax: number,
  ): { leases: Lease[]; next: LeasePosition | null } {
    const { id, grant } = after;
    const rows = this.sql.all(selectSeen, id, grant, index, rowsMax);
    const leases = rows.filter(([, , ttl]) => ttl !== null).map(leaseOf);
    const last = rows[rowsMax - 1];
    const next = last ? { id: last[0] as string, grant: last[1] as number } : null;
    return { leases, next };
  }

  grant(lease: Lease): void {
    this.unsavedGrants.set(lease.id, { lease, time: this.stamp.time });
    this.recordChange(lease);
  }

  /** From the entry at `index` on, clients do not see the lease, but some of its keys are left. */
  beginDelete({ id, grant }: Lease, index: number): void {
    const lease = { id, grant, ttl: 0 };
    if (this.unsavedGrants.has(id)) this.unsavedGrants.set(id, { lease, time: null });
    else if (!this.unsavedDeletes.has(id))
      this.unsavedDeletes.set(id, { grant, ended: index, gone: null });
    this.recordChange(lease);
  }

  /** From the entry at `index` on, the lease does not exist. */
  end(lease: Lease, index: number): void {
    const { id, grant } = lease;
    if (!this.unsavedGrants.delete(id)) {
      const ended = this.unsavedDeletes.get(id)?.ended ?? index;
      this.unsavedDeletes.set(id, { grant, ended, gone: index });
    }
    this.granted.delete(id);
    this.ended.push(lease);
    this.changes += 1;
  }

  /** Must be called in the transaction that saves the progress. Returns the leases that got a row. */
  save(): UnsavedGrant[] {
    const { sql } = this;
    for (const [id, { grant, ended, gone }] of this.unsavedDeletes) {
      if (gone === null) sql.runIdempotent(setEnded, ended, id.toString(), grant);
      else if (this.snapshots.sees(grant)) {
        sql.runIdempotent(setGone, ended, gone, id.toString(), grant);
        this.gone.markRetained();
      } else sql.runIdempotent(deleteLease, id.toString(), grant);
    }
    const grants = [...this.unsavedGrants.values()];
    for (const { lease } of grants)
      sql.runIdempotent(insertLease, lease.id.toString(), lease.grant, lease.ttl);
    this.discardUnsaved();
    return grants;
  }

  private discardUnsaved(): void {
    if (this.unsaved > 0) this.isTableEmpty = null;
    this.unsavedGrants.clear();
    this.unsavedDeletes.clear();
    this.savedChanges = this.changes;
  }

  takeChanges(): LeaseChanges {
    const { granted, ended, reset } = this;
    const changes = { reset, ended, granted: [...granted.values()] };
    granted.clear();
    this.ended = [];
    this.reset = false;
    return changes;
  }

  /** Called after a snapshot is installed, which may have changed every lease. */
  onSnapshotInstalled(): void {
    this.takeChanges();
    this.reset = true;
    this.gone.onSnapshotInstalled();
    this.changes += 1;
    this.discardUnsaved();
  }

  /** Makes the host restart every lease with its full TTL. */
  restartTtls(): void {
    this.reset = true;
  }

  private recordChange(lease: Lease): void {
    this.granted.set(lease.id, lease);
    this.changes += 1;
  }
}

function leaseOf([id, grant, ttl]: readonly SqlValue[]): Lease {
  return { id: BigInt(id as string), grant: grant as number, ttl: ttl as number };
}
