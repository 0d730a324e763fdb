/**
 * Keeps a delayed request from taking a lock or claim that its client has given up
 * (src/router/locks/README.md#late-requests). The stored response of an empty transaction marks the ID as retired.
 */

import { create, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { sha256 } from '@noble/hashes/sha2.js';
import { CommandSchema } from '../../../common/gen/command_pb.js';
import { type LockRetirement, LockRetirementSchema } from '../../../common/gen/member_pb.js';
import { dateMs } from '../../../common/runtime/clock.ts';
import { prepareWrite } from '../../../group/prepare.ts';
import { sendPrepared } from '../../../group/send-prepared.ts';
import { preferenceOf } from '../../http/accept.ts';
import type { Call } from '../../routing/call.ts';
import { isRefusal, problemOf, problems, storeRefusal } from '../../routing/problems.ts';

/** `op` gives up the lock or claim. No client's idempotency key has the same hash, because those begin with a word. */
export function retirementOf(
  op: NonNullable<MessageInitShape<typeof CommandSchema>['op']>,
): LockRetirement {
  const undo = toBinary(CommandSchema, create(CommandSchema, { op }));
  return create(LockRetirementSchema, { keyHash: sha256(undo).subarray(0, 16), undo });
}

export const leaseRetirement = (ID: bigint) => retirementOf({ case: 'leaseRevoke', value: { ID } });

/**
 * With `Prefer: retire`, retires the ID once `releasing` has finished. The mark itself needs no permission, so
 * `releasing` must need those of the undo command.
 */
export async function retireAfter(
  call: Call,
  releasing: Promise<Response>,
  retirement: () => LockRetirement,
): Promise<Response> {
  if (preferenceOf(call.request, 'retire', /^$/) === undefined) return releasing;
  await releasing.catch((error) => {
    if (!isRefusal(error, 'lease-not-found')) throw error;
  });
  const { keyHash, undo } = retirement();
  const mark = { keyHash, requestHash: keyHash, timeMs: dateMs() };
  const steps = [
    prepareWrite({ case: 'txn', value: {} }, undefined, mark),
    // The delayed request may have arrived just before the mark.
    { kind: 'write', op: { case: 'command', value: undo } } as const,
  ];
  for (const step of steps) {
    const result = await sendPrepared({ ...call, isFollowUp: true, isVital: true }, step);
    // A retry helps after an outage, but not if the tenant has no room for the mark.
    if (result.ok || result.error === 'NoSpace') continue;
    if (problems[problemOf(result.error)].status > 500)
      throw storeRefusal('Timeout', true, 'the ID may not have been retired; repeat the request');
  }
  return releasing;
}
