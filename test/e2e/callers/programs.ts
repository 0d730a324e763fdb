/** The programs of callers.test.ts. They run in workerd. */

import { quorateStorage } from '../../../client/entries/better-auth.ts';
import { quorateStore } from '../../../client/entries/hono-rate-limiter.ts';
import { quorateProvider } from '../../../client/entries/openfeature.ts';
import { fixedWindow, rateLimiter } from '../../../client/entries/rate-limit.ts';
import { quorateDriver } from '../../../client/entries/unstorage.ts';
import { type Client, connect } from '../../../client/index.ts';
import { defaultTenant, memberPaths } from '../../../src/common/protocol/member.ts';
import { openStore } from '../../../src/embed/open-store.ts';
import { ownEnv } from '../../../src/entrypoints/config.ts';
import { MemberBatches } from '../../../src/group/batches.ts';
import { memberStub } from '../../../src/group/post.ts';
import { type Caller, call, env, reset, until } from '../../support/callers/worker.ts';

const traces: Record<string, string[]> = {};

/** Records how far it gets with two calls, which do not involve Quorate. */
export function traced({ ctx }: Caller, { id = '', isKept = false, pauseMs = 0 }) {
  const trace: string[] = [];
  traces[id] = trace;
  const work = (async () => {
    try {
      await call(async () => trace.push('first'));
      await scheduler.wait(pauseMs);
      await call(async () => trace.push('second'));
    } finally {
      trace.push('finally');
    }
  })();
  if (isKept) ctx.waitUntil(work);
  return work;
}

export const traceOf = (_: Caller, id: string) => traces[id];

const keptStore = openStore(env);
const limits = { all: fixedWindow({ limit: 10, per: '1h' }) };
const guardOf = (db: Client, id: string) => rateLimiter(db, { limits, timeout: '30s' }).guard(id);
const noPrefix = { prefix: '' };
const timeout = '30s';

/** Sends one request without the client, and so without retries. Returns null for a missing key. */
async function raw(store: typeof keptStore, method: string, path: string) {
  const init = { method, headers: { accept: 'application/json' } };
  const response = await store.fetch(`http://quorate/v1/${path}?timeout=${timeout}`, init);
  const body = await response.json<{ value: unknown; code?: string; detail?: string }>();
  if (response.ok) return body;
  if (body.code === 'key-not-found') return null;
  throw Object.assign(new Error(`${body.code}: ${body.detail}`), body);
}

type Step = (caller: Caller, key: string) => Promise<unknown>;

/** For each interface, a write that sets a new key to 1, and a read of that key. */
const interfaces = {
  keptStore: [
    (_, key) => raw(keptStore, 'POST', `increment/${key}`),
    async (_, key) => (await raw(keptStore, 'GET', `kv/${key}`))?.value,
  ],
  client: [
    ({ db }, key) => db.increment(key, { once: false }),
    async ({ db }, key) => (await db.get(key))?.text(),
  ],
  once: [
    ({ db }, key) => db.increment(key, { once: true }),
    async ({ db }, key) => (await db.get(key, { consistency: 'session' }))?.text(),
  ],
  transaction: [
    ({ db }, key) =>
      db.transaction(async (tx) => {
        await tx.list({ prefix: key });
        await tx.get(`${key}/other`);
        tx.increment(key);
        tx.put(`${key}/other`, 1);
      }),
    // A transaction that has committed only in part is found as 0.5.
    ({ db }, key) =>
      db.transaction(async (tx) => (await tx.list({ prefix: key })).items.length / 2),
  ],
  kv: [({ kv }, key) => kv.put(key, '1'), ({ kv }, key) => kv.get(key)],
  guard: [
    ({ db }, key) => guardOf(db, key).put(key, '1'),
    async ({ db }, key) => (await guardOf(db, key).get(key)).result?.text(),
  ],
  betterAuth: [
    ({ db }, key) => quorateStorage(db, noPrefix).set(key, '1'),
    ({ db }, key) => quorateStorage(db, noPrefix).get(key),
  ],
  hono: [
    ({ db }, key) => quorateStore(db, noPrefix).increment(key),
    async ({ db }, key) => (await quorateStore(db, noPrefix).get(key))?.totalHits,
  ],
  unstorage: [
    ({ db }, key) => quorateDriver(db, noPrefix).setItem(key, '1'),
    ({ db }, key) => quorateDriver(db, noPrefix).getItem(key),
  ],
} satisfies Record<string, [Step, Step]>;

export type Interface = keyof typeof interfaces;

/** Returns the write's outcome, and what a read finds afterwards. */
export async function writeAndRead(caller: Caller, [name, key]: [Interface, string]) {
  const [write, read] = interfaces[name];
  const outcome = await write(caller, key).then(
    () => 'applied',
    (error) => error.outcome,
  );
  const found = await read(caller, key).then(
    (value) => Number(value ?? 0),
    () => 'failed',
  );
  return { outcome, found };
}

export async function flag({ db }: Caller, prefix: string) {
  return (await quorateProvider(db, { prefix, timeout }).resolveNumberEvaluation('flag')).value;
}

export const getFrom = (_: Caller, tenant: string) => raw(openStore(env, tenant), 'GET', 'kv/key');

const keptClients: Record<string, Client> = {};

export async function withKeptClient({ binding }: Caller, [name, count]: [string, number]) {
  keptClients[name] ??= connect(binding);
  const db = keptClients[name];
  const puts = Array.from({ length: count }, () =>
    db.put('kept', 1).then(
      () => 'applied',
      ({ outcome }) => outcome,
    ),
  );
  return [...new Set(await Promise.all(puts))];
}

const narrowClient = connect(keptStore, { concurrency: 2, attemptTimeout: timeout });

/** Calls the store as a Durable Object's constructor does. */
export function whileStarting({ ctx, db }: Caller, [key, isKept]: [string, boolean]) {
  const client = isKept ? narrowClient : db;
  return (ctx as DurableObjectState).blockConcurrencyWhile(async () => {
    await client.put(key, 'value');
    return (await client.get(key))?.text();
  });
}

/** Moves a job to the object's storage, but is reset after some microtasks, before that is committed. */
export async function takeJob({ ctx }: Caller, [key, microtasks]: [string, number]) {
  (ctx as DurableObjectState).storage.kv.put('job', key);
  void raw(keptStore, 'DELETE', `kv/${key}`);
  for (let waited = 0; waited < microtasks; waited++) await undefined;
  reset();
}

/** Calls a member in the tick in which the request ends, while that member has a timer pending. */
export async function callInLastTick({ ctx, db }: Caller, slot: number) {
  await db.put('timer', 1);
  const last = scheduler.wait(15);
  ctx.waitUntil(last);
  void last.then(() => memberStub(ownEnv(env), defaultTenant, slot).fetch(memberPaths.status));
}

/** Writes every third of 300 keys, and then reads them all. */
async function fanOut(tenant: string) {
  const db = connect(openStore(env, tenant, { create: true }), { attemptTimeout: timeout });
  const keys = Array.from({ length: 300 }, (_, n) => `many/${n}`);
  await Promise.all(keys.map((key, n) => n % 3 === 0 && db.put(key, tenant + n)));
  const items = await Promise.all(keys.map((key) => db.get(key)));
  return items.every((item, n) => item?.text() === (n % 3 ? undefined : tenant + n));
}

export const fanOutToAll = (_: Caller, tenants: string[]) => Promise.all(tenants.map(fanOut));

/** Sends one request, without the client's retries. The first of three callers sends the call of all. */
export async function inBatch({ binding }: Caller, [method, path, turn]: [string, string, number]) {
  await until(() => joined === turn);
  if (turn === 0) holdBatch();
  const body = method === 'PUT' ? '1' : null;
  const response = await binding.fetch(`http://rig${path}`, { method, body });
  return response.ok ? 'ok' : (await response.json<{ outcome: string }>()).outcome;
}

let joined = 0;

/** Keeps the next batch open until it has three requests, so that no race decides who sends it. */
function holdBatch(): void {
  const prototype = MemberBatches.prototype as unknown as Record<
    string,
    (...all: unknown[]) => unknown
  >;
  const { add, gather } = prototype;
  prototype.add = function (...all) {
    joined += 1;
    return add?.apply(this, all);
  };
  prototype.gather = async function (batch) {
    await until(() => joined === 3);
    Object.assign(prototype, { add, gather });
    joined = 0;
    // A fault at this call strikes the sender before it has closed the batch.
    await call(async () => {}).catch(() => {});
    await gather?.call(this, batch);
  };
}

/** Increments a key of a tenant that may not exist yet. Returns the new value. */
export const countIn = (_: Caller, tenant: string) =>
  raw(openStore(env, tenant, { create: true }), 'POST', 'increment/count').then(
    (counter) => counter?.value,
  );
