/**
 * The refusals that this isolate has received, so that a flood from one caller does not reach the store.
 * A reset elsewhere is invisible here, so one request per second asks again.
 */

import type { CallOptions, Client } from '../index.ts';
import { cacheOwnerOf, setRecent } from '../internal.ts';
import type { Calls } from '../transport/calls.ts';

const askEveryMs = 1_000;
/** Visitors may choose their IDs, so a bounded number of entries is not enough. */
const nameLengthMax = 2_000;

interface Entry<T> {
  readonly value: T;
  readonly token: string | undefined;
  readonly sentMs: number;
  readonly wallOffsetMs: number;
  readonly retryInMs: number;
  askAtMs: number;
}

/** It holds no promises, because a Worker's I/O ends with the request that began it. */
const entries = new Map<string, Entry<unknown>>();
/** The requests of `track` that are in flight, by subject. */
const inFlight = new Map<string, number>();
const ownerIds = new WeakMap<object, number>();
let owners = 0;
const lastResets = new Map<string, number>();
let resets = 0;

/** As part of a subject, this lets `noteReset` void its refusals, including those that are in flight. */
export const lastResetOf = (id: string) => lastResets.get(id);

export function noteReset(id: string): void {
  if (id.length <= nameLengthMax) setRecent(lastResets, id, ++resets);
}

/** `subject` is everything that the refusal depends on. Call this before sending the request. */
export function refusalOf<T>(db: Client, subject: unknown, options: CallOptions = {}) {
  // An application's test may pass a fake client.
  const { calls } = db as unknown as { calls?: Calls };
  const binding = calls ? calls.settings.binding : db;
  const [owner, tenant] = cacheOwnerOf(binding, entries);
  if (!ownerIds.has(owner)) ownerIds.set(owner, ++owners);
  const text = JSON.stringify(subject);
  const { bases, token } = calls?.settings ?? {};
  const name = JSON.stringify([ownerIds.get(owner), tenant, bases, token]) + text;
  const currentToken = () => calls?.token(calls.begin(options));
  const sentMs = performance.now();
  const wallOffsetMs = Date.now() - sentMs;
  const last = entries.get(name) as Entry<T> | undefined;
  return {
    /** The last refusal, even if it is too old to use. */
    last: last?.value,
    /** Returns the refusal and its age, or null if the caller must ask the store. */
    async recall() {
      if (!last || sentMs - last.sentMs >= last.retryInMs || options.signal?.aborted) return null;
      // The machine has been suspended, or an application's test has faked `Date`.
      if (wallOffsetMs - last.wallOffsetMs > askEveryMs) return null;
      // A token can select a tenant.
      if (last.token !== (await currentToken())) return null;
      if (sentMs < last.askAtMs) return { value: last.value, ageMs: sentMs - last.sentMs };
      // Only a steady flood keeps the refusal in use while one request asks again.
      if (sentMs < last.askAtMs + askEveryMs) last.askAtMs = sentMs + askEveryMs;
      return null;
    },
    /** `retryInMs` counts from when the request was sent, so that the entry never outlasts the refusal. */
    async remember(value: T, retryInMs: number) {
      if (text.length > nameLengthMax) return;
      const times = { sentMs, wallOffsetMs, retryInMs, askAtMs: performance.now() + askEveryMs };
      await currentToken()?.then(
        (current) => setRecent(entries, name, { value, token: current, ...times }),
        () => {},
      );
    },
    inFlight: () => inFlight.get(name) ?? 0,
    /** Counts the request as in flight until it has ended. */
    async track<R>(send: () => Promise<R>): Promise<R> {
      if (text.length > nameLengthMax) return send();
      setRecent(inFlight, name, this.inFlight() + 1);
      try {
        return await send();
      } finally {
        if (this.inFlight() > 1) inFlight.set(name, this.inFlight() - 1);
        else inFlight.delete(name);
      }
    },
    forget: () => void entries.delete(name),
  };
}
