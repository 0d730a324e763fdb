/** Reads for people who look through a tenant. All of them yield between pages of bounded work. */
import { create } from '@bufbuild/protobuf';
import { checkRange } from '../../api/checks.ts';
import {
  type CountKeys,
  type KeyCounts,
  KeyCountsSchema,
  type KeyList,
  type LeasePage,
  type ListLeases,
  type ListLocks,
  type LockPage,
  type SearchKeys,
} from '../../api/gen/browse_pb.js';
import type { KeyValue } from '../../api/gen/mvcc_pb.js';
import type { RangeRequest, RangeResponse } from '../../api/gen/rpc_pb.js';
import type { Caller } from '../access/permit.ts';
import { grantsTo } from '../access/rights.ts';
import { boundsOf } from '../common/bounds.ts';
import { rangeAt, unboundedVisits, type ValuePlace } from '../reads/range.ts';
import { countValues } from '../state/lookup.ts';
import { header, type ReplyBudget } from '../state/reply.ts';
import { failure, type Outcome, type Store } from '../state/store.ts';
import { KeyScan } from '../storage/scan.ts';
import { type LeftOf, leasePage } from './lease-list.ts';
import { lockPage } from './lock-list.ts';
import { searchKeys, searchWork } from './search.ts';

/** One step reads so many values, or so many bytes: each value is read to its end. */
const valuesAtOnce = 256;
const bytesAtOnce = 1024 * 1024;
/** Versions that one request counts. The interval that exceeds it, and later ones, are not counted. */
const versionsMax = 100_000;

export interface BriefList {
  readonly range: RangeResponse;
  /** The length of each whole value. */
  readonly valueSizes: number[];
}

/** How many values from `from` on are read at once. */
function stretchOf(sizes: readonly number[], from: number): number {
  let count = 0;
  for (let bytes = 0; count < valuesAtOnce && bytes < bytesAtOnce; count += 1) {
    const size = sizes[from + count];
    if (size === undefined) break;
    bytes += size;
  }
  return count;
}

export class Browse {
  private readonly store: Store;

  constructor(store: Store) {
    this.store = store;
  }

  /** A range whose values have at most `valueBytes`. */
  *list(
    request: RangeRequest,
    valueBytes: number,
    withCount: boolean,
    reply: ReplyBudget,
  ): Generator<void, Outcome<BriefList>> {
    const fault = checkRange(request);
    if (fault) return failure(fault);
    const { store } = this;
    const { revision } = store.progress;
    const asked = { ...request, keysOnly: true };
    const places: ValuePlace[] = [];
    const found = yield* rangeAt(
      ...([store, asked, revision, reply, unboundedVisits(), withCount, places] as const),
    );
    if (!found.ok) return found;
    const { kvs } = found.response;
    const valueSizes = places.map((place) => place.valueBytes);
    for (let from = 0; valueBytes > 0 && from < kvs.length; ) {
      yield;
      for (const to = from + stretchOf(valueSizes, from); from < to; from += 1) {
        const value = store.versions.find(places[from] as ValuePlace)?.value;
        // A compaction has come in between.
        if (!value) return failure('Compacted');
        (kvs[from] as KeyValue).value = value.slice(0, valueBytes);
        if (!reply.takeRecord(0, Math.min(value.length, valueBytes)))
          return failure('ReplyTooLarge');
        countValues(store, value.length);
      }
    }
    return { ok: true, response: { range: found.response, valueSizes } };
  }

  /** Keys with a text in their names or values. `valueBytes` undefined: their values are whole. */
  search(
    request: SearchKeys,
    valueBytes: number | undefined,
    reply: ReplyBudget,
    work = searchWork,
  ): Generator<void, Outcome<KeyList>> {
    return searchKeys(this.store, request, valueBytes, reply, work);
  }

  *count(
    { revision, intervals }: CountKeys,
    atMost = versionsMax,
  ): Generator<void, Outcome<KeyCounts>> {
    const { progress } = this.store;
    const current = progress.revision;
    const rev = Number(revision) || current;
    if (rev > current) return failure('FutureRev');
    const answer = create(KeyCountsSchema, { header: header(current) });
    let left = atMost;
    for (const { key, rangeEnd } of intervals) {
      const scan = new KeyScan(this.store, boundsOf(key, rangeEnd), rev);
      let [count, newest] = [0, 0];
      while (!scan.done) {
        if (rev < progress.compactRevision) return failure('Compacted');
        if (scan.rowsRead >= left) return { ok: true, response: answer };
        const page = scan.countNewest();
        count += page.count;
        newest = Math.max(newest, page.newest);
        if (!scan.done) yield;
      }
      left -= scan.rowsRead;
      answer.counts.push(count);
      answer.modRevisions.push(BigInt(newest));
    }
    return { ok: true, response: answer };
  }

  /** The leases that the caller may know of. */
  *leases(
    request: ListLeases,
    caller: Caller | null,
    leftOf: LeftOf,
  ): Generator<void, Outcome<LeasePage>> {
    const grants = grantsTo(this.store, caller);
    if (typeof grants === 'string') return failure(grants);
    const response = yield* leasePage(this.store, request, grants.read, leftOf);
    return { ok: true, response };
  }

  /** The locks that the caller may look at. */
  *locks(
    request: ListLocks,
    caller: Caller | null,
    leftOf: LeftOf,
  ): Generator<void, Outcome<LockPage>> {
    const grants = grantsTo(this.store, caller);
    if (typeof grants === 'string') return failure(grants);
    return yield* lockPage(this.store, this, request, grants.read, leftOf);
  }
}
