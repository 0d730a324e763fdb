/** Adds the history of the keys to a hash. Members of all versions must add the same bytes. */

import { beginning, endOf, type Position } from '../common/position.ts';
import type { Store } from '../state/store.ts';
import type { Version } from '../storage/version.ts';
import type { VersionStore } from '../storage/version-store.ts';

interface Hash {
  addBytes(data: Uint8Array): void;
  addText(text: string): void;
}

/**
 * Adds the versions after `from` and up to `revision` that a read or a watch can see. Returns how many versions
 * it has read, or 'compacted' if the compact revision changed between two pages.
 */
export function* addKeys(
  hash: Hash,
  { versions, progress, limits }: Store,
  revision: number,
  compactRevision: number,
  from = beginning,
): Generator<void, number | 'compacted'> {
  const { rowsMax, bytesMax } = limits.pages;
  let rowsRead = 0;
  for (let after: Position | null = from; after;) {
    const first: Position = { rev: after.rev, sub: after.sub + 1 };
    let [rows, bytes] = [0, 0];
    after = null;
    for (const version of versions.saved(first, endOf(revision))) {
      if (rows >= rowsMax || bytes > bytesMax) break;
      if (isVisible(versions, version, progress.purgedRevision, compactRevision))
        add(hash, version);
      rows += 1;
      bytes += version.key.length + (version.value?.length ?? 0);
      after = { rev: version.rev, sub: version.sub };
    }
    rowsRead += rows;
    yield;
    if (progress.compactRevision !== compactRevision) return 'compacted';
  }
  return rowsRead;
}

/** Whether a read or a watch from the compact revision on sees the version. */
function isVisible(
  versions: VersionStore,
  { key, rev, version, isReplaced }: Version,
  purgedRevision: number,
  compactRevision: number,
): boolean {
  // Every version that remains in a purged revision is visible.
  if (rev > compactRevision || purgedRevision === compactRevision) return true;
  if (isReplaced || (version === 0 && rev !== compactRevision)) return false;
  return versions.at(key, compactRevision)?.rev === rev;
}

function add(hash: Hash, found: Version): void {
  const { rev, sub, key, value, created, version, lease, isReplaced, hasSiblings } = found;
  const numbers = isReplaced && !hasSiblings ? 'null null null' : `${created} ${version} ${lease}`;
  const lengths = `${key.length} ${value?.length ?? -1}`;
  hash.addText(`|${rev} ${sub} ${numbers} ${lengths} `);
  hash.addBytes(key);
  if (value) hash.addBytes(value);
}
