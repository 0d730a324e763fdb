/**
 * Finds the moves from Workers KV that affect a range. No index lists them, because a binding's token may
 * write only under its own prefix.
 */
import { create } from '@bufbuild/protobuf';
import { KeyChangesSchema } from '../../../common/gen/history_pb.js';
import {
  RangeRequestSchema,
  RangeResponseSchema,
  TxnRequestSchema,
  TxnResponseSchema,
} from '../../../common/gen/rpc_pb.js';
import {
  type MovePrefix,
  moveFolder,
  moveState,
  moveWarning,
  parseDestination,
  stateRange,
} from '../../../common/keys/kv-move.ts';
import { maxTxnOps } from '../../../common/protocol/limits.ts';
import { configOf } from '../../../common/settings/config.ts';
import { keyAfter, prefixEnd } from '../../../common/util/bytes.ts';
import { idOf } from '../../../control/tenants/names.ts';
import { operator } from '../../../group/credentials.ts';
import { prepareRange, prepareRead, prepareTxn } from '../../../group/prepare.ts';
import { requireTenant } from '../../require-tenant.ts';
import { type Call, json, sendRequest } from '../../routing/call.ts';
import { bytes, type QueryOf, timeout } from '../../routing/params.ts';
import { Refusal } from '../../routing/problems.ts';
import { readOp } from '../../txn-parts.ts';
import { pastQuery, revisionOf } from '../history/at.ts';
import { between, contains, type Interval, withPrefix } from '../keys/interval.ts';

const pagesMax = 16;
/** A revert's scan covers more keys than a revert may change. A quick scan skips large folders. */
const pageKeys = { revert: 8_000, quick: 250 };
/** A longer prefix that encloses the range is found only while it is the destination. */
const prefixLengthMax = 256;
const [encoder, decoder] = [new TextEncoder(), new TextDecoder()];

export const movesQuery = { prefix: bytes, timeout, ...pastQuery };

export async function listMoves(call: Call, query: QueryOf<typeof movesQuery>): Promise<Response> {
  // An export begins with this request. Its other requests are ordinary reads, which create an implicit tenant.
  if (call.request.headers.get('prefer') === 'existing-tenant') await requireTenant(call);
  const range = withPrefix(query.prefix ?? new Uint8Array());
  const revision = await revisionOf(call, query);
  const found = await unfinishedMoves(
    call,
    range,
    revision,
    await prefixesInside(call, range, 'quick'),
  );
  const moves = found.map(({ prefix, detail }) => ({ prefix, detail }));
  return json({ moves }, { 'cache-control': 'no-store, no-transform' });
}

export type UnfinishedMove = Awaited<ReturnType<typeof unfinishedMoves>>[number];

/**
 * Returns the prefixes of the moves inside a range whose state has changed since the revision, because a revert
 * can harm no others. Throws unless the caller may read the range.
 */
export async function prefixesChangedSince(call: Call, range: Interval, revision: number) {
  const from = { moment: { case: 'revision', value: BigInt(revision + 1) } } as const;
  const value = { ...range, from, keysOnly: true };
  const { message } = await sendRequest(
    call,
    prepareRead({ case: 'changes', value }),
    KeyChangesSchema,
  );
  // Few changes are much quicker to read than a large range, but many take longer.
  if (message.next || message.compactRevision > 0n)
    return prefixesInside({ ...call, isFollowUp: true }, range, 'revert', revision);
  return prefixesOf(message.changes.flatMap(({ kv }) => (kv ? [kv.key] : [])));
}

/** Returns the moves that had not ended at the revision, among those `inside` the range and those that enclose it. */
export async function unfinishedMoves(
  call: Call,
  range: Interval,
  revision: number | null,
  inside: readonly string[],
) {
  const prefixes = new Set(inside);
  const start = decoder.decode(range.key);
  for (let length = Math.min(start.length, prefixLengthMax); length >= 0; length -= 1)
    prefixes.add(start.slice(0, length));
  const to = parseDestination(configOf(call.env).oldKvTo);
  const overlaps =
    to && (start.startsWith(to.prefix) || contains(range, encoder.encode(to.prefix)));
  const destination =
    overlaps && (await idOf(call.env, to.tenant)) === call.tenant ? to.prefix : null;
  if (destination !== null) prefixes.add(destination);
  const unread = [...prefixes].map((prefix) => ({ prefix, isDestination: prefix === destination }));
  const moves = [];
  while (unread.length > 0) moves.push(...(await readMoves(call, unread.splice(0, maxTxnOps))));
  const found = [];
  for (const move of moves) {
    const detail = moveWarning(move, move.state, revision || Infinity);
    if (!detail) continue;
    // The end key may have been deleted or rewritten since the revision.
    const [earlier] = revision ? await readMoves(call, [move], revision) : [];
    if (typeof earlier?.state !== 'object') found.push({ ...move, detail });
  }
  return found;
}

export async function readMoves(call: Call, moves: readonly MovePrefix[], revision = 0) {
  const ranges = moves
    .map(stateRange)
    .map(({ start, end }) => between(encoder.encode(start), encoder.encode(end)));
  const { kvs, readAt } = await firstKeys(call, ranges, revision);
  return moves.map((move, index) => {
    const kv = kvs[index];
    const first = kv && { key: decoder.decode(kv.key), revision: Number(kv.modRevision) };
    return { ...move, state: moveState(move, first), readAt };
  });
}

/** Reads as the operator, because the state of an enclosing prefix may be outside the caller's keys. */
export async function firstKeys(call: Call, ranges: readonly Interval[], revision: number) {
  const success = ranges.map((range) =>
    readOp({ ...range, revision: BigInt(revision), limit: 1n }),
  );
  const txn = prepareTxn(create(TxnRequestSchema, { success }));
  const data = await sendRequest({ ...call, credentials: operator }, txn, TxnResponseSchema);
  const kvs = data.message.responses.map(({ response }) =>
    response.case === 'responseRange' ? response.value.kvs[0] : undefined,
  );
  return { kvs, readAt: revision || data.revision };
}

function prefixesOf(keys: readonly Uint8Array[]): string[] {
  const names = keys.filter((key) => key.includes(0)).map((key) => decoder.decode(key));
  const states = names.filter((name) => name.includes(moveFolder));
  return states.map((name) => name.slice(0, name.indexOf(moveFolder)));
}

/** Throws unless the caller may read the range. */
async function prefixesInside(
  call: Call,
  range: Interval,
  scan: keyof typeof pageKeys,
  revision = 0,
) {
  const prefixes = new Set<string>();
  const request = create(RangeRequestSchema, { ...range, keysOnly: true });
  request.limit = BigInt(pageKeys[scan]);
  if (scan === 'revert') request.minModRevision = BigInt(revision + 1);
  for (let page = 0; page < pagesMax; page += 1) {
    try {
      const prepared = prepareRange({ ...request });
      const data = await sendRequest(call, prepared, RangeResponseSchema, { withoutCount: true });
      const keys = data.message.kvs.map(({ key }) => key);
      for (const prefix of prefixesOf(keys)) prefixes.add(prefix);
      const [first, last] = [keys[0], keys.at(-1)];
      if (!data.message.more || !first || !last) break;
      const folder = commonFolder(first, last);
      const isSkipped = scan === 'quick' && folder.length > range.key.length;
      request.key = isSkipped ? prefixEnd(folder) : keyAfter(last);
    } catch (error) {
      if (!(error instanceof Refusal && error.code === 'reply-too-large')) throw error;
      request.limit = request.limit / 8n + 1n;
    }
  }
  return [...prefixes];
}

/** Returns the longest common prefix that ends with a slash or a colon. */
function commonFolder(first: Uint8Array, last: Uint8Array): Uint8Array {
  const length = last.findIndex((byte, index) => byte !== first[index]);
  const end = last.subarray(0, length).findLastIndex((byte) => byte === 0x2f || byte === 0x3a);
  return last.slice(0, end + 1);
}
