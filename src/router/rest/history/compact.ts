/** POST /v1/compact: drops the history below a revision, which cannot be read from then on. */
import * as v from 'valibot';
import { CompactionResponseSchema } from '../../../common/gen/rpc_pb.js';
import { prepareWrite } from '../../../group/prepare.ts';
import { type Call, json, sendRequest } from '../../routing/call.ts';
import { requestObject } from '../../routing/request-object.ts';

export const compactBody = requestObject({
  revision: v.pipe(v.number(), v.safeInteger(), v.minValue(1)),
  physical: v.optional(v.boolean(), false),
});

/**
 * With `physical`, the response waits until the leader has deleted the rows, or until the deadline.
 */
export async function compact(
  call: Call,
  { revision, physical }: v.InferOutput<typeof compactBody>,
): Promise<Response> {
  const value = { revision: BigInt(revision), physical };
  const prepared = prepareWrite({ case: 'compact', value });
  const data = await sendRequest(call, prepared, CompactionResponseSchema);
  return json({ compact_revision: revision, revision: data.revision }, data.headers);
}
