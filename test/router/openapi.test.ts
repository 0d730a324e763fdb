/** The OpenAPI document matches the service. */

import * as v from 'valibot';
import { beforeAll, describe, expect, test } from 'vitest';
import { adminRoutes } from '../../src/router/admin/table.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import type { OpenApi } from '../../src/router/openapi/document.ts';
import { operations } from '../../src/router/openapi/operations.ts';
import { routes } from '../../src/router/rest/table.ts';
import { createRouteFinder } from '../../src/router/routing/find.ts';
import { inProcess } from '../client/in-process.ts';
import { simulated } from '../client/simulated.ts';
import { createRouter } from '../support/router.ts';
import { nameOf, sampleOf, setup } from './support/route-samples.ts';
import { responseErrors } from './support/schema-errors.ts';
import { Group } from './watch/group.ts';

const app = createRouter();
const tokenRequired = { API_TOKEN: 'sesame' } as unknown as RouterEnv;
const all = [...routes, ...adminRoutes];
const find = createRouteFinder(all);
let document: OpenApi;

beforeAll(async () => {
  document = await (await app.request('/openapi.json', {}, tokenRequired)).json();
});

describe('the OpenAPI document', () => {
  test.each(all.map((route) => [nameOf(route), route] as const))('has %s', (_, route) => {
    const { method, path, query, headers = [], responses: answer } = route;
    const operation = document.paths[path.replace('{+', '{')]?.[method.toLowerCase()];
    expect(operation?.summary).toMatch(/^[A-Z]/);
    const names = operation?.parameters.map(({ name }) => name) ?? [];
    const options = Object.entries(query).flatMap(([name, { schema }]) =>
      Object.keys(schema).length > 0 ? [name] : [],
    );
    expect(names).toEqual(expect.arrayContaining([...options, ...headers]));
    expect(Object.keys(operation?.responses ?? {})).toEqual(
      expect.arrayContaining([...Object.keys(answer), 'default']),
    );
  });

  test('has nothing else, and explains each parameter', () => {
    const served = new Set(all.map(({ method, path }) => `${method} ${path.replace('{+', '{')}`));
    const described = Object.entries(document.paths).flatMap(([path, operations]) =>
      Object.keys(operations).map((method) => `${method.toUpperCase()} ${path}`),
    );
    expect(new Set(described)).toEqual(served);
    const ids = Object.values(document.paths).flatMap((item) =>
      Object.values(item).map(({ operationId }) => operationId),
    );
    expect(new Set(ids).size).toBe(ids.length);
    const unexplained = Object.values(document.paths)
      .flatMap((item) => Object.values(item).flatMap(({ parameters }) => parameters))
      .filter(({ description, in: slot }) => description === '' && slot !== 'path');
    expect(unexplained).toEqual([]);
  });

  test("is the same under a tenant's path, and uses a relative server URL", async () => {
    const other = await app.request('/t/acme/openapi.json', {}, tokenRequired);
    expect(await other.json()).toEqual(document);
    expect(document.servers).toEqual([{ url: '.' }]);
  });
});

describe('responses match their schemas', () => {
  const sampledRoutes = routes.filter((route) => {
    const { problem } = sampleOf(route);
    return (
      problem === undefined &&
      ![
        'GET /v1/members',
        'GET /v1/overview',
        'GET /v1/status',
        'GET /v1/usage',
        'PUT /v1/members',
        'POST /v1/leader',
        'POST /v1/recover',
      ].includes(nameOf(route))
    );
  });
  test.each(sampledRoutes.map((route) => [nameOf(route), route] as const))(
    '%s',
    async (_, route) => {
      const { env } = new Group();
      for (const [method, path, body] of setup) await app.request(path, { method, body }, env);
      const { path, body, headers = {} } = sampleOf(route);
      const init = { method: route.method, headers, ...(body === undefined ? {} : { body }) };
      const response = await app.request(path, init, env);
      expect(await responseErrors(document, route, response)).toEqual([]);
    },
  );

  test(
    'in a whole deployment, for each example and for errors with additional fields',
    { tags: ['long'] },
    () =>
      simulated(async ({ serve }) => {
        const send = async (method: string, path: string, body?: string | object, more = {}) => {
          const headers = { authorization: 'Bearer secret', ...more };
          const text = typeof body === 'object' ? JSON.stringify(body) : (body ?? null);
          const request = new Request(`https://quorate${path}`, { method, headers });
          const found = find(request, path.replace('/t/copy', '').split('?')[0] ?? '');
          if (found.kind !== 'route') throw new Error(`no route matches ${path}`);
          const response = await serve(request.url, { method, headers, body: text });
          expect(await responseErrors(document, found.route, response), path).toEqual([]);
          return response.status;
        };
        await send('PUT', '/admin/tenants/taken');
        expect(await send('PUT', '/admin/tenants/taken', { size: 3 })).toBe(409);
        expect(await send('PATCH', '/admin/tenants/taken', {}, { 'if-match': '"999"' })).toBe(412);
        const succeeded: string[] = [];
        for (const [name, { path, body, headers }] of Object.entries(operations)) {
          // This would abandon the tenant's group.
          if (name === 'POST /v1/recover') continue;
          if ((await send(name.split(' ')[0] ?? '', path, body, headers)) < 300)
            succeeded.push(name);
        }
        expect(succeeded).toEqual(expect.arrayContaining(['GET /v1/status', 'GET /admin/tenants']));
        expect(succeeded.length).toBeGreaterThan(55);
        await send('POST', '/v1/locks/held');
        expect([
          await send('POST', '/v1/locks/held'),
          await send('PUT', '/v1/kv/a', '1', { 'if-match': '*' }),
          await send('PUT', '/v1/kv/a', '1', { 'kv-fence': 'held=1' }),
          await send('GET', '/v1/watch?key=a&from=1'),
          await send('GET', '/v1/kv?prefix=&delimiter=/', undefined, {
            accept: 'application/x-ndjson',
          }),
        ]).toEqual([409, 412, 412, 410, 200]);
      }),
  );
});

describe('code generators', () => {
  const operationsOf = () => Object.values(document.paths).flatMap((item) => Object.values(item));
  const required = (path: string) =>
    document.paths[path]?.get?.parameters.filter((one) => one.required).map(({ name }) => name);

  test('find a schema for every body, and no other format beside JSON', () => {
    for (const { requestBody, responses } of operationsOf())
      for (const body of [requestBody, ...Object.values(responses)]) {
        const content = body?.content ?? {};
        for (const media of Object.values(content)) expect(media).toHaveProperty('schema');
        if ('application/json' in Object(content)) expect(Object.keys(content)).toHaveLength(1);
      }
  });

  test('send a value as text', () => {
    for (const path of ['/v1/kv/{key}', '/v1/kv'])
      expect(document.paths[path]?.put?.requestBody?.content).toEqual({
        'text/plain': { schema: { type: 'string' }, example: expect.any(String) },
      });
  });

  test('have to choose the format of a get and of a watch', () => {
    expect(['/v1/kv/{key}', '/v1/watch'].map(required)).toEqual([['key', 'as'], ['accept']]);
  });

  test("find that each parameter's example has its type", () => {
    for (const { parameters } of operationsOf())
      for (const { name, schema, example } of parameters.filter((one) => 'example' in one))
        expect(typeof example, name).toBe(schema.type === 'integer' ? 'number' : schema.type);
  });

  test('find the token first among the ways to authenticate', () => {
    expect(document.security).toEqual([{ token: [] }, {}]);
  });
});

describe('problem codes are documented', () => {
  test.each([
    ['GET', '/v1/kv/none', '', 'key-not-found'],
    ['GET', '/v1/kv/a?revision=999', '', 'future-revision'],
    ['GET', '/v1/kv', '', 'range-required'],
    ['PUT', '/v1/kv/a?lease=8', 'x', 'lease-not-found'],
    ['POST', '/v1/txn', '{"then":[{"type":"delete"}]}', 'range-required'],
    ['POST', '/v1/leases', '{"ttl":60,"id":"7"}', 'lease-exists'],
    ['POST', '/v1/leases/8/keepalive', '', 'lease-not-found'],
    ['POST', '/v1/locks/l', '', 'lock-held'],
    ['POST', '/v1/compact', '{"revision":999}', 'future-revision'],
    ['DELETE', '/v1/tokens/0123456789abcdef', '', 'token-not-found'],
  ])('%s %s %s: %s', async (method, path, body, expected) => {
    const { env } = new Group();
    for (const [method, path, body] of setup) await app.request(path, { method, body }, env);
    const response = await app.request(path, { method, body: body || null }, env);
    expect(await response.json()).toMatchObject({ code: expected });
    const found = find(new Request(`http://kv${path}`, { method }), path.split('?')[0] ?? '');
    if (found.kind !== 'route') throw new Error('nothing is there');
    const operation = document.paths[found.route.path.replace('{+', '{')]?.[method.toLowerCase()];
    expect(operation?.['x-problems']).toContain(expected);
  });
});

test('every request and response field has a description', () => {
  const unexplained = new Set<string>();
  JSON.stringify(document.paths, (key, value) => {
    if (key === 'properties')
      for (const [name, field] of Object.entries(value))
        if (!(field as { description?: string }).description) unexplained.add(name);
    return value;
  });
  expect([...unexplained]).toEqual([]);
});

test('llms.txt lists all operations, and links only to existing pages', async () => {
  const prefixedRouter = createRouter('/kv');
  const index = await (await prefixedRouter.request('/kv/llms.txt', {}, tokenRequired)).text();
  for (const [path, operations] of Object.entries(document.paths))
    for (const method of Object.keys(operations))
      expect(index).toContain(`\`${method.toUpperCase()} ${path}\``);
  const links = [...index.matchAll(/\]\((.+)\)/g)].map(([, link = '']) => link);
  expect(links).toContain('/kv/docs/quickstart.md');
  for (const link of [...links, '/kv/docs/start/deploy.md'])
    expect((await prefixedRouter.request(link, {}, tokenRequired)).status).toBe(200);
  expect((await prefixedRouter.request('/kv/docs/no.such.md', {}, tokenRequired)).status).toBe(404);
});

const clientExamples = Object.entries(operations).flatMap(([name, { client }]) =>
  client === undefined ? [] : [[name, client] as const],
);

test.each(clientExamples)('the client example for %s sends that request', async (name, code) => {
  const { db, requests: clientRequests } = inProcess();
  await db.put('greeting', 'hello');
  // Some examples loop until their consumer stops them.
  const enough = new Error('enough');
  const log = () => {
    throw enough;
  };
  const script = `export const run = async (db, console) => {\n${code}\n};`;
  const { run } = await import(`data:text/javascript,${encodeURIComponent(script)}`);
  await run(db, { log }).catch((error: unknown) => expect(error).toBe(enough));
  const sent = clientRequests.slice(1).map((request) => {
    const [method = '', path = ''] = request.split(' ');
    const found = find(new Request(`http://kv${path}`, { method }), path.split('?')[0] ?? '');
    return found.kind === 'route' ? `${method} ${found.route.path}` : request;
  });
  expect(sent).toContain(name);
});

describe('the examples', () => {
  const entries = Object.entries(operations);

  test('cover exactly the existing operations', () => {
    const names = all.map(({ method, path }) => `${method} ${path}`);
    expect(new Set(entries.map(([name]) => name))).toEqual(new Set(names));
  });

  test.each(entries)('for %s match the request and response schemas', (name, example) => {
    const [method = ''] = name.split(' ');
    const [path = '', options] = example.path.replace('/t/copy', '').split('?');
    const found = find(new Request(`http://kv${example.path}`, { method }), path);
    if (found.kind !== 'route') throw new Error('nothing is there');
    const { route } = found;
    expect(`${route.method} ${route.path}`).toBe(name);
    expect(Object.keys(route.query)).toEqual(
      expect.arrayContaining([...new URLSearchParams(options).keys()]),
    );
    if (route.body) v.parse(route.body, example.body);
    const content = route.responses[example.status];
    if (typeof example.response === 'object')
      v.parse(content?.['application/json'] ?? v.never(), example.response);
    else if (example.response !== undefined)
      expect(Object.keys(content ?? {}).join()).toMatch(/octet-stream|text\//);
    const operation = document.paths[route.path.replace('{+', '{')]?.[method.toLowerCase()];
    expect(operation?.['x-codeSamples'][0]?.source).toMatch(/^curl /);
  });

  test("match a new tenant's responses when run in order", async () => {
    const { env } = new Group();
    const dataRoutes = /\/v1\/(kv|txn|locks|elections|leases)/;
    for (const [name, { path, headers = {}, body, status, response: answer }] of entries) {
      if (!dataRoutes.test(name) || name.endsWith('/observe')) continue;
      const text = typeof body === 'object' ? JSON.stringify(body) : (body ?? null);
      const [method = ''] = name.split(' ');
      const served = await app.request(path, { method, headers, body: text }, env);
      const actual = await served.text();
      const expected = typeof answer === 'object' ? normalize(JSON.stringify(answer)) : answer;
      const isJson = typeof answer === 'object';
      expect([name, served.status, isJson ? normalize(actual) : actual]).toEqual([
        name,
        status,
        expected,
      ]);
    }
  });
});

/** Masks the lease ID and the timestamp, which differ for each lock. */
function normalize(text: string): unknown {
  return JSON.parse(text, (name, value) => {
    if (name === 'since') return name;
    return name === 'lease' && value !== null ? name : value;
  });
}

test('the page shows every operation, escaped, and loads nothing', async () => {
  const response = await app.request('/docs', {}, tokenRequired);
  const html = await response.text();
  expect(response.headers.get('content-security-policy')).toContain("default-src 'none'");
  expect(html.match(/<details>/g)?.length).toBe(
    new Set(all.map((item) => item.method + item.path)).size,
  );
  expect(html).not.toMatch(/<script|src=|https?:\/\/(?!quorate)/);
});
