/**
 * The keys of a list: `prefix=`, or `start=` and `end=`. An interval is a key and a range end, as
 * in etcd, where the end "\0" means "to the last key".
 */

import { compareBytes, prefixEnd } from '../../../common/util/bytes.ts';
import { Refusal } from '../../routing/problems.ts';

export interface Interval {
  readonly key: Uint8Array;
  readonly rangeEnd: Uint8Array;
}

/** A field is null if the query omits it. */
export interface NamedRange {
  readonly prefix: Uint8Array | null;
  readonly start: Uint8Array | null;
  readonly end: Uint8Array | null;
}

const zero = new Uint8Array(1);

/** For a delete or a revert, in which an unset variable must not select every key. */
export function refuseEmptyBounds(range: NamedRange): void {
  for (const name of ['prefix', 'start'] as const)
    if (range[name]?.length === 0)
      throw new Refusal(
        'bad-request',
        `${name}: must not be empty in a delete or revert; to select from the first key, set start to a zero byte (%00 in a URL, "\\u0000" in JSON)`,
      );
}

/**
 * Rejects a query that specifies no range, because even the whole key space must be selected
 * explicitly.
 */
export function intervalOf({ prefix, start, end }: NamedRange): Interval {
  if (prefix !== null) {
    if (start !== null || end !== null) {
      throw new Refusal('bad-request', 'specify either prefix, or start and end, not both');
    }
    return withPrefix(prefix);
  }
  if (start === null && end === null) {
    throw new Refusal(
      'range-required',
      'specify prefix, or start and end; to select every key, set start to %00',
    );
  }
  return between(start, end);
}

/**
 * Returns the interval from `start` (inclusive) to `end` (exclusive). Null leaves that side
 * unbounded.
 */
export function between(start: Uint8Array | null, end: Uint8Array | null): Interval {
  if (end !== null && end.length === 0) throw new Refusal('bad-request', 'end must not be empty');
  return {
    key: start === null || start.length === 0 ? zero : start,
    rangeEnd: end ?? zero,
  };
}

/** Rejects an empty interval, because a watch on it would never report anything. */
export function requireNonEmpty(interval: Interval): Interval {
  const { key, rangeEnd } = interval;
  if (rangeEnd.length > 0 && !isOpen(rangeEnd) && compareBytes(key, rangeEnd) >= 0)
    throw new Refusal('bad-request', 'end must sort after start');
  return interval;
}

/** Returns the intersection of two intervals. */
export function overlap(a: Interval, b: Interval): Interval {
  const isFirst = compareBytes(a.key, b.key) < 0;
  const ends = [a.rangeEnd, b.rangeEnd].filter((end) => !isOpen(end)).sort(compareBytes);
  return { key: isFirst ? b.key : a.key, rangeEnd: ends[0] ?? zero };
}

export function withPrefix(prefix: Uint8Array): Interval {
  return prefix.length === 0
    ? { key: zero, rangeEnd: zero }
    : { key: prefix, rangeEnd: prefixEnd(prefix) };
}

export function contains({ key, rangeEnd }: Interval, candidate: Uint8Array): boolean {
  return (
    compareBytes(candidate, key) >= 0 && (isOpen(rangeEnd) || compareBytes(candidate, rangeEnd) < 0)
  );
}

export function isOpen(rangeEnd: Uint8Array): boolean {
  return rangeEnd.length === 1 && rangeEnd[0] === 0;
}

export function startsWith(key: Uint8Array, prefix: Uint8Array): boolean {
  return key.length >= prefix.length && compareBytes(key.subarray(0, prefix.length), prefix) === 0;
}

/** Returns the index of the first `part` in `bytes` at or after `from`, or -1 if there is none. */
export function indexOfBytes(bytes: Uint8Array, part: Uint8Array, from: number): number {
  for (let i = from; i + part.length <= bytes.length; i++) {
    if (compareBytes(bytes.subarray(i, i + part.length), part) === 0) return i;
  }
  return -1;
}
