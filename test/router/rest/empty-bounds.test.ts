/** An unset variable in a prefix or start must not delete or revert every key. */
// biome-ignore-all lint/suspicious/noThenProperty: the field's name in the API

import { beforeEach, expect, test } from 'vitest';
import type { RouterEnv } from '../../../src/router/env.ts';
import { createRouter } from '../../support/router.ts';
import { Group } from '../watch/group.ts';

const app = createRouter();
let env: RouterEnv;

async function call(method: string, path: string, body?: unknown) {
  const init = { method, body: body === undefined ? null : JSON.stringify(body) };
  return (await app.request(`/v1/${path}`, init, env)).json();
}

const count = async () =>
  ((await call('GET', 'kv?prefix=&count_only=1')) as { count: number }).count;

beforeEach(async () => {
  ({ env } = new Group());
  await call('PUT', 'kv/a', 1);
});

test.each([
  ['DELETE', 'kv?prefix=', undefined],
  ['DELETE', 'kv?start=', undefined],
  ['DELETE', 'kv?start=&end=z', undefined],
  ['POST', 'txn', { then: [{ type: 'delete', prefix: '' }] }],
  ['POST', 'txn', { then: [{ type: 'delete', start: '', encoding: 'base64' }] }],
  ['POST', 'revert', { at: 1, prefix: '' }],
  ['POST', 'revert', { at: 1, start: '' }],
  // Base64 ignores line breaks, and some encoders end even an empty output with one.
  ['POST', 'txn', { then: [{ type: 'delete', prefix: '\n', encoding: 'base64' }] }],
  ['POST', 'revert', { at: 1, start: '\r\n', encoding: 'base64' }],
])('%s %s %j is refused', async (method, path, body) => {
  expect(await call(method, path, body)).toMatchObject({
    status: 400,
    detail: expect.stringContaining('%00'),
  });
  expect(await count()).toBe(1);
});

test.each([
  ['DELETE', 'kv?prefix=&dry_run=1', undefined],
  ['POST', 'revert', { at: 1, prefix: '', dry_run: true }],
])('%s %s %j only reads, so it is accepted', async (method, path, body) => {
  expect(await call(method, path, body)).toMatchObject({ deleted: 1, dry_run: true });
});

test.each([
  ['DELETE', 'kv?start=%00', undefined],
  ['POST', 'txn', { then: [{ type: 'delete', start: '\0' }] }],
  ['POST', 'revert', { at: 1, start: '\0' }],
])('%s %s %j selects every key', async (method, path, body) => {
  await call(method, path, body);
  expect(await count()).toBe(0);
});
