/** Transfers leadership to each voter in turn, and finally back to the original leader. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Connection } from '../connection.ts';
import { moveLeader, statusOrNull, votersOf } from './members.ts';

export interface Span {
  readonly sinceMs: number;
  readonly untilMs: number;
}

export interface Leaders {
  readonly moves: readonly Span[];
  /** The periods during which one slot led without interruption. */
  readonly tenures: readonly (Span & { readonly slot: number })[];
  /** Notes on what was not tested or is unknown, and why. */
  readonly notes: readonly string[];
}

export async function rotateLeadership(connection: Connection, untilMs: number): Promise<Leaders> {
  const moves: Span[] = [];
  const tenures: (Span & { slot: number })[] = [];
  const notes: string[] = [];
  const leader = async () => (await statusOrNull(connection))?.leader ?? null;
  /** Waits for 1/`parts` of the remaining time, and returns the leader at the end. */
  const stay = async (parts: number) => {
    const slot = await leader();
    const sinceMs = performance.now();
    await sleep(Math.max(0, untilMs - sinceMs) / parts);
    const endMs = performance.now();
    const last = await leader();
    // A tenant may have a preferred leader, and transfer leadership back to it automatically.
    if (slot !== null && slot === last) tenures.push({ slot, sinceMs, untilMs: endMs });
    return last;
  };
  const move = async (slot: number) => {
    const sinceMs = performance.now();
    const refusal = await moveLeader(connection, slot);
    if (refusal === null) moves.push({ sinceMs, untilMs: performance.now() });
    else if (refusal.outcome === 'unknown')
      notes.push(`Unknown: whether member ${slot} became the leader (${refusal.code}).`);
    else notes.push(`Not tested: member ${slot} as the leader (${refusal.code}).`);
    return refusal;
  };

  const status = await statusOrNull(connection);
  const [first, ...others] = status ? votersOf(status) : [];
  if (first === undefined || others.length === 0) {
    const reason = status ? 'no other healthy voter' : 'the status is unavailable';
    await stay(1);
    return { moves, tenures, notes: [`Not tested: leadership transfer (${reason}).`] };
  }
  const slots = [...others, first];
  let last = await stay(slots.length + 1);
  for (const [index, slot] of slots.entries()) {
    const refusal = last === slot ? null : await move(slot);
    const mayMove = refusal?.status !== 401 && refusal?.status !== 403;
    last = await stay(mayMove ? slots.length - index : 1);
    if (!mayMove) break;
  }
  if (last !== null && last !== first)
    notes.push(`Member ${last} is now the leader. Before the check, it was member ${first}.`);
  return { moves, tenures, notes };
}
