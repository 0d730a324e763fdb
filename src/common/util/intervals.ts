/**
 * Sets of half-open key intervals. They determine whether a put falls into a range that the same
 * transaction deletes, and whether a user's permissions cover a request.
 *
 * Keys are held as binary strings (one UTF-16 unit per byte), for which `<` is byte order and Map
 * lookups are cheap.
 */
import { lowerBound } from './lower-bound.ts';

/** `String.fromCharCode` takes its units as arguments; more than this at once overflows the stack. */
const unitsPerCall = 8192;

/** Uses one UTF-16 unit per byte, so `<` compares the strings in byte order. */
export function binaryString(bytes: Uint8Array): string {
  if (bytes.length <= unitsPerCall) return charactersOf(bytes);
  let text = '';
  for (let at = 0; at < bytes.length; at += unitsPerCall) {
    text += charactersOf(bytes.subarray(at, at + unitsPerCall));
  }
  return text;
}

/** The inverse of `binaryString`. */
export function fromBinaryString(text: string): Uint8Array {
  const bytes = new Uint8Array(text.length);
  for (let at = 0; at < text.length; at += 1) bytes[at] = text.charCodeAt(at);
  return bytes;
}

/** Spread arguments would take three times as long. */
function charactersOf(units: ArrayLike<number>): string {
  return String.fromCharCode.apply(null, units as number[]);
}

/** Sorts after every binary string, so it marks the end of the key space. */
export const endOfKeys = '\u0100';

/** Disjoint intervals in ascending order; adjacent and overlapping ones are joined. */
export class IntervalSet {
  private begins: string[] = [];
  private ends: string[] = [];

  get size(): number {
    return this.begins.length;
  }

  /** Accepts intervals in any order, and drops empty or inverted ones. */
  static of(intervals: readonly (readonly [begin: string, end: string])[]): IntervalSet {
    const sorted = intervals.filter(([begin, end]) => begin < end);
    sorted.sort((a, b) => (a[0] < b[0] ? -1 : a[0] > b[0] ? 1 : 0));
    const set = new IntervalSet();
    for (const [begin, end] of sorted) set.append(begin, end);
    return set;
  }

  /** Returns the intervals in ascending order. */
  list(): (readonly [begin: string, end: string])[] {
    return this.begins.map((begin, at) => [begin, this.ends[at] as string] as const);
  }

  has(key: string): boolean {
    const at = this.lastFrom(key);
    return at >= 0 && key < (this.ends[at] as string);
  }

  /**
   * Whether the set contains all of [begin, end). For an empty or inverted interval, only `begin`
   * is checked.
   */
  covers(begin: string, end: string): boolean {
    const at = this.lastFrom(begin);
    const last = this.ends[at];
    return last !== undefined && begin < last && end <= last;
  }

  /**
   * Returns the index of the last interval that begins at or before the key, or -1. Only that
   * interval can contain the key.
   */
  private lastFrom(key: string): number {
    const { begins } = this;
    return lowerBound(begins.length, (at) => (begins[at] as string) <= key) - 1;
  }

  /** Adds all of `other` in linear time, so that merging many siblings is not quadratic. */
  addAll(other: IntervalSet): void {
    if (other.size === 0) return;
    const { begins, ends } = this;
    this.begins = [];
    this.ends = [];
    let mine = 0;
    let theirs = 0;
    while (mine < begins.length || theirs < other.size) {
      const left = begins[mine];
      const right = other.begins[theirs];
      if (right === undefined || (left !== undefined && left <= right)) {
        this.append(left as string, ends[mine++] as string);
      } else {
        this.append(right, other.ends[theirs++] as string);
      }
    }
  }

  /** `begin` must not be before the begin of any existing interval. */
  private append(begin: string, end: string): void {
    const last = this.ends.length - 1;
    if (last >= 0 && begin <= (this.ends[last] as string)) {
      if (end > (this.ends[last] as string)) this.ends[last] = end;
      return;
    }
    this.begins.push(begin);
    this.ends.push(end);
  }
}
