/**
 * Removes a lock's waiter from the queue when its socket closes (src/router/locks/README.md). The router
 * cannot do that, because a Worker's request that is canceled runs no more code.
 */
import { create, fromBinary } from '@bufbuild/protobuf';
import type { MemberReply, MemberRequest } from '../../common/gen/member_pb.js';
import { RangeRequestSchema, RangeResponseSchema } from '../../common/gen/rpc_pb.js';
import type { Platform, WatchSocket } from '../platform.ts';
import { attachmentOf } from './attachments.ts';

/** After the last attempt, the waiter's key remains until its lease expires. */
const retryDelaysMs = [100, 300, 900, 0];

/** Reads the socket's attachment, because the member may have hibernated since the watch began. */
export async function removeWaiter(
  platform: Platform,
  socket: WatchSocket,
  serve: (request: MemberRequest) => Promise<MemberReply>,
): Promise<void> {
  const watch = attachmentOf(socket)?.watches[0]?.watch;
  if (!watch?.waiter?.leave) return;
  const { key, rangeEnd } = watch;
  const { leave, token } = watch.waiter;
  // Most waiters disconnect because they now hold the lock. This read only saves their log entry.
  const older = { key, rangeEnd, maxCreateRevision: token - 1n, limit: 1n, keysOnly: true };
  const op = { case: 'range', value: create(RangeRequestSchema, older) } as const;
  const { outcome } = await serve({ ...leave, op, serializable: true, minRevision: token });
  if (outcome.case === 'response' && !fromBinary(RangeResponseSchema, outcome.value).kvs[0]) return;
  for (const delayMs of retryDelaysMs) {
    // A follower relays a request with a suspicion. The token makes a repetition harmless.
    if ((await serve({ ...leave, suspectTerm: 0n })).outcome.case === 'response') return;
    await platform.yieldTurn(delayMs);
  }
}
