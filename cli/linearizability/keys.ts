/** Collects the keys of calls and histories, and searches sorted lists of them. */
import { lowerBound } from '../../src/common/util/lower-bound.ts';
import type { Call, Operation } from './history.ts';

export function writtenKeys({ success, failure }: Call): Set<string> {
  return new Set(
    [...success, ...failure].flatMap((step) =>
      step.kind === 'put' || step.kind === 'delete' ? [step.key] : [],
    ),
  );
}

/** Returns every key that an operation names or returns. */
export function keysOf(operations: readonly Operation[]): Set<string> {
  const keys = new Set<string>();
  for (const { call, outcome } of operations) {
    for (const { key } of call.compares) keys.add(key);
    for (const branch of [call.success, call.failure])
      for (const step of branch) if (step.kind !== 'range') keys.add(step.key);
    if (outcome.type !== 'ok') continue;
    for (const result of outcome.answers) {
      if (result.kind === 'put' || result.kind === 'delete') continue;
      for (const { key } of result.found) keys.add(key);
    }
  }
  return keys;
}

/** Returns the sorted keys from `start`, inclusive, to `end`, exclusive. */
export function keysBetween(
  keys: readonly string[],
  start: string,
  end: string,
): readonly string[] {
  return keys.slice(firstAtLeast(keys, start), firstAtLeast(keys, end));
}

/** Returns the index of the first of the sorted `items` that is not below `bound`. */
export function firstAtLeast<Item extends string | number>(
  items: readonly Item[],
  bound: Item,
): number {
  return lowerBound(items.length, (index) => (items[index] as Item) < bound);
}
