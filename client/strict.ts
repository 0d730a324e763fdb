/**
 * What a strict client refuses before it sends anything (docs/develop/client.md). Programs rely on all
 * that it accepts, so a released option must never become stricter here.
 */
import { accepted, isListed, isUsable } from './check-options.ts';
import { invalid } from './errors.ts';
import { tagOf } from './item.ts';
import type { Settings } from './request.ts';

/** The options in which null has a meaning. In any other, the service would take it for absent. */
const nullable =
  /^(after|cf|cursor|signal|token|value|labels|history|quota_bytes|requests_per_second)$/;
const booleans = /^(all_or_nothing|breaker|dryRun|force|keys|keysOnly|previous|purge|once)$/;

/** `known` lists the options' names, with `!` after each guard (option-names.ts). */
export function refuseMistakes(method: string, options: unknown, known: string): void {
  if (options !== undefined && tagOf(options) !== 'Object')
    throw invalid(
      `${method}() cannot use the ${tagOf(options)} in place of an object; ${accepted(known)}`,
    );
  for (const [name, value] of Object.entries(options ?? {})) {
    if (!isListed(name, known))
      throw invalid(`${method}() has no option "${name}"; ${accepted(known)}`);
    if (isListed(`${name}!`, known) && isEmpty(name, value)) {
      const remedy = name === 'ifRevision' ? 'item?.revision ?? 0' : 'a value';
      throw invalid(`${method}() got an empty "${name}"; omit it, or pass ${remedy}`);
    }
    if (value !== undefined && !hasType(method, name, value))
      throw invalid(`${method}() cannot use the option "${name}"; check its type`);
    if (tagOf(value) === 'Date' || name === 'value') refuseInvalidDates(value);
  }
}

function isEmpty(name: string, value: unknown): boolean {
  // JSON turns NaN and Infinity into null.
  if (typeof value === 'number') return !Number.isFinite(value);
  // A read may cover all keys, and `refuseEmptyBounds` checks a delete.
  return value === undefined || value === null || (value === '' && name !== 'prefix');
}

function hasType(method: string, name: string, value: unknown): boolean {
  if (value === null || Number.isNaN(value))
    return nullable.test(name) || (name === 'ttl' && method === 'update');
  if (name === 'once' && typeof value === 'string') return method !== 'connect';
  if (booleans.test(name)) return typeof value === 'boolean';
  // A counter would take a number for seconds, although milliseconds are as likely.
  if (name === 'ttl') return typeof value !== 'number';
  return !value || /^(compare|then|else|value|labels)$/.test(name) || isUsable(name, value);
}

/** An empty bound of a delete is more likely a missing ID than a wish to delete everything. */
export function refuseEmptyBounds(range: object): void {
  for (const [name, bound] of Object.entries(range))
    if (/^(prefix|start|end)$/.test(name) && !bound?.length)
      throw invalid(`delete() got an empty "${name}"; to delete all keys, pass { start: '\\0' }`);
}

/** JSON would store an invalid Date as null. */
export function refuseInvalidDates(value: unknown, seen = new Set<unknown>()): void {
  if (Object(value) !== value || ArrayBuffer.isView(value) || seen.has(value)) return;
  seen.add(value);
  if (tagOf(value) === 'Date' && Number.isNaN(Number(value)))
    throw invalid('cannot use an invalid Date');
  if (!Object(value).toJSON)
    for (const part of Object.values(value as object)) refuseInvalidDates(part, seen);
}

/** For methods that return an iterator, and so cannot be async. In a strict client, an error of `call` becomes the result of `fail`. */
export function orFailing<T>({ strict }: Settings, call: () => T, fail: (error: unknown) => T): T {
  try {
    return call();
  } catch (error) {
    if (strict) return fail(error);
    throw error;
  }
}

/** A generator that throws at its first step. */
// biome-ignore lint/correctness/useYield: it never gets that far
export async function* throwing(error: unknown): AsyncGenerator<never, never, undefined> {
  throw error;
}
