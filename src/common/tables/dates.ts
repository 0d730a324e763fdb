/** Rounds and prints the cells of date columns, in UTC. */
import type { Unit } from './query.ts';

const dayMs = 86_400_000;
/** The characters of an ISO timestamp that follow each unit. */
const tails = { day: 14, month: 17, year: 20 } as const;

export function startOf(unit: Unit, ms: number): number {
  const midnightMs = Math.floor(ms / dayMs) * dayMs;
  if (unit === 'day') return midnightMs;
  const date = new Date(midnightMs);
  return unit === 'month' ? date.setUTCDate(1) : date.setUTCMonth(0, 1);
}

export function dateText(ms: number, unit?: Unit): string {
  return new Date(ms).toISOString().slice(0, unit && -tails[unit]);
}
