/** Compares a copy of the versions with their source. */

import { compareBytes } from '../../common/util/bytes.ts';
import type { Entry } from './page-types.ts';
import { entriesFrom, valueBytesOf } from './pages.ts';
import type { KeyIndex } from './tables.ts';
import type { Version } from './version.ts';

export function isSameVersion(a: Version, b: Version | null): boolean {
  if (!b || !hasSameNumbers(a, b) || a.time !== b.time || a.who !== b.who) return false;
  if (a.before?.rev !== b.before?.rev || a.before?.sub !== b.before?.sub) return false;
  const isSameValue =
    a.value && b.value ? compareBytes(a.value, b.value) === 0 : a.value === b.value;
  return a.isReplaced === b.isReplaced && isSameValue;
}

/** A page may have only the length of a value. */
export function isSameEntry(a: Entry | null, b: Entry | null): boolean {
  if (!a || !b || !hasSameNumbers(a, b) || valueBytesOf(a) !== valueBytesOf(b)) return false;
  if (!(a.value instanceof Uint8Array && b.value instanceof Uint8Array)) return true;
  return compareBytes(a.value, b.value) === 0;
}

/** Compares about `keysMax` keys from `start` on. Returns the key to continue with. */
export function compareKeys(
  source: KeyIndex,
  copy: KeyIndex,
  start: Uint8Array,
  keysMax: number,
): Uint8Array | 'done' | 'mismatch' {
  let next: Uint8Array | null = start;
  // Each page counts as a quarter of the step at least, because a page of long keys has few of them.
  for (let keys = 0; next && keys < keysMax;) {
    const page = source.pageFor(next);
    const expected = page ? [...entriesFrom(page, next)] : [];
    const found = entriesIn(copy, next, page?.end ?? null);
    if (!expected.every((entry) => isSameEntry(entry, found.next().value ?? null)))
      return 'mismatch';
    if (!found.next().done) return 'mismatch';
    keys += Math.max(expected.length, keysMax / 4);
    next = page?.end ?? null;
  }
  return next ?? 'done';
}

function* entriesIn(
  index: KeyIndex,
  start: Uint8Array,
  end: Uint8Array | null,
): Generator<Entry, void> {
  for (let page = index.pageFor(start); page; page = page.end ? index.pageFor(page.end) : undefined)
    for (const entry of entriesFrom(page, start)) {
      if (end && compareBytes(entry.key, end) >= 0) return;
      yield entry;
    }
}

function hasSameNumbers(a: Entry | Version, b: Entry | Version): boolean {
  if (a.rev !== b.rev || a.sub !== b.sub || a.created !== b.created) return false;
  return a.version === b.version && a.lease === b.lease && compareBytes(a.key, b.key) === 0;
}
