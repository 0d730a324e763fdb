/**
 * Two sets of the tables that hold leases, results and records. All reads and entries use the
 * active set. The other one is filled by a snapshot that is being received, and emptied when it is
 * not needed. kv_meta names the active set, so writing one row switches everything.
 *
 * A query over the tables of a set is written once and exists as two constant texts, because
 * prepared statements are cached by their text.
 */
import type { Row, Sql, SqlValue } from './sql.ts';

export type SetNumber = 0 | 1;

export interface SetTables {
  /** These two hold the keys of a store that is not converted yet (legacy/). */
  readonly index: string;
  readonly data: string;
  readonly lease: string;
  readonly leaseKey: string;
  readonly once: string;
  readonly record: string;
}

export const tableSets: readonly [SetTables, SetTables] = [tablesOf(''), tablesOf('_1')];

function tablesOf(suffix: string): SetTables {
  return {
    index: `kv_index${suffix}`,
    data: `kv_data${suffix}`,
    lease: `kv_lease${suffix}`,
    leaseKey: `kv_lease_key${suffix}`,
    once: `kv_once${suffix}`,
    record: `kv_record${suffix}`,
  };
}

/** A query's SQL for each of the two sets. */
export type SetQuery = readonly [string, string];

export function perSet(text: (tables: SetTables) => string): SetQuery {
  return [parsedOnce(text(tableSets[0])), parsedOnce(text(tableSets[1]))];
}

/**
 * SQLite plans with the value of a bare LIMIT parameter, so it would parse the statement again on
 * each call. Adding 0 hides the parameter from the planner.
 */
export function parsedOnce(query: string): string {
  return query.replace(/\bLIMIT \?\d*/g, '$& + 0');
}

/** The Sql interface on one set of tables. */
export class SetSql {
  /** Runs statements on the tables that belong to neither set. */
  readonly common: Sql;
  /**
   * The work that was done through this object: keys that scans have read, one more for each KiB of
   * values, and ten for each version written. It measures the cost of an entry.
   */
  work = 0;
  /** Counts the writes that must not be repeated when an entry is replayed. */
  writes = 0;
  private current: SetNumber;

  constructor(common: Sql, set: SetNumber) {
    this.common = common;
    this.current = set;
  }

  get set(): SetNumber {
    return this.current;
  }

  /** Returns a SetSql for the other set. */
  other(): SetSql {
    return new SetSql(this.common, this.current === 0 ? 1 : 0);
  }

  /** From now on everyone who holds this object works on the other set. */
  switchSet(): void {
    this.current = this.current === 0 ? 1 : 0;
  }

  /** Runs a write that is safe to repeat when an entry is replayed. */
  runIdempotent(query: SetQuery, ...bindings: SqlValue[]): void {
    this.common.run(query[this.current], ...bindings);
  }

  run(query: SetQuery, ...bindings: SqlValue[]): void {
    this.writes += 1;
    this.common.run(query[this.current], ...bindings);
  }

  all(query: SetQuery, ...bindings: SqlValue[]): Row[] {
    return this.common.all(query[this.current], ...bindings);
  }

  first(query: SetQuery, ...bindings: SqlValue[]): Row | undefined {
    return this.common.first(query[this.current], ...bindings);
  }

  iterate(query: SetQuery, ...bindings: SqlValue[]): Iterable<Row> {
    return this.common.iterate(query[this.current], ...bindings);
  }
}
