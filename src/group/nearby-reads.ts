/**
 * Sends a read to the nearest member, a follower or one particular member. If that member is down,
 * behind or removed, the caller falls back to the leader. Such a read never replaces a known
 * leader.
 */

import { smallResponseBytes } from '../common/protocol/encoding/response-size.ts';
import type { TenantId } from '../common/protocol/member.ts';
import { steadyMs } from '../common/runtime/clock.ts';
import { callMember } from './call.ts';
import { counters } from './counters.ts';
import { remainingMs } from './deadline.ts';
import type { GroupEnv } from './env.ts';
import { type Group, groupOf, unresponsiveAfterMs } from './group.ts';
import { layoutOf, learnFromReply, nearMember } from './layout.ts';
import { hasFreshnessBound, type MemberResult } from './member-call.ts';
import { avoidMember, nearestMember, type Via } from './nearest.ts';
import { tooManyCalls } from './platform-errors.ts';
import type { MemberOp } from './prepare.ts';
import { raceIfDue } from './race.ts';
import { type GroupRequest, type GroupResult, memberLocalErrors, refusedBy } from './result.ts';

/** Only these operations go to the nearest member by default. */
const keyReads = new Set<MemberOp['case']>(['range', 'readTxn', 'countKeys', 'searchKeys']);

/** One read with a short deadline must not make all others avoid a healthy member. */
const waitedMsMax = 300;

/** A round trip within a region is shorter than this, and one across an ocean is longer. */
const nearbyMsMax = 70;

/** Returns the client's choice of member, or the tenant's default. */
export function viaOf({ via, kind, op }: GroupRequest, { layout }: Group): Via | number {
  if (via !== undefined || layout === null) return via ?? 'leader';
  const isNear = layout.hasLocalReads || (layout.hasReplicas && kind === 'serializable');
  return isNear && keyReads.has(op.case) ? 'nearest' : 'leader';
}

/** Whether the read may wait at its member, and so delay others that share its call. */
export function mayWait(
  env: GroupEnv,
  tenant: TenantId,
  read: Pick<GroupRequest, 'freshness' | 'via'>,
): boolean {
  if (!hasFreshnessBound(read)) return false;
  const { freshness, via } = read;
  const { layout } = groupOf(tenant);
  if (!layout?.hasReplicas || via === 'follower' || freshness?.maxStalenessMs !== null) return true;
  const slot = nearestMember(env, tenant)?.slot;
  return slot === undefined || nearMember(layout, slot).revision < (freshness.minRevision ?? 0);
}

export async function sendToNearby(
  request: GroupRequest,
  group: Group,
  via: Exclude<Via, 'leader'> | number,
): Promise<GroupResult | 'use-leader'> {
  const { env, tenant, deadline, replyBytesBound = Number.POSITIVE_INFINITY } = request;
  if (typeof via === 'number') return sendToMember(request, group, via, remainingMs(deadline));
  const { hasReplicas, hasLocalReads } = layoutOf(group);
  const race = (hasReplicas || hasLocalReads) && raceIfDue(env, tenant, deadline);
  if (race) await race;
  const choice = nearestMember(env, tenant, via);
  if (choice === null) return 'use-leader';
  // The member may hang, so no other read goes there until it replies.
  if (choice.isTrial) avoidMember(tenant, choice.slot);
  // At least half of the time is kept for the leader. A client that has not chosen the member waits less.
  const isQuick = request.via === undefined && replyBytesBound < smallResponseBytes;
  const halfMs = remainingMs(deadline) / 2;
  return sendToMember(
    request,
    group,
    choice.slot,
    isQuick ? Math.min(halfMs, unresponsiveAfterMs) : halfMs,
  );
}

export async function sendToMember(
  request: GroupRequest,
  group: Group,
  slot: number,
  timeoutMs: number,
): Promise<GroupResult | 'use-leader'> {
  const { kind, op, via, freshness } = request;
  const startedMs = steadyMs();
  const layout = layoutOf(group);
  const member = nearMember(layout, slot);
  const { measured: earlier, revision } = member;
  counters.attempts += 1;
  layout.reads += 1;
  const reply = await callMember({
    ...request,
    slot,
    timeoutMs,
    // A client that names a member gets that member's state, even if it is still joining.
    readHere: kind === 'read' || typeof via !== 'number',
    mayUseReadLease: kind === 'read' && layout.hasLocalReads,
  });
  const membersMs = steadyMs() - startedMs;
  if (!isFinalReply(reply)) {
    recordFailure(request, group, slot, reply, membersMs);
    return 'use-leader';
  }
  const { servedBy } = reply;
  learnFromReply(group, servedBy);
  member.avoidedUntilMs = null;
  member.waitedMs = 0;
  // How long a member needs to read its history does not show how near it is.
  if (op.case !== 'maintenance') {
    const ms = Math.max(0, membersMs - (servedBy?.quorumMs ?? 0));
    const isSmall = (request.replyBytesBound ?? smallResponseBytes) < smallResponseBytes;
    const mayHaveWaited = (freshness?.minRevision ?? 0) > revision;
    if (ms <= nearbyMsMax) member.slowReads = 0;
    // Concurrent reads count once, because a single pause delays them all.
    else if (isSmall && !mayHaveWaited && member.measured === earlier) member.slowReads += 1;
    member.measured = { ms, atRead: layout.reads };
  }
  if (reply.kind === 'response') {
    member.revision = Math.max(member.revision, freshness?.minRevision ?? 0);
    return { ok: true, response: reply.response, servedBy, membersMs };
  }
  const mayLag = via === undefined && kind === 'serializable' && servedBy?.role !== 'leader';
  // The member may have missed an undeletion. `sendToGroup` confirms the other refusals.
  if (mayLag && reply.failure.error === 'TenantDeleted') return 'use-leader';
  return refusedBy(servedBy, reply.failure, false);
}

type FinalReply = Extract<MemberResult, { kind: 'response' | 'failure' }>;

/** False if the member could not serve the read for reasons of its own. */
function isFinalReply(reply: MemberResult): reply is FinalReply {
  if (reply.kind !== 'failure') return reply.kind === 'response';
  const { error } = reply.failure;
  return !memberLocalErrors.has(error) && error !== 'TooStale' && error !== 'DiskFull';
}

function recordFailure(
  { tenant, kind, freshness }: GroupRequest,
  group: Group,
  slot: number,
  reply: MemberResult,
  waitedMs: number,
): void {
  if (reply.kind === 'fault' && tooManyCalls.test(reply.fault.reason)) return;
  const layout = layoutOf(group);
  const member = nearMember(layout, slot);
  if (reply.kind === 'redirect' && reply.redirect.places.length > 0)
    layout.slots = reply.redirect.places;
  const error = reply.kind === 'failure' ? reply.failure.error : null;
  // Only the leader serves a key that is about to expire.
  if (error === 'TooStale' && kind === 'read') return;
  // A healthy member cannot meet a bound that is shorter than its round trip to the leader.
  if (
    error === 'TooStale' &&
    (freshness?.maxStalenessMs ?? unresponsiveAfterMs) < unresponsiveAfterMs
  )
    return;
  const isLate =
    reply.kind === 'timeout' ||
    error === 'Timeout' ||
    (error === 'TooStale' && hasFreshnessBound({ freshness }));
  member.waitedMs += isLate ? waitedMs : waitedMsMax;
  if (member.waitedMs >= waitedMsMax) avoidMember(tenant, slot);
}
