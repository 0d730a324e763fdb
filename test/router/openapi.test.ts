/** The OpenAPI document matches the service. */
import * as v from 'valibot';
import { beforeAll, describe, expect, test } from 'vitest';
import { adminRoutes } from '../../src/router/admin/table.ts';
import { createRouter } from '../../src/router/app.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import type { OpenApi } from '../../src/router/openapi/document.ts';
import { operations } from '../../src/router/openapi/operations.ts';
import { routes } from '../../src/router/rest/table.ts';
import { createRouteFinder } from '../../src/router/routing/find.ts';
import { inProcess } from '../client/in-process.ts';
import { nameOf, sampleOf, setup } from './support/route-samples.ts';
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
      const operation = document.paths[route.path.replace('{+', '{')]?.[route.method.toLowerCase()];
      const content = operation?.responses[response.status]?.content as Record<
        string,
        { schema?: object }
      >;
      const described = content?.[response.headers.get('content-type') ?? ''];
      expect(described, `${response.status} ${response.headers.get('content-type')}`).toBeDefined();
      if (!described?.schema) return response.body?.cancel();
      expect(schemaErrors(described.schema, await response.json())).toEqual([]);
    },
  );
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
  const formerName = 'running';
  const renamed = await prefixedRouter.request(`/kv/docs/${formerName}.md`, {}, tokenRequired);
  expect(await renamed.text()).toMatch(/^# Quickstart\n/);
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
    else if (example.response !== undefined) expect(Object.values(content ?? {})).toContain(null);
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

interface Schema {
  readonly type?: string;
  readonly const?: unknown;
  readonly enum?: readonly unknown[];
  readonly anyOf?: readonly Schema[];
  readonly oneOf?: readonly Schema[];
  readonly properties?: Readonly<Record<string, Schema>>;
  readonly required?: readonly string[];
  readonly items?: Schema;
  readonly additionalProperties?: boolean | Schema;
}

/** Validates against the subset of JSON Schema that the document uses for responses. */
function schemaErrors(schema: Schema, value: unknown, at = ''): string[] {
  const choices = schema.anyOf ?? schema.oneOf;
  if (choices) {
    const found = choices.map((item) => schemaErrors(item, value, at));
    return found.some((faults) => faults.length === 0) ? [] : found.flat();
  }
  if ('const' in schema && schema.const !== value) return [`${at} is not ${schema.const}`];
  if (schema.enum && !schema.enum.includes(value)) return [`${at} is none of ${schema.enum}`];
  const type = value === null ? 'null' : Array.isArray(value) ? 'array' : typeof value;
  const isInteger = schema.type === 'integer' && Number.isInteger(value);
  if (schema.type && schema.type !== type && !isInteger) return [`${at} is no ${schema.type}`];
  if (Array.isArray(value))
    return value.flatMap((item, index) =>
      schemaErrors(schema.items ?? {}, item, `${at}[${index}]`),
    );
  if (type !== 'object') return [];
  const fields = value as Record<string, unknown>;
  const missing = (schema.required ?? []).filter((name) => !(name in fields));
  const known = schema.properties ?? {};
  return [
    ...missing.map((name) => `${at}.${name} is missing`),
    ...Object.entries(fields).flatMap(([name, item]) => {
      if (known[name]) return schemaErrors(known[name], item, `${at}.${name}`);
      return schema.additionalProperties === false ? [`${at}.${name} is not described`] : [];
    }),
  ];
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
