/**
 * GET /v1/status, /v1/members and /v1/usage. Each requests the in-memory state of every member,
 * creates no group and reads no key.
 *
 * The members respond at different times. A member's lag is the leader's commit index minus the
 * member's applied index, so members of a busy group appear to lag.
 */

import { isReplicaSlot } from '../../../common/placement/location-hints.ts';
import { slowCommitMs } from '../../../common/protocol/limits.ts';
import type { MemberLag, MemberStatus } from '../../../common/protocol/member.ts';
import { learnClosed } from '../../../control/tenants/names.ts';
import { hasAdmitted } from '../../../group/group.ts';
import { lagsOf } from '../../../group/lag.ts';
import { regionRiskOf } from '../../../group/region-risk.ts';
import {
  type GroupStatus,
  groupStatus,
  isOpen,
  outdatedSlots,
  type Unreachable,
} from '../../../group/status.ts';
import { type Call, checkCaller, json } from '../../routing/call.ts';
import { Refusal } from '../../routing/problems.ts';

const headers = { 'cache-control': 'no-store, no-transform' };

/** A follower of a busy leader is normally a few hundred entries behind. */
const lagMax = 1_000;

type Health = 'ok' | 'lagging' | 'no-leader' | 'disk-full' | 'lost' | 'unborn' | 'unreachable';

type Slow = 'disk' | 'link';

type MemberReport = (
  | (MemberStatus & {
      readonly lagEntries: number | null;
      readonly lagBytes?: number;
      readonly slow?: Slow;
    })
  | Unreachable
) & {
  readonly health: Health;
};

export interface Report extends GroupStatus {
  readonly members: readonly MemberReport[];
  /** False if none of the slots that responded belongs to a group. */
  readonly born: boolean;
}

export async function status(call: Call): Promise<Response> {
  const report = await reportOf(call);
  const { tenant, leader } = report;
  const replicas = leaderOf(report)?.learners.filter(isReplicaSlot) ?? [];
  const members = report.members.map((member) =>
    replicas.includes(member.place) ? { ...member, isReplica: true } : member,
  );
  const migration = leaderOf(report)?.migration;
  return json({ tenant, leader, region_risk: regionRiskOf(report), migration, members }, headers);
}

/** Returns the leader's view of the membership, by slot, in the format that PUT accepts. */
export async function members(call: Call): Promise<Response> {
  const report = await reportOf(call);
  const { tenant, leader } = report;
  const { voters = [], learners = [] } = leaderOf(report) ?? {};
  const listed = report.members.map((member) =>
    'born' in member
      ? {
          place: member.place,
          role: member.role,
          region: member.region ?? null,
          lag_entries: member.lagEntries,
        }
      : {
          place: member.place,
          role: null,
          region: member.region ?? null,
          lag_entries: null,
          error: member.error,
        },
  );
  return json({ tenant, leader, voters, learners, members: listed }, headers);
}

/**
 * Returns the tenant's storage usage. It omits the number of keys, because counting reads every
 * key.
 */
export async function usage(call: Call): Promise<Response> {
  const report = await reportOf(call);
  const leader = leaderOf(report);
  const disks = report.members.map((member) =>
    'born' in member
      ? {
          place: member.place,
          database_bytes: member.databaseBytes,
          log_entries: entriesOf(member),
          applied_index: member.appliedIndex,
        }
      : { place: member.place, error: member.error },
  );
  return json(
    {
      tenant: report.tenant,
      revision: leader?.revision ?? null,
      compact_revision: leader === null ? null : compactedOf(leader),
      database_bytes: leader?.databaseBytes ?? null,
      log_entries: leader === null ? null : entriesOf(leader),
      members: disks,
    },
    headers,
  );
}

/** Collects the members' reports. While auth is enabled, only authenticated users may see them. */
export async function queryMembers(call: Call, requestHeaders: HeadersInit = {}): Promise<Report> {
  const found = await groupStatus(call.env, call.tenant, requestHeaders);
  // A closed group still reports its status, but another tenant may have the name now.
  if (isOpen(found) === false && !hasAdmitted(call.tenant)) learnClosed(call.tenant);
  const responding = found.members.filter((member) => 'born' in member);
  const { apiToken, needsAuth } = call.credentials;
  if (apiToken || needsAuth || responding.some(({ authEnabled }) => authEnabled))
    await checkCaller(call);
  const lags = await lagsOf(call.env, found);
  return { ...withLag(found, lags), born: responding.some(({ born }) => born) };
}

/** If the group has no leader, the response is a 503 with all that its members reported. */
async function reportOf(call: Call): Promise<Report> {
  const report = await queryMembers(call);
  const responding = report.members.filter((member) => 'born' in member);
  const { tenant, leader, members } = report;
  if (responding.length > 0 && (leader !== null || !report.born)) return report;
  const detail =
    responding.length === 0 ? 'no member could be reached' : 'no reachable member is the leader';
  throw new Refusal('no-leader', detail, { extras: { tenant, leader, members } });
}

function withLag(
  found: GroupStatus,
  lags: readonly MemberLag[],
): GroupStatus & { readonly members: readonly MemberReport[] } {
  const leader = leaderOf(found);
  const outdated = outdatedSlots(found);
  const members = found.members.map((member): MemberReport => {
    if (!('born' in member)) return { ...member, health: member.isLost ? 'lost' : 'unreachable' };
    const known = leader !== null && member.born;
    const lagEntries = known ? Math.max(0, leader.commitIndex - member.appliedIndex) : null;
    const lag = lags.find(({ place }) => place === member.place);
    const isLagging = lag?.isBehind === true || (lagEntries ?? 0) > lagMax;
    const health = healthOf(member, isLagging || outdated.includes(member.place));
    const slow = slowPartOf(member, leader);
    return {
      ...member,
      lagEntries,
      ...(lag && { lagBytes: lag.bytes }),
      health,
      ...(slow && { slow }),
    };
  });
  return { ...found, members };
}

/** A slow member still works, so this is separate from its health. */
function slowPartOf(
  { place, commitMs = 0, fastestCommitMs = commitMs }: MemberStatus,
  leader: MemberStatus | null,
): Slow | null {
  if (fastestCommitMs >= slowCommitMs) return 'disk';
  return leader?.slowLinks?.some((link) => link.place === place) ? 'link' : null;
}

function healthOf(member: MemberStatus, isLagging: boolean): Health {
  const { born, leaderPlace } = member;
  if (member.isLost) return 'lost';
  if (member.isDiskFull) return 'disk-full';
  if (!born) return 'unborn';
  if (leaderPlace === null) return 'no-leader';
  return isLagging ? 'lagging' : 'ok';
}

function leaderOf({ leader, members }: GroupStatus): MemberStatus | null {
  const found = members.find(({ place }) => place === leader);
  return found !== undefined && 'born' in found ? found : null;
}

function entriesOf({ firstIndex, lastIndex }: MemberStatus): number {
  return Math.max(0, lastIndex - firstIndex + 1);
}

/** Members report -1 for "never compacted", which becomes null in JSON. */
function compactedOf({ compactRevision }: MemberStatus): number | null {
  return compactRevision < 0 ? null : compactRevision;
}
