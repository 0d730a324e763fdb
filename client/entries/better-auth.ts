/**
 * `quorate-client/better-auth` is a secondary storage for Better Auth (docs/develop/integrations.md).
 *
 *   const auth = betterAuth({ database, secondaryStorage: quorateStorage(db) });
 */
import type { Client, Duration } from '../index.ts';
import { isFull, readOptions, rule, setRecent } from '../internal.ts';

export interface StorageOptions {
  /** Default: `auth/`. */
  readonly prefix?: string | undefined;
}

/** Better Auth derives TTLs from deadlines, so 0 means that the entry is due, not that it is permanent. */
const ttlOf = (seconds: number): Duration => `${Math.max(1, Math.ceil(seconds * 1_000))}ms`;

/** Better Auth reports a sign-out as successful even if a write throws, so writes are retried. */
const once = true;

/** The request counters that a full tenant may skip. These routes need a signed cookie, so nobody can guess at them. */
const sessionCounter = /^[^|]*\|\/(get-session|sign-out|revoke-session|revoke-other-sessions)$/;

export function quorateStorage(db: Client, options: StorageOptions = {}) {
  const { prefix = 'auth/' } = readOptions('quorateStorage', options, { prefix: rule.printable });
  /** The values that were read last. Better Auth updates an entry by calling `set` right after `get`. */
  const seen = new Map<string, string>();
  return {
    async get(name: string) {
      // A revoked session must not be readable, whatever the client's default is.
      const text = (await db.get(prefix + name, { consistency: 'linearizable' }))?.text() ?? null;
      if (text !== null) setRecent(seen, name, text);
      return text;
    },
    async getAndDelete(name: string) {
      const key = prefix + name;
      const then = [
        { type: 'get', key },
        { type: 'delete', key },
      ] as const;
      const [read] = (await db.txn({ then }, { once })).results;
      return read?.type === 'get' && read.item ? read.item.text() : null;
    },
    async increment(name: string, seconds: number) {
      // Not retried: a flood of requests must not use up the idempotency keys that sign-outs need.
      const options = { ttl: ttlOf(seconds), once: false };
      const counter = await db.increment(prefix + name, options).catch((error) => {
        if (!isFull(error) || !sessionCounter.test(name)) throw error;
      });
      return counter?.value ?? 1;
    },
    async set(name: string, value: string, seconds?: number) {
      const key = prefix + name;
      const ttl = seconds === undefined ? undefined : ttlOf(seconds);
      const before = seen.get(name);
      if (before && isSession(name, value)) {
        // Tokens are never reused, so a session that has disappeared since it was read was revoked.
        const compare = [{ key, target: 'version', op: '>', value: 0 }] as const;
        const then = [{ type: 'put', key, value, ttl }] as const;
        await db.txn({ compare, then });
        return;
      }
      await db.put(key, value, { ttl, once }).catch((error) => {
        // A sign-out shortens the list before it deletes the session, which works in a full tenant.
        if (!(before && removesSessions(name, before, value))) throw error;
      });
    },
    async delete(name: string) {
      await db.delete(prefix + name, { once });
    },
  };
}

function isSession(name: string, value: string): boolean {
  return value.startsWith('{"session":') && value.includes(`"token":${JSON.stringify(name)}`);
}

/** Whether a user's list of sessions only loses entries. Better Auth ignores those that are left over. */
function removesSessions(name: string, before: string, after: string): boolean {
  const isKept = (entry: unknown) => before.includes(JSON.stringify(entry));
  return name.startsWith('active-sessions-') && JSON.parse(after).every(isKept);
}
