/** Computes and compares what a schema returns for a stored value. */
import { parse } from '../transport/shape.ts';
import { tagOf } from '../util/tag.ts';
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

/**
 * Returns the schema's output as plain JSON, or undefined if it has a cycle. It is computed again, because the caller
 * may have modified its own.
 */
export async function outputOf(item: Item, schema: Schema<unknown>): Promise<unknown> {
  const { value } = await decodeItem(item, schema);
  try {
    return parse(JSON.stringify(value, (_, part) => plainFormOf(part)));
  } catch {
    return undefined;
  }
}

/** Converts one part of an output, so that JSON shows its contents. */
export function plainFormOf(part: unknown): unknown {
  if (typeof part === 'bigint') return String(part);
  if (tagOf(part) === 'Set') return [...(part as Set<unknown>)];
  if (tagOf(part) !== 'Map') return part;
  const entries = [...(part as Map<unknown, unknown>)];
  return entries.some(([key]) => typeof key === 'object') ? entries : Object.fromEntries(entries);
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
