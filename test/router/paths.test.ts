/** Paths are normalized as by Go's mux, for clients whose base URL ends with a slash. */

import { expect, test } from 'vitest';
import { normalizePath } from '../../src/router/http/paths.ts';
import { createRouter } from '../support/router.ts';
import { fakeMembers, useColdIsolate } from './support/members.ts';
import { RealLeader } from './support/real-leader.ts';

useColdIsolate();

test.each([
  ['//v1/kv/a', '/v1/kv/a'],
  ['/t/acme//v1/kv/a', '/t/acme/v1/kv/a'],
  ['//t/acme/v1/kv//a', '/t/acme/v1/kv//a'],
])('a write to %s is a write to %s', async (path, same) => {
  const { env } = fakeMembers(new RealLeader().script);
  const send = (url: string, init?: RequestInit) =>
    createRouter().request(`http://quorate${url}`, init, env);
  expect((await send(path, { method: 'PUT', body: 'x' })).status).toBe(201);
  expect(await (await send(same)).text()).toBe('x');
});

test.each([
  ['//v3/kv/range', '/v3/kv/range'],
  ['/t/acme//v3/kv/range', '/t/acme/v3/kv/range'],
  ['/v3/kv//', '/v3/kv/'],
  ['/v3/./kv/../kv/range', '/v3/kv/range'],
  ['/../../v3/x', '/v3/x'],
  ['/v3/kv/..', '/v3/'],
  ['//evil.example/..', '/'],
  ['///', '/'],
])('%s redirects to %s on the same host', (path, to) => {
  expect(normalizePath(path)).toEqual({ kind: 'elsewhere', path: to });
});

test.each([
  ['/v3/%6bv/range', '/v3/kv/range'],
  ['/v3/kv%2Frange', '/v3/kv/range'],
  ['/t/acme%2fv3/kv/range', '/t/acme/v3/kv/range'],
])('%s is decoded to %s', (path, decoded) => {
  expect(normalizePath(path)).toEqual({ kind: 'decoded', path: decoded });
});

test.each([
  '/v3/kv/range',
  '/v3/nothing/',
  // A path is never decoded twice, or into a parent directory, a query or raw bytes.
  ...['/v3/%256bv/range', '/v3/%2e%2e/v1/kv', '/v3%2f%2fkv', '/v3/kv%3fx', '/v3/%00', '/v3/%c3%a9'],
])('%s is left unchanged', (path) => {
  expect(normalizePath(path)).toEqual({ kind: 'none' });
});

test.each(['/v3/%', '/v3/%2', '/v3/%zz', '/v3//%zz'])('%s is malformed', (path) => {
  expect(normalizePath(path)).toEqual({ kind: 'malformed' });
});
