/** Reads a range of keys page by page. */

import { isCode } from '../errors.ts';
import { readOptions } from '../read-options.ts';
import type { Rules } from '../rules.ts';
import * as rule from '../rules.ts';
import { boundsOf, rangeOf } from '../transaction/keys.ts';
import type { ApiRequest, Calls } from '../transport/calls.ts';
import { within } from '../transport/deadline.ts';
import {
  queryOf,
  type Range,
  type ReadOptions,
  rangeQuery,
  readQuery,
  readRules,
} from '../transport/query.ts';
import { historyReplaced, SameTenant } from '../transport/same-tenant.ts';
import { inSession } from '../transport/session-reads.ts';
import { Item, itemShape, type Key, type WireItem } from './item.ts';
import type { MaybeTyped } from './schema.ts';
import { itemOf } from './typed.ts';

/**
 * The keys with a prefix (`''` for every key), or the keys from `start` to before `end`. With both, it is the keys of
 * that prefix which lie between those bounds. `start` and `end` are whole keys, which include the prefix.
 */
export type ListRange =
  | { readonly prefix: Key; readonly start?: Key | undefined; readonly end?: Key | undefined }
  | { readonly start: Key; readonly end?: Key | undefined }
  | { readonly end: Key };

/** Returns a caller's range as the service takes it, or throws `invalid-value`. */
export function readRange(method: string, given: ListRange): Range {
  const range = readOptions(method, given, rule.range);
  const isCombined = 'prefix' in range && (range.start ?? range.end) !== undefined;
  return isCombined ? (rangeOf(boundsOf(range)) as Range) : range;
}

export interface ListOptions extends ReadOptions {
  /** The maximum number of keys. Default: all keys, fetched in as many requests as needed. */
  readonly limit?: number | undefined;
  /** The `cursor` of an earlier result. The list continues from there, at the same revision. */
  readonly cursor?: string | undefined;
  /** `desc` lists the keys in reverse order. Default: `asc`. */
  readonly order?: 'asc' | 'desc' | undefined;
  /** Omits the values. */
  readonly keysOnly?: boolean | undefined;
  /** Truncates values to this many bytes. Each item's `size` is still the full size. */
  readonly valueBytes?: number | undefined;
}

export const listRules = {
  schema: rule.schema,
  order: rule.printable,
  limit: rule.printable,
  cursor: rule.nullable(rule.printable),
  keysOnly: rule.boolean,
  valueBytes: rule.printable,
  ...readRules,
} satisfies Rules<ListOptions & MaybeTyped>;

export interface List<T = Item['value']> {
  /** The keys with their values, in order. */
  readonly items: readonly Item<T>[];
  /** The revision at which all items were read. */
  readonly revision: number;
  /** Pass this as `cursor` to get the next items. Null if there are no more. */
  readonly cursor: string | null;
}

const pageKeys = 1_000;
const pageShape = { revision: 'number', items: [itemShape], next_cursor: 'string null' } as const;
const countShape = { revision: 'number', count: 'number' } as const;

export interface WirePage {
  readonly items: readonly WireItem[];
  readonly next_cursor: string | null;
  readonly revision: number;
}

/**
 * The read starts at once, before it is known whether the caller will await the result or iterate over it. Pages are
 * collected until an iteration begins. The iterator yields those, and then streams the remaining pages on demand.
 */
export function startList(calls: Calls, range: Range, options: ListOptions & MaybeTyped) {
  const tenant = new SameTenant();
  const pages = (more: ListOptions) => pagesOf(calls, range, { ...options, ...more }, tenant);
  let mode: 'collecting' | 'streaming' = 'collecting';

  async function collect(): Promise<List<unknown>> {
    const items: Item<unknown>[] = [];
    let page!: List<unknown>;
    for await (page of pages(calls.begin(options, calls.settings.listMs))) {
      items.push(...page.items);
      if (mode === 'streaming') break;
    }
    return { ...page, items };
  }

  async function* stream() {
    mode = 'streaming';
    const { items, cursor } = await collected;
    yield* items;
    const limit = (options.limit ?? Infinity) - items.length;
    if (cursor === null || limit <= 0) return;
    for await (const page of pages({ cursor, limit })) yield* page.items;
  }

  const collected = collect();
  return Object.assign(collected, { [Symbol.asyncIterator]: stream });
}

export async function countKeys(calls: Calls, range: Range, options: ReadOptions): Promise<number> {
  const read = (all: ReadOptions) => {
    const query = [rangeQuery(range), readQuery(all), 'count_only=1'].filter(Boolean).join('&');
    return calls.read<{ count: number; revision: number }>(`/v1/kv?${query}`, countShape, all);
  };
  return (await inSession(calls, range, calls.begin(options), read)).count;
}

/** A list that throws, whether the caller awaits it or iterates over it. */
export function failedList(error: unknown): ReturnType<typeof startList> {
  const failure = Promise.reject<never>(error);
  return Object.assign(failure, {
    async *[Symbol.asyncIterator]() {
      yield await failure;
    },
  });
}

/** Yields at least one page. The cursor keeps all pages at the revision of the first. */
export async function* pagesOf(
  calls: Calls,
  range: Range,
  options: ListOptions & MaybeTyped,
  tenant: SameTenant,
  request: Pick<ApiRequest, 'single'> = {},
): AsyncGenerator<List<unknown>, void, undefined> {
  const { order, keysOnly, valueBytes, schema } = options;
  let remaining = options.limit ?? Infinity;
  let cursor = options.cursor ?? null;
  let pageSize = pageKeys;
  let clusterId: string | null = null;
  const onHeaders = (headers: Headers) => {
    clusterId = headers.get('kv-cluster-id');
  };
  for (;;) {
    const limit = Math.min(pageSize, remaining);
    const more = queryOf({
      limit,
      cursor: cursor ?? undefined,
      order,
      keys_only: keysOnly,
      value_bytes: valueBytes,
    });
    const read = (all: ReadOptions) => {
      const query = [rangeQuery(range), readQuery(all), more].filter(Boolean).join('&');
      return calls.read<WirePage>(`/v1/kv?${query}`, pageShape, all, { ...request, onHeaders });
    };
    const limits = calls.begin(options);
    let page: WirePage;
    try {
      page = await inSession(calls, range, limits, read);
    } catch (error) {
      // The values are large, so request fewer per page.
      if (!isCode(error, 'reply-too-large') || limit === 1) throw error;
      pageSize = Math.ceil(limit / 4);
      continue;
    }
    if (tenant.differs(clusterId)) throw historyReplaced();
    cursor = page.next_cursor;
    remaining -= page.items.length;
    const items =
      schema && !keysOnly
        ? await within(limits, Promise.all(page.items.map((wire) => itemOf(wire, schema))))
        : page.items.map((wire) => new Item(wire));
    yield { items, revision: page.revision, cursor };
    if (cursor === null || remaining <= 0) return;
  }
}
