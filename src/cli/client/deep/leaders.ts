/** Each voter leads for a part of the time, and at last the one that led before. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Connection } from '../connection.ts';
import { moveLeader, statusOrNull, votersOf } from './members.ts';

export interface Span {
  readonly sinceMs: number;
  readonly untilMs: number;
}

export interface Leaders {
  readonly moves: readonly Span[];
  /** A place that led all the time. */
  readonly tenures: readonly (Span & { readonly place: number })[];
  /** What was not tried or is not known, and why. */
  readonly notes: readonly string[];
}

export async function letLead(connection: Connection, untilMs: number): Promise<Leaders> {
  const moves: Span[] = [];
  const tenures: (Span & { place: number })[] = [];
  const notes: string[] = [];
  const leader = async () => (await statusOrNull(connection))?.leader ?? null;
  /** Waits for this part of the time that is left. Returns who leads then. */
  const stay = async (parts: number) => {
    const place = await leader();
    const sinceMs = performance.now();
    await sleep(Math.max(0, untilMs - sinceMs) / parts);
    const endMs = performance.now();
    const last = await leader();
    // A tenant may prefer a leader, and move back to it by itself.
    if (place !== null && place === last) tenures.push({ place, sinceMs, untilMs: endMs });
    return last;
  };
  const move = async (place: number) => {
    const sinceMs = performance.now();
    const refusal = await moveLeader(connection, place);
    if (refusal === null) moves.push({ sinceMs, untilMs: performance.now() });
    else if (refusal.outcome === 'unknown')
      notes.push(`Unknown: whether member ${place} became the leader (${refusal.code}).`);
    else notes.push(`Not tested: member ${place} as the leader (${refusal.code}).`);
    return refusal;
  };

  const status = await statusOrNull(connection);
  const [first, ...others] = status ? votersOf(status) : [];
  if (first === undefined || others.length === 0) {
    const why = status ? 'no other healthy voter' : 'the status is unavailable';
    await stay(1);
    return { moves, tenures, notes: [`Not tested: leadership transfer (${why}).`] };
  }
  const places = [...others, first];
  let last = await stay(places.length + 1);
  for (const [at, place] of places.entries()) {
    const refusal = last === place ? null : await move(place);
    const mayMove = refusal?.status !== 401 && refusal?.status !== 403;
    last = await stay(mayMove ? places.length - at : 1);
    if (!mayMove) break;
  }
  if (last !== null && last !== first)
    notes.push(`Member ${last} is now the leader. Before the check, it was member ${first}.`);
  return { moves, tenures, notes };
}
