/** Resets the router's state, as in a newly started isolate. */

import type { TenantId } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { enterIsolate, Isolate } from '../../src/common/runtime/isolate.ts';
import {
  groupOf,
  type LeaderHint,
  recordNoReply,
  unresponsiveAfterMs,
} from '../../src/group/group.ts';

export function beginIsolate(): void {
  enterIsolate(new Isolate());
}

/** Returns the isolate's cached leader hint for a tenant. */
export function hintFor(tenant: string): LeaderHint | null {
  return groupOf(tenant as TenantId).hint;
}

/** The state that earlier requests have cached about a tenant's group. */
export interface CachedGroupState {
  /** The slot that the next request tries first. */
  readonly place: number;
  readonly term?: bigint;
  readonly places?: readonly number[];
  /** Set if no leader has replied from that slot. */
  readonly suspect?: boolean;
  /** The slots that have recently failed a request, with the latest one last. */
  readonly failed?: readonly number[];
}

export function cacheLeaderHint(tenant: string, cached: CachedGroupState): void {
  const { place: slot, term = 0n, places: slots = [], suspect = false, failed = [] } = cached;
  const group = groupOf(tenant as TenantId);
  group.hint = { slot, term, slots: slots, suspect };
  for (const failedSlot of failed) {
    group.tried.add(failedSlot);
    recordNoReply(group, failedSlot, steadyMs() - unresponsiveAfterMs);
  }
}
