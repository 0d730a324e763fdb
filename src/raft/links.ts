/**
 * The capacity of the links to other members, and how far behind a follower is.
 *
 * The host measures the links (node-do/network/link.ts), because a measurement outlives a term and may be
 * shared with other groups. It affects only message sizes and waiting times, never safety.
 */
import type { Progress } from './progress.ts';
import type { State } from './state.ts';
import type { LogIndex, MemberId } from './types.ts';

/** How many more bytes of entries may be sent to this follower before it replies. */
export function freeWindowBytes(
  { links, settings }: State,
  peer: MemberId,
  progress: Progress,
): number {
  return Math.min(settings.inflightBytesMax, links.windowBytes(peer)) - progress.inflightBytes;
}

/** The size of the committed entries after `held`. Infinite if the log no longer has them. */
export function lagBytes({ log, commit }: State, held: LogIndex, upTo = commit): number {
  if (held >= upTo) return 0;
  if (held < log.start.index) return Number.POSITIVE_INFINITY;
  return log.bytesFrom(held + 1) - log.bytesFrom(upTo + 1);
}

/** A follower that lacks no more than this catches up in about half a second. */
export function lagBytesMax({ links, settings }: State, peer: MemberId): number {
  return Math.min(settings.lagBytesMax, 2 * links.windowBytes(peer));
}

/** Whether this follower is close enough that writes would not stall if they had to wait for it. */
export function isCaughtUp(state: State, peer: MemberId, progress: Progress): boolean {
  return (
    progress.state === 'replicate' &&
    state.log.lastIndex - progress.match <= state.settings.promotionLagMax &&
    lagBytes(state, progress.match) <= lagBytesMax(state, peer)
  );
}

/** Whether the follower responds, and is known to need more than a moment to catch up. */
export function isCatchingUp(state: State, peer: MemberId): boolean {
  const progress = state.role.type === 'leader' ? state.role.progress.get(peer) : undefined;
  if (!progress?.hasReplied || progress.onRepairList) return false;
  return lagBytes(state, lastIndexUpperBound(progress)) > lagBytesMax(state, peer);
}

/** While a follower is probed, its match index may be far below the end of its log. */
export function lastIndexUpperBound({ state, match, next }: Progress): LogIndex {
  return state === 'probe' ? next - 1 : match;
}
