/** Decides why a tenant needs attention, from the registry's data. No member is called. */

import { assignedRegion } from '../../common/placement/location-hints.ts';
import { isScratchId } from '../../common/protocol/drill.ts';
import {
  type AttentionReason,
  attentionReasons,
  type RegionRisk,
} from '../../common/protocol/responses/tenant.ts';
import {
  nearlyFull,
  type TenantUsage,
  usedShareOf,
  votersOf,
  wasLimited,
} from '../../common/reports/usage.ts';
import type { GroupEnv } from '../../group/env.ts';
import { regionRisk } from '../../group/region-risk.ts';
import { placerOf } from '../members/region-placer.ts';
import { firstRunDelayMs, moveStalledMs, placementOf, type TenantRecord } from '../rows/record.ts';
import { isPlaceholder } from '../rows/tenant-restore.ts';

/** A tenant's job may have ended without turning on local reads, which only the group's report shows. */
export function lacksLocalReads({ tenant }: TenantRecord, usage: TenantUsage | undefined): boolean {
  return tenant.local_reads === true && usage !== undefined && !usage.hasLocalReads;
}

/** The regions of all reported members, including replicas. */
export function reportedRegions(record: TenantRecord, { members, regions }: TenantUsage): string[] {
  const { foundingRegions } = placementOf(record);
  const regionOf = (slot: number) =>
    assignedRegion(foundingRegions, slot) ?? regions?.[slot] ?? 'unknown';
  return [...new Set(members.map(regionOf))];
}

/** A group that does not have its size, as in the middle of a move, is not judged. */
export function reportedRegionRisk(
  record: TenantRecord,
  usage: TenantUsage | undefined,
): RegionRisk | undefined {
  const { id, name, size, regions: wanted } = record.tenant;
  if (!usage?.regions || record.stateBefore !== null || votersOf(usage).length !== size)
    return undefined;
  const { foundingRegions } = placementOf(record);
  const regions = votersOf(usage)
    .map((slot) => assignedRegion(foundingRegions, slot) ?? usage.regions?.[slot])
    .sort((a, b) => Number(b === wanted[0]) - Number(a === wanted[0]));
  // An implicit tenant cannot be moved by name until it is adopted.
  return regionRisk(id, record.tenant.implicit ? '' : name, regions);
}

/**
 * Returns the reasons why the tenant needs attention. `usage` is the leader's last report, `nowMs`
 * is Unix time, and `isUnsaved` means that its backups fail.
 */
export function attentionReasonsOf(
  env: GroupEnv,
  record: TenantRecord,
  usage: TenantUsage | undefined,
  nowMs: number,
  isUnsaved = false,
  outageReasons: readonly AttentionReason[] = [],
): AttentionReason[] {
  const { tenant, due, isResizing } = record;
  // A deleted tenant's job runs again only when its retention period ends.
  if (tenant.state === 'deleted') return isUnsaved ? ['unsaved'] : [];
  const changedAt = Date.parse(tenant.updated_at ?? tenant.created_at);
  const isPending = due !== null || lacksLocalReads(record, usage);
  const isLate = isPlaceholder(record) || (isPending && nowMs - changedAt > firstRunDelayMs);
  if (tenant.state === 'purging') return isLate ? ['unfinished'] : [];
  // A drill causes problems on purpose, and reports them itself.
  if (isScratchId(tenant.id)) return [];
  const { move } = tenant;
  const group = { voters: usage ? votersOf(usage) : [], learners: usage?.learners ?? [] };
  const size = placerOf(env).votersFor(env, tenant.id, tenant.size, group);
  const { alarms = [], callProblems = [] } = usage ?? {};
  const usedShare = usage ? usedShareOf(usage) : 0;
  const isFull = alarms.includes('NOSPACE') || usedShare >= 1;
  const applies: Readonly<Record<AttentionReason, boolean>> = {
    unfinished: move ? nowMs - Date.parse(move.progressed_at) > moveStalledMs : isLate,
    corrupt: alarms.includes('CORRUPT'),
    full: isFull,
    'nearly-full': !isFull && usedShare >= nearlyFull,
    'silent-member': (usage?.silent ?? []).length > 0,
    'no-leader': usage?.isLeaderless === true,
    limited: usage !== undefined && wasLimited(usage, nowMs),
    unsaved: isUnsaved,
    members: !isResizing && !move && usage !== undefined && group.voters.length !== size,
    'token-expiring': (usage?.expiringTokens ?? []).length > 0,
    'region-risk': reportedRegionRisk(record, usage)?.command !== undefined,
    'failed-calls': callProblems.includes('failed-calls'),
    'held-calls': callProblems.includes('held-calls'),
    'overdue-calls': callProblems.includes('overdue-calls'),
  };
  return attentionReasons.filter((reason) => applies[reason] || outageReasons.includes(reason));
}
