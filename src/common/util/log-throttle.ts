import { steadyMs } from '../runtime/clock.ts';

/** Clients may choose the keys, so their number is limited too. */
const keysMax = 100;

/** Returns a function that accepts each key at most once in an interval. */
export function logThrottle(intervalMs = 60_000): (key: string) => boolean {
  const logged = new Set<string>();
  let startMs = Number.NEGATIVE_INFINITY;
  return (key) => {
    if (steadyMs() - startMs >= intervalMs) {
      startMs = steadyMs();
      logged.clear();
    }
    if (logged.has(key) || logged.size >= keysMax) return false;
    logged.add(key);
    return true;
  };
}
