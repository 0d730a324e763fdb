/**
 * A member's trace spans: one for each traced client request and, on a follower, one for each
 * traced command from the leader.
 */
import type { MemberReply, MemberRequest } from '../../common/gen/member_pb.js';
import type { Platform } from '../platform.ts';

export async function traceRequest(
  platform: Platform,
  request: MemberRequest,
  serve: () => Promise<MemberReply>,
): Promise<MemberReply> {
  const { traceparent, op } = request;
  const span = traceparent === '' ? null : platform.beginSpan(`serve ${op.case}`, traceparent);
  if (!span) return serve();
  // The spans of relayed requests and of followers are children of this span.
  request.traceparent = span.traceparent;
  const reply = await serve();
  const { servedBy, outcome } = reply;
  span.end({
    'quorate.place': platform.slot,
    'quorate.role': servedBy?.role,
    'quorate.answer': outcome.case === 'failure' ? outcome.value.error : outcome.case,
    'quorate.queue_ms': servedBy?.queueMs,
    'quorate.quorum_ms': servedBy?.quorumMs,
    'quorate.apply_ms': servedBy?.applyMs,
  });
  return reply;
}

/** `parents` are the leader's spans for the commands. */
export function traceAppend<T>(platform: Platform, parents: readonly string[], append: () => T): T {
  const spans = parents.map((parent) => platform.beginSpan('append', parent));
  const result = append();
  for (const span of spans)
    span?.end({ 'quorate.place': platform.slot, 'quorate.role': 'follower' });
  return result;
}
