/**
 * POST /v1/revert: restores the keys of a range to an earlier state. A request that specifies no
 * keys is rejected, and `"prefix": ""` selects every key.
 *
 * The router does not retry it, but a client may, because keys that are already reverted need no
 * change. With `unchanged_since`, a retry cannot undo what others have written in between.
 */
import * as v from 'valibot';
import { type Reverted, RevertedSchema } from '../../../api/gen/history_pb.js';
import { prepareRead, prepareWrite } from '../../../group/prepare.ts';
import { type Call, json, safeNumber, sendRequest } from '../../routing/call.ts';
import { requirePointInTime } from '../../routing/point-in-time.ts';
import { Refusal } from '../../routing/problems.ts';
import { keyText } from '../keys/item.ts';
import { keysOf } from '../keys/txn.ts';
import { encoding, key, range, revision } from '../keys/txn-schema.ts';
import { unfinishedMoves } from '../transfer/kv-moves.ts';
import { sourceRevisionOf } from './at.ts';

export const revertBody = v.strictObject({
  at: v.union([v.string(), revision]),
  key: v.optional(key),
  ...range,
  encoding,
  dry_run: v.optional(v.boolean(), false),
  unchanged_since: v.optional(revision),
  force: v.optional(v.boolean(), false),
});

export async function revert(
  call: Call,
  body: v.InferOutput<typeof revertBody>,
): Promise<Response> {
  const at = requirePointInTime(body.at);
  const keys = keysOf(body);
  const target = await sourceRevisionOf(call, at);
  const interval = { rangeEnd: new Uint8Array(), ...keys };
  const [move] = body.force ? [] : await unfinishedMoves(call, interval, target, 'revert');
  if (move)
    throw new Refusal(
      'move-unfinished',
      `${move.detail}. A revert could lose those keys; to accept that, set force (\`quorate revert --force\`)`,
    );
  const value = {
    ...keys,
    revision: BigInt(target ?? 0),
    unchangedSince: BigInt(body.unchanged_since ?? 0),
  };
  const prepared = body.dry_run
    ? prepareRead({ case: 'lookAtRevert', value })
    : prepareWrite({ case: 'revert', value });
  const data = await sendRequest(call, prepared, RevertedSchema);
  const { message, headers } = data;
  const preview = body.dry_run ? { dry_run: true, keys: keysIn(message) } : {};
  return json(
    {
      restored: safeNumber(message.restored),
      deleted: safeNumber(message.deleted),
      leased: safeNumber(message.leased),
      reverted_to: target,
      revision: data.revision,
      ...preview,
    },
    headers,
  );
}

function keysIn({ first }: Reverted) {
  return first.map(({ key, isDeleted }) => ({
    type: isDeleted ? 'delete' : 'put',
    ...keyText(key),
  }));
}
