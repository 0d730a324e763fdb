/** A client's first request for a lock or claim is held up, as in a paused node, until its retry has finished. */
import { type Client, type ConnectOptions, connect } from '../../client/index.ts';

type Serve = (url: string, init: RequestInit) => Promise<Response>;

export function delayingFirstWrite(serve: Serve, options: ConnectOptions) {
  let held: Parameters<Serve> | undefined;
  const fetch = (url: string, init: RequestInit = {}) => {
    if (held || init.method !== 'POST') return serve(url, init);
    held = [url, { ...init, signal: null }];
    return new Promise(() => {});
  };
  return { db: connect({ fetch }, options), deliver: () => serve(...(held as Parameters<Serve>)) };
}

const ttl = '10m';

/** Each takes the name and gives it up, which leaves no key that starts with the name. */
export const waysToLeave = {
  'released lock': (db, name) => db.withLock(name, () => {}, { ttl, wait: '1m' }),
  'released handle': async (db, name) => {
    const handle = await db.acquireLock(name, { ttl, wait: '1m' });
    await db.heldLock(JSON.parse(JSON.stringify(handle))).release();
  },
  'resigned election': async (db, name) => {
    for await (const _ of db.elect(name, 'me', { ttl, signal: abortAfter(60_000) })) break;
  },
  'abandoned wait': (db, name) =>
    db.withLock(name, () => {}, { ttl, signal: abortAfter(2_000) }).catch(() => {}),
  'claim whose work failed': (db, name) =>
    db.remember(name, () => Promise.reject(new Error('failed')), { claimTtl: ttl }).catch(() => {}),
  'abandoned claim': (db, name) =>
    db
      .remember(name, () => 1, { claimTtl: ttl, signal: abortAfter(4_000), ttl: '1s' })
      .catch(() => {}),
  'claim whose result expired': (db, name) =>
    db.remember(name, () => 1, { claimTtl: ttl, ttl: '1s' }),
} satisfies Record<string, (db: Client, name: string) => Promise<unknown>>;

/** `AbortSignal.timeout` does not follow virtual time. */
function abortAfter(ms: number): AbortSignal {
  const controller = new AbortController();
  setTimeout(() => controller.abort(), ms);
  return controller.signal;
}
