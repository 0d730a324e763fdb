/**
 * `quorate-client/better-auth` is a secondary storage for Better Auth (docs/develop/integrations.md).
 *
 *   const auth = betterAuth({ database, secondaryStorage: quorateStorage(db) });
 */
import type { Client, Duration } from '../index.ts';

export interface StorageOptions {
  /** Default: `auth/`. */
  readonly prefix?: string | undefined;
}

/** Better Auth derives TTLs from deadlines, so 0 means that the entry is due, not that it is permanent. */
const ttlOf = (seconds: number): Duration => `${Math.max(1, Math.ceil(seconds * 1_000))}ms`;

export function quorateStorage(db: Client, { prefix = 'auth/' }: StorageOptions = {}) {
  return {
    async get(name: string) {
      // A revoked session must not be readable, whatever the client's default is.
      return (await db.get(prefix + name, { consistency: 'linearizable' }))?.text() ?? null;
    },
    async getAndDelete(name: string) {
      const key = prefix + name;
      const then = [
        { type: 'get', key },
        { type: 'delete', key },
      ] as const;
      const [read] = (await db.txn({ then })).results;
      return read?.type === 'get' && read.item ? read.item.text() : null;
    },
    async increment(name: string, seconds: number) {
      return (await db.increment(prefix + name, { ttl: ttlOf(seconds) })).value;
    },
    async set(name: string, value: string, seconds?: number) {
      await db.put(prefix + name, value, {
        ttl: seconds === undefined ? undefined : ttlOf(seconds),
      });
    },
    async delete(name: string) {
      await db.delete(prefix + name);
    },
  };
}
