/**
 * One change: the rows of the next revision, written while its operations run.
 *
 * Nobody sees the rows until `finish` raises the revision. So a large change can take several turns,
 * each a transaction of its own, with reads between them. Every version that the change writes has
 * the new revision, and no older version is touched. So a change that fails, or that a crash
 * interrupts, is taken back by deleting exactly its rows. kv_data tells which keys those are; in
 * memory they could be more than an isolate holds.
 */
import { create } from '@bufbuild/protobuf';
import type { KeyValue } from '../api/gen/mvcc_pb.js';
import {
  type DeleteRangeRequest,
  type DeleteRangeResponse,
  DeleteRangeResponseSchema,
  type PutRequest,
  type PutResponse,
} from '../api/gen/rpc_pb.js';
import { maxRequestBytes } from '../api/limits.ts';
import { type Bounds, boundsOf } from './bounds.ts';
import type { Position } from './position.ts';
import { forgottenMax } from './recent-versions.ts';
import { header, keyValue, putResponse, type ReplyBudget } from './reply.ts';
import { failure, type Outcome, type Store } from './store.ts';
import { type Attachment, attach, detachOld } from './versions/attachments.ts';
import { KeyScan } from './versions/key-scan.ts';
import {
  buryKeys,
  copyVersions,
  deleteIndexRow,
  finishVersions,
  indexBuried,
  insertRows,
  takeBack,
  type Versions,
  workOfChange,
} from './versions/rows.ts';
import {
  countValues,
  type LiveVersion,
  liveValueBytes,
  newestVersion,
  readLive,
  readValue,
  Scan,
} from './versions/scan.ts';

/** What the commands of one log entry share. */
export interface EntryBudget {
  /** Rows of history that the entry may still add. */
  changesLeft: number;
  /** Bytes of replies that the entry may still make. */
  replyBytesLeft: number;
  /** Keys that the compares and ranges of its transactions may still read. */
  visitsLeft: number;
  /** `visitsLeft` when the present command began. */
  visitsBefore: number;
}

/** As `workOfChange`, for a tombstone, because many are written in one statement. */
const workOfDelete = 3;

/**
 * About how much memory a change may use to remember the attachments that it ends. Compaction deletes
 * the others.
 */
const detachedBytesMax = 256 * 1_024;
const attachmentBytes = 64;

/** Also says whether the key is new. */
export type PutOutcome =
  | { readonly ok: true; readonly response: PutResponse; readonly created: boolean }
  | ReturnType<typeof failure>;

export class Change {
  private readonly store: Store;
  private readonly entry: EntryBudget;
  private readonly reply: ReplyBudget;
  /** The revision that is being made. */
  private readonly rev: number;
  private written = 0;
  /** Attachments that end with this change. Until `finish`, reads still need them. */
  private readonly detached: Attachment[] = [];
  private detachedBytes = 0;

  constructor(store: Store, entry: EntryBudget, reply: ReplyBudget) {
    this.store = store;
    this.entry = entry;
    this.reply = reply;
    this.rev = store.progress.revision + 1;
  }

  /** The newest revision that a read inside this change sees and reports. */
  get revision(): number {
    return this.written > 0 ? this.rev : this.rev - 1;
  }

  /** Refuses before it writes anything. The caller has made the checks that need no state. */
  put(request: PutRequest): PutOutcome {
    const { key, ignoreValue, ignoreLease } = request;
    const { sql } = this.store;
    const fault = checkLease(this.store, request);
    if (fault) return failure(fault);
    if (this.entry.changesLeft < 1) return failure(changesFault(this.store, this.entry));
    const newest = newestVersion(sql, key);
    const version = newest ? (newest[3] as number) : 0;
    if (version === 0 && (ignoreValue || ignoreLease)) return failure('KeyNotFound');
    let { value } = request;
    let prevKv: KeyValue | undefined;
    if (newest && version > 0 && (ignoreValue || request.prevKv)) {
      const previous = {
        key,
        rev: newest[0] as number,
        sub: newest[1] as number,
        created: newest[2] as number,
        version,
        lease: newest[4] as string,
        value: null,
      } satisfies LiveVersion;
      // The puts of one entry may answer too much together. A value that does not fit is not even
      // read.
      const mayFit = !request.prevKv || this.reply.bytesLeft > 2 * maxRequestBytes;
      if (!mayFit && !this.reply.fits(key.length, liveValueBytes(sql, key, this.rev)))
        return failure('ReplyTooLarge');
      const oldValue = readValue(sql, previous.rev, previous.sub);
      if (ignoreValue) {
        value = oldValue;
        countValues(sql, workOfChange * value.length);
      }
      if (request.prevKv) {
        if (!this.reply.takeRecord(key.length, oldValue.length)) return failure('ReplyTooLarge');
        prevKv = keyValue(previous, oldValue);
      }
    }
    const lease = ignoreLease ? (newest?.[4] as string) : leaseText(request.lease);
    const created = version > 0 ? (newest?.[2] as number) : this.rev;
    const sub = this.takeSubs(1);
    sql.packed?.spill?.endRun();
    this.store.recent.forget([key]);
    // A key that this change has already written keeps one index row: the last one counts.
    if (newest?.[0] === this.rev) deleteIndexRow(sql, this.rev, newest[1] as number);
    const row = [key, this.rev, sub, created, version + 1, lease];
    insertRows(sql, [row], [[this.rev, sub, key, value]], this.store.stamp);
    const leaseBefore = version > 0 ? (newest?.[4] as string) : '';
    if (lease !== leaseBefore) {
      this.detach(key, leaseBefore);
      if (lease !== '') attach(sql, { lease, key });
    }
    return { ok: true, response: putResponse(this.rev, prevKv), created: version === 0 };
  }

  /**
   * Deletes in pages: reads some keys, writes their tombstones, yields, reads on. The caller has
   * checked that the entry may change this many keys. If it still runs out, this change itself has
   * made some of them.
   */
  *deleteRange(request: DeleteRangeRequest): Generator<void, Outcome<DeleteRangeResponse>> {
    const prevKvs: KeyValue[] = [];
    this.store.sql.packed?.spill?.endRun();
    if (request.prevKv) {
      // All previous values first: a reply that is too large is refused with nothing written.
      for (const page of this.live(request)) {
        for (const version of page) {
          const value = version.value as Uint8Array;
          if (!this.reply.takeRecord(version.key.length, value.length))
            return failure('ReplyTooLarge');
          prevKvs.push(keyValue(version, value));
        }
        yield;
      }
    }
    const bounds = boundsOf(request.key, request.rangeEnd);
    const deleted = bounds.single ? this.deleteOne(bounds.start) : yield* this.deletePages(bounds);
    if (deleted === null) return failure('TooManyChanges');
    const response = create(DeleteRangeResponseSchema, {
      header: header(this.revision),
      deleted: BigInt(deleted),
      prevKvs,
    });
    return { ok: true, response };
  }

  /** Returns how many keys it has deleted; null: the entry may not change as many. */
  private deleteOne(key: Uint8Array): number | null {
    const version = readLive(this.store.sql, key, this.rev, false);
    if (!version) return 0;
    if (this.entry.changesLeft < 1) return null;
    this.deleteKeys([key]);
    this.detach(key, version.lease);
    return 1;
  }

  /** The same for an interval. */
  private *deletePages(bounds: Bounds): Generator<void, number | null> {
    const { sql, limits } = this.store;
    if (sql.packed)
      return yield* this.deleteFound(new KeyScan(sql, bounds, this.rev, limits.pages));
    const scan = new Scan(sql, bounds, this.rev, limits.pages);
    let deleted = 0;
    while (!scan.done) {
      const live = scan.countPage(limits.pages.rowsMax);
      if (live > this.entry.changesLeft) return null;
      if (live > 0) {
        this.forgetCounted(scan, live);
        const first = this.takeSubs(live, workOfDelete);
        scan.buryCounted(this.rev, first);
        indexBuried(this.store, this.rev, first, live);
      }
      deleted += live;
      yield;
    }
    return deleted;
  }

  private *deleteFound(scan: KeyScan): Generator<void, number | null> {
    let deleted = 0;
    while (!scan.done) {
      const page = scan.indexPage();
      if (page.length > this.entry.changesLeft) return null;
      const keys = page.map(({ key }) => key);
      this.deleteKeys(keys, page);
      for (const { key, lease } of page) this.detach(key, lease);
      deleted += page.length;
      yield;
    }
    return deleted;
  }

  /** Drops what is remembered of the live keys in the page that was counted last. */
  private forgetCounted(scan: Scan, live: number): void {
    const { recent } = this.store;
    const areFew = live <= forgottenMax;
    if (!areFew) recent.clear();
    if (!areFew && !scan.countedLeases) return;
    for (const [key, lease] of scan.countedKeys()) {
      recent.forget([key as Uint8Array]);
      this.detach(key as Uint8Array, lease as string);
      if (this.detachedBytes <= detachedBytesMax) continue;
      recent.clear();
      return;
    }
  }

  /**
   * Deletes keys that are known to exist, each once and at most as many as the entry may still
   * change. `versions`: their last ones, if these are known.
   */
  deleteKeys(keys: readonly Uint8Array[], versions: readonly Position[] = []): void {
    if (keys.length === 0) return;
    const first = this.takeSubs(keys.length, workOfDelete);
    this.store.recent.forget(keys);
    buryKeys(this.store, this.rev, first, keys, versions);
  }

  /**
   * Puts keys back as they were, each once and at most as many as the entry may still change. The
   * values never leave SQLite.
   */
  putBack(keys: readonly Versions[]): void {
    const { sql, recent } = this.store;
    const first = this.takeSubs(keys.length);
    recent.forget(keys.map(({ past, now }) => ((past ?? now) as LiveVersion).key));
    copyVersions(this.store, this.rev, first, keys);
    for (const { past, now } of keys) {
      const [before, after] = [now?.lease ?? '', past?.lease ?? ''];
      if (before === after) continue;
      if (now) this.detach(now.key, before);
      if (past && after !== '') attach(sql, { lease: after, key: past.key });
    }
  }

  /** Makes the change visible. */
  finish(): void {
    const { sql, progress } = this.store;
    progress.revision = this.revision;
    finishVersions(this.store);
    for (const attachment of this.detached) detachOld(sql, attachment);
  }

  /** Takes back every row written so far. The change must not be used afterwards. */
  *undo(): Generator<void, void> {
    if (this.written === 0) return;
    yield* takeBack(this.store, this.rev);
    this.entry.changesLeft += this.written;
    this.written = 0;
  }

  /** With their values, in pages. */
  private *live(request: DeleteRangeRequest): Generator<LiveVersion[], void> {
    const { sql, limits } = this.store;
    const bounds = boundsOf(request.key, request.rangeEnd);
    if (bounds.single) {
      const version = readLive(sql, bounds.start, this.rev, true);
      if (version) yield [version];
      return;
    }
    const scan = new KeyScan(sql, bounds, this.rev, limits.pages);
    while (!scan.done) yield scan.valuePage(Number.POSITIVE_INFINITY);
  }

  private detach(key: Uint8Array, lease: string): void {
    if (lease === '' || this.detachedBytes > detachedBytesMax) return;
    this.detached.push({ lease, key });
    this.detachedBytes += key.length + attachmentBytes;
  }

  /** Reserves `count` places in the revision. Returns the first. */
  private takeSubs(count: number, work = workOfChange): number {
    const first = this.written;
    this.written += count;
    this.entry.changesLeft -= count;
    this.store.sql.work += count * work;
    return first;
  }
}

/**
 * The change exceeds what the entry may still change. If other commands of the entry have used some
 * of that, the command may fit into another entry, and is worth trying again.
 */
export function changesFault(
  store: Store,
  entry: EntryBudget,
): 'TooManyChanges' | 'TooManyRequests' {
  return entry.changesLeft < store.limits.changes ? 'TooManyRequests' : 'TooManyChanges';
}

/** The same for an answer that is too large. */
export function replyFault(store: Store, entry: EntryBudget): 'ReplyTooLarge' | 'TooManyRequests' {
  return entry.replyBytesLeft < store.limits.replyBytes ? 'TooManyRequests' : 'ReplyTooLarge';
}

/** Any non-zero lease, a negative one too, must exist. */
export function checkLease(
  store: Store,
  { lease }: Pick<PutRequest, 'lease'>,
): 'LeaseNotFound' | null {
  if (lease === 0n) return null;
  // For clients a lease that is ending (ttl 0) does not exist.
  return (store.leases.find(lease)?.ttl ?? 0) > 0 ? null : 'LeaseNotFound';
}

function leaseText(lease: bigint): string {
  return lease === 0n ? '' : lease.toString();
}
