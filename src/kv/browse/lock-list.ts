/**
 * Lists locks and elections, in pages. Each holder and each waiter has a key `{name}/{lease in
 * hex}` that is attached to that lease (router/locks/keys.ts). Locks are therefore found among the
 * keys that are attached to leases, and other keys cost nothing.
 */

import { create } from '@bufbuild/protobuf';
import {
  type ListLocks,
  type LockPage,
  LockPageSchema,
  LockPlaceSchema,
  type ShownLock,
  ShownLockSchema,
} from '../../common/gen/browse_pb.js';
import type { KeyValue } from '../../common/gen/mvcc_pb.js';
import {
  type RangeRequest,
  RangeRequestSchema,
  type RangeResponse,
  RangeRequest_SortOrder as SortOrder,
  RangeRequest_SortTarget as SortTarget,
} from '../../common/gen/rpc_pb.js';
import { binaryString, fromBinaryString, type IntervalSet } from '../../common/util/intervals.ts';
import type { SqlValue } from '../common/sql.ts';
import { perSet } from '../common/table-sets.ts';
import { timeOf } from '../reads/revision-times.ts';
import { findLease } from '../state/key-leases.ts';
import type { Outcome } from '../state/outcome.ts';
import { ReplyBudget } from '../state/reply.ts';
import type { Store } from '../state/store.ts';
import type { Attachment } from '../storage/version.ts';
import type { RemainingTtlOf } from './lease-list.ts';

/** Reads a range with truncated values (browse.ts). */
interface RangeLister {
  list(
    request: RangeRequest,
    valueBytes: number,
    withCount: boolean,
    reply: ReplyBudget,
  ): Generator<void, Outcome<{ readonly range: RangeResponse }>>;
}

const limitMax = 1_000;
/** A longer name is not listed, because the last name is the cursor for the next page. */
const nameBytesMax = 1_024;
/** The most holders and waiters that are listed for each lock. */
const contendersMax = 100;
/** The value with which a client describes itself is truncated to this length. */
const valueBytesMax = 1_024;
/** A page ends with the lock that reaches this size, or this work. */
const pageBytesMax = 4 * 1024 * 1024;
const pageWorkMax = 200_000;
/** The most rows that one statement scans. */
const rowsPerStep = 8_000;

const selectStepEnd = perSet(
  ({ leaseKey }) => `
  SELECT lease, key FROM ${leaseKey} WHERE (lease, key) > (?1, ?2)
  ORDER BY lease, key LIMIT 1 OFFSET ${rowsPerStep - 1}`,
);

const selectNames = perSet(
  ({ leaseKey }) => `
  SELECT DISTINCT name FROM (
    SELECT substr(key, 1, length(key) - length(ending)) AS name FROM (
      SELECT key, CAST(iif(lease < '0', printf('/-%x', -CAST(lease AS INTEGER)),
        printf('/%x', CAST(lease AS INTEGER))) AS BLOB) AS ending
      FROM ${leaseKey} WHERE (lease, key) > (?1, ?2) ORDER BY lease, key LIMIT ${rowsPerStep}
    ) WHERE length(key) - length(ending) BETWEEN 1 AND ${nameBytesMax}
      AND substr(key, length(key) - length(ending) + 1) = ending
  ) WHERE name > ?3 AND substr(name, 1, length(?4)) = ?4 ORDER BY name`,
);

/** Lists the locks whose keys are all in `readable`. Yields between steps. */
export function* lockPage(
  store: Store,
  browse: RangeLister,
  request: ListLocks,
  readable: IntervalSet,
  remainingTtlOf: RemainingTtlOf,
): Generator<void, Outcome<LockPage>> {
  const page = create(LockPageSchema);
  const limit = Math.min(request.limit || limitMax, limitMax);
  // One extra name reveals whether another page follows.
  const names = yield* lockNames(store, request, readable, limit + 1);
  const budget = new ReplyBudget(store.limits.replyBytes);
  const workBefore = store.sql.work;
  for (const [at, name] of names.entries()) {
    const isFull = budget.bytesSpent >= pageBytesMax || store.sql.work - workBefore >= pageWorkMax;
    if (at === limit || (at > 0 && isFull)) {
      page.next = fromBinaryString(names[at - 1] as string);
      break;
    }
    const lock = yield* lockOf(store, browse, name, budget, remainingTtlOf);
    if (!lock.ok) return lock;
    if (lock.response) page.locks.push(lock.response);
  }
  return { ok: true, response: page };
}

/** Returns the first lock names after `after`, in order. */
function* lockNames(
  { sql, attachments }: Store,
  { prefix, after }: ListLocks,
  readable: IntervalSet,
  atMost: number,
): Generator<void, string[]> {
  const isReadable = (name: string) => readable.covers(`${name}/`, `${name}0`);
  const [start, last] = [binaryString(prefix), binaryString(after)];
  let names = [...attachments.added()]
    .flatMap((attachment) => lockNameOf(attachment) ?? [])
    .filter((name) => name > last && name.startsWith(start) && isReadable(name));
  let from: readonly SqlValue[] | undefined = ['', new Uint8Array()];
  while (from) {
    const found: string[] = [];
    for (const [name] of sql.iterate(selectNames, ...from, after, prefix)) {
      const text = binaryString(name as Uint8Array);
      if (isReadable(text)) found.push(text);
      if (found.length === atMost) break;
    }
    names = [...new Set([...names, ...found])].sort().slice(0, atMost);
    from = sql.first(selectStepEnd, ...from);
    yield;
  }
  return names;
}

/** Does for an attachment without a row what `selectNames` does for rows. */
function lockNameOf({ lease, key }: Attachment): string | null {
  const ending = `/${BigInt(lease).toString(16)}`;
  const length = key.length - ending.length;
  if (length < 1 || length > nameBytesMax) return null;
  const text = binaryString(key);
  return text.endsWith(ending) ? text.slice(0, length) : null;
}

/** Returns null if nobody holds the lock and only stale rows remain. */
function* lockOf(
  store: Store,
  browse: RangeLister,
  lockName: string,
  budget: ReplyBudget,
  remainingTtlOf: RemainingTtlOf,
): Generator<void, Outcome<ShownLock | null>> {
  const request = create(RangeRequestSchema, {
    key: fromBinaryString(`${lockName}/`),
    rangeEnd: fromBinaryString(`${lockName}0`),
    limit: BigInt(contendersMax),
    sortTarget: SortTarget.CREATE,
    sortOrder: SortOrder.ASCEND,
  });
  const found = yield* browse.list(request, valueBytesMax, true, budget);
  if (!found.ok) return found;
  const { kvs, count } = found.response.range;
  const isContender = ({ key, lease }: KeyValue) =>
    lease !== 0n && binaryString(key) === `${lockName}/${lease.toString(16)}`;
  // A waiter may be behind more ordinary keys than were read.
  if (!kvs.some(isContender) && count === BigInt(kvs.length)) return { ok: true, response: null };
  const contenders = kvs.map((kv) => {
    const lease = findLease(store, kv.lease);
    const sinceMs = BigInt(timeOf(store, Number(kv.createRevision)) ?? 0);
    return create(LockPlaceSchema, { kv, sinceMs, ttl: BigInt(lease ? remainingTtlOf(lease) : 0) });
  });
  const lock = create(ShownLockSchema, {
    name: fromBinaryString(lockName),
    places: contenders,
    count,
  });
  return { ok: true, response: lock };
}
