/**
 * Fuzzes the key-value API. Every request gets a well-formed response with a status below 500, and
 * members receive only messages that they can decode.
 */

import { toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { beforeEach, expect, test } from 'vitest';
import { readMessage } from '../../etcd/worker/json-message.ts';
import { PutRequestSchema, RangeRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { BadMessage } from '../../src/router/http/bad-message.ts';
import { decodeBase64 } from '../../src/router/http/base64.ts';
import { percentDecode } from '../../src/router/http/query.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import { scaled } from '../support/settings.ts';
import { garbageOf } from './support/garbage.ts';
import { fakeMembers } from './support/members.ts';
import { RealLeader } from './support/real-leader.ts';

const app = createRouter();
const runs = { numRuns: scaled(1_000) };

beforeEach(() => beginIsolate());

const body = garbageOf([
  ...['key', 'value', 'range_end', 'rangeEnd', 'limit', 'revision', 'lease', 'sort_order'],
  ...['sort_target', 'serializable', 'prev_kv', 'compare', 'success', 'failure', 'request_put'],
  ...['request_range', 'request_delete_range', 'request_txn', 'target', 'result', 'mod_revision'],
  ...['then', 'else', 'type', 'encoding'],
]);

const gatewayPath = fc.constantFrom(
  '/v3/kv/put',
  '/v3/kv/range',
  '/v3/kv/deleterange',
  '/v3/kv/txn',
  '/v3/kv/compaction',
);

test('/v3 returns an etcd status code for any body, and never 500', {
  tags: 'scaled',
}, async () => {
  const fake = fakeMembers(new RealLeader().script);
  await fc.assert(
    fc.property(gatewayPath, body, async (path, bytes) => {
      const init = { method: 'POST', body: bytes as Uint8Array<ArrayBuffer> };
      const response = await app.request(path, init, fake.env);
      expect([200, 400, 404, 429]).toContain(response.status);
      const json = (await response.json()) as Record<string, unknown>;
      if (response.status === 200) expect(json.header).toBeDefined();
      else expect(json).toMatchObject({ code: expect.any(Number), message: json.error });
    }),
    runs,
  );
});

const keyPath = fc.oneof(
  fc.string({ unit: 'binary' }).map((text) => encodeURIComponent(text.toWellFormed())),
  fc.string().map((text) => text.replace(/[#]/g, '')),
  fc
    .uint8Array({ maxLength: 40 })
    .map((bytes) => [...bytes].map((byte) => `%${byte.toString(16).padStart(2, '0')}`).join('')),
  fc.string({ unit: fc.constantFrom('%', '/', '.', '2', 'F', 'e', 'a', '?', '&', '=') }),
);

const restRequest = fc.record({
  method: fc.constantFrom('GET', 'HEAD', 'PUT', 'DELETE', 'POST', 'PATCH'),
  path: fc.oneof(
    keyPath.map((key) => `/v1/kv/${key}`),
    keyPath.map((query) => `/v1/kv?${query}`),
    fc
      .tuple(fc.constantFrom('prefix', 'start', 'cursor', 'limit', 'key64', 'timeout'), keyPath)
      .map(([name, value]) => `/v1/kv?prefix=a&${name}=${value}`),
    fc.constant('/v1/txn'),
  ),
  body,
  condition: fc.option(fc.oneof(fc.constantFrom('*', '"1"', '"1", W/"2"'), fc.string())),
});

test('/v1 returns data or a problem for any request, and never 500', {
  tags: 'scaled',
}, async () => {
  const fake = fakeMembers(new RealLeader().script);
  await fc.assert(
    fc.property(restRequest, async ({ method, path, body: bytes, condition }) => {
      const headers = new Headers({ 'content-type': 'application/json' });
      try {
        if (condition !== null) headers.set('if-match', condition);
      } catch {
        return; // The value is not valid in a header.
      }
      const hasBody = method !== 'GET' && method !== 'HEAD';
      const init = hasBody
        ? { method, headers, body: bytes as Uint8Array<ArrayBuffer> }
        : { method, headers };
      const response = await app.request(path, init, fake.env);
      expect(response.status).toBeLessThan(500);
      if (response.status >= 400 && method !== 'HEAD') {
        // Dot segments may lead out of /v1, where errors have another format.
        const type = response.headers.get('content-type');
        if (type !== 'application/problem+json') expect(response.status).toBe(404);
        else expect(await response.json()).toMatchObject({ status: response.status });
      }
    }),
    runs,
  );
});

test('any key round-trips through the URL path', {
  tags: 'scaled',
}, async () => {
  const fake = fakeMembers(new RealLeader().script);
  await fc.assert(
    fc.property(
      fc.uint8Array({ minLength: 1, maxLength: 64 }),
      fc.uint8Array({ maxLength: 64 }),
      async (key, value) => {
        const encoded = Buffer.from(key).toString('base64url');
        const percent = [...key].map((byte) => `%${byte.toString(16).padStart(2, '0')}`).join('');
        const dots = /(^|%2f)(%2e){1,2}(%2f|$)/i.test(percent);
        const path = dots ? `/v1/kv?key64=${encoded}` : `/v1/kv/${percent}`;
        await app.request(
          path,
          { method: 'PUT', body: value as Uint8Array<ArrayBuffer> },
          fake.env,
        );
        const read = await app.request(`/v1/kv?key64=${encoded}`, {}, fake.env);
        expect(new Uint8Array(await read.arrayBuffer())).toEqual(new Uint8Array(value));
      },
    ),
    { numRuns: scaled(500) },
  );
});

test('a message round-trips through JSON, with either field spelling and either number format', {
  tags: 'scaled',
}, async () => {
  const int64 = fc.bigInt({ min: -(2n ** 63n), max: 2n ** 63n - 1n });
  const range = fc.record({
    key: fc.uint8Array(),
    rangeEnd: fc.uint8Array(),
    limit: int64,
    revision: int64,
    sortOrder: fc.integer({ min: 0, max: 9 }),
    sortTarget: fc.constantFrom(0, 1, 2, 3, 4),
    serializable: fc.boolean(),
    minModRevision: int64,
  });
  const base64 = (bytes: Uint8Array) => Buffer.from(bytes).toString('base64');
  await fc.assert(
    fc.property(range, fc.boolean(), (message, asNumbers) => {
      const number = (value: bigint) => (asNumbers ? String(value) : `"${value}"`);
      const text = `{"key":"${base64(message.key)}","range_end":"${base64(message.rangeEnd)}",
        "limit":${number(message.limit)},"revision":${number(message.revision)},
        "sortOrder":${message.sortOrder},"sort_target":${message.sortTarget},
        "serializable":${message.serializable},"minModRevision":${number(message.minModRevision)}}`;
      const read = readMessage(RangeRequestSchema, text);
      expect(toBinary(RangeRequestSchema, read)).toEqual(
        toBinary(RangeRequestSchema, { ...readMessage(RangeRequestSchema, '{}'), ...message }),
      );
    }),
    runs,
  );
});

test('reading a message throws nothing but BadMessage', { tags: 'scaled' }, async () => {
  await fc.assert(
    fc.property(body, (bytes) => {
      try {
        readMessage(PutRequestSchema, new TextDecoder().decode(bytes));
      } catch (error) {
        expect(error).toBeInstanceOf(BadMessage);
      }
    }),
    runs,
  );
});

test('accepted base64 decodes to the same bytes as in Node.js', { tags: 'scaled' }, async () => {
  await fc.assert(
    fc.property(fc.string({ unit: fc.constantFrom(...'AZaz09+/-_=\n ') }), (text) => {
      const bytes = decodeBase64(text);
      if (bytes !== null) expect(Buffer.from(bytes)).toEqual(Buffer.from(text, 'base64'));
    }),
    runs,
  );
});

test('percent-encoding round-trips, and a stray percent sign is rejected', {
  tags: 'scaled',
}, async () => {
  await fc.assert(
    fc.property(fc.uint8Array(), (bytes) => {
      const text = [...bytes].map((byte) => `%${byte.toString(16).padStart(2, '0')}`).join('');
      expect(percentDecode(text, false)).toEqual(new Uint8Array(bytes));
      expect(percentDecode(`${text}%`, false)).toBeNull();
    }),
    runs,
  );
});
