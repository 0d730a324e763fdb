/** Computes and compares what a schema returns for a stored value. */
import { parse } from '../transport/shape.ts';
import { prototypesOf, tagOf } from '../util/tag.ts';
import { Item } from './item.ts';
import type { Schema } from './schema.ts';
import { decodeItem } from './typed.ts';

/** An item, and the schema that it was read with. */
export interface Reading {
  readonly item: Item;
  readonly schema: Schema<unknown>;
}

export type Path = readonly string[];

export const withBody = (item: Item, value: string) =>
  new Item({ ...item.toJSON(), value, encoding: 'utf8' });

/** Returns the schema's output as plain JSON. It is computed again, because the caller may have modified its own. */
export async function outputOf(item: Item, schema: Schema<unknown>): Promise<unknown> {
  const { value } = await decodeItem(item, schema);
  return parse(JSON.stringify(value, (_, part) => plainFormOf(part)));
}

function plainFormOf(part: unknown): unknown {
  if (typeof part === 'bigint') return String(part);
  if (tagOf(part) === 'Set') return [...(part as Set<unknown>)];
  return tagOf(part) === 'Map' ? Object.fromEntries(part as Map<string, unknown>) : part;
}

/** Whether the caller can see more than `outputOf` shows, as in a closure or an instance's private fields. */
export async function hasOpaqueOutput(item: Item, schema: Schema<unknown>): Promise<boolean> {
  return isOpaque((await decodeItem(item, schema)).value);
}

function isOpaque(output: unknown): boolean {
  const part = plainFormOf(output);
  if (typeof part === 'function') return true;
  if (typeof part !== 'object' || part === null || ArrayBuffer.isView(part)) return false;
  // A date, a URL or a decimal is a single value, but a whole object's `toJSON` may leave out fields.
  if ('toJSON' in part && typeof part.toJSON === 'function')
    return typeof part.toJSON() === 'object';
  const isInstance = !Array.isArray(part) && prototypesOf(part).length > 0;
  return isInstance || Object.values(part).some(isOpaque);
}

/** Returns where the outputs for two inputs differ, apart from what the schema generates on each run. */
export async function compareOutputs<T>(
  outputFor: (input: T) => Promise<unknown>,
  first: T,
  second: T,
) {
  const [a, b] = [await outputFor(first), await outputFor(second)];
  return isSame(a, b) ? undefined : firstDifference(a, b, await outputFor(first));
}

/** `again` is a later output for the input of `a`. It shows which parts the schema generates. */
export function firstDifference(a: unknown, b: unknown, again = a): Path | undefined {
  if (a === b || isGenerated(a, b, again)) return undefined;
  if (!a || !b || typeof a !== 'object' || typeof b !== 'object') return [];
  if (Array.isArray(a) !== Array.isArray(b)) return [];
  for (const name of Object.keys({ ...a, ...b })) {
    const rest = firstDifference(Object(a)[name], Object(b)[name], Object(again)[name]);
    if (rest) return [name, ...rest];
  }
  return undefined;
}

/** Recognizes a random ID or the current time, but not a number to which the schema adds the time. */
function isGenerated(a: unknown, b: unknown, again: unknown): boolean {
  if (a === again || typeof a !== typeof b || typeof a !== typeof again) return false;
  if (typeof a !== 'number') return typeof a === 'string';
  return a <= Number(b) && Number(b) <= Number(again);
}

export const isSame = (a: unknown, b: unknown) => firstDifference(a, b) === undefined;
