/** Reads the current versions of many single keys. */

import { compareBytes } from '../../common/util/bytes.ts';
import { binaryString } from '../../common/util/intervals.ts';
import { cachedKeyBytesMax, type NewestVersion } from '../state/recent-reads.ts';
import type { Store } from '../state/store.ts';
import type { Latest } from '../storage/page-types.ts';

/** Calls `visit` for each key that exists, with its index in `keys`. */
function eachNewest(
  { versions, progress }: Pick<Store, 'versions' | 'progress'>,
  keys: readonly Uint8Array[],
  visit: (at: number, latest: Latest) => void,
): void {
  // The keys are read in sorted order, because neighboring keys share pages.
  const inOrder = [...keys.entries()].sort(([, a], [, b]) => compareBytes(a, b));
  for (const [at, key] of inOrder) {
    const latest = versions.at(key, progress.revision);
    if (latest && latest.version > 0) visit(at, latest);
  }
}

/**
 * Returns the keys with their values, in the order of `keys`, and null for a key that does not exist. `mayCache`
 * is false while an entry is applied in parts, because the keys that it has already invalidated would be cached
 * with their old versions.
 */
export function newestOf(
  store: Pick<Store, 'versions' | 'progress' | 'recent'>,
  keys: readonly Uint8Array[],
  mayCache: boolean,
): (NewestVersion | null)[] {
  const { recent } = store;
  const names = keys.map((key) => (key.length > cachedKeyBytesMax ? null : binaryString(key)));
  const found = names.map((name) => (name === null ? null : (recent.find(name) ?? null)));
  const uncachedIndexes = [...found.keys()].filter((at) => found[at] === null);
  const uncachedKeys = uncachedIndexes.map((at) => keys[at] as Uint8Array);
  eachNewest(store, uncachedKeys, (index, latest) => {
    const at = uncachedIndexes[index] as number;
    const { rev, created, version, lease } = latest;
    const newest = { rev, created, version, lease, value: store.versions.copyOf(latest) };
    found[at] = newest;
    const name = names[at] ?? null;
    if (mayCache && name !== null) recent.keep(name, newest);
  });
  return found;
}
