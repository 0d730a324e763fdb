/** A member's status and metrics, as for `GET /v1/status` (src/common/protocol/member.ts). */

import { AlarmType } from '../../common/gen/maintenance_pb.js';
import { Migration_Phase as Phase } from '../../common/gen/migration_pb.js';
import { Tombstone_Kind } from '../../common/gen/peer_pb.js';
import { assignedRegion } from '../../common/placement/location-hints.ts';
import type {
  LagQuery,
  MemberLag,
  MemberMetrics,
  MemberStatus,
  TenantId,
} from '../../common/protocol/member.ts';
import type { CallsStatus } from '../../common/protocol/scheduled.ts';
import { StateMachine } from '../../kv/state-machine.ts';
import { allMembers } from '../../raft/configuration.ts';
import type { Counters } from '../counters.ts';
import { slotOf } from '../ids.ts';
import type { LocalMember } from '../local-member.ts';
import type { Peers } from '../peers/peers.ts';
import type { CodeVersion, Platform } from '../platform.ts';
import type { Identity } from '../storage/identity.ts';
import { loadOldRegion } from '../storage/legacy.ts';
import { loadCreationHint } from '../storage/region.ts';
import { quotaBytesOf } from '../upkeep/quota.ts';
import type { WatchHub } from '../watch/hub.ts';

/** A member, with the fields that only its status needs. */
interface ObservedMember extends LocalMember {
  readonly boot: number;
  readonly isIdle: boolean;
  readonly pendingProposals: number;
  readonly peers: Peers;
  readonly scheduled: { readonly status: CallsStatus };
  readonly watches: WatchHub;
}

export function memberStatus(
  platform: Platform,
  code: CodeVersion,
  counters: Counters,
  identity: Identity | null,
  member: ObservedMember | null,
): MemberStatus {
  const base = {
    tenant: platform.tenant,
    place: platform.slot,
    born: member !== null,
    incarnation: identity?.incarnation ?? null,
    databaseBytes: platform.databaseBytes(),
    ...(platform.isDiskFull() && { isDiskFull: true as const }),
    counters: structuredClone(counters),
    region:
      loadCreationHint(platform.sql) ??
      (member && configuredRegion(member)) ??
      loadOldRegion(platform.sql),
    ...(platform.hasRegions && {
      hasRegions: true as const,
      tenantName: member?.machine.settings.current?.name ?? '',
    }),
  };
  if (member) return { ...base, ...groupStatus(member, code), ...localReadsOf(member, platform) };
  const isRemoved = identity?.tombstone?.kind === Tombstone_Kind.REMOVED;
  const isWiping = isRemoved && StateMachine.exists(platform.sql);
  const { kind, replacedBy } = identity?.tombstone ?? {};
  const deletion = deletionOf(kind === Tombstone_Kind.DELETED, replacedBy);
  return {
    ...base,
    ...uninitializedStatus,
    ...formerGroup(identity),
    ...(isWiping && { isWiping }),
    ...deletion,
  };
}

function deletionOf(isDeleted: boolean, replacedBy = '') {
  return (
    isDeleted && { isDeleted, ...(replacedBy !== '' && { replacedBy: replacedBy as TenantId }) }
  );
}

export function roleOf({ core, self }: LocalMember): Exclude<MemberStatus['role'], 'unborn'> {
  const isLearner = core.configuration.learners.includes(self) && core.role === 'follower';
  return isLearner ? 'learner' : core.role;
}

export const uninitializedStatus = {
  groupId: null,
  memberId: null,
  boot: 0,
  role: 'unborn',
  term: 0,
  leaderPlace: null,
  voters: [],
  learners: [],
  firstIndex: 0,
  lastIndex: 0,
  commitIndex: 0,
  appliedIndex: 0,
  revision: 0,
  compactRevision: 0,
  watches: { sockets: 0, watches: 0 },
  authEnabled: false,
  atRest: true,
  roundTrips: [],
} as const;

/** The members of the group that this slot was removed from. */
function formerGroup(identity: Identity | null) {
  const members = identity?.tombstone?.members;
  const slotsOf = (list: readonly { place: number }[] = []) => list.map(({ place: slot }) => slot);
  return { voters: slotsOf(members?.voters), learners: slotsOf(members?.learners) };
}

function groupStatus(member: ObservedMember, code: CodeVersion) {
  const { core, machine } = member;
  const { voters, outgoing, learners } = core.configuration;
  const leader = core.leaderHint;
  return {
    groupId: member.birth.groupId,
    ...(member.birth.givenUp.length > 0 && { givenUp: member.birth.givenUp }),
    ...(!member.machine.calls.isEmpty && { scheduled: member.scheduled.status }),
    memberId: String(member.roster.idOf(member.self)),
    boot: member.boot,
    role: roleOf(member),
    term: core.term,
    leaderPlace: leader === null ? null : slotOf(leader),
    voters: [...new Set([...voters, ...outgoing])].map(slotOf),
    ...(outgoing.length > 0 && { jointVoters: [voters.map(slotOf), outgoing.map(slotOf)] }),
    learners: learners.map(slotOf),
    firstIndex: core.firstIndex,
    lastIndex: core.lastIndex,
    commitIndex: core.commitIndex,
    appliedIndex: machine.appliedIndex,
    rules: { applied: machine.rulesVersion, supported: code.rules },
    revision: machine.revision,
    compactRevision: machine.compactRevision,
    watches: member.watches.sizes,
    authEnabled: machine.auth.enabled,
    atRest: member.isIdle,
    roundTrips: roundTripsOf(member),
    ...slownessOf(member),
    ...conversionOf(member),
    ...migrationOf(member),
    ...deletionOf(machine.settings.closed === 'TenantDeleted', machine.settings.replacedBy),
  } as const;
}

function localReadsOf(
  { core }: ObservedMember,
  platform: Platform,
): Pick<MemberStatus, 'localReads'> {
  if (core.configuration.readLeaseMs === undefined) return {};
  return {
    localReads: {
      isSettled: core.isConfigurationSettled,
      hasLease: core.leaseLeftMs(platform.now()) > 0,
      cleared: core.laggingHolders.map(slotOf),
    },
  };
}

function conversionOf({ machine, refusal }: ObservedMember): Pick<MemberStatus, 'conversion'> {
  const status = machine.conversionStatus;
  if (!status) return {};
  const error = refusal === 'DiskFull' ? 'NoSpace' : refusal;
  return { conversion: error ? { ...status, error } : status };
}

const phases = {
  [Phase.FOLLOWING]: 'following',
  [Phase.COPYING]: 'copying',
  [Phase.ABORTING]: 'aborting',
} as const;

function migrationOf({ machine }: ObservedMember): Pick<MemberStatus, 'migration'> {
  const { migration } = machine.settings;
  if (!migration) return {};
  const { source, clusterId, phase } = migration;
  return { migration: { source, clusterId: clusterId.toString(16), phase: phases[phase] } };
}

/** Returns the region that the registry has assigned to this slot, or null if there is none. */
function configuredRegion({ machine, self }: ObservedMember): string | null {
  return assignedRegion(machine.settings.current?.regions ?? [], slotOf(self));
}

function roundTripsOf({ core, peers }: ObservedMember) {
  const { voters, outgoing, learners } = core.configuration;
  const members = [...voters, ...outgoing, ...learners];
  return peers.traffic.flatMap(([id, { roundTrips, roundTripMs }]) => {
    const calls = roundTrips.reduce((sum, count) => sum + count, 0);
    if (calls === 0 || !members.includes(id)) return [];
    return [{ place: slotOf(id), ms: Math.round((10 * roundTripMs) / calls) / 10 }];
  });
}

function slownessOf({
  peers,
}: ObservedMember): Pick<MemberStatus, 'commitMs' | 'fastestCommitMs' | 'slowLinks'> {
  const { commitMs, fastestCommitMs } = peers.slowness;
  const slowLinks = peers.slowLinks.map(([id, ms]) => ({ place: slotOf(id), ms: Math.round(ms) }));
  return {
    ...(commitMs !== null && { commitMs: Math.round(commitMs) }),
    ...(fastestCommitMs !== null && { fastestCommitMs: Math.round(fastestCommitMs) }),
    ...(slowLinks.length > 0 && { slowLinks }),
  };
}

/** Reads a few rows for each member. */
export function memberLags(
  platform: Platform,
  { core }: LocalMember,
  query: LagQuery,
): MemberLag[] {
  const members = allMembers(core.configuration);
  return query.held.flatMap(([slot, held]) => {
    const id = members.find((member) => slotOf(member) === slot);
    if (id === undefined) return [];
    const { bytes, isBehind } = core.lagOf(id, held, query.upTo);
    return [
      { place: slot, bytes: Number.isFinite(bytes) ? bytes : platform.databaseBytes(), isBehind },
    ];
  });
}

/** Reads two rows at most. */
export function memberMetrics(platform: Platform, member: ObservedMember): MemberMetrics {
  const { core, machine } = member;
  return {
    // A suspected leader may no longer lead.
    hasLeader: core.leaderHint !== null && !core.isSuspecting,
    pendingProposals: member.pendingProposals,
    lastTerm: core.termAt(core.lastIndex),
    authRevision: machine.auth.revision,
    isReceivingSnapshot: machine.receiving !== null,
    hasPackedRows: machine.isPacked,
    stateBytes: member.stateBytes,
    quotaBytes: quotaBytesOf(member, platform),
    watchesBehind: member.watches.behind,
    peers: member.peers.traffic.map(([id, traffic]) => ({
      memberId: String(member.roster.idOf(id)),
      ...structuredClone(traffic),
    })),
    name: machine.settings.current?.name ?? '',
    isSuspended: machine.settings.refusal === 'TenantSuspended',
    hasOtherData: machine.hasOtherData,
    alarms: machine.alarms.raised.map(({ alarm }) => AlarmType[alarm]),
  };
}
