/** Computes which keys differ between two revisions, from the changes between them. */
import type { HistoryEntry } from './feed.ts';
import { isSameMetadata } from './metadata.ts';
import type { Store } from './store.ts';
import { isSameValue } from './wire.ts';

/** How a key changed after the displayed revision. `created` means that it did not exist yet. */
export type ChangeKind = 'changed' | 'deleted' | 'created';

export interface Comparison {
  /** The changed keys, sorted by name. */
  readonly marks: ReadonlyMap<string, ChangeKind>;
  /** The number of changed keys below each folder. */
  readonly folders: ReadonlyMap<string, number>;
  /** Whether the whole history between the two revisions has been loaded. */
  readonly isComplete: boolean;
}

/**
 * The maximum number of keys whose values are compared. Further keys count as changed if they were
 * written.
 */
const comparedMax = 500;

const cache = new WeakMap<Store, { readonly id: string; readonly found: Comparison }>();

/** Compares revision `at` with revision `to`, or with the current state if `to` is null. */
export function compare(store: Store, at: number, to: number | null): Comparison {
  const cacheKey = [store.version.peek(), at, to].join();
  const cached = cache.get(store);
  if (cached?.id === cacheKey) return cached.found;
  const marks = changedKeys(store.all.entries, at, to);
  const changed = [...marks].filter(([, { mark }]) => mark === 'changed').slice(0, comparedMax);
  for (const [name, { last }] of changed) {
    const [then, later] = [store.values.at(name, at), store.values.at(name, last)];
    if (!then || !later || !isSameValue(then, later)) continue;
    if (isSameMetadata(store.metadataAt(then, at), store.metadataAt(later, last)))
      marks.delete(name);
  }
  const folders = new Map<string, number>();
  for (const name of marks.keys()) {
    for (let end = name.indexOf('/'); end >= 0; end = name.indexOf('/', end + 1)) {
      const path = name.slice(0, end + 1);
      folders.set(path, (folders.get(path) ?? 0) + 1);
    }
    folders.set('', (folders.get('') ?? 0) + 1);
  }
  const sorted = [...marks].sort(([a], [b]) => (a < b ? -1 : 1));
  const found = {
    marks: new Map(sorted.map(([name, { mark }]) => [name, mark])),
    folders,
    isComplete: store.all.first <= at,
  };
  cache.set(store, { id: cacheKey, found });
  return found;
}

interface ChangedKey {
  readonly mark: ChangeKind;
  /** The revision of the key's last write. */
  readonly last: number;
}

export function changedKeys(
  entries: readonly HistoryEntry[],
  at: number,
  to: number | null,
): Map<string, ChangedKey> {
  const existedBefore = new Map<string, boolean>();
  const marks = new Map<string, ChangedKey>();
  for (const { revision, events } of entries) {
    if (revision <= at || (to !== null && revision > to)) continue;
    for (const { name, isPut, isNew } of events) {
      const existed = existedBefore.getOrInsertComputed(name, () => !isNew);
      if (isPut) marks.set(name, { mark: existed ? 'changed' : 'created', last: revision });
      else if (existed) marks.set(name, { mark: 'deleted', last: revision });
      else marks.delete(name);
    }
  }
  return marks;
}
