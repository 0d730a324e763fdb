/** A copy of the keys in a range, or of its first keys: how it is read, and how a change applies to it. */

import { encodeKey, type Item, type Key } from '../keys/item.ts';
import { type List, pagesOf } from '../keys/list.ts';
import type { ApiRequest, CallOptions, Calls } from '../transport/calls.ts';
import type { Range } from '../transport/query.ts';
import { SameTenant } from '../transport/same-tenant.ts';
import type { Change } from '../watches/watch.ts';

/** The keys that a copy holds. */
export interface Selection {
  readonly range: { readonly key: Key } | { readonly prefix: Key };
  readonly order?: 'asc' | 'desc' | undefined;
  /** The copy needs only this many of the first keys. */
  readonly limit?: number | undefined;
}

export interface RangeCopy {
  /** The range's first keys in order, without a gap. */
  readonly items: readonly Item[];
  /** Whether further keys may follow the last item. */
  readonly hasMore: boolean;
  readonly revision: number;
  /** Identifies the history that the revision belongs to. Null if a gateway hides that ID. */
  readonly tenant: string | null;
}

/** A copy holds this many keys beyond its limit, which replace deleted ones without a request. */
const spareKeys = 10;

const capacityOf = ({ limit = Infinity }: Selection) => limit + spareKeys;

/** Reads linearizably. `timeout` applies to each page, unless the options have a deadline. */
export async function readCopy(
  calls: Calls,
  selection: Selection,
  options: CallOptions,
  request: Pick<ApiRequest, 'single'> = {},
): Promise<RangeCopy> {
  const listOptions = { ...options, order: selection.order, limit: capacityOf(selection) };
  const tenant = new SameTenant();
  const items: Item[] = [];
  let page!: List<unknown>;
  for await (page of pagesOf(calls, listedRange(selection), listOptions, tenant, request))
    items.push(...(page.items as Item[]));
  return { items, hasMore: page.cursor !== null, revision: page.revision, tenant: tenant.id };
}

/** A single key is listed too, because a list also reports the tenant's ID and the revision of a missing key. */
function listedRange({ range }: Selection): Range {
  if (!('key' in range)) return range;
  return { start: range.key, end: Uint8Array.from([...encodeKey(range.key), 0]) };
}

/** Returns the copy after a change. It ignores keys beyond the copy's end, because unknown keys may precede them. */
export function withChange(copy: RangeCopy, change: Change, selection: Selection): RangeCopy {
  const { order } = selection;
  // A transaction can write a key and then delete it, so only a key's last event counts.
  const changed = new Map(
    change.events.map((event) => [keyIdOf(event.type === 'put' ? event.item : event), event]),
  );
  // A copy may be large, so the items between the changed keys are copied without a comparison.
  const parts: (readonly Item[])[] = [];
  let next = 0;
  for (const [id, event] of [...changed].sort(([a], [b]) => compareIds(a, b, order))) {
    const position = positionOf(id, copy.items, order);
    const old = copy.items[position];
    parts.push(copy.items.slice(next, position));
    next = old && keyIdOf(old) === id ? position + 1 : position;
    if (event.type === 'put' && (old || !copy.hasMore)) parts.push([event.item]);
  }
  parts.push(copy.items.slice(next));
  const items = joined(parts);
  const capacity = capacityOf(selection);
  const hasMore = copy.hasMore || items.length > capacity;
  if (items.length > capacity) items.length = capacity;
  return { ...copy, items, hasMore, revision: change.revision };
}

/** A function call takes a limited number of arguments. */
const partsPerCall = 8_192;

/** `flat` would take many times as long. */
function joined(parts: readonly (readonly Item[])[]): Item[] {
  let items: Item[] = [];
  for (let at = 0; at < parts.length; at += partsPerCall)
    items = items.concat(...parts.slice(at, at + partsPerCall));
  return items;
}

/** Whether deletes have used up the spare keys, so that the range has to be read again. */
export function needsRefill({ items, hasMore }: RangeCopy, { limit = Infinity }: Selection) {
  return hasMore && items.length < limit;
}

/** Returns the index of the first item that does not precede the key, or the number of items if all do. */
function positionOf(id: string, items: readonly Item[], order: Selection['order']): number {
  let low = 0;
  let high = items.length;
  while (low < high) {
    const middle = Math.floor((low + high) / 2);
    if (compareIds(keyIdOf(items[middle] as Item), id, order) < 0) low = middle + 1;
    else high = middle;
  }
  return low;
}

export function sortedByKey(items: readonly Item[]): Item[] {
  return [...items].sort((a, b) => compareIds(keyIdOf(a), keyIdOf(b), 'asc'));
}

export function compareIds(a: string, b: string, order: Selection['order']): number {
  if (a === b) return 0;
  const precedes = order === 'desc' ? a > b : a < b;
  return precedes ? -1 : 1;
}

const keyIds = new WeakMap<object, string>();

/**
 * Returns a string that identifies the key, and sorts as the service sorts it: by its bytes. An item's `key` does
 * neither, because it may be base64, and JavaScript compares UTF-16.
 */
export function keyIdOf(owner: { readonly keyBytes: Uint8Array }): string {
  return keyIds.getOrInsertComputed(owner, () => owner.keyBytes.toHex());
}

/** A tenant that was wiped may reuse a revision for a different value. */
export function isSameItem(a: Item, b: Item | undefined): boolean {
  if (a.revision !== b?.revision) return false;
  const [first, second] = [a.toJSON(), b.toJSON()];
  return (
    first.value === second.value && (first.encoding === 'base64') === (second.encoding === 'base64')
  );
}
