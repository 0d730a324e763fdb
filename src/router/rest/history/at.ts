/** Historical reads: `revision=`, or `at=` with a revision or a time. */
import { RevisionThenSchema } from '../../../common/gen/history_pb.js';
import type { PointInTime } from '../../../common/util/parse-time.ts';
import { prepareRead } from '../../../group/prepare.ts';
import { type Call, safeNumber, sendRequest } from '../../routing/call.ts';
import { type QueryOf, revision } from '../../routing/params.ts';
import { pointInTimeParam, refuseFuture } from '../../routing/point-in-time.ts';
import { Refusal } from '../../routing/problems.ts';
import type { ReadOptions } from '../../routing/read-options.ts';

export const pastQuery = { at: pointInTimeParam, revision };

/** Returns the revision to read, or null for the current one. */
export async function revisionOf(
  call: Call,
  { at, revision }: QueryOf<typeof pastQuery>,
  options?: ReadOptions,
): Promise<number | null> {
  if (at === null) return revision;
  if (revision !== null)
    throw new Refusal('bad-request', 'specify either at or revision, not both');
  if ('revision' in at) return at.revision;
  refuseFuture(at.timeMs);
  const value = { timeMs: BigInt(at.timeMs) };
  const prepared = prepareRead({ case: 'revisionAt', value }, options?.serializable);
  const data = await sendRequest(call, prepared, RevisionThenSchema, { options });
  return safeNumber(data.message.revision);
}

/**
 * Returns the revision to copy or revert to, or null for the current one. A time before the first
 * change is rejected, because a mistyped year would otherwise produce an empty tenant. Revision 1
 * selects the empty tenant explicitly.
 */
export async function sourceRevisionOf(call: Call, at: PointInTime | null): Promise<number | null> {
  const revision = await revisionOf(call, { at, revision: null });
  if (revision === 1 && at !== null && 'timeMs' in at) {
    const time = new Date(at.timeMs).toISOString();
    throw new Refusal(
      'bad-request',
      `the tenant had no keys at ${time}; to select that empty state, use revision 1`,
    );
  }
  return revision;
}

/**
 * Sets the KV-Read-Revision header. If `revision` is null, the read was at the current revision,
 * which KV-Revision reports.
 */
export function withReadRevision(response: Response, revision: number | null): Response {
  if (revision !== null) response.headers.set('kv-read-revision', String(revision));
  return response;
}
