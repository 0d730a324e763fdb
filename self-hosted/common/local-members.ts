/**
 * The latest counters and gauges of the members on a self-hosted node. They share one isolate with the router,
 * so a scrape can read these values without waking a member. The values outlive a member's hibernation.
 */

import type { MemberTotals, TenantId } from '../../src/common/protocol/member.ts';
import type { MemberGauges } from '../../src/common/reports/gauges.ts';

/** The Worker requests this path from `quorate serve`, for the metrics of the node's processes. */
export const processMetricsPath = '/metrics';

/** The counters of one instance of a member, which start at 0. */
interface InstanceCounters {
  readonly served: number;
  readonly proposals: number;
  readonly elections: number;
  readonly totals: Pick<MemberTotals, 'failedProposals' | 'failedReads'>;
}

/** Each event is counted by only one member of a tenant, so these can be summed over all nodes. */
export interface MemberCounts {
  readonly requests: number;
  readonly writes: number;
  readonly timeouts: number;
  readonly elections: number;
}

export interface MemberSample extends Readonly<MemberGauges>, MemberCounts {
  readonly id: TenantId;
  readonly place: number;
}

interface Entry {
  readonly id: TenantId;
  readonly place: number;
  readonly gauges: MemberGauges;
  readonly current: InstanceCounters;
  /** The sums of all earlier instances. */
  readonly earlier: MemberCounts;
}

const entries = new Map<string, Entry>();

/** Called when a member starts. Returns the gauges for it to update. */
export function registerMember(
  id: TenantId,
  slot: number,
  current: InstanceCounters,
): MemberGauges {
  const key = `${id}/${slot}`;
  const known = entries.get(key);
  const gauges: MemberGauges = {
    name: null,
    hasStopped: false,
    isLeader: false,
    isLeaderless: false,
    revision: 0,
    sizeBytes: null,
    reclaimableBytes: known?.gauges.reclaimableBytes ?? 0,
    quotaBytes: 0,
    commitSeconds: known?.gauges.commitSeconds ?? null,
    slowLinkSeconds: 0,
    firstCallDueMs: known?.gauges.firstCallDueMs ?? Infinity,
    alarms: [],
    ...(known && { sizeBytes: known.gauges.sizeBytes, alarms: known.gauges.alarms }),
  };
  // One instance registers again after its storage has rejected a write.
  const earlier = !known ? zero : known.current === current ? known.earlier : countsOf(known);
  entries.set(key, { id, place: slot, gauges, current, earlier });
  // Nodes that nobody scrapes must not keep the members of deleted tenants forever.
  if (!known && entries.size % pruneEvery === 0) prune();
  return gauges;
}

/** The members that have run since this node started. */
export function localMembers(): MemberSample[] {
  prune();
  return [...entries.values()].map((entry) => {
    const { id, place: slot, gauges } = entry;
    return { id, place: slot, ...gauges, ...countsOf(entry) };
  });
}

const zero: MemberCounts = { requests: 0, writes: 0, timeouts: 0, elections: 0 };
const pruneEvery = 100;

function prune(): void {
  for (const [key, { gauges }] of entries) if (gauges.hasStopped) entries.delete(key);
}

function countsOf({ earlier, current }: Entry): MemberCounts {
  return {
    requests: earlier.requests + current.served,
    writes: earlier.writes + current.proposals,
    timeouts: earlier.timeouts + current.totals.failedProposals + current.totals.failedReads,
    elections: earlier.elections + current.elections,
  };
}
