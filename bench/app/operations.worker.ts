/**
 * The single operations that docs/reference/costs.md prices, each through the recommended API. The path
 * is the operation's name and the request's number. Quorate's own API is at /quorate.
 */
import { type Client, connect } from 'quorate/client';
import { kvNamespace } from 'quorate/client/kv';
import {
  fixedWindow,
  type Limit,
  rateLimiter,
  slidingWindow,
  tokenBucket,
} from 'quorate/client/rate-limit';
import { openStore, type QuorateEnv, serviceAt } from 'quorate/worker';

// biome-ignore lint/performance/noBarrelFile: the runtime looks for the class among these exports
export { RaftNode } from 'quorate/worker';

const api = serviceAt('/quorate');
const session = 'x'.repeat(200);
const rate = { limit: 100, per: '1m' } as const;
const users = 60;

const check = (limit: Limit) => async (db: Client, n: number) => {
  const { allowed } = await rateLimiter(db, { limits: { limit } }).consume(String(n % users));
  if (!allowed) throw new Error('the limiter refused a request');
};

const account = (n: number) => `accounts/${n % 1_000}`;

const transfer = (db: Client, from: string, to: string) =>
  db.transaction(async (tx) => {
    const [source, target] = await tx.getMany([from, to]);
    tx.put(from, Number(source?.text() ?? 0) - 1);
    tx.put(to, Number(target?.text() ?? 0) + 1);
  });

const operations = {
  put: (db, n) => db.put('key', n),
  get: (db) => db.get('key'),
  sessionGet: (db) => db.get('key', { consistency: 'session' }),
  session: (db) => db.put(`sessions/${crypto.randomUUID()}`, session, { ttl: '10m' }),
  kvSession: (db) => kvNamespace(db).put(crypto.randomUUID(), session, { expirationTtl: 600 }),
  fixedWindow: check(fixedWindow(rate)),
  slidingWindow: check(slidingWindow(rate)),
  tokenBucket: check(tokenBucket(rate)),
  lock: (db, n) => db.withLock(`locks/${n}`, (lock) => lock.put('key', n)),
  transfer: (db, n) => transfer(db, account(n), account(7 * n + 1)),
  busyTransfer: (db, n) => transfer(db, account(n), 'busy'),
  rememberMiss: (db, n) => db.remember(`results/${n}`, () => session, { ttl: '1m' }),
  rememberHit: (db) => db.remember('result', () => session, { ttl: '5h' }),
} satisfies Record<string, (db: Client, n: number) => Promise<unknown>>;

export type Operation = keyof typeof operations;

export default {
  async fetch(request, env, ctx) {
    const [, name, n] = new URL(request.url).pathname.split('/');
    if (name === 'quorate') return api.fetch(request, env, ctx);
    await operations[name as Operation](connect(openStore(env), { cf: request.cf }), Number(n));
    return new Response(null);
  },
} satisfies ExportedHandler<QuorateEnv>;
