/**
 * Reads for browsing a tenant, as in the console. All of them yield between pages of bounded work.
 */
import { create } from '@bufbuild/protobuf';
import { checkRange } from '../../common/etcd/checks.ts';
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
} from '../../common/gen/browse_pb.js';
import type { KeyValue } from '../../common/gen/mvcc_pb.js';
import type { RangeRequest, RangeResponse } from '../../common/gen/rpc_pb.js';
import type { Caller } from '../access/permit.ts';
import { grantsTo } from '../access/rights.ts';
import { boundsOf } from '../common/bounds.ts';
import { rangeAt, unboundedVisits, type ValuePosition } from '../reads/range.ts';
import { countValues } from '../state/lookup.ts';
import { failure, type Outcome } from '../state/outcome.ts';
import { header, type ReplyBudget } from '../state/reply.ts';
import type { Store } from '../state/store.ts';
import { KeyScan } from '../storage/scan.ts';
import { leasePage, type RemainingTtlOf } from './lease-list.ts';
import { lockPage } from './lock-list.ts';
import { searchKeys, searchWork } from './search.ts';

/** The most values and bytes that one step reads. Each value is always read in full. */
const valuesAtOnce = 256;
const bytesAtOnce = 1024 * 1024;
/**
 * The most versions that one request reads. Counting stops before the interval that exceeds this.
 */
const versionsMax = 100_000;

export interface TruncatedRange {
  readonly range: RangeResponse;
  /** The length of each value before it was truncated. */
  readonly valueSizes: number[];
}

/** Returns how many values to read in one step, starting at index `from`. */
function batchSizeAt(sizes: readonly number[], from: number): number {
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

  /** Reads a range, and truncates each value to `valueBytes`. */
  *list(
    request: RangeRequest,
    valueBytes: number,
    withCount: boolean,
    reply: ReplyBudget,
  ): Generator<void, Outcome<TruncatedRange>> {
    const error = checkRange(request);
    if (error) return failure(error);
    const { store } = this;
    const { revision } = store.progress;
    const keysOnlyRequest = { ...request, keysOnly: true };
    const positions: ValuePosition[] = [];
    const found = yield* rangeAt(
      ...([
        store,
        keysOnlyRequest,
        revision,
        reply,
        unboundedVisits(),
        withCount,
        positions,
      ] as const),
    );
    if (!found.ok) return found;
    const { kvs } = found.response;
    const valueSizes = positions.map((position) => position.valueBytes);
    for (let from = 0; valueBytes > 0 && from < kvs.length;) {
      yield;
      for (const to = from + batchSizeAt(valueSizes, from); from < to; from += 1) {
        const value = store.versions.find(positions[from] as ValuePosition)?.value;
        // A compaction has removed the value since the keys were read.
        if (!value) return failure('Compacted');
        (kvs[from] as KeyValue).value = value.slice(0, valueBytes);
        if (!reply.takeRecord(0, Math.min(value.length, valueBytes)))
          return failure('ReplyTooLarge');
        countValues(store, value.length);
      }
    }
    return { ok: true, response: { range: found.response, valueSizes } };
  }

  /**
   * Finds keys whose name or value contains a string. Values are truncated to `valueBytes`, if it
   * is set.
   */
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
    const response = create(KeyCountsSchema, { header: header(current) });
    let versionsLeft = atMost;
    for (const { key, rangeEnd } of intervals) {
      const scan = new KeyScan(this.store, boundsOf(key, rangeEnd), rev);
      let [count, newest] = [0, 0];
      while (!scan.done) {
        if (rev < progress.compactRevision) return failure('Compacted');
        if (scan.rowsRead >= versionsLeft) return { ok: true, response: response };
        const page = scan.countNewest();
        count += page.count;
        newest = Math.max(newest, page.newest);
        if (!scan.done) yield;
      }
      versionsLeft -= scan.rowsRead;
      response.counts.push(count);
      response.modRevisions.push(BigInt(newest));
    }
    return { ok: true, response: response };
  }

  /** Lists the leases that the caller may see. */
  *leases(
    request: ListLeases,
    caller: Caller | null,
    remainingTtlOf: RemainingTtlOf,
  ): Generator<void, Outcome<LeasePage>> {
    const grants = grantsTo(this.store, caller);
    if (typeof grants === 'string') return failure(grants);
    const response = yield* leasePage(this.store, request, grants.read, remainingTtlOf);
    return { ok: true, response };
  }

  /** Lists the locks that the caller may read. */
  *locks(
    request: ListLocks,
    caller: Caller | null,
    remainingTtlOf: RemainingTtlOf,
  ): Generator<void, Outcome<LockPage>> {
    const grants = grantsTo(this.store, caller);
    if (typeof grants === 'string') return failure(grants);
    return yield* lockPage(this.store, this, request, grants.read, remainingTtlOf);
  }
}
