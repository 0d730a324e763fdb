/** Turns keys, ranges and read options into the paths and queries of requests. */
import { invalid } from '../errors.ts';
import { encodeKey, inQuery, type Key } from '../keys/item.ts';
import type { Rules } from '../rules.ts';
import * as rule from '../rules.ts';
import type { Duration } from '../util/time.ts';
import type { CallOptions } from './request.ts';

/**
 * One key, all keys with a prefix (`''` for every key), or the keys from `start` to before `end`.
 */
export type Range =
  | { readonly key: Key }
  | { readonly prefix: Key }
  | { readonly start: Key; readonly end?: Key | undefined }
  | { readonly end: Key };

export const rangeRules = { key: rule.key, ...rule.range } satisfies Rules<Range>;

/**
 * A Date, a revision number, or a string such as `2026-12-21T10:00Z`, `yesterday` or `2h` (ago).
 */
export type Moment = Date | string | number;

export interface WatchOptions {
  /**
   * The revision to start at, past or future. Default: changes after the first call to `next()`.
   */
  readonly from?: number | undefined;
  /** Includes the key's previous item in each event, as `previous`. */
  readonly previous?: boolean | undefined;
  /** Selects one type of event. Default: both. */
  readonly only?: 'put' | 'delete' | undefined;
  /** Stops the watch without an error. */
  readonly signal?: AbortSignal | undefined;
}

/** On a page's socket, the service reports a malformed watch without its ID, so that watch would wait forever. */
export const watchRules = {
  from: {
    ...rule.usableIf((value) => Number.isSafeInteger(value) && Number(value) > 0),
    advice: () => 'pass a revision',
  },
  previous: rule.boolean,
  only: {
    isValid: (value) => value === 'put' || value === 'delete',
    advice: () => "pass 'put' or 'delete'",
  },
  signal: rule.signal,
} satisfies Rules<WatchOptions>;

export interface ReadOptions extends CallOptions {
  /** Reads the data as of this revision. */
  readonly revision?: number | undefined;
  /** Reads the data as of this time. */
  readonly at?: Moment | undefined;
  /** Waits until the member has reached this revision, so that the read sees that write. */
  readonly minRevision?: number | undefined;
  /**
   * With `serializable`, one member responds from its local state, which may be stale. With `session`, that
   * state includes all that this client has written or read before.
   */
  readonly consistency?: 'linearizable' | 'serializable' | 'session' | undefined;
  /** The maximum age of the data in a `serializable` read. */
  readonly maxStaleness?: Duration | undefined;
  /** Which member serves the read. The default depends on the tenant's `replicas` and `local_reads`. */
  readonly via?: 'leader' | 'nearest' | 'follower' | undefined;
}

export const readRules = {
  revision: rule.printable,
  at: rule.printable,
  minRevision: rule.printable,
  consistency: rule.printable,
  maxStaleness: rule.printable,
  via: rule.printable,
  ...rule.call,
} satisfies Rules<ReadOptions>;

/** Keys that no server or proxy rewrites in a path. All other keys are sent as base64url. */
const plainName = /^[\w~-][\w.~:-]*(\/[\w~-][\w.~:-]*)*$/;

export function pathOf(key: Key, query: string, route = 'kv'): string {
  if (typeof key === 'string' && plainName.test(key))
    return `/v1/${route}/${key}${query && `?${query}`}`;
  const name = encodeKey(key).toBase64({ alphabet: 'base64url', omitPadding: true });
  return `/v1/${route}?key64=${name}${query && `&${query}`}`;
}

/** Returns a copy without the fields that are undefined. */
export function defined<T extends object>(fields: T): T {
  // `Object.fromEntries` would take several times as long, for each operation of a transaction.
  const result = {} as T;
  for (const name of Object.keys(fields) as (keyof T)[])
    if (fields[name] !== undefined) result[name] = fields[name];
  return result;
}

/** A bound that is undefined by mistake would extend a write to all keys on that side. */
export function refuseLostBound(range: object): void {
  if (
    'start' in range &&
    'end' in range &&
    (range.start === undefined) !== (range.end === undefined)
  )
    throw invalid('`start` or `end` is undefined; omit it to change all keys on that side');
}

/** An empty bound of a write is more likely a missing ID than a wish to change all keys. */
export function refuseEmptyBounds(range: object, method = 'delete'): void {
  for (const [name, bound] of Object.entries(range))
    if (isBound(name) && name !== 'key' && (bound === undefined || bound.length === 0))
      throw invalid(
        `${method}() got an empty "${name}"; to ${method} all keys, pass { start: '\\0' }`,
      );
}

const bounds = ['key', 'prefix', 'start', 'end'];

/** Whether the field selects keys. */
export const isBound = (name: string) => bounds.includes(name);

export function rangeQuery(range: Range): string {
  if (Object(range) !== range)
    throw invalid("a range must be an object, such as { prefix: 'users/' }");
  return Object.entries(defined(range))
    .filter(([name]) => isBound(name))
    .map(([name, key]) => `${name}=${inQuery(key as Key)}`)
    .join('&');
}

/** The smallest read that needs only the permission to read `range`. */
export function countPathOf(range: Range): string {
  const keys =
    'key' in range ? `start=${inQuery(range.key)}&end=${inQuery(range.key)}%00` : rangeQuery(range);
  return `/v1/kv?${keys}&count_only=1`;
}

export function queryOf(values: Readonly<Record<string, Moment | boolean | undefined>>) {
  return Object.entries(defined(values))
    .map(
      ([name, value]) =>
        `${name}=${encodeURIComponent(String((value as Date)?.toJSON?.() ?? value))}`,
    )
    .join('&');
}

export function readQuery(options: ReadOptions): string {
  const { revision, at, minRevision, consistency, maxStaleness, via } = options;
  const max_staleness = maxStaleness;
  return queryOf({ revision, at, min_revision: minRevision, consistency, max_staleness, via });
}
