/** Requests between members that are not Raft messages have the same format as client requests. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  type MemberReply,
  MemberReplySchema,
  type MemberRequest,
  MemberRequestSchema,
} from '../../common/gen/member_pb.js';
import { protocolVersion } from '../../common/protocol/limits.ts';
import type { MemberId } from '../../raft/types.ts';
import { slotOf } from '../ids.ts';
import type { Peers } from './peers.ts';

/**
 * Returns null if no response arrived in time. May be called only while `peers.mayRelay` is true.
 */
export async function callMember(
  peers: Peers,
  member: MemberId,
  op: MemberRequest['op'],
  timeoutMs: number,
): Promise<MemberReply['outcome'] | null> {
  const request = create(MemberRequestSchema, { protocol: protocolVersion, op, timeoutMs });
  const body = toBinary(MemberRequestSchema, request);
  try {
    const response = await peers.relay(slotOf(member), body, timeoutMs);
    return fromBinary(MemberReplySchema, response).outcome;
  } catch {
    return null;
  }
}
