/**
 * Finds the fixed leases that no key has at any readable revision (src/node-do/leases/README.md). Members
 * remember different former keys of a lease, so the leader runs this search and replicates the result.
 */
import { fromBinaryString } from '../../common/util/intervals.ts';
import { endOf, type Position } from '../common/position.ts';
import { attachedKeys } from './attachments.ts';
import type { FixedLease } from './fixed-leases.ts';
import type { Store } from './store.ts';

const leasesPerStep = 256;
/** The leases of one entry, which also share one scan of the history. */
const batchLeases = 1_024;
const versionsPerStep = 512;
const bytesPerStep = 1_024 * 1_024;

/** Yields the IDs in batches, and an empty batch between steps. Returns how many leases are still in use. */
export function* unusedLeases(store: Store): Generator<string[], number> {
  let keptCount = 0;
  for (let after: string | undefined = ''; after !== undefined;) {
    const unused: string[] = [];
    const unknown = new Set<string>();
    while (after !== undefined && unused.length + unknown.size < batchLeases) {
      const page = store.fixed.page(after, leasesPerStep);
      for (const lease of page) {
        const use = useOf(store, lease);
        if (use === 'unused') unused.push(lease[0]);
        if (use === 'unknown') unknown.add(lease[0]);
      }
      keptCount += page.length;
      after = page[leasesPerStep - 1]?.[0];
      if (after !== undefined) yield [];
    }
    yield* dropThoseInHistory(store, unknown);
    keptCount -= unused.length + unknown.size;
    yield [...unused, ...unknown];
  }
  return keptCount;
}

export function hasKeys(store: Store, id: string): boolean {
  for (const keys of attachedKeys(store, id)) if (keys.length > 0) return true;
  return false;
}

/** Most leases have had one key, which is stored with them. A snapshot omits the key once it is deleted. */
function useOf(store: Store, [id, , key, hasRows]: FixedLease): 'used' | 'unused' | 'unknown' {
  if (key === '' || hasRows) return hasKeys(store, id) ? 'used' : 'unknown';
  const { versions, progress } = store;
  const latest = versions.at(fromBinaryString(key), progress.revision);
  if (latest?.lease === id) return 'used';
  if (!latest || latest.rev <= progress.compactRevision) return 'unused';
  return versions.at(fromBinaryString(key), latest.rev - 1)?.lease === id ? 'used' : 'unknown';
}

/** A key has lost each of these leases. The history shows whether it did so after the compact revision. */
function* dropThoseInHistory({ versions, progress }: Store, ids: Set<string>): Generator<[], void> {
  for (let last: Position = endOf(progress.compactRevision); ids.size > 0; yield []) {
    let [count, bytes] = [0, 0];
    const isStepFull = () => count >= versionsPerStep || bytes >= bytesPerStep;
    for (const { rev, sub, lease, value, before } of versions.after(last, progress.revision)) {
      const older = before && before.rev <= progress.compactRevision ? versions.find(before) : null;
      ids.delete(lease);
      if (older) ids.delete(older.lease);
      last = { rev, sub };
      count += 1;
      bytes += (value?.length ?? 0) + (older?.value?.length ?? 0);
      if (isStepFull()) break;
    }
    if (!isStepFull()) return;
  }
}
