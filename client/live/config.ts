/**
 * An in-memory copy of all keys under a prefix, read at one revision and kept up to date by a
 * watch. Each new version replaces the whole object, provided that it matches the schema, and
 * listeners are called once per version. follow-range.ts supplies the versions.
 */

import { invalid, QuorateError } from '../errors.ts';
import { Item, parsed, type WireItem } from '../keys/item.ts';
import type { Schema } from '../keys/schema.ts';
import { decode } from '../keys/typed.ts';
import type { Rules } from '../rules.ts';
import * as rule from '../rules.ts';
import type { CallOptions, Calls } from '../transport/calls.ts';
import { within } from '../transport/deadline.ts';
import { notifyEach } from '../util/listeners.ts';
import { childOf, type Duration, nowMs } from '../util/time.ts';
import { type Follower, followRange } from './follow-range.ts';
import { isSameItem, type RangeCopy, readCopy, sortedByKey } from './range-copy.ts';

/**
 * Storage that keeps the last known configuration across restarts, such as a file or localStorage.
 */
export interface Keep {
  read(): string | null | undefined | Promise<string | null | undefined>;
  write(text: string): unknown;
}

export interface ConfigOptions<T> {
  /** Validates the configuration: an object with one field per key, named without the prefix. */
  readonly schema?: Schema<T> | undefined;
  /** Loads and saves the last known version, so that a program can start during an outage. */
  readonly keep?: Keep | undefined;
  /**
   * Time limit for the first read. Default: the client's `timeout`, or `3s` if `keep` has a copy.
   */
  readonly timeout?: Duration | undefined;
  /** Closes the configuration. */
  readonly signal?: AbortSignal | undefined;
}

/** A caller may pass an undefined `maxAge`, which selects a live configuration. */
export const configRules = {
  schema: rule.schema,
  maxAge: rule.printable,
  keep: rule.usableIf(
    (keep) => Boolean(Object(keep).read) && typeof Object(keep).write === 'function',
  ),
  ...rule.call,
} satisfies Rules<ConfigOptions<object> & { maxAge: undefined }>;

/** The items, by their key without the prefix. */
export type Items = ReadonlyMap<string, Item>;
type Listener<T> = (now: T, before: T) => void;

/** A live configuration: the keys under a prefix, which a watch keeps up to date. */
export class Config<T extends object> {
  /** The revision up to which all changes have been received. */
  revision: number = 0;
  /** The latest keys with their revisions, even if they do not match the schema. */
  items: Items = new Map();
  private current = {} as T;
  /** Why the service is unreachable, or null while it is reachable. */
  private down: QuorateError | null = null;
  /** Why the latest version was rejected, or null if it is in use. */
  private reject: QuorateError | null = null;
  private seenMs = -Infinity;
  private readonly listeners = new Set<Listener<T>>();
  private readonly closed: AbortController;
  private readonly calls: Calls;
  private readonly prefix: string;
  private readonly options: ConfigOptions<T>;

  private constructor(calls: Calls, prefix: string, options: ConfigOptions<T>) {
    this.calls = calls;
    this.prefix = prefix;
    this.options = options;
    this.closed = childOf(options.signal);
  }

  /** Resolves once a configuration is available, from the service or from `keep`. */
  static async open<T extends object>(
    calls: Calls,
    prefix: string,
    options: ConfigOptions<T>,
  ): Promise<Config<T>> {
    const config = new Config<T>(calls, prefix, options);
    const limits = calls.begin(
      { timeout: options.timeout, signal: config.closed.signal },
      calls.settings.listMs,
    );
    let hasSavedCopy = false;
    let copy: RangeCopy | undefined;
    try {
      if (options.keep) hasSavedCopy = await within(calls.begin(limits), config.load());
      const timeout = options.timeout ?? (hasSavedCopy ? '3s' : undefined);
      copy = await config.readFirst({ ...limits, timeout });
    } catch (error) {
      if (!hasSavedCopy || !(error instanceof QuorateError)) {
        config.close();
        throw error;
      }
      config.setDown(error);
    }
    void followRange(calls, config.follower(), config.closed.signal, copy);
    return config;
  }

  /**
   * Returns one value, by its key without the prefix. JSON is parsed. It sends no request.
   *
   * @example
   * const flags = await db.config<{ beta: boolean }>('flags/');
   * const isBeta = flags.get('beta');
   * flags.close();
   */
  get<Name extends keyof T>(name: Name): T[Name] {
    return settingOf(this.current, name);
  }

  /** The whole configuration. An update replaces this object instead of modifying it. */
  get values(): Readonly<T> {
    return this.current;
  }

  /** Why the values may be out of date (a schema mismatch or a lost connection), or null. */
  get error(): QuorateError | null {
    return this.reject ?? this.down;
  }

  /** Milliseconds since the last message from the service, which sends one at least every 15 s. */
  get staleMs(): number {
    return Math.round(nowMs() - this.seenMs);
  }

  /**
   * Calls `listener` once for each new version. Returns a function that unsubscribes.
   *
   * @example
   * const flags = await db.config('flags/');
   * flags.on('change', (now, before) => console.log(before.beta, now.beta));
   * await db.put('flags/beta', true);
   * flags.close();
   */
  on(_event: 'change', listener: Listener<T>): () => void {
    this.listeners.add(listener);
    return () => this.listeners.delete(listener);
  }

  /**
   * Stops updating. The current values remain readable.
   *
   * @example
   * const flags = await db.config('flags/');
   * flags.close();
   */
  close(): void {
    this.closed.abort();
  }

  private follower(): Follower {
    return {
      selection: { range: { prefix: this.prefix } },
      replays: true,
      followsCaller: true,
      onRead: (copy) => this.useRead(copy, { signal: this.closed.signal }),
      onChange: ({ items, revision }) => this.replace(byName(this.prefix, items), revision),
      onMessage: () => {
        this.seenMs = nowMs();
        if (this.down) this.setDown(null);
      },
      onError: (error) => this.setDown(error),
    };
  }

  private async readFirst(options: CallOptions): Promise<RangeCopy> {
    const copy = await readCopy(this.calls, { range: { prefix: this.prefix } }, options);
    await this.useRead(copy, options);
    return copy;
  }

  /** A read creates a new version only if its keys differ from the current ones. */
  private async useRead({ items, revision }: RangeCopy, options: CallOptions): Promise<void> {
    const next = checkedByName(this.prefix, items);
    this.seenMs = nowMs();
    const isSame =
      next.size === this.items.size &&
      [...next].every(([name, item]) => isSameItem(item, this.items.get(name)));
    if (isSame && this.revision > 0) {
      this.revision = revision;
      this.setDown(null);
    } else await this.replace(next, revision, within(this.calls.begin(options), this.check(next)));
  }

  /** Skips a version that does not match the schema. Throws if that is the first version. */
  private async replace(
    items: Items,
    revision: number,
    checked = this.check(items),
  ): Promise<void> {
    const isFirst = this.revision === 0;
    let next: T;
    try {
      next = await checked;
    } catch (error) {
      if (isFirst || !(error instanceof QuorateError)) throw error;
      this.items = items;
      this.revision = revision;
      this.reject = error;
      this.calls.settings.emit({ type: 'config', state: 'invalid', prefix: this.prefix, error });
      return;
    }
    const before = this.current;
    this.items = items;
    this.revision = revision;
    this.current = next;
    this.reject = null;
    this.setDown(null);
    // The configuration stays usable even if the copy cannot be saved.
    this.save().catch(() => {});
    if (!isFirst) notifyEach(this.listeners, next, before);
  }

  private check(items: Items): Promise<T> {
    return valuesOf(this.prefix, items, this.options.schema);
  }

  private setDown(error: QuorateError | null): void {
    this.down = error;
    const state = error ? 'stale' : 'live';
    this.calls.settings.emit({
      type: 'config',
      state,
      prefix: this.prefix,
      ...(error && { error }),
    });
  }

  private async save(): Promise<void> {
    const saved = { timeMs: Date.now(), revision: this.revision, items: [...this.items.values()] };
    await this.options.keep?.write(JSON.stringify(saved));
  }

  /** Returns false if `keep` has no valid copy. */
  private async load(): Promise<boolean> {
    try {
      const text = await this.options.keep?.read();
      const { timeMs, revision, items } = JSON.parse(text ?? '') as SavedConfig;
      const saved = checkedByName(
        this.prefix,
        // A saved copy may have its keys in any order.
        sortedByKey(items.map((wire) => new Item(wire))),
      );
      this.current = await this.check(saved);
      this.items = saved;
      this.revision = revision;
      // Only the wall clock is comparable across restarts, and it may have been set back.
      this.seenMs = nowMs() - Math.max(0, Date.now() - timeMs);
      return true;
    } catch {
      return false;
    }
  }
}

interface SavedConfig {
  readonly timeMs: number;
  readonly revision: number;
  readonly items: readonly WireItem[];
}

/** The name of a setting: its key without the prefix. A key that is not UTF-8 is in base64. */
function nameOf(prefix: string, key: string): string {
  return key.startsWith(prefix) ? key.slice(prefix.length) : key;
}

/**
 * `timeout` applies to each page, so that a large configuration can always be reloaded in the
 * background. A caller that waits passes its deadline too.
 */
export async function readItems(calls: Calls, prefix: string, options: CallOptions) {
  const { items, revision } = await readCopy(calls, { range: { prefix } }, options);
  return { items: checkedByName(prefix, items), revision };
}

/** Names the items that were read or loaded, and throws if the prefix lacks its slash, because every setting would seem to be missing. */
function checkedByName(prefix: string, items: readonly Item[]): Items {
  if (/[\p{L}\d]$/u.test(prefix) && items.some(({ key }) => key.startsWith(`${prefix}/`)))
    throw invalid(
      `the names in config('${prefix}') would start with a slash; use config('${prefix}/')`,
    );
  return byName(prefix, items);
}

function byName(prefix: string, items: readonly Item[]): Items {
  return new Map(items.map((item) => [nameOf(prefix, item.key), item]));
}

export async function valuesOf<T>(prefix: string, items: Items, schema?: Schema<T>): Promise<T> {
  if (schema) return (await decode(schema, Object.fromEntries(items), prefix)).value;
  return Object.fromEntries([...items].map(([name, item]) => [name, parsed(item)])) as T;
}

export function settingOf<T extends object, Name extends keyof T>(values: T, name: Name): T[Name] {
  // Every object inherits `toString` and `constructor`, but they are not settings.
  const isInherited = name in Object.prototype && !Object.hasOwn(values, name);
  return (isInherited ? undefined : values[name]) as T[Name];
}
