/** Finds the overdue keys that a request could observe. Its permissions name all keys that it accesses. */
import { type Bounds, boundsOf, isIn } from '../common/bounds.ts';
import { attachedKeys } from '../state/attachments.ts';
import type { Store } from '../state/store.ts';
import { KeyScan } from '../storage/scan.ts';
import type { Needs } from './needs.ts';

/**
 * Returns the IDs of the fixed leases that must expire before the request runs at `time`, or 'backlog' if both
 * its ranges and the due leases are too many to check. Without `rowsMax`, which also counts deleted keys, the
 * result is the same on every member.
 */
export function overdueLeases(
  store: Store,
  needs: Needs,
  time: number,
  rowsMax = Number.POSITIVE_INFINITY,
): string[] | 'backlog' {
  const { fixed, versions, progress } = store;
  if (!fixed.hasDue(time)) return [];
  const ids = new Set<string>();
  const ranges: Bounds[] = [];
  for (const need of needs) {
    if (need.kind === 'lease') ids.add(need.id.toString());
    if (need.kind !== 'keys') continue;
    if (need.rangeEnd.length > 0) ranges.push(boundsOf(need.key, need.rangeEnd));
    else ids.add(versions.at(need.key, progress.revision)?.lease ?? '');
  }
  if (ranges.length > 0) {
    const found = dueLeasesIn(store, ranges, time) ?? leasesOfKeysIn(store, ranges, rowsMax);
    if (found === null) return 'backlog';
    for (const id of found) ids.add(id);
  }
  return [...ids].filter((id) => fixed.isDue(id, time));
}

/** Returns null if too many leases are due. */
function dueLeasesIn(store: Store, ranges: readonly Bounds[], time: number): string[] | null {
  const { overdueChecks } = store.limits;
  const due = store.fixed.due(time, overdueChecks + 1);
  if (due.length > overdueChecks) return null;
  return due.filter((id) => {
    for (const keys of attachedKeys(store, id))
      if (keys.some((key) => ranges.some((range) => isIn(range, key)))) return true;
    return false;
  });
}

/** Returns null if the ranges have too many keys. */
function leasesOfKeysIn(store: Store, ranges: readonly Bounds[], rowsMax: number): string[] | null {
  const ids: string[] = [];
  for (const range of ranges) {
    for (const scan = new KeyScan(store, range, store.progress.revision); !scan.done;) {
      for (const { lease } of scan.indexPage()) ids.push(lease);
      if (ids.length > store.limits.overdueChecks || scan.rowsRead > rowsMax) return null;
    }
  }
  return ids;
}
