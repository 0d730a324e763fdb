/**
 * `config` with `maxAge`: the keys under a prefix, cached in the isolate instead of watched.
 *
 * A Worker's request cannot wait for I/O that another request has started. So the cache holds only
 * data, never a promise or a timer, and each revalidation belongs to the request that began it.
 * Other calls share it by polling the cache with timers of their own.
 */

import { QuorateError } from '../errors.ts';
import { parsed } from '../keys/item.ts';
import type { Schema } from '../keys/schema.ts';
import type { Rules } from '../rules.ts';
import * as rule from '../rules.ts';
import { type CallOptions, Calls } from '../transport/calls.ts';
import {
  abortedBy,
  deadline,
  type Limits,
  startsOver,
  timedOut,
  within,
} from '../transport/deadline.ts';
import { cacheOwnerOf } from '../transport/embedded-store.ts';
import { isCreating, isOutOfSubrequests } from '../transport/failures.ts';
import { rangeQuery } from '../transport/query.ts';
import type { Settings } from '../transport/request.ts';
import { type Heartbeat, heartbeat } from '../util/heartbeat.ts';
import { setRecent } from '../util/recent.ts';
import { type Duration, msOf, nowMs, pause } from '../util/time.ts';
import { warnOnce } from '../util/warn.ts';
import { type Items, readItems, settingOf, valuesOf } from './config.ts';

/**
 * An option for callers that have defaults to fall back on. An empty cache then handles an outage as a
 * full one does: one call waits briefly, and later calls throw at once while the load is retried.
 */
export const hasDefaults: unique symbol = Symbol();

export interface CachedConfigOptions<T> extends CallOptions {
  /** Older values are revalidated before they are returned, unless the service is unreachable. */
  readonly maxAge: Duration;
  /** Keeps a background revalidation alive. In a Worker, pass `(work) => ctx.waitUntil(work)`. */
  readonly waitUntil?: ((work: Promise<unknown>) => void) | undefined;
  /** Validates the configuration: an object with one field per key, named without the prefix. */
  readonly schema?: Schema<T> | undefined;
  /** @internal */
  readonly [hasDefaults]?: boolean;
}

export const cachedConfigRules = {
  schema: rule.schema,
  maxAge: rule.printable,
  waitUntil: rule.callback,
  ...rule.call,
} satisfies Rules<CachedConfigOptions<object>>;

/** One version of a configuration. Call `config` again to get a newer one. */
export interface CachedConfig<T> {
  /**
   * Returns one value, by its key without the prefix. JSON is parsed.
   *
   * @example
   * const isBeta = (await db.config<{ beta: boolean }>('flags/', { maxAge: '10s' })).get('beta');
   */
  get<Name extends keyof T>(name: Name): T[Name];
  /** All values, by their key without the prefix. */
  readonly values: Readonly<T>;
  /** The stored items, by their key without the prefix. @internal */
  readonly items: Items;
  /** Milliseconds since the service last confirmed these values. */
  readonly ageMs: number;
  /** The revision at which the service confirmed them. */
  readonly revision: number;
  /** Why the values may be out of date (a schema mismatch or an outage), or null. */
  readonly error: QuorateError | null;
}

interface Version {
  readonly items: Items;
  readonly revision: number;
  /** The Raft group that held the keys, or null if that is not known. */
  readonly clusterId: string | null;
  /** When the request that confirmed this version was sent. */
  readonly confirmedMs: number;
  /** The clocks cannot tell how old this version is, so the next call revalidates it. */
  readonly isAgeUnknown?: boolean;
}

interface Entry {
  /** The newest revalidation, until it has settled. */
  loading?: Heartbeat | undefined;
  latest?: Version;
  /** The newest version that has matched each schema. */
  readonly matched: WeakMap<object, Version>;
  /** The newest version that has matched any schema, for callers that create theirs in each request. */
  accepted?: Version;
  /** Removes the entry from its cache. */
  readonly drop: () => void;
  /** Why the entry was dropped. Calls that still hold it must not return its values. */
  denial?: QuorateError;
  /** When the last revalidation began. */
  triedMs: number;
  outage?: { readonly error: QuorateError; readonly atMs: number } | undefined;
  /** The monotonic clock stands still while a machine is suspended, so the times above add this. */
  suspendedMs: number;
  /** How far the wall clock was ahead of the monotonic clock at the last call. */
  wallOffsetMs?: number;
}

/** An entry, with what one call needs to revalidate it. */
interface Source extends Pick<CachedConfigOptions<object>, 'waitUntil'> {
  readonly entry: Entry;
  readonly settings: Settings;
  readonly prefix: string;
}

/**
 * The caches, by binding and then by URLs, token and prefix. Bindings have no URL that
 * distinguishes them.
 */
const caches = new WeakMap<object, Map<string, Entry>>();
const pollMs = 10;
/** A call sends its own request after it has polled for one revalidation this many times. */
const pollsMax = 100;
/** How long a call waits for the service if it has older values to fall back on. */
const revalidateWithin: Duration = '3s';
/** For this long after a failure, calls get the old values without waiting for the service. */
const outageMs = 30_000;

/**
 * Next.js forbids `Date.now()` before a page's first request, so an empty entry never calls this. A jump
 * that shows after the first load may therefore have happened before that load or during it.
 */
function noticeSuspension(entry: Entry): void {
  const offsetMs = Date.now() - nowMs();
  const jumpMs = offsetMs - (entry.wallOffsetMs ?? performance.timeOrigin);
  if (jumpMs > 100 && entry.wallOffsetMs !== undefined) entry.suspendedMs += jumpMs;
  // A clock that was set back can hide a suspension.
  else if (Math.abs(jumpMs) > 100) entry.latest &&= { ...entry.latest, isAgeUnknown: true };
  entry.wallOffsetMs = offsetMs;
}

const nowFor = (entry: Entry): number => nowMs() + entry.suspendedMs;

export async function cachedConfig<T extends object>(
  client: Calls,
  prefix: string,
  options: CachedConfigOptions<T>,
): Promise<CachedConfig<T>> {
  const { maxAge, waitUntil, schema, timeout, signal } = options;
  const maxAgeMs = msOf(maxAge);
  const whole = client.begin({ timeout, signal }, client.settings.listMs);
  // The token function may return another token next time.
  const settings = { ...client.settings, token: await client.token(client.begin(whole)) };
  const entry = entryFor(settings, prefix);
  const source = { settings, prefix, entry, waitUntil };
  const hasFallback = entry.latest || options[hasDefaults];
  const limits = client.begin(
    { ...whole, ...(!timeout && hasFallback && { timeout: revalidateWithin, [startsOver]: true }) },
    settings.listMs,
  );
  let failure = await refresh(source, maxAgeMs, limits, options);
  if (startsOver in limits && isCreating(failure))
    failure = await revalidate(source, { ...whole, timeout: '10s' });
  if (entry.denial || !entry.latest) throw entry.denial ?? failure;
  const outage = failure ?? entry.outage?.error ?? null;
  if (!schema) return configOf(entry, entry.latest, outage);
  const [version, values, error = outage] = await validValues(
    source,
    entry.latest,
    schema,
    ({ items }) => within(client.begin(whole), valuesOf(prefix, items, schema)),
  );
  return configOf(entry, version, error, values);
}

/**
 * Without `values`, each setting is parsed when it is first used. Results share no parsed objects,
 * because a request may modify its own.
 */
function configOf<T extends object>(
  entry: Entry,
  { items, revision, confirmedMs }: Version,
  error: QuorateError | null,
  values?: T,
): CachedConfig<T> {
  const used = new Map<string, unknown>();
  const parse = (name: string) => {
    const item = items.get(name);
    if (item && !used.has(name)) used.set(name, parsed(item));
    return used.get(name);
  };
  return {
    items,
    revision,
    get values() {
      values ??= Object.fromEntries([...items.keys()].map((name) => [name, parse(name)])) as T;
      return values;
    },
    ageMs: Math.round(nowFor(entry) - confirmedMs),
    error,
    get: (name) => (values ? settingOf(values, name) : (parse(String(name)) as T[typeof name])),
  };
}

function entryFor({ binding, bases, token }: Settings, prefix: string): Entry {
  const [owner, tenant] = cacheOwnerOf(binding, caches);
  const cache = caches.getOrInsertComputed(owner, () => new Map<string, Entry>());
  const name = JSON.stringify([bases, tenant, token, prefix]);
  const drop = () => cache.delete(name);
  const entry = cache.get(name) ?? { matched: new WeakMap(), triedMs: 0, suspendedMs: 0, drop };
  setRecent(cache, name, entry);
  return entry;
}

/**
 * Waits until the entry is recent enough, or the service is known to be down. Returns the error if
 * this call's own wait or request failed.
 */
async function refresh(
  source: Source,
  maxAgeMs: number,
  limits: CallOptions & Limits,
  options: CachedConfigOptions<object>,
) {
  const { entry } = source;
  const { signal, timeout } = limits;
  if (entry.latest) noticeSuspension(entry);
  if (entry.loading?.stalled()) {
    entry.loading = undefined;
    entry.outage = undefined;
  }
  const oldestMs = nowFor(entry) - maxAgeMs;
  for (let polls = 0; !entry.denial; polls++) {
    if (signal?.aborted) throw abortedBy(signal, false);
    const { loading, triedMs } = entry;
    const { outage, isUsable, isDue } = freshnessOf(entry, maxAgeMs, oldestMs);
    if (isUsable) {
      if (isDue) void revalidate(source, { timeout });
      break;
    }
    if (outage && options[hasDefaults]) {
      // The first load may need more time than a call waits.
      if (isDue && !loading) void revalidate(source, { timeout: options.timeout });
      return outage.error;
    }
    if (nowMs() >= limits[deadline]) return timedOut();
    if (!loading || loading.stalled() || triedMs <= oldestMs || polls >= pollsMax)
      return revalidate(source, limits);
    await pause(pollMs, signal);
    if (entry.loading !== loading) polls = 0;
  }
}

/**
 * Decides whether a call may return the cached version, and whether a revalidation is due. `outage` is set
 * only while the service counts as down.
 */
function freshnessOf(entry: Entry, maxAgeMs: number, oldestMs: number) {
  const { latest, outage, triedMs } = entry;
  const isDown = outage !== undefined && nowFor(entry) - outage.atMs < outageMs;
  const isRecent = latest !== undefined && latest.confirmedMs > oldestMs && !latest.isAgeUnknown;
  const intervalMs = (isDown ? Math.min(maxAgeMs, outageMs) : maxAgeMs) / 2;
  return {
    outage: isDown ? outage : undefined,
    isUsable: isRecent || (isDown && latest !== undefined),
    isDue: nowFor(entry) - triedMs >= intervalMs,
  };
}

/** Every load goes to `waitUntil`, so that a mistake in that option shows at the first call. */
function revalidate(source: Source, limits: CallOptions) {
  const { waitUntil } = source;
  const work = load(source, limits);
  const settled = work.catch(() => {});
  try {
    waitUntil?.(settled);
  } catch (cause) {
    warnOnce(`waitUntil threw an error: ${cause}; pass (work) => ctx.waitUntil(work)`);
  }
  return work;
}

/** Throws if the service denies access. Returns the error of any other failure. */
async function load({ settings, prefix, entry }: Source, limits: CallOptions) {
  const sentMs = nowFor(entry);
  const beat = heartbeat();
  entry.triedMs = sentMs;
  entry.loading = beat;
  try {
    const version = await read(new Calls(settings), prefix, entry.latest, limits);
    if (sentMs < (entry.latest?.confirmedMs ?? 0)) return;
    entry.latest = { ...version, confirmedMs: sentMs, isAgeUnknown: false };
    noticeSuspension(entry);
    entry.outage = undefined;
  } catch (error) {
    if (!(error instanceof QuorateError) || error.code === 'aborted') throw error;
    const isDenied = [401, 403].includes(error.status) || error.code === 'tenant-not-found';
    if (isDenied || !(entry.latest || error.retryable)) {
      entry.drop();
      entry.denial = error;
    }
    if (isDenied) throw error;
    // A later request has succeeded meanwhile.
    if (sentMs < (entry.latest?.confirmedMs ?? 0)) return;
    // A request that timed out in a frozen process reveals nothing about the service.
    if (beat.stalled()) entry.outage = undefined;
    else if (!isOutOfSubrequests(error, settings.binding))
      entry.outage = { error, atMs: nowFor(entry) };
    if (entry.latest) settings.emit({ type: 'config', state: 'stale', prefix, error });
    return error;
  } finally {
    beat.stop();
    if (entry.loading === beat) entry.loading = undefined;
  }
}

/** Returns the newest version that matches the schema, its values, and why `latest` does not match. */
async function validValues<T>(
  { settings, prefix, entry }: Source,
  latest: Version,
  schema: Schema<T>,
  valuesIn: (version: Version) => Promise<T>,
): Promise<[Version, T, QuorateError?]> {
  try {
    const values = await valuesIn(latest);
    entry.matched.set(schema, latest);
    entry.accepted = latest;
    return [latest, values];
  } catch (error) {
    const older = entry.matched.get(schema) ?? entry.accepted;
    if (!older || !(error instanceof QuorateError)) throw error;
    const values = await valuesIn(older);
    settings.emit({ type: 'config', state: 'invalid', prefix, error });
    return [older, values, error];
  }
}

interface Summary {
  readonly items: readonly { readonly mod_revision: number }[];
  readonly count: number;
  readonly revision: number;
}

/**
 * Reads the values only if they differ from `known`. A put raises the newest revision of the keys,
 * and deletes without a put lower their count, so these two numbers reveal every change within a
 * Raft group. A tenant that is emptied or restored gets a new group, which may reuse revisions.
 */
async function read(
  calls: Calls,
  prefix: string,
  known: Version | undefined,
  options: CallOptions,
): Promise<Omit<Version, 'confirmedMs'>> {
  let clusterId: string | null = null;
  if (known) {
    const { items, count, revision } = await calls.json<Summary>({
      method: 'GET',
      path: `/v1/kv?${rangeQuery({ prefix })}&keys_only=1&sort=mod&order=desc&limit=1`,
      kind: 'read',
      shape: {
        items: [{ mod_revision: 'number' }],
        count: 'number',
        revision: 'number',
      },
      options,
      onHeaders: (headers) => {
        clusterId = headers.get('kv-cluster-id');
      },
    });
    const newest = [...known.items.values()].reduce((max, item) => Math.max(max, item.revision), 0);
    const isSameGroup = clusterId && clusterId === known.clusterId;
    if (isSameGroup && count === known.items.size && (items[0]?.mod_revision ?? 0) === newest)
      return { ...known, revision };
  }
  return { ...(await readItems(calls, prefix, options)), clusterId };
}
