/**
 * Decides whether a revert would harm a move from Workers KV (common/keys/kv-move.ts). A key that was marked after
 * the target revision was read from the old namespace at that revision, so deleting it loses that value.
 */
import type { Reverted } from '../../../common/gen/history_pb.js';
import { markerOf, moveFolder, stateRange } from '../../../common/keys/kv-move.ts';
import { compareBytes, joinBytes, keyAfter } from '../../../common/util/bytes.ts';
import type { Call } from '../../routing/call.ts';
import {
  between,
  contains,
  type Interval,
  isOpen,
  overlap,
  startsWith,
  withPrefix,
} from '../keys/interval.ts';
import { firstKeys, type UnfinishedMove } from '../transfer/kv-moves.ts';

const encode = (text: string) => new TextEncoder().encode(text);
const isEmpty = (interval: Interval) => !contains(interval, interval.key);
const covers = (outer: Interval, inner: Interval) =>
  contains(outer, inner.key) && compareBytes(overlap(outer, inner).rangeEnd, inner.rangeEnd) === 0;

/** Whether the range includes all of the move's keys, and so their markers too. */
export const coversMove = (range: Interval, { prefix }: UnfinishedMove): boolean =>
  covers(range, withPrefix(encode(prefix)));

export async function harmsMove(
  call: Call,
  move: UnfinishedMove,
  { range, target, preview }: { range: Interval; target: number; preview: Reverted },
): Promise<boolean> {
  const { changed, deleted } = changesOf(preview, range);
  if (coversMove(range, move)) {
    // The keys and their markers are reverted together, so the fallback returns the rest. But it is
    // about to be removed if the move has ended.
    if (move.isDestination) return move.state !== 'running';
  } else {
    const { start, end } = stateRange({ ...move, isDestination: false });
    const state = between(encode(start), encode(end));
    if (changed.some((keys) => !isEmpty(overlap(keys, state)))) return true;
  }
  return isMarkedAfter(call, move, deleted, target);
}

/** A preview lists only its first keys, so the rest of the range stands for the others. */
function changesOf({ first, deleted, restored }: Reverted, range: Interval) {
  const last = first.at(-1);
  const rest = { ...range, key: last ? keyAfter(last.key) : range.key };
  const intervalsOf = (listed: typeof first, count: bigint) => [
    ...listed.map(({ key }) => between(key, keyAfter(key))),
    ...(listed.length < count ? [rest] : []),
  ];
  const deletions = first.filter(({ isDeleted }) => isDeleted);
  return {
    changed: intervalsOf(first, deleted + restored),
    deleted: intervalsOf(deletions, deleted),
  };
}

async function isMarkedAfter(call: Call, move: UnfinishedMove, keys: Interval[], target: number) {
  const prefix = encode(move.prefix);
  const folder = withPrefix(encode(move.prefix + moveFolder));
  const inside = keys
    .map((some) => overlap(some, withPrefix(prefix)))
    .filter((some) => !isEmpty(some) && !covers(folder, some));
  if (inside.length === 0) return false;
  const all = withPrefix(encode(markerOf(move.prefix, '')));
  const markerFor = (key: Uint8Array) => joinBytes([all.key, key.subarray(prefix.length)]);
  const markers = inside.map(({ key, rangeEnd }) => ({
    key: markerFor(key),
    rangeEnd:
      startsWith(rangeEnd, prefix) && !isOpen(rangeEnd) ? markerFor(rangeEnd) : all.rangeEnd,
    minCreateRevision: BigInt(target + 1),
  }));
  // The markers are deleted after the end.
  const endedAt = typeof move.state === 'object' ? move.state.endedAt : null;
  const [any, ...later] = (await firstKeys(call, [all, ...markers], endedAt ?? move.readAt)).kvs;
  // A move ends with at least one marker. Without one, the end key was rewritten, and any key may have been moved.
  return later.some(Boolean) || (endedAt !== null && !any);
}
