/**
 * The orders in which a range can be asked for. Equal elements keep key order, in both directions.
 * etcd's sort leaves their order open, and keeps key order as well when there are few elements.
 */
import {
  type RangeRequest,
  RangeRequest_SortOrder as SortOrder,
  RangeRequest_SortTarget as SortTarget,
} from '../../api/gen/rpc_pb.js';
import { compareBytes } from '../common/bounds.ts';
import { readValue, type VersionSource } from '../state/lookup.ts';
import type { LiveVersion } from '../storage/scan.ts';

/** A version with its place in key order. */
export interface Placed {
  readonly version: LiveVersion;
  readonly position: number;
  /** First bytes of the value, when values are what is sorted by. */
  readonly prefix: Uint8Array | null;
  /** The whole value, if there was room for it. */
  readonly whole: Uint8Array | null;
}

/**
 * So much of each value is kept while sorting by value. Where prefixes are equal, the whole values
 * decide, and those that are not in memory are read again for each comparison.
 */
export const valuePrefixBytes = 64;
/** Memory for whole values during one sort. */
export const wholeBytesMax = 8 * 1024 * 1024;

/** null: the order in which keys are scanned anyway. */
export function orderOf(
  store: VersionSource,
  request: RangeRequest,
): ((a: Placed, b: Placed) => number) | null {
  const { sortTarget, sortOrder } = request;
  // Sorting by anything but the key without saying how means ascending.
  const implied = sortOrder === SortOrder.NONE && sortTarget !== SortTarget.KEY;
  const ascending = sortOrder === SortOrder.ASCEND || implied;
  if (ascending && sortTarget === SortTarget.KEY) return null;
  // No order, or one that is not known: etcd leaves the keys as they come.
  if (!ascending && sortOrder !== SortOrder.DESCEND) return null;
  const compare = comparator(store, sortTarget);
  const sign = ascending ? 1 : -1;
  return (a, b) => sign * compare(a, b) || a.position - b.position;
}

function comparator(store: VersionSource, target: SortTarget): (a: Placed, b: Placed) => number {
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

function compareValues(store: VersionSource, a: Placed, b: Placed): number {
  const left = a.prefix as Uint8Array;
  const right = b.prefix as Uint8Array;
  const difference = compareBytes(left, right);
  if (difference !== 0 || left.length < valuePrefixBytes) return difference;
  return compareBytes(wholeOf(store, a), wholeOf(store, b));
}

function wholeOf(store: VersionSource, { whole, version }: Placed): Uint8Array {
  return whole ?? readValue(store, version);
}
