/**
 * The sort orders of a range request. Equal elements stay in key order, in both directions. etcd
 * leaves their order unspecified, but also keeps key order when there are few elements.
 */
import {
  type RangeRequest,
  RangeRequest_SortOrder as SortOrder,
  RangeRequest_SortTarget as SortTarget,
} from '../../common/gen/rpc_pb.js';
import { compareBytes } from '../../common/util/bytes.ts';
import { readValue, type VersionSource } from '../state/lookup.ts';
import type { LiveVersion } from '../storage/version.ts';

/** A version with its position in key order. */
export interface SortItem {
  readonly version: LiveVersion;
  readonly position: number;
  /** The first bytes of the value, when sorting by value. */
  readonly prefix: Uint8Array | null;
  /** The whole value, if there was room for it. */
  readonly whole: Uint8Array | null;
}

/**
 * This much of each value is kept while sorting by value. If prefixes are equal, the whole values
 * decide, and those that are not in memory are read again for each comparison.
 */
export const valuePrefixBytes = 64;
/** Memory for whole values during one sort. */
export const wholeBytesMax = 8 * 1024 * 1024;

/** Returns the comparator, or null for ascending key order, in which keys are scanned anyway. */
export function orderOf(
  store: VersionSource,
  request: RangeRequest,
): ((a: SortItem, b: SortItem) => number) | null {
  const { sortTarget, sortOrder } = request;
  // Sorting by anything but the key defaults to ascending order.
  const implied = sortOrder === SortOrder.NONE && sortTarget !== SortTarget.KEY;
  const ascending = sortOrder === SortOrder.ASCEND || implied;
  if (ascending && sortTarget === SortTarget.KEY) return null;
  // With no order or an unknown one, etcd leaves the keys in scan order.
  if (!ascending && sortOrder !== SortOrder.DESCEND) return null;
  const compare = comparator(store, sortTarget);
  const sign = ascending ? 1 : -1;
  return (a, b) => sign * compare(a, b) || a.position - b.position;
}

function comparator(
  store: VersionSource,
  target: SortTarget,
): (a: SortItem, b: SortItem) => number {
  switch (target) {
    case SortTarget.KEY:
      return (a, b) => a.position - b.position;
    case SortTarget.VERSION:
      return (a, b) => a.version.version - b.version.version;
    case SortTarget.CREATE:
      return (a, b) => a.version.created - b.version.created;
    case SortTarget.MOD:
      return (a, b) => a.version.rev - b.version.rev;
    case SortTarget.VALUE:
      return (a, b) => compareValues(store, a, b);
    default:
      return target satisfies never;
  }
}

function compareValues(store: VersionSource, a: SortItem, b: SortItem): number {
  const left = a.prefix as Uint8Array;
  const right = b.prefix as Uint8Array;
  const difference = compareBytes(left, right);
  if (difference !== 0 || left.length < valuePrefixBytes) return difference;
  return compareBytes(wholeValueOf(store, a), wholeValueOf(store, b));
}

function wholeValueOf(store: VersionSource, { whole, version }: SortItem): Uint8Array {
  return whole ?? readValue(store, version);
}
