/** Runs each adapter, with its real library, through one table of faults. libraries.js provides the server. */
import assert from 'node:assert/strict';
import { randomBytes, randomUUID } from 'node:crypto';
import { mock, test } from 'node:test';
import { OpenFeature } from '@openfeature/server-sdk';
import { betterAuth } from 'better-auth';
import { memoryAdapter } from 'better-auth/adapters/memory';
import { Hono } from 'hono';
import { rateLimiter } from 'hono-rate-limiter';
import { connect } from 'quorate-client';
import { quorateStorage } from 'quorate-client/better-auth';
import { quorateStore } from 'quorate-client/hono-rate-limiter';
import { kvNamespace } from 'quorate-client/kv';
import { quorateProvider } from 'quorate-client/openfeature';
import { quorateDriver } from 'quorate-client/unstorage';
import { createStorage } from 'unstorage';

/** Returns a user, and a function that creates instances of an application with one database. */
async function authApp(db, prefix, session) {
  const tables = { user: [], account: [], session: [] };
  const secret = randomBytes(32).toString('hex');
  const password = { hash: async (text) => text, verify: async () => true };
  const logged = [];
  const create = (secondaryStorage) =>
    betterAuth({
      baseURL: 'https://app.test',
      secret,
      session,
      secondaryStorage,
      database: memoryAdapter(tables),
      telemetry: { enabled: false },
      logger: { log: (...line) => logged.push(line) },
      emailAndPassword: { enabled: true, autoSignIn: false, password },
      // As in production. It applies only to HTTP requests.
      rateLimit: { enabled: true },
    });
  const instance = (secondaryStorage) => create(secondaryStorage).api;
  const api = instance(quorateStorage(db, { prefix }));
  const body = { name: 'Ann', email: 'ann@app.test', password: 'correct horse' };
  await api.signUpEmail({ body });
  const signIn = async (through = api) => {
    const { headers, response } = await through.signInEmail({ body, returnHeaders: true });
    return { headers: { cookie: headers.get('set-cookie').split(';')[0] }, token: response.token };
  };
  const isValid = async ({ headers }) =>
    (await api.getSession({ headers, query: { disableRefresh: true } })) !== null;
  return { api, create, instance, signIn, isValid, logged };
}

/** With one device, Better Auth deletes the user's list of sessions. With two, it rewrites the list. */
const endSession = (devices, end) => async (db, prefix) => {
  const { instance, signIn, isValid, logged } = await authApp(db, prefix);
  const device = await signIn();
  if (devices === 2) await signIn();
  return async (faulty) => {
    await end(instance(quorateStorage(faulty, { prefix })), device);
    return !(await isValid(device)) || (logged.length > 0 && 'logs');
  };
};
const signOut = (api, { headers }) => api.signOut({ headers });

const storageOf = (db, prefix) => createStorage({ driver: quorateDriver(db, { prefix }) });
const withItem = (run) => async (db, prefix) => {
  await db.put(`${prefix}a`, 'old');
  const stored = async () => (await db.get(`${prefix}a`))?.text();
  return (faulty) => run({ faulty, prefix, stored });
};

/**
 * Each row prepares its keys with a healthy client, and returns an action for the faulty one. The action
 * returns whether it had its effect. The columns are the results under these faults: a lost message,
 * an outage, a wrong token and a full tenant. `unknown` is an error that reports an unknown outcome.
 */
const table = {
  'Better Auth signs in': [
    ['works', 'throws', 'throws', 'throws'],
    async (db, prefix) => {
      const { instance, signIn, isValid } = await authApp(db, prefix);
      return async (faulty) => isValid(await signIn(instance(quorateStorage(faulty, { prefix }))));
    },
  ],
  'Better Auth signs out one device': [['works', 'logs', 'logs', 'works'], endSession(1, signOut)],
  'Better Auth signs out one of two': [['works', 'logs', 'logs', 'works'], endSession(2, signOut)],
  'Better Auth signs out over HTTP': [
    ['unknown,works', 'throws', 'throws', 'works'],
    async (db, prefix) => {
      const { create, signIn, isValid } = await authApp(db, prefix);
      const device = await signIn();
      const init = { method: 'POST', headers: { ...device.headers, origin: 'https://app.test' } };
      return async (faulty) => {
        const { handler } = create(quorateStorage(faulty, { prefix }));
        await handler(new Request('https://app.test/api/auth/sign-out', init));
        return !(await isValid(device));
      };
    },
  ],
  'Better Auth revokes all sessions': [
    ['works', 'throws', 'throws', 'throws'],
    endSession(2, (api, { headers }) => api.revokeSessions({ headers })),
  ],
  'Better Auth revokes a session': [
    ['works', 'throws', 'throws', 'works'],
    endSession(2, (api, { headers, token }) => api.revokeSession({ headers, body: { token } })),
  ],
  'Better Auth consumes a token': [
    ['works', 'throws', 'throws', 'works'],
    withItem(async ({ faulty, prefix, stored }) => {
      const value = await quorateStorage(faulty, { prefix }).getAndDelete('a');
      return value === 'old' && !(await stored());
    }),
  ],
  'hono-rate-limiter counts': [
    ['unknown', 'throws', 'throws', 'throws'],
    async (db, prefix) => async (faulty) => {
      const store = quorateStore(faulty, { prefix });
      const app = new Hono().use(rateLimiter({ store, keyGenerator: () => 'a' }));
      const { promise, resolve, reject } = Promise.withResolvers();
      await app.get('/', resolve).onError(reject).request('/');
      await promise;
      return (await db.get(`${prefix}a`)).text() === '1';
    },
  ],
  'hono-rate-limiter resets': [
    ['works', 'throws', 'throws', 'works'],
    withItem(async ({ faulty, prefix, stored }) => {
      await quorateStore(faulty, { prefix }).resetKey('a');
      return !(await stored());
    }),
  ],
  'unstorage gets': [
    ['works', 'throws', 'throws', 'works'],
    withItem(
      async ({ faulty, prefix }) => (await storageOf(faulty, prefix).getItem('a')) === 'old',
    ),
  ],
  'unstorage sets': [
    ['works', 'throws', 'throws', 'throws'],
    withItem(async ({ faulty, prefix, stored }) => {
      await storageOf(faulty, prefix).setItem('a', 'new');
      return (await stored()) === 'new';
    }),
  ],
  'unstorage removes': [
    ['works', 'throws', 'throws', 'works'],
    withItem(async ({ faulty, prefix, stored }) => {
      await storageOf(faulty, prefix).removeItem('a');
      return !(await stored());
    }),
  ],
  'unstorage clears': [
    ['works', 'throws', 'throws', 'works'],
    withItem(async ({ faulty, prefix, stored }) => {
      await storageOf(faulty, prefix).clear();
      return !(await stored());
    }),
  ],
  'OpenFeature evaluates': [
    ['works', 'logs', 'logs', 'works'],
    withItem(async ({ faulty, prefix }) => {
      await OpenFeature.setProviderAndWait(
        prefix,
        quorateProvider(faulty, { prefix, timeout: faulty.timeout }),
      );
      const { value, errorCode } = await OpenFeature.getClient(prefix).getStringDetails('a', '');
      const isLogged = console.warn.mock.calls.some((call) => call.arguments[0].includes(prefix));
      return value === 'old' || (errorCode === 'GENERAL' && isLogged && 'logs');
    }),
  ],
  'kvNamespace gets': [
    ['works', 'throws', 'throws', 'works'],
    withItem(
      async ({ faulty, prefix }) =>
        (await kvNamespace(faulty, { prefix }).getWithMetadata('a')).value === 'old',
    ),
  ],
  'kvNamespace puts': [
    ['works', 'throws', 'throws', 'throws'],
    withItem(async ({ faulty, prefix, stored }) => {
      await kvNamespace(faulty, { prefix }).put('a', 'new', { metadata: 1 });
      return (await stored()) === 'new';
    }),
  ],
  'kvNamespace deletes': [
    ['works', 'throws', 'throws', 'works'],
    withItem(async ({ faulty, prefix, stored }) => {
      await kvNamespace(faulty, { prefix }).delete('a');
      return !(await stored());
    }),
  ],
};

const rows = Object.entries(table).map(([name, [results, prepare]]) => ({
  name,
  results,
  prepare: (db) => prepare(db, `${randomUUID()}/`),
}));

const resultOf = (action) =>
  action.then(
    (result) => (result === true ? 'works' : result || 'fails silently'),
    (error) => (error.outcome === 'unknown' ? 'unknown' : 'throws'),
  );

async function assertColumn(column, run) {
  const results = await Promise.all(rows.map(async (row, i) => [row.name, await run(row, i)]));
  assert.deepEqual(
    Object.fromEntries(results),
    Object.fromEntries(rows.map(({ name, results }) => [name, results[column]])),
  );
}

function networkError(code) {
  throw new TypeError('fetch failed', { cause: Object.assign(new Error(code), { code }) });
}

/** `intercept` receives a function that sends the request. */
function clientOf({ url, token }, intercept = (send) => send(), timeout = '60s') {
  const binding = {
    fetch: async (target, init) =>
      intercept(() => fetch(target.replace('https://quorate', url), init)),
  };
  return Object.assign(connect(binding, { token, timeout, attemptTimeout: '30s' }), { timeout });
}

export function testFaults(server) {
  const faultTest = (name, run) =>
    test(name, async (t) => {
      t.mock.method(console, 'warn', () => {});
      await run(await server.createTenant());
    });

  for (const lost of ['request', 'response'])
    faultTest(`the adapters handle a lost ${lost}`, (tenant) =>
      assertColumn(0, async ({ prepare }) => {
        /** Returns the result, and the number of requests. */
        const lose = async (nth) => {
          let sent = 0;
          const faulty = clientOf(tenant, async (send) => {
            if (++sent !== nth) return send();
            if (lost === 'response') await (await send()).text();
            networkError('ECONNRESET');
          });
          return [await resultOf((await prepare(tenant.db))(faulty)), sent];
        };
        const [healthy, count] = await lose(0);
        assert.equal(healthy, 'works');
        const runs = await Promise.all(Array.from({ length: count }, (_, i) => lose(i + 1)));
        return [...new Set(runs.map(([result]) => result))].join();
      }),
    );

  faultTest('the adapters handle an outage from the start', (tenant) =>
    assertColumn(1, async ({ prepare }) => {
      const faulty = clientOf(tenant, () => networkError('ECONNREFUSED'), '100ms');
      return resultOf((await prepare(tenant.db))(faulty));
    }),
  );

  faultTest('the adapters handle a wrong token', (tenant) =>
    assertColumn(2, async ({ prepare }) =>
      resultOf((await prepare(tenant.db))(clientOf({ ...tenant, token: 'mistyped' }))),
    ),
  );

  faultTest('the adapters handle a full tenant', async () => {
    const tenant = await server.createTenant({ quota_bytes: 1 << 20, history: 'all' });
    const actions = await Promise.all(rows.map(({ prepare }) => prepare(tenant.db)));
    const fill = async () => {
      for (let n = 0; n < 100; n++) await tenant.db.put(`fill/${n}`, randomBytes(200_000));
    };
    await assert.rejects(fill, { code: 'space-quota' });
    await assertColumn(3, (_, i) => resultOf(actions[i](clientOf(tenant))));
  });

  /** Returns a storage whose first `set` waits for `meanwhile`. */
  function overtaken(db, meanwhile) {
    const storage = quorateStorage(db, { prefix: '' });
    const first = mock.fn(async () => {}, meanwhile, { times: 1 });
    return { ...storage, set: (...args) => first().then(() => storage.set(...args)) };
  }

  faultTest('a refresh in Better Auth extends a session, but revives none', async ({ db }) => {
    const { api, instance, signIn, isValid } = await authApp(db, '', { updateAge: 0 });
    const { headers, token } = await signIn();
    const { revision } = await db.get(token);
    await api.getSession({ headers });
    const refreshed = await db.get(token);
    assert.ok(refreshed.revision > revision && refreshed.expiresAt);
    await instance(overtaken(db, () => api.signOut({ headers }))).getSession({ headers });
    assert.equal(await isValid({ headers }), false);
  });

  faultTest(
    'storeSessionInDatabase lets Better Auth revoke overlapping sign-ins',
    async ({ db }) => {
      const app = await authApp(db, '', { storeSessionInDatabase: true });
      const { headers } = await app.signIn();
      const others = [];
      const slow = app.instance(overtaken(db, async () => others.push(await app.signIn())));
      others.push(await app.signIn(slow));
      await app.api.revokeOtherSessions({ headers });
      assert.deepEqual(await Promise.all(others.map(app.isValid)), [false, false]);
    },
  );
}
