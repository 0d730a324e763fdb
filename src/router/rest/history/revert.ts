/**
 * POST /v1/revert: restores the keys of a range to an earlier state. A request that specifies no
 * keys is rejected, and so is an empty `prefix` or `start`.
 *
 * A second copy of a revert would undo what others have written in between, so it takes an
 * Idempotency-Key. Only the response to a revert that took effect is stored.
 *
 * A revert could lose keys during a move from Workers KV. common/keys/kv-move.ts defines a move's
 * markers and its end key.
 */
import * as v from 'valibot';
import { type Revert, type Reverted, RevertedSchema } from '../../../common/gen/history_pb.js';
import { keyAfter } from '../../../common/util/bytes.ts';
import { type IdempotencyMark, prepareRead, prepareWrite } from '../../../group/prepare.ts';
import {
  type Call,
  type GroupResponse,
  json,
  safeNumber,
  sendRequest,
} from '../../routing/call.ts';
import { requirePointInTime } from '../../routing/point-in-time.ts';
import { isRefusal, Refusal } from '../../routing/problems.ts';
import { requestObject } from '../../routing/request-object.ts';
import { refuseEmptyBounds } from '../keys/interval.ts';
import { keyText } from '../keys/item.ts';
import { boundsIn, keysOf } from '../keys/txn.ts';
import { encoding, key, range, revision } from '../keys/txn-schema.ts';
import {
  prefixesChangedSince,
  readMoves,
  type UnfinishedMove,
  unfinishedMoves,
} from '../transfer/kv-moves.ts';
import { sourceRevisionOf } from './at.ts';
import { coversMove, harmsMove } from './revert-guard.ts';

export const revertBody = requestObject({
  at: v.union([v.string(), revision]),
  key: v.optional(key),
  ...range,
  encoding,
  dry_run: v.optional(v.boolean(), false),
  unchanged_since: v.optional(revision),
  force: v.optional(v.boolean(), false),
});

type Body = v.InferOutput<typeof revertBody>;

interface Fields extends Pick<Revert, 'key' | 'revision' | 'unchangedSince'> {
  readonly rangeEnd?: Uint8Array;
  readonly once: IdempotencyMark | null;
}

const attemptsMax = 5;
const override = 'to accept that, set force (`quorate revert --force`)';

/** The refusals that the router's checks and its preview can give without looking the key up. */
const checks = [
  'compacted',
  'time-unknown',
  'move-unfinished',
  'precondition-failed',
  'txn-too-large',
  'tenant-suspended',
] as const;
/** No tenant reaches this revision, so a revert to it can only return a stored response. */
const unreachable = BigInt(Number.MAX_SAFE_INTEGER);
/** The refusals of that revert which show that there is none. The second is that of the key itself, in `send`. */
const nothingStored = ['future-revision', 'bad-request'] as const;

export async function revert(
  call: Call,
  body: Body,
  once: IdempotencyMark | null,
): Promise<Response> {
  const at = requirePointInTime(body.at);
  if (!body.dry_run) refuseEmptyBounds(boundsIn(body));
  const fields = { ...keysOf(body), unchangedSince: BigInt(body.unchanged_since ?? 0), once };
  try {
    const target = await sourceRevisionOf(call, at);
    const value = { ...fields, revision: BigInt(target ?? 0) };
    const { data, warning } = await sendChecked(call, value, body);
    return responseOf(data, body, target, warning);
  } catch (error) {
    if (!once || body.dry_run || !checks.some((code) => isRefusal(error, code))) throw error;
    // An earlier copy may have passed the check that has refused this one.
    const value = { ...fields, revision: unreachable };
    const stored = await send({ ...call, isFollowUp: true }, value, false).catch((failure) => {
      throw nothingStored.some((code) => isRefusal(failure, code)) ? error : failure;
    });
    return responseOf(stored, body, null, undefined);
  }
}

function responseOf(
  data: GroupResponse<Reverted>,
  body: Body,
  target: number | null,
  warning: string | undefined,
): Response {
  const { message, headers } = data;
  const preview = body.dry_run ? { dry_run: true, keys: keysIn(message) } : {};
  return json(
    {
      restored: safeNumber(message.restored),
      deleted: safeNumber(message.deleted),
      leased: safeNumber(message.leased),
      reverted_to: safeNumber(message.revertedTo) || target,
      revision: data.revision,
      warning,
      ...preview,
    },
    headers,
  );
}

async function send(call: Call, { once, ...value }: Fields, isDryRun: boolean) {
  const prepared = isDryRun
    ? prepareRead({ case: 'lookAtRevert', value })
    : prepareWrite({ case: 'revert', value }, undefined, once);
  try {
    return await sendRequest(call, prepared, RevertedSchema);
  } catch (error) {
    if (!once || !(error instanceof Refusal) || error.storeError !== 'NotCapable') throw error;
    // The client recognizes this refusal by the header's name, as it does that of a server of 0.13.0.
    throw new Refusal(
      'bad-request',
      "this tenant's first revert with the idempotency-key header needs every member to be reachable and to run a version after 0.13.0; try again then, or send the revert without the header, and with unchanged_since",
    );
  }
}

/** Sends a revert, unless it would harm a move from Workers KV. A dry run only warns of that. */
async function sendChecked(counted: Call, value: Fields, { dry_run, force }: Body) {
  if (force) return { data: await send(counted, value, dry_run), warning: undefined };
  const call = { ...counted, isFollowUp: true };
  const range = { key: value.key, rangeEnd: value.rangeEnd ?? keyAfter(value.key) };
  const target = Number(value.revision);
  for (let attempt = 1; ; attempt += 1) {
    const inside = await prefixesChangedSince(attempt === 1 ? counted : call, range, target);
    const moves = await unfinishedMoves(call, range, target, inside);
    const warning = moves[0]?.detail;
    if (!warning) return { data: await send(call, value, dry_run), warning };
    const data = await send(call, value, true);
    const refusal = await refusalFor(call, moves, { range, target, preview: data.message });
    if (dry_run) return { data, warning: refusal ?? warning };
    if (refusal) throw new Refusal('move-unfinished', refusal);
    // `refusalFor` does not cover what a running move writes after its state was read.
    const running = moves.find(({ state, isDestination }) => isDestination && state === 'running');
    if (!running || (value.unchangedSince > 0 && value.unchangedSince <= running.readAt))
      return { data: await send(call, value, false), warning };
    // A retry means that the application keeps writing. The revert is still safe without a condition
    // if it covers the whole move, because each key is then reverted together with its marker.
    if (attempt > 1 && coversMove(range, running)) {
      const data = await send(call, value, false);
      return { data, warning: (await warnIfReopened(call, running, data)) ?? warning };
    }
    const reverted = await sendIfUnchanged(call, value, running.readAt);
    if (reverted) return { data: reverted, warning };
    if (attempt === attemptsMax) {
      const reason = 'The keys keep changing, so this revert could lose moved keys';
      throw new Refusal('move-unfinished', `${running.detail}. ${reason}; ${override}`);
    }
  }
}

/** Explains the first move that the previewed revert would harm. Returns null if it harms none. */
async function refusalFor(
  call: Call,
  moves: readonly UnfinishedMove[],
  planned: Parameters<typeof harmsMove>[2],
): Promise<string | null> {
  for (const move of moves)
    if (await harmsMove(call, move, planned))
      return `${move.detail}. This revert could lose moved keys; ${override}`;
  return null;
}

/** Sends the revert, but returns null if a key in its range has changed since the revision. */
async function sendIfUnchanged(call: Call, value: Fields, revision: number) {
  try {
    return await send(call, { ...value, unchangedSince: BigInt(revision) }, false);
  } catch (error) {
    if (error instanceof Refusal && error.code === 'precondition-failed') return null;
    throw error;
  }
}

/**
 * Returns a warning if the move ended between the check and the revert, which has then deleted its end
 * key. The old namespace still has the keys.
 */
async function warnIfReopened(
  call: Call,
  move: UnfinishedMove,
  { message, revision }: GroupResponse<Reverted>,
) {
  if (message.deleted === 0n) return null;
  // The revert has taken effect, so it must not fail now. The usual warning also calls for another run.
  const [before] = await readMoves(call, [move], revision - 1).catch(() => []);
  if (typeof before?.state !== 'object') return null;
  return `${move.detail} again before you remove QUORATE_OLD_KV, because this revert has undone the move's end`;
}

function keysIn({ first }: Reverted) {
  return first.map(({ key, isDeleted }) => ({
    type: isDeleted ? 'delete' : 'put',
    ...keyText(key),
  }));
}
