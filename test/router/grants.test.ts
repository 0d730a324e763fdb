/** An application's grant holds on every route, socket and ticket, whatever credentials the caller presents. */

import { beforeEach, describe, expect, test } from 'vitest';
import { rpcs } from '../../src/common/etcd/rpcs.ts';
import { encodeCalls } from '../../src/common/protocol/encoding/batch-messages.ts';
import { adminRoutes } from '../../src/router/admin/table.ts';
import { narrowGrant } from '../../src/router/auth/grant.ts';
import type { Grant } from '../../src/router/env.ts';
import { routes } from '../../src/router/rest/table.ts';
import { captureLog, deployed, put } from '../control/recovery.ts';
import { acceptSockets } from '../sim/client-socket.ts';
import { Connection, connectionKinds } from '../sim/connections.ts';
import { createRouter } from '../support/router.ts';
import { nameOf, sampleOf, setup } from './support/route-samples.ts';

captureLog();
beforeEach(acceptSockets);

const operator = { authorization: 'Bearer secret' };
const elsewhere = { scope: 'read', prefixes: ['public/'] };
const grantOf = (...grants: unknown[]) => grants.reduce<Grant | undefined>(narrowGrant, undefined);

async function deploy() {
  const site = await deployed([], { BACKUP_EVERY: '' });
  await site.must('PUT', '/admin/tenants/acme', {});
  /** Without a grant, the request goes to the ordinary API. */
  const serve = (request: Request, ...grants: object[]) =>
    site.stream(
      request,
      grants.length > 0 ? { onlyTenant: { id: 'acme' }, grant: grantOf(...grants) } : {},
    );
  const caller =
    (credentials: object, ...grants: object[]) =>
    async (method: string, path: string, body?: string, more = {}) => {
      const init = { method, headers: { ...credentials, ...more }, body: body ?? null };
      const response = await site.world.settle(
        serve(new Request(`http://app/t/acme${path}`, init), ...grants),
      );
      const reader = response.body?.getReader();
      const chunk = await site.world.settle(Promise.race([reader?.read(), site.sleep(1_000)]));
      reader?.cancel().catch(() => {});
      return { status: response.status, text: Buffer.from(chunk?.value ?? []).toString() };
    };
  for (const request of setup) await caller(operator)(...request);
  return { site, serve, caller };
}

const key = btoa('a');
const rpcBodies: Record<string, object> = {
  'kv/txn': { success: [{ request_put: { key } }] },
  watch: { create_request: { key } },
  'maintenance/alarm': { action: 'ACTIVATE', alarm: 'CORRUPT', memberID: '1' },
  'election/proclaim': { leader: { name: key, key, rev: 2 } },
  'election/resign': { leader: { name: key, key, rev: 2 } },
  'auth/role/grant': { name: key, perm: { key } },
};
/** The gateway ignores the fields that a call does not have. */
const anyBody = {
  key,
  name: key,
  user: key,
  role: key,
  password: 'p',
  ID: 7,
  TTL: 60,
  lease: 7,
  revision: 2,
  keys: true,
};
const requests = [
  ...routes.map((route) => ({ title: nameOf(route), method: route.method, ...sampleOf(route) })),
  ...rpcs.map(({ path }) => ({
    title: path,
    method: 'POST',
    path: `/v3/${path}`,
    body: JSON.stringify(rpcBodies[path] ?? anyBody),
    headers: {},
  })),
];
const isDenied = ({ status, text }: { status: number; text: string }) =>
  status === 403 || /permission.denied/.test(text);

describe("the router's tables", { tags: 'long' }, () => {
  test('a reader of other keys is refused everywhere, except on these routes', async () => {
    const { site, caller } = await deploy();
    const before = await site.keysOf('acme');
    const served: string[] = [];
    for (const { title, method, path, body, headers } of requests) {
      const response = await caller(operator, elsewhere)(method, path, body, headers);
      if (!isDenied(response)) served.push(`${response.status} ${title}`);
      expect(response.text).not.toMatch(/"(one|b25l|me|a|l)["/]/);
    }
    expect(served).toMatchInlineSnapshot(`
      [
        "200 POST /v1/batch",
        "400 GET /v1/watch websocket",
        "200 GET /v1/leases",
        "200 GET /v1/leases/{id}",
        "200 GET /v1/locks",
        "200 GET /v1/me",
        "200 GET /v1/members",
        "404 GET /v1/nodes",
        "200 GET /v1/status",
        "200 GET /v1/overview",
        "200 GET /v1/usage",
        "201 POST /v1/tickets",
        "200 lease/timetolive",
        "200 cluster/member/list",
        "200 maintenance/status",
        "200 auth/status",
      ]
    `);
    expect(await site.keysOf('acme')).toEqual(before);
  });

  test.each([
    [elsewhere, /sign-in|restore|^auth/],
    [{ scope: 'read' }, /sign-in|restore|^auth/],
    [{ scope: 'write', prefixes: ['a'] }, /sign-in|restore|^auth/],
    [{ scope: 'admin' }, /POST .v1.(sign-in|restore|tokens|migration)|^auth/],
  ])('%j allows what such a token allows, but creates no credentials', async (grant, stricter) => {
    async function statuses(kind: 'token' | 'grant') {
      const { site, caller } = await deploy();
      const { token } = await site.must('POST', '/t/acme/v1/tokens', grant);
      const send =
        kind === 'grant'
          ? caller(operator, { ...grant, history: true })
          : caller({ authorization: token });
      const found: Record<string, number> = {};
      // The alarm would make the remaining calls fail.
      for (const { title, method, path, body, headers } of requests.filter(
        ({ title }) => title !== 'maintenance/alarm',
      )) {
        const isRefused =
          kind === 'token' && stricter.test(title) && !/(status|get|list)$/.test(title);
        found[title] = isRefused ? 403 : (await send(method, path, body, headers)).status;
      }
      return found;
    }
    expect(await statuses('grant')).toEqual(await statuses('token'));
  });

  test('all other paths serve nothing that is not public', async () => {
    const { serve, site } = await deploy();
    // The API reference is imported on first use, which takes real time.
    const settle = (pending: Promise<Response>) => site.world.settle(pending).catch(() => pending);
    const paths = createRouter().routes.map(({ method, path }) => ({
      method: method.replace('ALL', 'GET'),
      path,
    }));
    for (const { method, path } of [...paths, ...adminRoutes]) {
      const url = `http://app${path.replace(/[:{*][^/]*/g, 'acme')}`;
      const granted = await settle(
        serve(new Request(url, { method, headers: operator }), { scope: 'admin' }),
      );
      if ([403, 404].includes(granted.status)) continue;
      const open = await settle(serve(new Request(url, { method })));
      expect([path, granted.status]).toEqual([path, open.status]);
    }
  });
});

test.each(Object.entries(connectionKinds))(
  'a %s has the limits and lifetime of its grant',
  async (_, kind) => {
    const { site, serve } = await deploy();
    const open = (grant: object) =>
      new Connection(kind, '', operator, (request) => serve(request, { ...grant, ttl: '5s' }));
    const all = [open({ scope: 'read' }), open(elsewhere)];
    const idle = open({ scope: 'read' });
    async function seeing(value: string) {
      for (const _round of [1, 2]) {
        await site.world.pass(500);
        await put(site, 'acme', value);
        for (const connection of all) connection.use();
      }
      await site.world.pass(500);
      return all.map(({ text }) => text.includes(value) || text.includes(btoa(`"${value}"`)));
    }
    // This long poll waits for as long as the key exists.
    expect(await seeing('early')).toEqual([kind !== connectionKinds['long poll'], false]);
    await site.world.pass(5_000);
    expect([...all, idle].filter(({ socket }) => socket?.isOpen)).toEqual([]);
    expect(await seeing('later')).toEqual([false, false]);
  },
);

test('a batch changes no roles, and follows a replacement', async () => {
  const { site, serve } = await deploy();
  const call = (rpc: string) => ({
    rpc,
    request: Uint8Array.of(10, 1, 97),
    timeoutMs: 0,
    traceparent: '',
  });
  const kind = {
    path: '/v3/batch',
    message: () => encodeCalls(['auth/role/add', 'kv/range'].map(call)),
  };
  const batch = new Connection(kind, '', operator, (request) => serve(request, { scope: 'admin' }));
  await site.world.settle(batch.opened);
  await site.must('POST', '/admin/tenants/acme/replace');
  await put(site, 'acme', 'successor');
  batch.use();
  await site.world.pass(1_000);
  expect(batch.text).toMatch(/permission denied.*successor/s);
});

test('a ticket neither widens a grant nor outlives it', async () => {
  const { site, serve, caller } = await deploy();
  const limited = caller({}, { scope: 'read', prefixes: ['a'], ttl: '5s' });
  const ticketOf = async (send: typeof limited, scope = 'watch') =>
    `ticket=${JSON.parse((await send('POST', '/v1/tickets', JSON.stringify({ scope }))).text).ticket}`;
  const wide = await ticketOf(caller({}, { scope: 'admin' }));
  expect((await limited('GET', `/v1/watch?key=b&${wide}`)).status).toBe(403);
  expect((await caller({})('GET', `/v1/watch?key=b&${await ticketOf(limited)}`)).status).toBe(403);
  expect(
    (await caller({})('GET', `/v1/snapshot?${await ticketOf(limited, 'snapshot')}`)).status,
  ).toBe(403);
  const unused = await ticketOf(limited);
  const watch = new Connection(
    { path: `/v1/watch?key=a&${await ticketOf(limited)}` },
    '',
    {},
    serve,
  );
  for (const [value, ms] of [
    ['early', 500],
    ['later', 6_000],
  ] as const) {
    await site.world.pass(ms);
    await put(site, 'acme', value);
  }
  await site.world.pass(500);
  expect(watch.text.match(/early|later/g)).toEqual(['early']);
  expect((await caller({})('GET', `/v1/watch?key=a&${unused}`)).status).toBe(401);
});

test("a waiter leaves a lock's queue when its grant ends", async () => {
  const { site, caller } = await deploy();
  const before = await site.keysOf('acme');
  const { text } = await caller({}, { scope: 'write', ttl: '2s' })(
    'POST',
    '/v1/locks/l',
    '{"wait":20}',
  );
  expect(JSON.parse(text)).toMatchObject({ retryable: true });
  expect(await site.keysOf('acme')).toEqual(before);
});

test('the history names the user, who has separate idempotency keys', async () => {
  const { site, caller } = await deploy();
  const increment = (grant: object) =>
    caller(operator, { scope: 'write' }, grant)('POST', '/v1/increment/n', '{}', {
      'idempotency-key': 'k',
    });
  for (const user of ['ann', 'ann', 'bob', undefined]) await increment({ user });
  const history = JSON.stringify(await site.must('GET', '/t/acme/v1/changes?key=n'));
  expect(history.match(/person:\w+/g)?.sort()).toEqual([
    'person:ann',
    'person:anonymous',
    'person:bob',
  ]);
  expect((await increment({ prefixes: ['other'] })).status).toBe(403);
});

test('a grant survives a percent-encoded path, and disjoint prefixes allow nothing', async () => {
  const { caller } = await deploy();
  expect(
    (await caller(operator, elsewhere)('POST', '/v3/kv/%72ange', JSON.stringify({ key }))).status,
  ).toBe(403);
  expect((await caller(operator, elsewhere, { prefixes: ['a'] })('GET', '/v1/kv/a')).status).toBe(
    403,
  );
});

test.each([
  [{ scope: 'admin' }, { scope: 'write', prefixes: ['a/', 'b/c/'], ttlMs: 300_000 }],
  [
    { scope: 'read', ttl: '1m' },
    { scope: 'read', ttlMs: 60_000 },
  ],
  [
    { prefixes: ['a/x', 'b/', 'c/'], ttl: '1h' },
    { prefixes: ['b/c/', 'a/x'], ttlMs: 300_000 },
  ],
])("%j only narrows the service's grant", (grant, expected) => {
  expect(grantOf({ scope: 'write', prefixes: ['a/', 'b/c/'] }, grant)).toMatchObject(expected);
});

test('a malformed grant is refused', () => {
  const fields = [
    ...[undefined, 'operator'].map((scope) => ({ scope })),
    ...[[], [''], 'a', null].map((prefixes) => ({ prefixes })),
    ...[60, '0s', '2d', 'soon'].map((ttl) => ({ ttl })),
    { prefix: 'a' },
    { user: '' },
    ...[undefined, 'true'].map((history) => ({ history })),
    { scope: 'admin', history: false },
    { scope: 'admin', prefixes: ['a'] },
  ].map((field) => ({ scope: 'read', ...field }));
  for (const outer of [[], [{ scope: 'admin' }]])
    for (const grant of [
      undefined,
      null,
      false,
      'read',
      {},
      [],
      Promise.resolve(elsewhere),
      { prefixes: ['a'] },
      ...fields,
    ])
      expect(() => grantOf(...outer, grant), JSON.stringify(grant)).toThrow('invalid grant');
});

test.each([
  ['grant', 'read', 'second'],
  ['token', 'read', 'second'],
  ['grant', 'write', 'first'],
  ['token', 'write', 'first'],
])(
  'only a writer stores the response to a read: a %s with the scope %s',
  async (kind, scope, repeated) => {
    const { site, caller } = await deploy();
    const { token } = await site.must('POST', '/t/acme/v1/tokens', { scope });
    const send =
      kind === 'grant' ? caller({}, { scope }) : caller({ authorization: `Bearer ${token}` });
    const readAfter = async (value: string) => {
      await put(site, 'acme', value);
      return send('POST', '/v1/txn', '{"then":[{"type":"get","key":"a"}]}', {
        'idempotency-key': 'k',
      });
    };
    await readAfter('first');
    expect(await readAfter('second')).toEqual({
      status: 200,
      text: expect.stringContaining(repeated),
    });
  },
);
