// @module-tag nightly
/**
 * Tenants are isolated from each other. The tests iterate over the router's route table and all /v3
 * RPCs, so they cover a new route automatically.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { rpcs } from '../../src/common/etcd/rpcs.ts';
import { systemTenant } from '../../src/common/protocol/member.ts';
import { adminRoutes } from '../../src/router/admin/table.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { routes } from '../../src/router/rest/table.ts';
import { beginIsolate, cacheLeaderHint } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import { routing } from '../support/routing.ts';
import { withReports } from './support/reports.ts';
import { nameOf, type Sample, sampleOf, setup } from './support/route-samples.ts';
import { Group } from './watch/group.ts';

const app = createRouter();
const operator = { authorization: 'Bearer s3cret' };
/** A marker that appears in every key, value, lock and user of globex. */
const mark = 'of-globex';

interface World {
  readonly env: RouterEnv;
  /** The tenants that were called. `members` has the called members, such as `acme/1`. */
  readonly called: Set<string>;
  readonly members: Set<string>;
  /** An admin token for acme. */
  readonly token: string;
}

/** Creates two tenants, or only acme. Random values and time are the same in both cases. */
async function createWorld(isShared: boolean): Promise<World> {
  let drawn = 0;
  vi.spyOn(crypto, 'randomUUID').mockReturnValue('00000000-0000-4000-8000-000000000000');
  vi.spyOn(Math, 'random').mockReturnValue(0.5);
  vi.spyOn(crypto, 'getRandomValues').mockImplementation((into) => {
    const { buffer, byteOffset, byteLength } = into as unknown as Uint8Array;
    drawn += 1;
    new Uint8Array(buffer, byteOffset, byteLength).forEach((_, at, bytes) => {
      bytes[at] = drawn + at;
    });
    return into;
  });
  const names = ['acme', 'globex', systemTenant];
  const groups = new Map(names.map((name) => [name, new Group()]));
  beginIsolate();
  const called = new Set<string>();
  const members = new Set<string>();
  const get = (id: never) => {
    const [tenant = ''] = String(id).split('/');
    called.add(tenant);
    members.add(String(id));
    const group = groups.get(tenant);
    if (group === undefined) throw new Error(`there is no tenant ${tenant}`);
    return withReports(group.env).RAFT_NODE.get(id);
  };
  const RAFT_NODE = { idFromName: (name: string) => name, get } as never;
  const env = { API_TOKEN: 's3cret', OPEN_TENANTS: 'true', MEMBERS: '3', RAFT_NODE, routing };
  const issue = async (tenant: string) => {
    const init = { method: 'POST', headers: operator, body: '{"scope":"admin"}' };
    const response = await app.request(`/t/${tenant}/v1/tokens`, init, env);
    return ((await response.json()) as { token: string }).token;
  };
  const token = await issue('acme');
  const before = drawn;
  if (isShared) {
    await issue('globex');
    const more = [['PUT', `/v1/kv/${mark}`, mark], ...setup] as const;
    for (const [method, path, body] of more) {
      const init = { method, headers: operator, body: body.replace(/one|me/, mark) };
      expect((await app.request(`/t/globex${path}`, init, env)).ok).toBe(true);
    }
  }
  // The isolate's cached leader for one group must not affect the other group.
  if (isShared) cacheLeaderHint('globex', { place: 3, term: 9n, places: [3, 4] });
  drawn = before;
  called.clear();
  members.clear();
  return { env, called, members, token };
}

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['Date'], now: 1_800_000_000_000 });
});
afterEach(() => {
  vi.restoreAllMocks();
  vi.useRealTimers();
});

interface Row extends Sample {
  readonly method: string;
}

const base64 = (text: string) => btoa(text);
/**
 * One body for all RPCs, which refers to globex's data. Each RPC ignores the fields that it does
 * not know.
 */
const bodyOfAll = JSON.stringify({
  key: base64(mark),
  value: base64('x'),
  name: base64('l'),
  user: 'root',
  role: 'root',

  ID: '7',
  TTL: '60',
  lease: '7',
  leader: { name: base64('e'), key: base64('e/7'), lease: 7 },
});
const watchBody = JSON.stringify({ create_request: { key: base64('a'), start_revision: '1' } });

const rows: readonly (readonly [name: string, row: Row])[] = [
  ...routes.map((route) => [nameOf(route), { method: route.method, ...sampleOf(route) }] as const),
  ...adminRoutes.map(({ method, path }) => {
    const at = path.replace('{name}', 'acme').replace('{id}', '1');
    const hasBody = method !== 'GET' && method !== 'DELETE';
    return [`${method} ${path}`, { method, path: at, ...(hasBody && { body: '{}' }) }] as const;
  }),
  ...rpcs
    .flatMap(({ paths }) => paths)
    .map((rpc) => {
      const body = rpc === 'watch' ? watchBody : bodyOfAll;
      return [`/v3/${rpc}`, { method: 'POST', path: `/v3/${rpc}`, body }] as const;
    }),
];

/** These responses are streams, so their content at any one time is not comparable. */
const streams = /watch|observe|snapshot|keepalive$/;
/** This call blocks until the election has a leader, and acme's has none. */
const blockingPath = '/v3/election/observe';

async function summarize(response: Response | null, { path }: Row): Promise<unknown> {
  if (response === null) return null;
  const { status } = response;
  const headers = Object.fromEntries(response.headers);
  if (status >= 300 || !streams.test(path)) return { status, headers, text: await response.text() };
  await response.body?.cancel();
  return { status, headers };
}

const otherTenantsCalled = ({ called }: World) =>
  [...called].filter((tenant) => !['acme', systemTenant].includes(tenant));

async function send(
  { env, token }: World,
  { method, body, headers }: Row,
  url: string,
  more: Readonly<Record<string, string>> = {},
): Promise<Response | null> {
  const gone = new AbortController();
  const isWaiting = url === blockingPath;
  const allHeaders = { authorization: `Bearer ${token}`, ...headers, ...more };
  const init = {
    method,
    headers: allHeaders,
    signal: gone.signal,
    ...(body !== undefined && { body }),
  };
  const response = app.request(url, init, env);
  if (!isWaiting) return response;
  await sleep(50);
  gone.abort();
  return null;
}

describe('a shared cache may not store the response to', () => {
  const patterns = app.routes.map(({ path }) => path.replace(/[:*].*/, 'a'));
  const others = [
    ...new Set([...patterns, '/v1/kv/a', '/v3/kv/range', '/v3/kv//put', '/nothing']),
  ].flatMap((path) =>
    ['GET', 'HEAD'].map((method) => [`${method} ${path}`, { method, path }] as const),
  );
  /** These pages hold no data, and have their own policies. */
  const pages = /^\/(console\/|docs\/?|llms\.txt|openapi\.json|tenants\.schema\.json)$/;
  const all = [...rows, ...others].filter(([, { path }]) => path !== blockingPath);

  test.each(all)('%s', async (_, row) => {
    const fixture = await createWorld(false);
    // The calls of /v3 would wait for the lock and the election.
    if (row.path.startsWith('/v1/'))
      for (const [method, path, body] of setup) await send(fixture, { method, path, body }, path);
    const base = row.path.startsWith('/admin/') ? '' : '/t/acme';
    for (const [url, caller] of [
      [row.path, { authorization: '' }],
      [base + row.path, operator],
    ] as const) {
      const response = await send(fixture, row, url, caller);
      const policy = pages.test(row.path) ? /./ : /^no-store/;
      expect(response?.headers.get('cache-control') ?? '', url).toMatch(policy);
      await response?.body?.cancel();
    }
  });
});

describe('with a token for acme', () => {
  test.each(rows)('%s returns the same response whether or not globex exists', async (_, row) => {
    const responses: unknown[] = [];
    const called: unknown[] = [];
    for (const isShared of [false, true]) {
      const fixture = await createWorld(isShared);
      responses.push(await summarize(await send(fixture, row, row.path), row));
      expect(otherTenantsCalled(fixture)).toEqual([]);
      called.push([...fixture.members]);
      vi.restoreAllMocks();
    }
    expect(responses[1]).toEqual(responses[0]);
    // A stream keeps calling members.
    if (!streams.test(row.path)) expect(called[1]).toEqual(called[0]);
    expect(JSON.stringify(responses)).not.toContain('globex');
  });

  test.each(rows)('%s cannot reach globex through a path, host or header', async (_, row) => {
    const fixture = await createWorld(true);
    const { path } = row;
    const env = { ...fixture.env, TENANT_HOST: 'kv.example' };
    const refused = [
      `/t/globex${path}`,
      `/t/GLOBEX${path}`,
      `/t/%67lobex${path}`,
      `/t/globex%2f${path}`,
      `//t/globex${path}`,
      `/t//globex${path}`,
      `/t/acme/../globex${path}`,
      `/t/acme/%2e%2e/globex${path}`,
      `/t/acme%2f..%2fglobex${path}`,
      `/t/acme/t/globex${path}`,
      `/v1/../t/globex${path}`,
      `/v3/..%2ft/globex${path}`,
      `https://globex.kv.example${path}`,
      `https://GLOBEX.KV.example:8443${path}`,
      `https://globex.kv.example/t/acme${path}`,
    ];
    for (const url of refused) {
      const response = await send({ ...fixture, env }, row, url);
      expect([url, response?.ok ?? true]).toEqual([url, false]);
      expect(await response?.text()).not.toContain(mark);
    }
    expect([...fixture.called].filter((tenant) => tenant !== systemTenant)).toEqual([]);
    const ignored = ['x-forwarded-host', 'x-original-url', 'quorate-user', 'quorate-client-url'];
    for (const name of ignored) {
      const response = await send(fixture, row, path, {
        [name]: `https://globex.kv.example/t/globex/`,
      });
      expect(JSON.stringify(await summarize(response, row))).not.toContain(mark);
    }
    expect(otherTenantsCalled(fixture)).toEqual([]);
  });
});
