/**
 * Parses the query of a request. Each route declares its parameters. Any other parameter is
 * rejected, because a client that sends an option relies on its effect.
 */
import { maxRequestTimeoutMs } from '../../common/protocol/limits.ts';
import { parseDuration } from '../../group/deadline.ts';
import { decodeBase64 } from '../http/base64.ts';
import { percentDecode, utf8Text } from '../http/query.ts';
import { Refusal } from './problems.ts';

/** A query parameter: its parser, and its schema for the OpenAPI document. */
export interface Param<T> {
  /** JSON Schema of the value before it is percent-encoded. */
  readonly schema: Readonly<Record<string, unknown>>;
  /** The default value, for a request without the parameter. */
  readonly absent: T;
  /** Throws Refusal. */
  readonly read: (bytes: Uint8Array, name: string) => T;
  /**
   * Combines the values if the parameter is given twice. Without this method, duplicates are
   * rejected.
   */
  merge?(a: T, b: T): T;
}

export type QuerySpec = Readonly<Record<string, Param<unknown>>>;

/** The parsed query that a handler receives, with one value for each parameter of its route. */
export type QueryOf<Spec> = {
  readonly [Name in keyof Spec]: Spec[Name] extends Param<infer T> ? T : never;
};

/** Declares a string parameter. `read` returns null for an invalid value. */
export function param<T>(
  schema: Param<T>['schema'],
  read: (text: string) => T | null,
  expected: string,
): Param<T | null> {
  return {
    schema,
    absent: null,
    read(bytes, name) {
      const text = utf8Text(bytes);
      if (text === null) throw new Refusal('bad-request', `${name} is not valid UTF-8`);
      const value = read(text);
      if (value === null) throw new Refusal('bad-request', `${name} must be ${expected}`);
      return value;
    },
  };
}

export const text = param({ type: 'string' }, (given) => given, 'text');

/** Part of a key: any bytes, percent-encoded. */
export const bytes: Param<Uint8Array | null> = {
  schema: { type: 'string' },
  absent: null,
  read: (value) => value,
};

/** Bytes encoded as base64url. */
export const base64: Param<Uint8Array | null> = {
  schema: { type: 'string', pattern: '^[A-Za-z0-9_-]*$' },
  absent: null,
  read(value, name) {
    const decoded = decodeBase64(utf8Text(value) ?? '!');
    if (decoded === null) throw new Refusal('bad-key-encoding', `${name} is not valid base64url`);
    return decoded;
  },
};

/** `x`, `x=1` and `x=true` all mean true, in any letter case. */
export const flag: Param<boolean> = {
  ...param({ type: 'boolean' }, readFlag, '1, true, 0 or false'),
  absent: false,
} as Param<boolean>;

function readFlag(text: string): boolean | null {
  if (/^(1|true)?$/i.test(text)) return true;
  return /^(0|false)$/i.test(text) ? false : null;
}

/** A whole number from `minimum` to `maximum`. */
export function integer(minimum: number, maximum: number): Param<number | null> {
  const read = (text: string) => {
    const value = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN;
    return value >= minimum && value <= maximum ? value : null;
  };
  const schema = { type: 'integer', minimum, maximum };
  return param(schema, read, `a whole number from ${minimum} to ${maximum}`);
}

export const revision = integer(1, Number.MAX_SAFE_INTEGER);

export function choice<T extends string>(...allowed: readonly T[]): Param<T | null> {
  const read = (text: string) => allowed.find((option) => option === text) ?? null;
  return param({ type: 'string', enum: allowed }, read, `one of ${allowed.join(', ')}`);
}

/** A larger number is probably a Unix time. */
const secondsMax = 1e9;

/**
 * Returns the milliseconds of a duration, or NaN. A bare number means seconds, and may be written as
 * languages print a float, such as `60.0` or `2.592e+06`.
 */
export function millisecondsOf(text: string): number {
  const isSeconds = /^\d{1,9}(\.\d+)?(e[+-]?\d+)?$/i.test(text) && Number(text) < secondsMax;
  return isSeconds ? Math.round(Number(text) * 1_000) : parseDuration(text);
}

/** Returns the seconds of a field that is a number of seconds or a duration, or NaN. */
export function secondsOf(given: number | string): number {
  return typeof given === 'number' ? given : millisecondsOf(given) / 1_000;
}

/** Leases and tokens last whole seconds. Rounding up keeps them from expiring early. */
export const wholeSecondsOf = (given: number | string): number => Math.ceil(secondsOf(given));

/** Milliseconds, written like `5s`, `500ms`, `2m`, or as seconds. */
export function duration(maximumMs: number): Param<number | null> {
  const read = (text: string) => {
    const ms = millisecondsOf(text);
    return ms >= 1 && ms <= maximumMs ? ms : null;
  };
  return param(
    { type: 'string' },
    read,
    `a duration such as 5s or 500ms, up to ${maximumMs / 1_000}s`,
  );
}

export const timeout = duration(maxRequestTimeoutMs);

/**
 * The parameters that EventSource polyfills add to the URL, because a header would cost them a
 * preflight. Some add the parameter again to a URL that already has it.
 */
export const eventSourceQuery = {
  lastEventId: {
    schema: { type: 'string', pattern: '^\\d{0,16}$' },
    absent: null,
    read: (bytes, name) => eventId(utf8Text(bytes) ?? '?', name),
    merge: laterRevision,
  } as Param<number | null>,
  r: ignored(),
  evs_preamble: ignored(),
  evs_buffer_size_limit: ignored(),
};

/**
 * Parses an event ID, which is a revision. Returns null if it is missing or empty, which means that
 * the client has seen no event.
 */
export function eventId(text: string | null, name: string): number | null {
  if (text === null || text === '') return null;
  const revision = /^\d{1,16}$/.test(text) ? Number(text) : Number.NaN;
  if (!Number.isSafeInteger(revision))
    throw new Refusal('bad-request', `${name} must be a revision, such as 42`);
  return revision;
}

export function laterRevision(a: number | null, b: number | null): number | null {
  return a === null || b === null ? (a ?? b) : Math.max(a, b);
}

function ignored(): Param<null> {
  return { schema: {}, absent: null, read: () => null };
}

/**
 * EventSource polyfills let a page choose the parameter's name. All names in use are variants of
 * `lastEventId`.
 */
function canonicalName(pair: string): string {
  return /^(evs_)?last[-_]?event[-_]?id$/i.test(pair) ? 'lastEventId' : pair;
}

const defaultsCache = new WeakMap<QuerySpec, Readonly<Record<string, unknown>>>();

/** Returns the default values of all parameters. */
function defaultsOf(spec: QuerySpec): Readonly<Record<string, unknown>> {
  const known = defaultsCache.get(spec);
  if (known !== undefined) return known;
  const all = Object.entries(spec).map(([name, { absent }]) => [name, absent]);
  const values = Object.freeze(Object.fromEntries(all));
  defaultsCache.set(spec, values);
  return values;
}

/** Throws Refusal for a parameter that is malformed, given twice, or not in `spec`. */
export function readQuery(query: string, spec: QuerySpec): Readonly<Record<string, unknown>> {
  const absent = defaultsOf(spec);
  if (query === '') return absent;
  const values = { ...absent };
  const seen = new Set<string>();
  for (const pair of query.split('&')) {
    if (pair === '') continue;
    const equals = pair.indexOf('=');
    const name = canonicalName(equals < 0 ? pair : pair.slice(0, equals));
    const known = Object.hasOwn(spec, name) ? spec[name] : undefined;
    if (known === undefined) {
      const quoted = JSON.stringify(name.slice(0, 64));
      throw new Refusal('bad-request', `unknown query parameter ${quoted}`);
    }
    const isSecond = seen.has(name);
    if (isSecond && !known.merge)
      throw new Refusal('bad-request', `${name} is specified more than once`);
    seen.add(name);
    // In a query a plus means a space, as forms and most clients encode it; in a path it does not.
    const value = percentDecode(equals < 0 ? '' : pair.slice(equals + 1), true);
    if (value === null)
      throw new Refusal(
        'bad-key-encoding',
        `${name} has invalid percent-encoding; write a literal % as %25`,
      );
    const parsed = known.read(value, name);
    values[name] = isSecond ? known.merge?.(values[name], parsed) : parsed;
  }
  return values;
}
