/**
 * Membership and leadership changes: PUT /v1/members, POST /v1/leader and POST /v1/recover.
 *
 * A member's ID is its slot. Slots 1 to 5 can found a group, and any slot up to 9999 can be added
 * to one.
 */
import { create } from '@bufbuild/protobuf';
import * as v from 'valibot';
import { slotMax } from '../../../common/etcd/peer-urls.ts';
import { ChangeMembershipSchema } from '../../../common/gen/member_pb.js';
import { RangeResponseSchema } from '../../../common/gen/rpc_pb.js';
import { isEtcdErrorName } from '../../../common/protocol/errors.ts';
import { memberPaths, type RecoverRequest } from '../../../common/protocol/member.ts';
import { finishRecovery, prepareRecovery } from '../../../control/tenants/recovery.ts';
import { confirmedError } from '../../../control/tenants/refusal.ts';
import { dismissSurvivors, groupLeftFor } from '../../../control/tenants/survivors.ts';
import { withTimeout } from '../../../group/deadline.ts';
import { platformFault } from '../../../group/platform-errors.ts';
import { memberStub } from '../../../group/post.ts';
import { type Call, json, sendRequest } from '../../routing/call.ts';
import { problem, storeRefusal } from '../../routing/problems.ts';
import { requestObject } from '../../routing/request-object.ts';

/** Long enough for a new learner to receive the whole log. */
export const memberTimeoutMs = 30_000;

const slot = v.pipe(v.number(), v.integer(), v.minValue(1), v.maxValue(slotMax));
const slots = v.pipe(v.array(slot), v.maxLength(16));
export const membersBody = requestObject({
  voters: v.pipe(slots, v.minLength(1, 'must list at least one member')),
  learners: v.optional(slots, []),
});
export const leaderBody = requestObject({ to: slot });
export const recoverBody = requestObject({
  place: slot,
  group: v.pipe(
    v.string(),
    v.regex(/^[0-9a-f]{16}$/, 'must be a group ID of 16 hexadecimal digits'),
  ),
  successor: v.optional(slot),
});

/** Takes the complete desired membership, and responds when it is committed. */
export async function putMembers(
  call: Call,
  { voters, learners }: v.InferOutput<typeof membersBody>,
): Promise<Response> {
  const value = create(ChangeMembershipSchema, { voters, learners, stepwise: true });
  const prepared = { kind: 'write', op: { case: 'changeMembership', value } } as const;
  const data = await sendRequest(call, prepared, RangeResponseSchema);
  return json({ voters, learners }, data.headers);
}

/** Transfers leadership to a slot, and responds when that member is the leader. */
export async function moveLeader(
  call: Call,
  { to }: v.InferOutput<typeof leaderBody>,
): Promise<Response> {
  const prepared = { kind: 'write', op: { case: 'transferLeader', value: to } } as const;
  const data = await sendRequest(call, prepared, RangeResponseSchema);
  return json({ leader: to }, data.headers);
}

/**
 * Creates a new group from one survivor after a quorum was lost permanently. The request names the
 * old group, so a duplicate request, or one for another group, does nothing. The other survivors
 * leave the old group, or are listed in the response. With `successor`, the member
 * instead leaves the old group for the group that the slot `successor` belongs to.
 */
export async function recoverGroup(
  call: Call,
  { place: slot, group, successor: requestedSuccessor }: v.InferOutput<typeof recoverBody>,
): Promise<Response> {
  const successor = requestedSuccessor ?? null;
  const { env, tenant, credentials } = call;
  const recovery = successor === null ? await prepareRecovery(env, tenant) : undefined;
  if (recovery === null) {
    const detail = `cannot recover the tenant with the ID ${tenant}, because it was deleted or replaced`;
    throw storeRefusal(await confirmedError(call, 'TenantDeleted'), false, detail);
  }
  try {
    return await withTimeout(memberTimeoutMs, async () => {
      const request: RecoverRequest = { group, successor, ...credentials };
      const init = { method: 'POST', body: JSON.stringify(request) };
      const path = successor === null ? memberPaths.recover : memberPaths.yield;
      const reply = await memberStub(env, tenant, slot).fetch(path, init);
      if (reply.status === 403) {
        const error = await reply.text();
        return storeRefusal(
          isEtcdErrorName(error) ? await confirmedError(call, error) : 'PermissionDenied',
          false,
          '',
        ).toResponse();
      }
      const newGroup =
        reply.status === 200 ? await reply.text() : await groupLeftFor(env, tenant, slot, request);
      if (newGroup === null) {
        const otherCause = successor
          ? `or member ${successor} does not belong to a recovered group`
          : 'or that group or its successor still has a quorum';
        const detail = `cannot recover: either member ${slot} does not belong to group ${group}, ${otherCause}`;
        return problem('precondition-failed', detail);
      }
      const [warning, remaining] = await Promise.all([
        recovery && finishRecovery(env, recovery),
        recovery && dismissSurvivors(env, recovery.status, { ...request, successor: slot }),
      ]);
      return json(
        { place: slot, group: newGroup, remaining, warning },
        { 'cache-control': 'no-store' },
      );
    });
  } catch (error) {
    return problem('no-leader', platformFault(error).reason, { outcome: 'unknown' });
  }
}
