/**
 * The interface to the saved versions of keys. The version store reads and writes them only through
 * it.
 *
 * Every member uses packed rows (`packedTables`). A store in the old layout (legacy/) has a row for
 * each version until it is converted.
 *
 * Nothing here opens a transaction. If a write throws, the caller drops the object.
 */
import type { Position } from '../common/position.ts';
import type { Backlog } from './backlog.ts';
import type { Entry, Latest, Page, PageHead, PurgedKey, WrittenKey } from './page-types.ts';
import type { Attachment, Version } from './version.ts';

export interface VersionTables {
  readonly isPacked: boolean;
  readonly history: HistoryTable;
  readonly pages: KeyIndex;
  readonly backlog: Backlog;
}

/** All versions in the order in which they were written. Both ends of a range are included. */
export interface HistoryTable {
  /** Returns undefined for a version that is compacted. */
  find(position: Position): Version | undefined;
  /** Like `find`, in fewer statements. */
  findEach(positions: readonly Position[]): Generator<Latest | undefined, void>;
  between(first: Position, last: Position): Generator<Version, void>;
  betweenDescending(first: Position, last: Position): Generator<Version, void>;
  /** Like `between`, but may skip versions that neither create nor delete a key. */
  createsAndDeletesBetween(first: Position, last: Position): Generator<Version, void>;
  /**
   * Returns the revision up to which `createsAndDeletesBetween` reads at most `bytesMax` after
   * `rev`.
   */
  reach(rev: number, bytesMax: number): number;
  /** Writes versions that follow all others. */
  append(versions: readonly Version[]): void;
  /** Deletes a prefix of `positions`, which are sorted, and writes about `rowsMax` rows at most. */
  remove(positions: readonly Position[], rowsMax: number): Removed;
}

export interface Removed {
  /** The length of the prefix. */
  readonly done: number;
  /** The attachments of the deleted versions that had a lease. */
  readonly attachments: Attachment[];
}

/** The result of looking up the version of a key that was current at an old revision. */
export type Located =
  | { readonly kind: 'found'; readonly position: Position }
  | { readonly kind: 'absent' }
  /** The caller has to search the history before `oldest`. */
  | { readonly kind: 'unlisted'; readonly oldest: Position };

/** The newest version of each key up to `Backlog.pagedTo`, in pages in the order of keys. */
export interface KeyIndex {
  find(key: Uint8Array): Entry | null;
  /** `rev` is below the revision of the entry. */
  locate(entry: Entry, rev: number): Located;
  /** The page that the key belongs to, unless there is no page at all. Keys from `end` on are not needed. */
  pageFor(key: Uint8Array, end?: Uint8Array | null): Page | undefined;
  /** The last page that begins before the key, or the very last page for null. */
  before(key: Uint8Array | null): Page | undefined;
  /** The counts of the pages that begin in the interval. Without any, the caller reads the keys. */
  heads(start: Uint8Array, end: Uint8Array | null, atMost: number): PageHead[];
  /** An upper bound for the live keys of the interval. */
  liveAround(start: Uint8Array, end: Uint8Array | null): number;
  /** The highest page ID, which approximates the number of stored pages. */
  readonly lastId: number;
  /** The changes are sorted by key, and the history has their versions. */
  update(changes: readonly (WrittenKey | PurgedKey)[], purgedRevision?: number): void;
  /** Compaction has deleted all versions that were replaced up to the revision. */
  purge(revision: number): void;
}
