/**
 * `quorate-client/hono-rate-limiter` is a store for hono-rate-limiter (docs/develop/integrations.md).
 *
 *   app.use(rateLimiter({ windowMs: 60_000, limit: 100, keyGenerator, store: quorateStore(db) }));
 */
import { lastResetOf, noteReset, refusalOf } from '../adapters/refusals.ts';
import type { Client } from '../index.ts';
import { readOptions, rule } from '../internal.ts';

export interface StoreOptions {
  /** Default: `hono-rate/`. Give each middleware its own store and prefix. */
  readonly prefix?: string | undefined;
}

interface Refusal {
  readonly hits: { totalHits: number; resetTime: Date };
  /** The requests that were refused from memory. Refunding them in the store would admit too many. */
  uncounted: number;
}

export function quorateStore(db: Client, settings: StoreOptions = {}) {
  const { prefix = 'hono-rate/' } = readOptions('quorateStore', settings, {
    prefix: rule.printable,
  });
  let windowMs = 60_000;
  let limit: number | undefined;
  const refusalFor = (key: string) => refusalOf<Refusal>(db, [prefix + key, lastResetOf(key)]);
  const isRefused = (hits: number) => hits > (limit ?? Infinity);
  return {
    prefix,
    init(options: { readonly windowMs: number; readonly limit?: unknown }) {
      windowMs = options.windowMs;
      // The store never learns what a function returns. Middlewares that share it may differ.
      limit = Math.max(limit ?? 0, typeof options.limit === 'number' ? options.limit : Infinity);
    },
    async get(key: string) {
      const item = await db.get(prefix + key);
      if (!item) return undefined;
      return {
        totalHits: Number(item.text()),
        ...(item.expiresAt && { resetTime: item.expiresAt }),
      };
    },
    async increment(key: string) {
      const refusal = refusalFor(key);
      const known = (await refusal.recall())?.value;
      if (known && isRefused(known.hits.totalHits)) {
        known.uncounted += 1;
        return known.hits;
      }
      // The middleware enforces the limit. With `max`, a counter that was set to 0 gets a TTL again.
      const options = { ttl: `${windowMs}ms`, max: Number.MAX_SAFE_INTEGER, once: false } as const;
      const { value, resetsInMs } = await db.increment(prefix + key, options);
      const hits = { totalHits: value, resetTime: new Date(Date.now() + (resetsInMs ?? windowMs)) };
      if (!isRefused(value)) refusal.forget();
      else
        await refusal.remember({ hits, uncounted: refusal.last?.uncounted ?? 0 }, resetsInMs ?? 0);
      return hits;
    },
    async decrement(key: string) {
      const { last, forget } = refusalFor(key);
      if (last?.uncounted) last.uncounted -= 1;
      else {
        const { value } = await db.increment(prefix + key, { by: -1, min: 0, once: false });
        if (!isRefused(value + 1)) forget();
      }
    },
    async resetKey(key: string) {
      await db.delete(prefix + key, { once: true }).finally(() => noteReset(key));
    },
  };
}
