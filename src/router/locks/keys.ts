/**
 * The keys of a lock or an election. They are named as in etcd's concurrency package, so that
 * etcd's clients and Quorate's exclude each other. The holder and each waiting client have a key
 * `{name}/{lease in hex}`. The oldest key holds the lock.
 */
import { create } from '@bufbuild/protobuf';
import {
  type Compare,
  type RangeRequest,
  RangeRequestSchema,
  Compare_CompareResult as Result,
  RangeRequest_SortOrder as SortOrder,
  RangeRequest_SortTarget as SortTarget,
} from '../../common/gen/rpc_pb.js';
import { joinBytes } from '../../common/util/bytes.ts';
import { compareOf } from '../txn-parts.ts';

export interface Prefix {
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
}

const slash = 0x2f;
const encoder = new TextEncoder();

export function prefixOf(name: Uint8Array): Prefix {
  const key = joinBytes([name, Uint8Array.of(slash)]);
  const rangeEnd = key.slice();
  rangeEnd[name.length] = slash + 1;
  return { key, rangeEnd };
}

/** The lease ID is in hex as Go prints it, so a negative ID has a minus sign. */
export function keyOf({ key }: Prefix, lease: bigint): Uint8Array {
  return joinBytes([key, encoder.encode(lease.toString(16))]);
}

/** Finds the holder's key. */
export function firstOf(prefix: Prefix): RangeRequest {
  return byCreation(prefix, SortOrder.ASCEND, 0n);
}

/** Finds the last key that was created before `createRevision`. */
export function lastBefore(prefix: Prefix, createRevision: bigint): RangeRequest {
  return byCreation(prefix, SortOrder.DESCEND, createRevision - 1n);
}

/** True if the lock has keys, and none of them is older than `token`. */
export function noneBefore({ key, rangeEnd }: Prefix, token: bigint): Compare {
  return compareOf(key, 'createRevision', token - 1n, { result: Result.GREATER, rangeEnd });
}

function byCreation(prefix: Prefix, sortOrder: SortOrder, maxCreateRevision: bigint): RangeRequest {
  return create(RangeRequestSchema, {
    ...prefix,
    sortTarget: SortTarget.CREATE,
    sortOrder,
    limit: 1n,
    maxCreateRevision,
  });
}
