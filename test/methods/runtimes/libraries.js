/** Tests the built adapters with the real libraries, against a real server. Run it with `.ci/runtimes`. */
import assert from 'node:assert/strict';
import { createHash, randomBytes } from 'node:crypto';
import { join } from 'node:path';
import { after, test } from 'node:test';
import { OpenFeature } from '@openfeature/server-sdk';
import { betterAuth } from 'better-auth';
import { memoryAdapter } from 'better-auth/adapters/memory';
import { build } from 'esbuild';
import { Hono } from 'hono';
import { rateLimiter as honoLimiter } from 'hono-rate-limiter';
import { convertV4MiniflareOptions, Miniflare } from 'miniflare';
import { connect } from 'quorate-client';
import { quorateStorage } from 'quorate-client/better-auth';
import { quorateStore } from 'quorate-client/hono-rate-limiter';
import { kvNamespace } from 'quorate-client/kv';
import { quorateProvider } from 'quorate-client/openfeature';
import { rateLimiter, slidingWindow, tokenBucket } from 'quorate-client/rate-limit';
import namedDriver, { quorateDriver } from 'quorate-client/unstorage';
import { createStorage } from 'unstorage';
import { startServer } from '../../../dist/testing/index.js';
import { chooseSeed } from '../../support/choose-seed.ts';
import { testFaults } from './faults.js';

const testSeed = chooseSeed();
const server = await startServer();
after(server.stop);
const { name, url } = await server.createTenant();

/** Each adapter must work with a token that is limited to its prefix. */
const tokenFor = async (prefix) =>
  (await server.admin.tokens.create(name, { scope: 'write', prefixes: [prefix] })).token;
const clientFor = async (prefix) =>
  connect(url, { token: await tokenFor(prefix), attemptTimeout: '30s' });
const times = (length, run) => Promise.all(Array.from({ length }, run));

const { outputFiles } = await build({
  entryPoints: [join(import.meta.dirname, 'kv-worker.js')],
  external: ['cloudflare:workers'],
  bundle: true,
  format: 'esm',
  write: false,
});
const worker = new Miniflare(
  convertV4MiniflareOptions({
    modules: true,
    script: outputFiles[0].text,
    compatibilityDate: '2026-10-15',
    cf: false,
    kvNamespaces: ['KV'],
    bindings: { SERVICE: url, TOKEN: await tokenFor('kv/') },
  }),
);
after(() => worker.dispose());

/** `dispatchFetch` sends every request to the local Worker, whatever its URL. */
const call = async (path, init) =>
  (await worker.dispatchFetch(`https://app.test${path}`, init)).json();
const postOf = (body) => ({
  method: 'POST',
  headers: { 'content-type': 'application/json' },
  body: JSON.stringify(body),
});

test(`the KV wrapper and Workers KV give equal results (TEST_SEED=${testSeed})`, async () => {
  const log = await call('/compare', postOf({ seed: testSeed, count: 600 }));
  for (const [step, [args, expected, actual]] of log.entries()) {
    assert.deepEqual({ step, args, result: actual }, { step, args, result: expected });
  }
  assert.ok(log.filter(([, result]) => result && result !== 'throws').length > 100);
});

test('the KV wrapper stores values up to the documented limit, and lists full pages', async () => {
  const db = await clientFor('large/');
  const kv = kvNamespace(db, { prefix: 'large/' });
  const value = randomBytes(1_500_000);
  await kv.put('a', value, { metadata: 1 });
  await assert.rejects(kv.put('a', randomBytes(1_600_000)), { status: 413 });
  assert.ok(value.equals(Buffer.from(await kv.get('a', 'arrayBuffer'))));
  await times(10, async (_, batch) => {
    const then = await times(100, (_, i) => ({
      type: 'put',
      key: `large/b${batch}-${i}`,
      value: '',
    }));
    await db.txn({ then });
  });
  const { keys, cursor } = await kv.list();
  assert.deepEqual([keys.length, keys[0]], [1_000, { name: 'a', metadata: 1 }]);
  assert.deepEqual((await kv.list({ cursor })).keys, [{ name: 'b9-99' }]);
});

test("Cloudflare's OAuth provider registers, authorizes, refreshes and revokes", async () => {
  const redirect_uri = 'https://client.test/callback';
  const client = { redirect_uris: [redirect_uri], token_endpoint_auth_method: 'none' };
  const { client_id } = await call('/register', postOf(client));
  const code_verifier = 'v'.repeat(50);
  const query = new URLSearchParams({
    response_type: 'code',
    client_id,
    redirect_uri,
    code_challenge: createHash('sha256').update(code_verifier).digest('base64url'),
    code_challenge_method: 'S256',
  });
  const code = new URL((await call(`/authorize?${query}`)).redirectTo).searchParams.get('code');
  const exchange = (fields) =>
    call('/token', { method: 'POST', body: new URLSearchParams({ client_id, ...fields }) });
  const use = ({ access_token }) =>
    call('/api', { headers: { authorization: `Bearer ${access_token}` } });

  const first = await exchange({
    grant_type: 'authorization_code',
    code,
    code_verifier,
    redirect_uri,
  });
  assert.deepEqual(await use(first), { user: 'ann' });
  const second = await exchange({
    grant_type: 'refresh_token',
    refresh_token: first.refresh_token,
  });
  assert.deepEqual(await use(second), { user: 'ann' });
  assert.equal(await call('/revoke'), 1);
  assert.equal((await use(second)).error, 'invalid_token');
});

test('unstorage reads, writes, lists, watches and clears', async (t) => {
  const storage = createStorage().mount('db', quorateDriver(await clientFor('unstorage/')));
  t.after(() => storage.dispose());
  const events = [];
  const removed = Promise.withResolvers();
  await storage.watch((type, key) => {
    events.push(`${type} ${key}`);
    if (type === 'remove') removed.resolve();
  });
  await storage.setItem('db:users:ann', { age: 7 }, { ttl: 3_600 });
  await storage.setItemRaw('db:logo', Uint8Array.of(0, 255));
  assert.deepEqual(await storage.getItem('db:users:ann'), { age: 7 });
  assert.deepEqual(await storage.getItemRaw('db:logo'), Uint8Array.of(0, 255));
  assert.deepEqual(await storage.getItems(['db:users:ann', 'db:none']), [
    { key: 'db:users:ann', value: { age: 7 } },
    { key: 'db:none', value: null },
  ]);
  assert.equal(Math.round((await storage.getMeta('db:users:ann')).ttl / 600), 6);
  assert.deepEqual(await storage.getKeys(), ['db:logo', 'db:users:ann']);
  assert.deepEqual(await storage.getKeys('db:users'), ['db:users:ann']);
  await storage.removeItem('db:logo');
  await removed.promise;
  assert.deepEqual(events, ['update db:users:ann', 'update db:logo', 'remove db:logo']);
  assert.equal(await storage.hasItem('db:users:ann'), true);
  await storage.clear();
  assert.equal(await storage.hasItem('db:users:ann'), false);
});

test('unstorage hides metadata keys, and its watch survives a listener that throws', async (t) => {
  const [db, prefix] = [await clientFor('imported/'), 'imported/'];
  const storage = createStorage({ driver: quorateDriver(db, { prefix }) });
  t.after(() => storage.dispose());
  const logged = t.mock.method(console, 'error', () => {});
  const keys = [];
  await storage.watch((_, key) => {
    if (keys.push(key) === 1) throw new Error('a bug in the listener');
  });
  await kvNamespace(db, { prefix }).put('a', '1', { metadata: 1 });
  await storage.setItem('b', '2');
  await t.waitFor(() => assert.deepEqual(keys, ['a', 'b']), { timeout: 30_000 });
  assert.deepEqual(await storage.getKeys(), ['a', 'b']);
  assert.equal(logged.mock.callCount(), 1);
});

test("unstorage's driver takes plain options, and reads the environment at its first use", async (t) => {
  // Nitro also mounts the driver during a build, which has no variables.
  const storage = createStorage({ driver: namedDriver({ prefix: 'named/' }) });
  await assert.rejects(storage.getItem('a'), /QUORATE_URL/);
  const variables = { QUORATE_URL: url, QUORATE_TOKEN: await tokenFor('named/') };
  Object.assign(process.env, variables);
  t.after(() => Object.keys(variables).map((name) => delete process.env[name]));
  await storage.setItem('a', 'b');
  assert.equal((await (await clientFor('named/')).get('named/a')).text(), 'b');
});

test('hono-rate-limiter limits concurrent requests, refunds and resets', async () => {
  const store = quorateStore(await clientFor('hono-rate/'));
  const options = { windowMs: 3_600_000, limit: 5, skipFailedRequests: true, store };
  const app = new Hono()
    .use(honoLimiter({ ...options, keyGenerator: () => 'ann' }))
    .get('/', (c) => c.text('ok'));
  assert.equal((await app.request('/missing')).status, 404);
  const refused = (await times(20, () => app.request('/'))).filter(({ status }) => status === 429);
  assert.equal(refused.length, 15);
  assert.equal(Math.round(refused[0].headers.get('retry-after') / 600), 6);
  assert.equal((await store.get('ann')).totalHits, 20);
  await store.resetKey('ann');
  await store.decrement('ann');
  assert.equal((await app.request('/')).headers.get('ratelimit-remaining'), '4');
});

test('Better Auth keeps sessions, single-use tokens and rate limits', async () => {
  const db = await clientFor('auth/');
  const reset = Promise.withResolvers();
  const auth = betterAuth({
    baseURL: 'https://app.test',
    secret: randomBytes(32).toString('hex'),
    telemetry: { enabled: false },
    database: memoryAdapter({ user: [], account: [] }),
    secondaryStorage: quorateStorage(db),
    emailAndPassword: {
      enabled: true,
      sendResetPassword: async ({ token }) => reset.resolve(token),
    },
    rateLimit: { enabled: true, window: 3_600, max: 3 },
  });
  const body = { name: 'Ann', email: 'ann@app.test', password: 'correct horse' };
  const signedUp = await auth.api.signUpEmail({ body, returnHeaders: true });
  const headers = { cookie: signedUp.headers.get('set-cookie').split(';')[0] };
  assert.equal((await auth.api.getSession({ headers })).user.name, 'Ann');
  const { expiresAt } = await db.get(`auth/${signedUp.response.token}`);
  assert.equal(Math.round((expiresAt - Date.now()) / 86_400_000), 7);
  await auth.api.signOut({ headers });
  assert.equal(await auth.api.getSession({ headers }), null);

  await auth.api.requestPasswordReset({ body: { email: body.email } });
  const change = { token: await reset.promise, newPassword: 'battery staple' };
  const resets = await times(4, () => auth.api.resetPassword({ body: change, asResponse: true }));
  assert.deepEqual(resets.map(({ status }) => status).sort(), [200, 400, 400, 400]);

  const init = { headers: { 'x-forwarded-for': '192.0.2.1' } };
  const pings = await times(5, () =>
    auth.handler(new Request('https://app.test/api/auth/ok', init)),
  );
  assert.deepEqual(pings.map(({ status }) => status).sort(), [200, 200, 200, 429, 429]);
});

test('OpenFeature evaluates each type, follows changes and survives an outage', async () => {
  let isDown = false;
  const binding = {
    fetch: async (target, init) =>
      isDown
        ? new Response('', { status: 404 })
        : fetch(target.replace('https://quorate', url), init),
  };
  const db = connect(binding, { token: await tokenFor('flags/') });
  for (const [flag, value] of Object.entries({
    beta: true,
    version: '1.10',
    theme: { dark: true },
  }))
    await db.put(`flags/${flag}`, value);
  await OpenFeature.setProviderAndWait(quorateProvider(db, { maxAge: '0s', timeout: '30s' }));
  const flags = OpenFeature.getClient();
  assert.equal(await flags.getBooleanValue('beta', false), true);
  assert.equal(await flags.getStringValue('version', ''), '1.10');
  assert.equal(await flags.getNumberValue('version', 0), 1.1);
  assert.deepEqual(await flags.getObjectValue('theme', {}), { dark: true });
  assert.equal((await flags.getNumberDetails('beta', 0)).errorCode, 'TYPE_MISMATCH');
  assert.equal((await flags.getStringDetails('constructor', '')).errorCode, 'FLAG_NOT_FOUND');
  await db.put('flags/beta', false);
  assert.equal(await flags.getBooleanValue('beta', true), false);
  isDown = true;
  const { value, reason } = await flags.getBooleanDetails('beta', true);
  assert.deepEqual([value, reason], [false, 'STALE']);
});

test('the built rate limiter applies several limits', async () => {
  const limits = {
    a: tokenBucket({ limit: 3, per: '1d' }),
    b: slidingWindow({ limit: 2, per: '1d' }),
  };
  const limiter = rateLimiter(await clientFor('rate/'), { limits, timeout: '30s' });
  const decisions = await times(5, () => limiter.consume('ann'));
  assert.equal(decisions.filter(({ allowed }) => allowed).length, 2);
});

testFaults(server);
