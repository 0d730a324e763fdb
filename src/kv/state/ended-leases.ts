/** The history's records of fixed leases that have ended (src/node-do/leases/README.md). */

import type { KeyValue } from '../../common/gen/mvcc_pb.js';
import {
  deadlineOf,
  isFixedLeaseIdOf,
  isPossibleLeaseOf,
  markFixed,
  serialOf,
} from '../../common/keys/fixed-leases.ts';
import { deadlineRulesVersion } from '../common/rules-versions.ts';
import type { LiveVersion } from '../storage/version.ts';
import type { FixedLease } from './fixed-leases.ts';
import type { Store } from './store.ts';

/** How many of a key's newest versions are read to confirm that its lease was replaced, and to rule it out. */
const walkedMax = { confirm: 32, ruleOut: 1_024 };
/**
 * Ten years. About 7 in a million arbitrary IDs look like a key's fixed lease with a deadline this close.
 * The IDs that Quorate generates for ordinary leases never do.
 */
const plausibleMs = 3_650 * 86_400_000;

/** A key may regain a lease. Rules 17 consider any revision in which it lost the lease, and rules 18 the last. */
export type Loss = 'any' | 'last';

/**
 * A new TTL ends a key's fixed lease early, but a revert or a restore of revision `rev` needs it again.
 * Returns that lease, or null if it has ended for another reason or is overdue at `time`.
 */
export function replacedLease(
  store: Store,
  { key, lease }: Pick<LiveVersion, 'key' | 'lease'>,
  rev: number,
  time: number,
  loss: Loss = 'last',
): FixedLease | null {
  const { versions, progress } = store;
  if (progress.rulesVersion < deadlineRulesVersion) return null;
  const leftMs = deadlineOf(lease) - time;
  const isFixed = (id: string) => isPossibleLeaseOf(id, key, time);
  if (leftMs <= 0 || !isFixed(lease)) return null;
  const hasEndedPrevious = (id: string) => isFixed(id) && serialOf(id) % 2 === 1;
  const leaseAt = (at: number) => versions.at(key, at)?.lease ?? '';
  // A binary search finds a revision in which the key lost the lease.
  let [had, lost] = [rev, progress.revision];
  while (lost - had > 1) {
    const middle = Math.floor((had + lost) / 2);
    if (leaseAt(middle) === lease) had = middle;
    else lost = middle;
  }
  const next = leaseAt(lost);
  const limit = hasEndedPrevious(next) ? walkedMax.confirm : walkedMax.ruleOut;
  const last = loss === 'last' ? leaseAfterLastLoss(store, key, lease, limit) : null;
  return hasEndedPrevious(last ?? next) ? [lease, leftMs, '', 0] : null;
}

/** Returns null if none of the key's last `limit` versions has the lease. */
function leaseAfterLastLoss(store: Store, key: Uint8Array, lease: string, limit: number) {
  const { versions, progress, sql } = store;
  const latest = versions.at(key, progress.revision);
  let version = latest && versions.find(latest);
  let next: string | null = null;
  for (let count = 0; version && count < limit; count += 1) {
    if (version.lease === lease) return next;
    sql.work += 1;
    next = version.lease;
    version = version.before && versions.find(version.before);
  }
  return null;
}

/**
 * Like `FixedLeases.mark`, but also recognizes by its ID a lease that has ended since the record's revision.
 * The results of log entries must not use this, because released rules store them without that mark.
 */
export function markPastFixed({ fixed, leases, progress }: Store, kv: KeyValue): KeyValue {
  if (kv.lease === 0n || progress.rulesVersion < deadlineRulesVersion) return kv;
  if (fixed.mark(kv).$unknown) return kv;
  const id = kv.lease.toString();
  const isPlausible = Math.abs(deadlineOf(id) - fixed.entryTime) < plausibleMs;
  if (isPlausible && isFixedLeaseIdOf(id, kv.key) && !leases.find(kv.lease)) markFixed(kv);
  return kv;
}
