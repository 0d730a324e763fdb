/** Requests for keys take the same way into the router as all others. */

import { SmartRouter } from 'hono/router/smart-router';
import { afterEach, expect, it, vi } from 'vitest';
import { createRouter } from '../support/router.ts';
import { Group } from './watch/group.ts';

afterEach(() => void vi.restoreAllMocks());

it.each(['/v1/kv/a', '/v3/kv/range', '/version'])('Hono routes %s', async (path) => {
  const match = vi.spyOn(SmartRouter.prototype, 'match');
  const request = new Request(`http://x/t/acme${path}`);
  const response = await createRouter().fetch(request, new Group().env);
  expect(match.mock.calls).toEqual([['GET', path]]);
  expect(response.headers.get('cache-control')).toContain('no-store');
});

it('no cache may store a response about keys', async () => {
  const [app, { env }] = [createRouter(), new Group()];
  const message = JSON.stringify({ key: btoa('a') });
  const protobuf = { 'content-type': 'application/protobuf' };
  const requests: [status: number, path: string, init?: RequestInit][] = [
    [201, '/v1/kv/a', { method: 'PUT', body: '1' }],
    [200, '/v1/kv/a', { method: 'PUT', body: '2', headers: { 'idempotency-key': 'once' } }],
    [200, '/v1/kv/a'],
    [200, '/v1/kv/a', { headers: { accept: 'application/json' } }],
    [200, '/v1/kv/a', { method: 'HEAD' }],
    [204, '/v1/kv/a', { method: 'OPTIONS' }],
    [200, '/v1/kv/a', { method: 'DELETE' }],
    [200, '/v3/kv/put', { method: 'POST', body: message }],
    [200, '/v3/kv/range', { method: 'POST', body: message }],
    [200, '/v3/kv/range', { method: 'POST', body: '\n\x01a', headers: protobuf }],
    [200, '/v3/kv/range', { method: 'OPTIONS' }],
    [200, '/v3/kv/txn', { method: 'POST', body: '{}' }],
    [200, '/v3/kv/deleterange', { method: 'POST', body: message }],
  ];
  for (const [status, path, init] of requests) {
    const response = await app.request(path, init, env);
    const seen = [response.status, response.headers.get('cache-control')];
    expect(seen, `${init?.method} ${path}`).toEqual([status, expect.stringContaining('no-store')]);
  }
});

it('a key may contain an unencoded line separator, as a self-hosted server passes it on', async () => {
  const request = Object.defineProperty(new Request('http://x/'), 'url', {
    value: '/v1/kv/a\u2028b',
  });
  const response = await createRouter().fetch(request, new Group().env);
  expect(await response.json()).toMatchObject({ code: 'key-not-found' });
});
