/**
 * Requests go directly to the leader that replied last. Whatever else happens, no write is sent
 * twice.
 */

import { create, type DescMessage, toBinary } from '@bufbuild/protobuf';
import { expect, test, vi } from 'vitest';
import { BatchRequestSchema } from '../../src/common/gen/batch_pb.js';
import {
  PutRequestSchema,
  RangeRequestSchema,
  RangeResponseSchema,
} from '../../src/common/gen/rpc_pb.js';
import { protobufType } from '../../src/common/protocol/encoding/frames.ts';
import {
  type FakeMembers,
  failure,
  fakeMembers,
  hang,
  lost,
  respondWith,
  type Script,
  success,
  useColdIsolate,
} from '../router/support/members.ts';
import { cacheLeaderHint } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();
useColdIsolate();

/** Sets up a leader that the router has just used. */
function leaderThat(script: Script): FakeMembers {
  cacheLeaderHint('default', { place: 1, term: 3n, places: [1, 2, 3] });
  return fakeMembers(script);
}

const get = ({ env }: FakeMembers, key = 'a') => app.request(`/v1/kv/${key}`, {}, env);
const put = ({ env }: FakeMembers) => app.request('/v1/kv/a', { method: 'PUT', body: 'x' }, env);

test('a get is served by the leader in one call, and leaves no timer', async () => {
  const kv = { key: utf8('a'), value: utf8('hello'), modRevision: 5n, version: 1n };
  const response = create(RangeResponseSchema, { header: { revision: 7n }, kvs: [kv], count: 1n });
  const fake = leaderThat(() => respondWith(toBinary(RangeResponseSchema, response)));
  const httpResponse = await get(fake);
  expect([
    httpResponse.status,
    await httpResponse.text(),
    httpResponse.headers.get('etag'),
  ]).toEqual([...[200, 'hello', '"5"']]);
  expect([fake.sent.length, vi.getTimerCount()]).toEqual([1, 0]);
});

test('a put uses one timer for its body and its reply, and clears it', async () => {
  const fake = leaderThat(success);
  const timers = vi.spyOn(globalThis, 'setTimeout');
  expect((await put(fake)).status).toBe(201);
  expect([fake.sent.length, timers.mock.calls.length, vi.getTimerCount()]).toEqual([1, 1, 0]);
  timers.mockRestore();
});

test('a put whose body is refused leaves no timer', async () => {
  const fake = leaderThat(success);
  const body = new Uint8Array(2 * 1024 * 1024);
  const response = await app.request('/v1/kv/a', { method: 'PUT', body }, fake.env);
  expect([response.status, fake.sent, vi.getTimerCount()]).toEqual([413, [], 0]);
});

test.each<[string, Script]>([
  ['of which nobody knows the outcome', () => failure('OutcomeUnknown', true)],
  ['whose call breaks', () => lost()],
])('a put %s is not sent again', async (_, script) => {
  const fake = leaderThat(script);
  const response = await put(fake);
  expect([response.status, await response.json()]).toMatchObject([504, { outcome: 'unknown' }]);
  expect(fake.sent.length).toBe(1);
});

test('a put to an unresponsive leader ends by its deadline, and is sent once', async () => {
  const fake = leaderThat(hang);
  const response = Promise.resolve(put(fake));
  await vi.advanceTimersByTimeAsync(5_000);
  expect((await response).status).toBe(504);
  expect(fake.sent.filter(({ request }) => request.mayPropose)).toHaveLength(1);
});

const asBytes = { 'content-type': protobufType };

test('the puts of a batch do not wait for those of the batch before', async () => {
  const held = Promise.withResolvers<void>();
  const fake = leaderThat((sent) => held.promise.then(() => success(sent)));
  const put = { rpc: 'kv/put', request: encode(PutRequestSchema, { key: 'c', value: 'x' }) };
  const body = toBinary(BatchRequestSchema, create(BatchRequestSchema, { calls: [put, put] }));
  const init = { method: 'POST', headers: asBytes, body } as RequestInit;
  const responses = [];
  for (const together of [[2], [2, 2]]) {
    responses.push(app.request('/v3/batch', init, fake.env));
    for (let turn = 0; turn < 20; turn += 1) await vi.advanceTimersByTimeAsync(0);
    expect(fake.batchSizes).toEqual(together);
  }
  held.resolve();
  for (const response of responses) expect((await response).status).toBe(200);
});

test('a request with a short deadline is not batched, so that the leader can report that it is busy', async () => {
  const fake = leaderThat(success);
  const body = encode(RangeRequestSchema, { key: 'a' });
  const sendRange = (timeout: string) => {
    const headers = { ...asBytes, 'grpc-timeout': timeout };
    return app.request('/v3/kv/range', { method: 'POST', headers, body } as RequestInit, fake.env);
  };
  await Promise.all(['5S', '1S', '5S', '1S'].map(sendRange));
  expect([fake.batchSizes, fake.sent.length]).toEqual([[2], 4]);
});

function utf8(text: string): Uint8Array {
  return new TextEncoder().encode(text);
}

function encode(schema: DescMessage, fields: Record<string, string>): Uint8Array {
  const message = Object.entries(fields).map(([name, value]) => [name, utf8(value)]);
  return toBinary(schema, create(schema, Object.fromEntries(message)));
}
