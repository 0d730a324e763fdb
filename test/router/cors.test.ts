/** CORS on /v1: no other origin is allowed unless the deployment lists it. */

import { beforeEach, describe, expect, test } from 'vitest';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import { fakeMembers } from './support/members.ts';
import { RealLeader } from './support/real-leader.ts';

const app = createRouter();
const page = 'https://app.example';

beforeEach(() => beginIsolate());

async function send(
  origins: string | undefined,
  path: string,
  init: RequestInit = {},
  origin = page,
) {
  const vars = origins === undefined ? {} : { CORS_ORIGINS: origins };
  const fake = fakeMembers(new RealLeader().script, vars);
  const headers = { ...(init.headers as Record<string, string>), origin };
  return app.request(path, { ...init, headers }, fake.env);
}

const allowedOrigin = (response: Response) => response.headers.get('access-control-allow-origin');

test.each([undefined, '', 'https://other.example', 'app.example', 'https://app.example.evil.test'])(
  'with CORS_ORIGINS=%s the response has no CORS headers',
  async (origins) => {
    for (const method of ['GET', 'OPTIONS']) {
      const response = await send(origins, '/v1/kv/a', { method });
      expect([...response.headers.keys()].filter((name) => name.startsWith('access-'))).toEqual([]);
    }
  },
);

describe.each(['https://other.example, https://app.example', '*'])('CORS_ORIGINS=%s', (origins) => {
  test('a preflight lists the allowed methods and headers', async () => {
    const response = await send(origins, '/v1/kv/a', { method: 'OPTIONS' });
    expect([response.status, allowedOrigin(response)]).toEqual([204, page]);
    expect(response.headers.get('access-control-allow-methods')).toContain('PUT');
    expect(response.headers.get('access-control-allow-headers')).toContain('idempotency-key');
    expect(response.headers.has('access-control-allow-credentials')).toBe(false);
  });

  test.each([
    ['PUT', '/v1/kv/a', 201],
    ['GET', '/v1/kv/a', 404],
    ['GET', '/v1/nothing', 404],
    ['GET', '/v1/kv/a?x=1', 400],
    ['GET', '/t/A/v1/kv/a', 400],
  ])('%s %s exposes its response and headers', async (method, path, status) => {
    const response = await send(origins, path, { method });
    expect([response.status, allowedOrigin(response)]).toEqual([status, page]);
    expect(response.headers.get('access-control-expose-headers')).toContain('kv-revision');
    expect(response.headers.get('access-control-expose-headers')).toContain('kv-copies');
    expect(response.headers.get('vary')).toContain('origin');
  });
});

test('a 401 response has CORS headers too', async () => {
  const fake = fakeMembers(new RealLeader().script, { OPEN_DEFAULT: 'false', CORS_ORIGINS: page });
  const response = await app.request('/v1/kv/a', { headers: { origin: page } }, fake.env);
  expect([response.status, allowedOrigin(response)]).toEqual([401, page]);
});

test('CORS adds to an existing Vary header', async () => {
  await send('*', '/v1/kv/a', { method: 'PUT' });
  const list = await send('*', '/v1/kv?prefix=');
  expect(list.headers.get('vary')).toBe('accept, origin');
});

test('an allowed origin may send any header, and no other origin may', async () => {
  const headers = { 'access-control-request-headers': 'baggage,sentry-trace' };
  const preflight = async (origin: string) =>
    (await send(page, '/v1/kv/a', { method: 'OPTIONS', headers }, origin)).headers;
  const allowed = await preflight(page);
  expect(allowed.get('access-control-allow-headers')).toContain('baggage,sentry-trace');
  expect(allowed.has('access-control-allow-credentials')).toBe(false);
  expect((await preflight('https://other.example')).has('access-control-allow-headers')).toBe(
    false,
  );
});

test.each([
  ['https://pr-1.app.example', true],
  ['https://a.b.app.example', true],
  ['https://app.example', false],
  ['https://.app.example', false],
  ['https://other-app.example', false],
  ['http://pr-1.app.example', false],
  ['https://pr-1.app.example:8443', false],
  ['https://pr-1.app.example.other.test', false],
  ['https://other.test/.app.example', false],
  ['null', false],
])('https://*.app.example allows %s: %s', async (origin, isAllowed) => {
  for (const method of ['GET', 'OPTIONS']) {
    const response = await send('https://*.app.example', '/v1/kv/a', { method }, origin);
    expect(allowedOrigin(response)).toBe(isAllowed ? origin : null);
  }
});
