/**
 * Sends one request to the tenant's group and returns its result within its deadline.
 *
 * `sendToLeader` sends nearly every request straight to the last known leader. If no leader is
 * known, or the reply is not the expected one, the search takes over (search.ts). It continues the
 * request in flight, so it never sends a write again (consensus-rules.md 1).
 */

import type { Server } from '../common/gen/member_pb.js';
import { memberPaths } from '../common/protocol/member.ts';
import { mayBeOutdated } from '../common/protocol/outdated-refusals.ts';
import { rateBucketOf } from '../common/protocol/rate-buckets.ts';
import { steadyMs } from '../common/runtime/clock.ts';
import { awaitReply, callMember, send } from './call.ts';
import { counters } from './counters.ts';
import { isExpired, remainingMs } from './deadline.ts';
import { type Group, groupOf, type LeaderHint, recordServed } from './group.ts';
import { pingAfterMs } from './hedge-timer.ts';
import { learnFromReply } from './layout.ts';
import { sendToNearby, viaOf } from './nearby-reads.ts';
import type { Via } from './nearest.ts';
import { noSuchTenantDetail } from './post.ts';
import { isRateLimited, recordRateLimit, rejectAfterDelay } from './rate.ts';
import { RequestTimer } from './request-timer.ts';
import { type GroupRequest, type GroupResult, type InFlight, refused } from './result.ts';
import { LeaderSearch } from './search.ts';

export async function sendToLeader(request: GroupRequest): Promise<GroupResult> {
  const { env, tenant, op, deadline } = request;
  const timer = request.timer ?? request.client?.timer ?? new RequestTimer();
  const group = groupOf(tenant);
  const { hint } = group;
  const startedMs = steadyMs();
  if (
    hint === null ||
    isExpired(deadline, startedMs) ||
    !canSendDirectly(request, group, hint) ||
    env.routing.disk?.blocks(request)
  ) {
    timer.stop();
    return sendToGroup(request);
  }
  counters.attempts += 1;
  const { slot } = hint;
  const span = env.trace?.startCall(slot, op.case, startedMs);
  const timeoutMs = deadline.atMs - startedMs;
  const sent = send(request, slot, timeoutMs);
  const first = await timer.wait(Math.min(pingAfterMs, timeoutMs), sent.reply);
  timer.stop();
  if (first?.kind === 'response') {
    const nowMs = steadyMs();
    recordServed(group, slot, nowMs);
    const { response, servedBy } = first;
    span?.finish(first);
    if (confirmsHint(servedBy, group, hint)) {
      group.hasAdmitted ||= !isAboutMembers(request);
      learnFromReply(group, servedBy);
      return { ok: true, response, servedBy, membersMs: nowMs - startedMs };
    }
  }
  const cancellation = { cancel: () => {} };
  const reply = first
    ? Promise.resolve(first)
    : awaitReply(sent, remainingMs(deadline), cancellation);
  if (span) void reply.then((received) => span.finish(received));
  return sendToGroup(request, { hint, startedMs, reply }).finally(cancellation.cancel);
}

const foundedTimeoutMs = 2_000;

/**
 * Tries an unbatched read at slot 1, without founding the group. A refusal does not show whether the group exists.
 */
export async function readIfFounded(request: GroupRequest): Promise<GroupResult> {
  const startedMs = steadyMs();
  const timeoutMs = Math.min(foundedTimeoutMs, remainingMs(request.deadline) / 2);
  const reply = await callMember({ ...request, slot: 1, timeoutMs, path: memberPaths.ifFounded });
  if (reply.kind !== 'response') return refused('NoLeader', false, '');
  // The search records the leader.
  const hint = { slot: 1, term: 0n, slots: [], suspect: false };
  return sendToGroup(request, { hint, startedMs, reply: Promise.resolve(reply) });
}

/** Whether the request is about the members, not the data. Even a deleted or replaced group serves such a request. */
const isAboutMembers = ({ op }: GroupRequest) => op.case === 'ping' || op.case === 'maintenance';

function canSendDirectly(request: GroupRequest, group: Group, hint: LeaderHint) {
  const { env, kind, op } = request;
  // Only the search knows the other members.
  if (kind === 'serializable' || viaOf(request, group) !== 'leader') return false;
  // The search also records the spans of a sampled request.
  if (env.trace?.isSampled || hint.suspect) return false;
  const counted = rateBucketOf(op);
  return counted === null || !isRateLimited(group, counted);
}

/** Whether the reply confirms the leader hint. */
function confirmsHint(servedBy: Server | undefined, group: Group, hint: LeaderHint): boolean {
  const isLeader = servedBy?.role === 'leader' && servedBy.place === hint.slot;
  return isLeader && group.hint === hint && servedBy.term === hint.term;
}

/** Sends a request that the direct path cannot serve. `inFlight` is given if the request has already been sent to the leader. */
export async function sendToGroup(
  request: GroupRequest,
  inFlight?: InFlight,
): Promise<GroupResult> {
  const { disk } = request.env.routing;
  const group = groupOf(request.tenant);
  const counted = request.isFollowUp ? null : rateBucketOf(request.op);
  if (!inFlight && counted !== null && isRateLimited(group, counted))
    return rejectAfterDelay(request.deadline);
  if (!inFlight && disk?.blocks(request)) return refused('DiskFull', false, '');
  const via = inFlight ? 'leader' : viaOf(request, group);
  const result = await (via === 'leader'
    ? searchForLeader(request, group, inFlight)
    : sendVia(request, group, via));
  learnFromReply(group, result.servedBy);
  group.hasAdmitted ||= (result.ok || result.outcomeUnknown) && !isAboutMembers(request);
  if (result.ok) return result;
  // A refusal that may rest on outdated state is checked with a linearizable read. That goes to the same member,
  // where concurrent reads share one request to the leader.
  if (request.kind === 'serializable' && mayBeOutdated(result.error) && !isAboutMembers(request))
    return sendToGroup({ ...request, kind: 'read', via, isFollowUp: true });
  // An ID that was never used may still become an implicit tenant's.
  if (result.error === 'TenantDeleted' && result.detail !== noSuchTenantDetail)
    group.isDeleted = true;
  if (counted !== null) recordRateLimit(group, result, counted);
  return disk?.explainFailure(request, result) ?? result;
}

async function sendVia(
  request: GroupRequest,
  group: Group,
  via: Exclude<Via, 'leader'> | number,
): Promise<GroupResult> {
  const startedMs = steadyMs();
  const near = await sendToNearby(request, group, via);
  if (near !== 'use-leader') return near;
  if (typeof via === 'number')
    return refused('Stopped', false, `member ${via} cannot serve the request`);
  const result = await searchForLeader(request, group);
  return result.ok ? { ...result, membersMs: steadyMs() - startedMs } : result;
}

async function searchForLeader(
  request: GroupRequest,
  group: Group,
  inFlight?: InFlight,
): Promise<GroupResult> {
  // Unless other nodes have to be probed, the request is sent synchronously. The simulator relies
  // on that.
  const isUnreachable =
    !inFlight && request.env.routing.nodes?.cannotReachLeader(request, group.hint?.suspect);
  if (isUnreachable && (await isUnreachable))
    return refused('NoLeader', false, 'all other nodes are unreachable; nothing was proposed');
  return new LeaderSearch(request, group, inFlight).run();
}
