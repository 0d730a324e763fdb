/**
 * DELETE /v1/kv with a prefix or a range: deletes all of its keys in one revision. A request that
 * names no keys is refused, and so is an empty `prefix` or `start`.
 */
import { create } from '@bufbuild/protobuf';
import { checkDelete } from '../../../common/etcd/checks.ts';
import {
  DeleteRangeRequestSchema,
  DeleteRangeResponseSchema,
  RangeRequestSchema,
  RangeResponseSchema,
} from '../../../common/gen/rpc_pb.js';
import { prepareRange } from '../../../group/prepare.ts';
import { type Call, json, safeNumber, sendRequest } from '../../routing/call.ts';
import { bytes, flag, type QueryOf, timeout } from '../../routing/params.ts';
import { Refusal } from '../../routing/problems.ts';
import { sendWrite } from './fence.ts';
import { idempotencyMarkOf } from './idempotency.ts';
import { intervalOf, refuseEmptyBounds } from './interval.ts';

export const deleteRangeQuery = { dry_run: flag, end: bytes, prefix: bytes, start: bytes, timeout };

/** `dry_run` counts the keys and deletes nothing. */
export async function deleteRange(
  call: Call,
  query: QueryOf<typeof deleteRangeQuery>,
): Promise<Response> {
  if (!query.dry_run) refuseEmptyBounds(query);
  const interval = intervalOf(query);
  const { headers } = call.request;
  if (query.dry_run) {
    if (headers.has('idempotency-key')) {
      throw new Refusal('bad-request', 'Idempotency-Key cannot be used with dry_run');
    }
    if (headers.has('kv-fence')) {
      throw new Refusal('bad-request', 'KV-Fence cannot be used with dry_run');
    }
    const range = create(RangeRequestSchema, { ...interval, countOnly: true });
    const data = await sendRequest(call, prepareRange(range), RangeResponseSchema);
    const deleted = safeNumber(data.message.count);
    return json({ deleted, revision: data.revision, dry_run: true }, data.headers);
  }
  const value = create(DeleteRangeRequestSchema, interval);
  const once = await idempotencyMarkOf(call);
  const op = { case: 'deleteRange', value } as const;
  const data = await sendWrite(call, op, () => checkDelete(value), DeleteRangeResponseSchema, once);
  const deleted = safeNumber(data.message.deleted);
  return json({ deleted, revision: data.revision }, data.headers);
}
