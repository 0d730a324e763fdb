/**
 * Converts a store that version 0.1.0 wrote, with a row for each version, to packed rows.
 *
 * The old tables serve reads and writes meanwhile. Each step is one transaction of bounded size, and a restart
 * continues after the last step that was committed:
 *
 * 1. Copy the history into the staging tables, up to the present revision.
 * 2. Read the copy back, and compare every version and then every key with the old tables.
 * 3. Do both for what was written in the meantime, until nothing is left.
 * 4. Put the copy into service. Only then do the old rows become garbage (leftovers.ts).
 *
 * Physical compaction waits meanwhile. If the copy does not fit or does not match, it is discarded, and the
 * conversion starts again later.
 */

import type { ConversionError, ConversionStatus } from '../../common/reports/conversion.ts';
import { beginning, endOf, type Position } from '../common/position.ts';
import type { Sql } from '../common/sql.ts';
import type { Store } from '../state/store.ts';
import { DamagedRow } from '../storage/bytes.ts';
import { VersionLoader } from '../storage/loader.ts';
import { packedTables } from '../storage/packed-tables.ts';
import { createPackedTables, stagingSql, swapStaging } from '../storage/staging.ts';
import { compareKeys, isSameEntry, isSameVersion } from '../storage/verify.ts';
import type { Version } from '../storage/version.ts';
import { RowTables } from './row-tables.ts';
import { conversionRow, storePacked } from './schema.ts';

/** A step ends after this many bytes of keys and values, or after `PageLimits.rowsMax` versions. */
const bytesPerStep = 2 * 1_024 * 1_024;
/** Each attempt writes billed rows, so the wait after a failure grows from a minute to a week. */
const firstRetryMs = 60_000;
const retryFactor = 4;
const retryMaxMs = 7 * 24 * 3_600_000;

// The row is in a table that every store has, so that it fits into a full database.
const selectRow = `SELECT id, header FROM kv_snapshot WHERE one = ${conversionRow}`;
const saveRow = `REPLACE INTO kv_snapshot VALUES (${conversionRow}, ?, coalesce(?, x''))`;
const deleteRow = `DELETE FROM kv_snapshot WHERE one = ${conversionRow}`;

/** One attempt. It is stored as JSON. */
interface Attempt {
  /** Describes the old tables, which version 0.1.0 may compact or replace after a rollback. */
  readonly source: string;
  /** The revision up to which the copy is being verified; null while versions are copied. */
  copiedTo: number | null;
  /** The last version that is verified. */
  verified: Position;
  areKeysVerified: boolean;
}

interface State {
  attempt: Attempt | null;
  failure: {
    readonly error: ConversionError;
    readonly count: number;
    readonly retryAt: number;
  } | null;
}

export class Conversion {
  private readonly store: Store;
  private state: State = { attempt: null, failure: null };
  /** The first key that is not verified yet. */
  private nextKey: Uint8Array = new Uint8Array();
  private loader: VersionLoader | null = null;
  private isCancelled = false;
  /** The row describes a copy that has been abandoned. */
  private isRowStale = false;

  /** Writes nothing. */
  constructor(store: Store) {
    this.store = store;
    const row = this.sql.first(selectRow);
    if (!row) return;
    this.state = JSON.parse(row[0] as string);
    this.nextKey = row[1] as Uint8Array;
    if (!this.isNeeded || this.state.attempt?.source !== this.source) this.discard();
  }

  get isNeeded(): boolean {
    return !this.store.versions.tables.isPacked;
  }

  /** Whether the staging tables hold a copy that is still of use. */
  get isUnderWay(): boolean {
    return this.state.attempt !== null;
  }

  isDue(wallTime: number): boolean {
    if (!this.isNeeded || this.isCancelled) return false;
    return this.isUnderWay || wallTime >= (this.state.failure?.retryAt ?? 0);
  }

  /** Null once the store has packed rows. */
  get status(): ConversionStatus | null {
    if (!this.isNeeded) return null;
    const { attempt, failure } = this.state;
    if (!attempt && failure)
      return { phase: 'waiting', percent: 0, error: failure.error, retryAt: failure.retryAt };
    if (!attempt) return { phase: 'waiting', percent: 0 };
    const { revision, purgedRevision } = this.store.progress;
    const copied = attempt.copiedTo ?? this.loader?.last?.rev ?? 0;
    const share = (rev: number) =>
      Math.max(0, rev - purgedRevision) / Math.max(1, revision - purgedRevision);
    const percent = Math.floor(60 * share(copied) + 35 * share(attempt.verified.rev));
    return { phase: attempt.copiedTo === null ? 'copying' : 'verifying', percent };
  }

  /** The staging tables must be empty unless the conversion is under way, and the progress must be saved. */
  step(wallTime: number): void {
    const attempt = this.state.attempt ?? this.begin();
    const { limits, progress } = this.store;
    if (attempt.copiedTo === null) {
      this.loader ??= new VersionLoader(this.sql, limits.packed, progress.purgedRevision);
      if (this.copy(this.loader) === 'more') return;
    }
    attempt.copiedTo ??= progress.revision;
    const outcome = this.tryToVerify(attempt, attempt.copiedTo);
    if (outcome === 'mismatch') this.fail('CopyMismatch', wallTime);
    else if (outcome === 'done' && attempt.copiedTo === progress.revision) this.finish();
    else {
      if (outcome === 'done') attempt.copiedTo = null;
      this.save();
    }
  }

  /** Discards the copy, and postpones the next attempt. */
  fail(error: ConversionError, wallTime: number): void {
    const count = (this.state.failure?.count ?? 0) + 1;
    const retryAt = wallTime + Math.min(retryMaxMs, firstRetryMs * retryFactor ** (count - 1));
    this.state = { attempt: null, failure: { error, count, retryAt } };
    this.loader = null;
    this.save();
  }

  /**
   * Abandons the copy until the next restart, because a snapshot needs the staging tables. Writes
   * nothing.
   */
  cancel(): void {
    this.isCancelled = true;
    this.discard();
  }

  /**
   * Called before the staging tables are changed, so that a restart doesn't mistake them for a copy
   * of the old rows.
   */
  saveDiscard(): void {
    if (this.isRowStale) this.save();
  }

  private discard(): void {
    this.isRowStale ||= this.isUnderWay;
    this.state.attempt = null;
    this.loader = null;
  }

  private begin(): Attempt {
    createPackedTables(stagingSql(this.sql));
    const attempt = {
      source: this.source,
      copiedTo: null,
      verified: beginning,
      areKeysVerified: false,
    };
    this.state.attempt = attempt;
    this.nextKey = new Uint8Array();
    this.save();
    return attempt;
  }

  private copy(loader: VersionLoader): 'more' | 'done' {
    const { revision } = this.store.progress;
    const { versions, isLast } = this.readOld(loader.last ?? beginning, revision);
    loader.add(versions);
    if (isLast) loader.flush(revision);
    return isLast ? 'done' : 'more';
  }

  /** A damaged row of the copy may not even be readable. */
  private tryToVerify(attempt: Attempt, revision: number): 'more' | 'done' | 'mismatch' {
    try {
      return this.verify(attempt, revision);
    } catch (error) {
      if (error instanceof DamagedRow) return 'mismatch';
      throw error;
    }
  }

  private verify(attempt: Attempt, revision: number): 'more' | 'done' | 'mismatch' {
    const { sql, limits } = this.store;
    // New objects, so that the comparison sees the tables and not a cache.
    const copy = packedTables(stagingSql(this.sql), limits.packed);
    const old = new RowTables(sql, revision, false).pages;
    const { rev, sub } = attempt.verified;
    const { versions, isLast } = this.readOld(attempt.verified, revision);
    const last = versions.at(-1) ?? attempt.verified;
    const copied = copy.history.between({ rev, sub: sub + 1 }, isLast ? endOf(revision) : last);
    if (!versions.every((version) => isSameVersion(version, copied.next().value ?? null)))
      return 'mismatch';
    if (!copied.next().done) return 'mismatch';
    attempt.verified = { rev: last.rev, sub: last.sub };
    if (attempt.areKeysVerified) {
      // Only the keys that have changed since the first round are compared again.
      const isSame = ({ key }: Version) => isSameEntry(old.find(key), copy.pages.find(key));
      if (!versions.every(isSame)) return 'mismatch';
    }
    if (!isLast) return 'more';
    if (attempt.areKeysVerified) return 'done';
    const next = compareKeys(old, copy.pages, this.nextKey, limits.pages.rowsMax);
    if (next === 'mismatch') return next;
    attempt.areKeysVerified = next === 'done';
    this.nextKey = next === 'done' ? new Uint8Array() : next;
    return next === 'done' ? next : 'more';
  }

  private readOld({ rev, sub }: Position, to: number): { versions: Version[]; isLast: boolean } {
    const {
      versions: { tables },
      limits,
    } = this.store;
    const versions: Version[] = [];
    let bytes = 0;
    for (const version of tables.history.between({ rev, sub: sub + 1 }, endOf(to))) {
      if (versions.length >= limits.pages.rowsMax || bytes >= bytesPerStep)
        return { versions, isLast: false };
      versions.push(version);
      bytes += version.key.length + (version.value?.length ?? 0);
    }
    return { versions, isLast: true };
  }

  private finish(): void {
    const { versions, limits, progress } = this.store;
    swapStaging(this.sql);
    storePacked(this.sql);
    this.sql.run(deleteRow);
    this.state = { attempt: null, failure: null };
    this.loader = null;
    versions.open(packedTables(this.sql, limits.packed), progress.revision);
  }

  private save(): void {
    this.sql.run(saveRow, JSON.stringify(this.state), this.nextKey);
    this.isRowStale = false;
  }

  private get source(): string {
    const { sql, progress } = this.store;
    return [sql.set, progress.purgedRevision, progress.scanRevision].join();
  }

  private get sql(): Sql {
    return this.store.sql.common;
  }
}
