/**
 * `quorate-client/hono-rate-limiter` is a store for hono-rate-limiter (docs/develop/integrations.md).
 *
 *   app.use(rateLimiter({ windowMs: 60_000, limit: 100, keyGenerator, store: quorateStore(db) }));
 */
import type { Client } from '../index.ts';

export interface StoreOptions {
  /** Default: `hono-rate/`. Give each middleware its own store and prefix. */
  readonly prefix?: string | undefined;
}

export function quorateStore(db: Client, { prefix = 'hono-rate/' }: StoreOptions = {}) {
  let windowMs = 60_000;
  return {
    prefix,
    init(options: { readonly windowMs: number }) {
      windowMs = options.windowMs;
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
      // The middleware enforces the limit. With `max`, a counter that was set to 0 gets a TTL again.
      const options = { ttl: `${windowMs}ms`, max: Number.MAX_SAFE_INTEGER } as const;
      const { value, resetsInMs } = await db.increment(prefix + key, options);
      return { totalHits: value, resetTime: new Date(Date.now() + (resetsInMs ?? windowMs)) };
    },
    async decrement(key: string) {
      await db.increment(prefix + key, { by: -1, min: 0 });
    },
    async resetKey(key: string) {
      await db.delete(prefix + key);
    },
  };
}
