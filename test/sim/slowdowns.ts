/** Slow commits, slow starts and long round trips, which every simulator injects in the same way. */
import type { Random } from '../support/random.ts';

export type SlowKind = 'commit' | 'start' | 'roundTrip';
export const slowKinds: readonly SlowKind[] = ['commit', 'start', 'roundTrip'];
export const slowScopes = ['member', 'region', 'all', 'all'] as const;

/** A group must keep serving while nothing takes longer than this (consensus rule 25). */
export const progressBoundsMs: Record<SlowKind, number> = {
  commit: 1_000,
  start: 3_000,
  roundTrip: 1_200,
};

export interface Slowdown {
  readonly kind: SlowKind;
  readonly ms: number;
  /** Slow and normal periods of this length alternate. With 0, the slowdown is steady. */
  readonly burstMs: number;
}

/** `share` is the multiple of the bound that the slowdown may reach. */
export function drawSlowdown(random: Random, share = 1): Slowdown {
  const kind = random.pick(['commit', ...slowKinds] as const);
  const ms = progressBoundsMs[kind] * random.pick([0.2, 0.6, 1, share]);
  return { kind, ms, burstMs: random.pick([0, 0, 3_000, 7_000]) };
}

export function describeSlowdown({ kind, ms, burstMs }: Slowdown): string {
  return `each ${kind} takes ${ms} ms${burstMs > 0 ? `, in bursts of ${burstMs} ms` : ''}`;
}

/**
 * Judges the new terms, new leaders and failed requests of a group that has adapted to a slowdown. Leadership may move
 * once more, and the request in flight may then have an unknown outcome. That election may need a second term, because
 * a voter that hears from the slow leader after granting its pre-vote refuses the vote.
 */
export function isSteady(terms: number, leaders: number, failures: number): boolean {
  return leaders <= 1 && terms <= leaders + 1 && failures <= Math.min(1, terms);
}

/** The active slowdowns. `Place` identifies a member. */
export class Slowdowns<Place> {
  private readonly active = new Set<Slowdown & { affects(place: Place): boolean }>();

  /** Returns a function that ends the slowdown. */
  add(slowdown: Slowdown, affects: (place: Place) => boolean): () => void {
    const entry = { ...slowdown, affects };
    this.active.add(entry);
    return () => void this.active.delete(entry);
  }

  clear(): void {
    this.active.clear();
  }

  /** The longest delay that applies to any of these places. */
  delayMs(kind: SlowKind, now: number, ...places: Place[]): number {
    let longest = 0;
    for (const { kind: its, ms, burstMs, affects } of this.active) {
      const isPaused = burstMs > 0 && Math.floor(now / burstMs) % 2 === 1;
      if (its === kind && !isPaused && places.some(affects)) longest = Math.max(longest, ms);
    }
    return longest;
  }
}
