/**
 * Builds packed rows in the staging tables from versions that arrive in history order.
 *
 * Each batch is written to the history immediately. The pages are written every few thousand
 * versions, as they are for a live tenant. After a restart, the loader reads from the history what
 * the pages lack.
 */
import { binaryString } from '../../common/util/intervals.ts';
import { endOf, maxRevision, type Position, startOf } from '../common/position.ts';
import type { Sql } from '../common/sql.ts';
import type { PackedLimits } from './limits.ts';
import { addToPages, Memtable } from './memtable.ts';
import { type PackedTables, packedTables } from './packed-tables.ts';
import { stagingSql } from './staging.ts';
import { comparePositions, type Version } from './version.ts';

export type LoadedVersion = Omit<Version, 'before'>;

export class VersionLoader {
  readonly tables: PackedTables;
  /** The position of the last version that was added. */
  last: Position | null;
  private readonly limits: PackedLimits;
  private readonly purgedRevision: number;
  private readonly unpaged = new Memtable();
  /** The keys that have had a replaced event in the revision of `last`. */
  private readonly withSiblings = new Set<string>();

  /** Resumes from the contents of the staging tables. Writes nothing. */
  constructor(sql: Sql, limits: PackedLimits, purgedRevision: number) {
    this.limits = limits;
    this.purgedRevision = purgedRevision;
    this.tables = packedTables(stagingSql(sql), limits);
    const { history, pages, backlog } = this.tables;
    this.last = history.last;
    // The pages may have a part of the first revision.
    const partial = backlog.pagedTo + 1;
    for (const version of history.between(startOf(partial), endOf(maxRevision))) {
      const isPaged = version.rev === partial && pages.find(version.key)?.rev === partial;
      if (!isPaged && !version.isReplaced) this.unpaged.add(version);
      if (version.hasSiblings && version.rev === this.last?.rev)
        this.withSiblings.add(binaryString(version.key));
    }
  }

  /** Throws if a version does not follow the one before it. */
  add(versions: readonly LoadedVersion[]): void {
    const { unpaged, limits, tables } = this;
    tables.history.append(versions.map((version) => this.link(version)));
    const isFull =
      unpaged.count >= limits.freshVersionsMax || unpaged.bytes >= limits.freshBytesMax;
    // The next batch may continue the last revision.
    if (this.last && (isFull || unpaged.isCrowding)) this.flush(this.last.rev - 1);
  }

  /** Writes the pages. All versions up to `revision` have been added. */
  flush(revision: number): void {
    addToPages(this.tables.pages, this.unpaged.take(maxRevision - 1), this.purgedRevision);
    this.tables.backlog.clear(revision);
  }

  /** Adds the position of the key's previous version. */
  private link(loaded: LoadedVersion): Version {
    const { rev, sub, key, value, created, version, lease, time, who, isReplaced } = loaded;
    if (this.last && comparePositions(loaded, this.last) <= 0)
      throw new Error(`kv: version ${rev}.${sub} is out of order`);
    const { withSiblings } = this;
    if (withSiblings.size > 0 && rev !== this.last?.rev) withSiblings.clear();
    if (isReplaced && loaded.hasSiblings) withSiblings.add(binaryString(key));
    const hasSiblings = withSiblings.size > 0 && withSiblings.has(binaryString(key));
    this.last = { rev, sub };
    const previous = isReplaced
      ? null
      : (this.unpaged.versionsOf(binaryString(key)).at(-1) ?? this.tables.pages.find(key));
    if (previous?.rev === rev) throw new Error(`kv: revision ${rev} has two versions of one key`);
    const before = previous && { rev: previous.rev, sub: previous.sub };
    const linked = {
      rev,
      sub,
      key,
      value,
      created,
      version,
      lease,
      time,
      who,
      before,
      isReplaced,
      hasSiblings,
    };
    if (!isReplaced) this.unpaged.add(linked);
    return linked;
  }
}
