/** A transaction must say what happens to its other writes if an increment would pass its limit. */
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

const debit = { type: 'increment', key: 'ann', by: -50, min: 0 };
const credit = { type: 'increment', key: 'bob', by: 50 };
const balances = async () => [await call('GET', 'kv/ann'), await call('GET', 'kv/bob')];

beforeEach(async () => {
  ({ env } = new Group());
  await call('PUT', 'kv/ann', 30);
  await call('PUT', 'kv/bob', 0);
});

test.each([
  { then: [debit, credit] },
  { else: [credit, debit] },
  {
    then: [
      { ...credit, max: 10 },
      { type: 'put', key: 'ann', value: '0' },
    ],
  },
  { then: [debit, { type: 'delete', key: 'bob' }] },
  { then: [debit, { type: 'touch', key: 'bob', ttl: 1 }] },
])('%j is refused', async (body) => {
  expect(await call('POST', 'txn', body)).toMatchObject({
    status: 400,
    detail: expect.stringMatching(/all_or_nothing.*true.*false/),
  });
  expect(await balances()).toEqual([30, 0]);
});

test.each([
  [{ then: [debit, credit], all_or_nothing: true }, [30, 0]],
  [{ then: [debit, credit], all_or_nothing: false }, [30, 50]],
  [{ then: [debit, { type: 'get', key: 'bob' }], else: [credit] }, [30, 0]],
  [{ then: [{ ...debit, min: undefined }, credit] }, [-20, 50]],
])('%j leaves %j', async (body, expected) => {
  expect(await call('POST', 'txn', body)).toHaveProperty('succeeded');
  expect(await balances()).toEqual(expected);
});
