/**
 * The keys that permissions cover, as intervals that may be read and intervals that may be written.
 * Adjacent and overlapping intervals are joined, whichever roles they come from, as in etcd's
 * range_perm_cache.go.
 */
import { type Permission, Permission_Type } from '../../../common/gen/auth_pb.js';
import { binaryString, endOfKeys, IntervalSet } from '../../../common/util/intervals.ts';

export type Access = 'read' | 'write';

export interface Grants {
  readonly read: IntervalSet;
  readonly write: IntervalSet;
}

type Interval = readonly [begin: string, end: string];

/**
 * The interval that a request or permission names in etcd's notation. Without an end it is the key
 * alone; the end "\0" is the end of all keys. Watches may leave out the key, which then is the
 * first possible one.
 */
export function intervalOf(key: Uint8Array, rangeEnd: Uint8Array): Interval {
  const begin = key.length === 0 ? '\0' : binaryString(key);
  if (rangeEnd.length === 0) return [begin, `${begin}\0`];
  if (rangeEnd.length === 1 && rangeEnd[0] === 0) return [begin, endOfKeys];
  return [begin, binaryString(rangeEnd)];
}

/** A permission must name a key, and its range end, if any, must be greater than the key. */
export function isGrantable({ key, rangeEnd }: Permission): boolean {
  const [begin, end] = intervalOf(key, rangeEnd);
  return key.length > 0 && begin < end;
}

/** An unknown type grants nothing. As in etcd, any number may be granted. */
export function grantsOf(permissions: readonly Permission[]): Grants {
  return {
    read: intervalsFor(permissions, Permission_Type.READ),
    write: intervalsFor(permissions, Permission_Type.WRITE),
  };
}

function intervalsFor(permissions: readonly Permission[], access: Permission_Type): IntervalSet {
  const matching = permissions.filter(
    ({ permType }) => permType === access || permType === Permission_Type.READWRITE,
  );
  return IntervalSet.of(matching.map(({ key, rangeEnd }) => intervalOf(key, rangeEnd)));
}
