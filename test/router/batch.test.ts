/**
 * POST /v3/batch: each call has the same result as it would alone, and calls of the same kind reach
 * a member together.
 */

import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { batchMax } from '../../etcd/worker/batch.ts';
import {
  BatchAnswersSchema,
  type BatchedCallSchema,
  BatchRequestSchema,
} from '../../src/common/gen/batch_pb.js';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import {
  CompactionRequestSchema,
  PutRequestSchema,
  PutResponseSchema,
  RangeRequestSchema,
  RangeResponseSchema,
} from '../../src/common/gen/rpc_pb.js';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { countsOf } from '../../src/router/http/rpc-counts.ts';
import { frames } from '../support/frames.ts';
import { createRouter } from '../support/router.ts';
import {
  type FakeMembers,
  failure,
  fakeMembers,
  isolateWithLeader,
  lost,
  respondWith,
  type SentRequest,
  success,
} from './support/members.ts';

const app = createRouter();
type Call = MessageInitShape<typeof BatchedCallSchema>;
const type = 'application/protobuf';
const text = (value: string) => new TextEncoder().encode(value);

beforeEach(() => isolateWithLeader(1));
afterEach(() => {
  vi.useRealTimers();
});

const put = (key: string): Call => ({
  rpc: 'kv/put',
  request: toBinary(PutRequestSchema, create(PutRequestSchema, { key: text(key) })),
});
const get = (key: string, more: MessageInitShape<typeof RangeRequestSchema> = {}): Call => ({
  rpc: 'kv/range',
  request: toBinary(RangeRequestSchema, create(RangeRequestSchema, { key: text(key), ...more })),
});

function send(calls: Call[], fake: FakeMembers, headers: Record<string, string> = {}, path = '') {
  const body = toBinary(BatchRequestSchema, create(BatchRequestSchema, { calls }));
  const init = { method: 'POST', headers: { 'content-type': type, ...headers }, body };
  return app.request(`${path}/v3/batch`, init as RequestInit, fake.env);
}

/**
 * Returns each call's response, or its error code and message, in call order. `groups` has the
 * number of results in each frame.
 */
async function sendBatch(calls: Call[], fake: FakeMembers) {
  const response = await send(calls, fake);
  expect([response.status, response.headers.get('content-type')]).toEqual([200, type]);
  const results: (Uint8Array | string)[] = [];
  const groups: number[] = [];
  for (const [, part] of frames(new Uint8Array(await response.arrayBuffer()))) {
    const ended = fromBinary(BatchAnswersSchema, part).answers;
    groups.push(ended.length);
    for (const { call, outcome } of ended) results[call] = decodeOutcome(outcome);
  }
  return { answers: results, groups };
}

function decodeOutcome({ case: kind, value }: { case: string | undefined; value?: unknown }) {
  if (kind === 'response') return value as Uint8Array;
  const { code, message } = JSON.parse(String(value)) as { code: number; message: string };
  return `${code} ${message}`;
}

const revisionOf = (result: Uint8Array | string | undefined, desc = PutResponseSchema) =>
  fromBinary(desc, result as Uint8Array).header?.revision;

const opOf = ({ request: { op } }: SentRequest) =>
  op.case === 'command' ? fromBinary(CommandSchema, op.value).op.case : op.case;

describe('the calls in a batch', () => {
  test('reach the leader in one request per kind, and return together', async () => {
    const fake = fakeMembers(success);
    const { answers: results, groups } = await sendBatch([put('a'), put('b'), put('c')], fake);
    expect(results.map((result) => revisionOf(result))).toEqual([7n, 7n, 7n]);
    expect([fake.batchSizes, groups, fake.sent.length]).toEqual([[3], [3], 3]);
  });

  test('of different kinds do not wait for each other', async () => {
    let release = () => {};
    const held = new Promise<void>((resolve) => {
      release = resolve;
    });
    const fake = fakeMembers(async (sent) => {
      if (opOf(sent) === 'put') await held;
      return success(sent);
    });
    const serializable = { serializable: true };
    const calls = [
      put('a'),
      get('a'),
      put('b'),
      get('b'),
      get('c', serializable),
      get('d', serializable),
    ];
    const response = await send(calls, fake);
    const reader = (response.body as ReadableStream<Uint8Array>).getReader();
    const nextCalls = async () => {
      const { value } = await reader.read();
      const [[, message] = []] = frames(value as Uint8Array);
      return fromBinary(BatchAnswersSchema, message as Uint8Array).answers.map(({ call }) => call);
    };
    const early = await nextCalls();
    while (early.length < 4) early.push(...(await nextCalls()));
    expect(early.sort()).toEqual([1, 3, 4, 5]);
    release();
    expect(await nextCalls()).toEqual([0, 2]);
    expect(fake.batchSizes.sort()).toEqual([2, 2, 2]);
  });

  test('are sent separately if their responses may be large', async () => {
    const fake = fakeMembers(success);
    const all = get('a', { rangeEnd: text('z') });
    const { answers: results } = await sendBatch([all, get('a'), all, get('b')], fake);
    expect(results.map((result) => revisionOf(result, RangeResponseSchema as never))).toEqual(
      new Array(4).fill(7n),
    );
    expect([fake.batchSizes, fake.sent.length]).toEqual([[2], 4]);
  });

  test('fail independently, each with its own error', async () => {
    const fake = fakeMembers((sent) => {
      if (opOf(sent) !== 'deleteRange') return success(sent);
      return failure('NoSpace');
    });
    const compaction = toBinary(CompactionRequestSchema, create(CompactionRequestSchema));
    const { answers: results } = await sendBatch(
      [
        put('a'),
        put(''),
        { rpc: 'kv/deleterange', request: new Uint8Array([0x0a, 1, 97]) },
        { rpc: 'kv/range', request: new Uint8Array([0x0a, 9]) },
        { rpc: 'kv/compaction', request: compaction },
        { rpc: 'watch', request: new Uint8Array() },
        { rpc: 'auth/authenticate', request: new Uint8Array() },
        { rpc: 'constructor', request: new Uint8Array() },
      ],
      fake,
    );
    expect(revisionOf(results[0])).toBe(7n);
    expect(results.slice(1, 4)).toEqual([
      '3 etcdserver: key is not provided',
      '8 etcdserver: mvcc: database space exceeded',
      '3 grpc: error unmarshalling request',
    ]);
    expect(results[5]).toBe('12 quorate: watch cannot be part of a batch');
    expect(results[6]).toBe('12 quorate: auth/authenticate cannot be part of a batch');
    expect(results[7]).toBe('12 quorate: constructor cannot be part of a batch');
  });

  test('have separate deadlines', async () => {
    vi.useFakeTimers();
    const fake = fakeMembers(() => new Promise(() => {}));
    const ended = sendBatch([{ ...put('a'), timeoutMs: 300 }, put('b')], fake);
    await vi.advanceTimersByTimeAsync(300);
    const timeouts = fake.sent.map(({ request }) => request.timeoutMs);
    expect(timeouts[0]).toBeLessThan(300);
    expect(timeouts[1]).toBeGreaterThan(4_000);
    await vi.advanceTimersByTimeAsync(10_000);
    expect(await ended).toEqual({
      answers: [
        '4 context deadline exceeded',
        '14 etcdserver: request timed out, possibly due to connection lost',
      ],
      groups: [1, 1],
    });
  });

  test('are counted as individual RPCs', async () => {
    const fake = fakeMembers(success);
    await (await send([put('a'), put(''), get('a')], fake, {}, '/t/counted')).arrayBuffer();
    const counted = [...countsOf('counted' as TenantId).rpcs].map(
      ([{ path }, { started, handled }]) => [path, started, Object.fromEntries(handled)],
    );
    expect(counted).toEqual([
      ['kv/put', 2, { OK: 1, InvalidArgument: 1 }],
      ['kv/range', 1, { OK: 1 }],
    ]);
  });
});

describe('a member that receives a batch', () => {
  test("leaves every write's outcome unknown if it fails, and its reads are retried elsewhere", async () => {
    const fake = fakeMembers((sent) => (sent.slot === 1 ? lost() : success(sent)));
    const { answers: results } = await sendBatch([put('a'), get('a'), put('b'), get('b')], fake);
    const unknown = '14 etcdserver: request timed out, possibly due to connection lost';
    expect([results[0], results[2]]).toEqual([unknown, unknown]);
    expect(fake.sent.filter((sent) => opOf(sent) === 'put').map(({ slot }) => slot)).toEqual([
      1, 1,
    ]);
    expect(revisionOf(results[1], RangeResponseSchema as never)).toBe(7n);
    expect(revisionOf(results[3], RangeResponseSchema as never)).toBe(7n);
  });

  test('receives at most one megabyte per request', async () => {
    const fake = fakeMembers(success);
    const request = toBinary(
      PutRequestSchema,
      create(PutRequestSchema, { key: text('a'), value: new Uint8Array(300_000) }),
    );
    await sendBatch(new Array(6).fill({ rpc: 'kv/put', request }), fake);
    expect(fake.batchSizes).toEqual([3, 3]);
  });
});

describe('large responses in a batch', () => {
  const largest = new Uint8Array(1_500_000);
  const values = new Map([
    ['middling', new Uint8Array(100_000)],
    ['large', largest],
  ]);

  const store = (sent: SentRequest) => {
    const { op, replyBytesMax } = sent.request;
    const key = op.case === 'range' ? new TextDecoder().decode(op.value.key) : '';
    const value = values.get(key);
    if (value === undefined) return success(sent);
    const isWanted = replyBytesMax === 0 || value.length <= replyBytesMax;
    return isWanted ? respondWith(value) : failure('ReplyTooLarge');
  };

  /** A put that returns the previous value, which the script supplies. */
  const swap: Call = {
    rpc: 'kv/put',
    request: toBinary(
      PutRequestSchema,
      create(PutRequestSchema, { key: text('large'), prevKv: true }),
    ),
  };

  test('are fetched separately, and do not delay small responses', async () => {
    const fake = fakeMembers(store);
    const keys = ['a', 'large', 'middling', 'b', 'middling', 'large'];
    const { answers: results, groups } = await sendBatch(
      keys.map((key) => get(key)),
      fake,
    );
    const lengths = results.map(({ length }) => (length < 100 ? 'small' : length));
    expect(lengths).toEqual(['small', 1_500_000, 100_000, 'small', 100_000, 1_500_000]);
    expect([fake.batchSizes, fake.sent.length, groups[0]]).toEqual([[6, 4], 12, 2]);
  });

  test.each([
    ['reads', get('large'), store],
    ['writes that return the previous value', swap, () => respondWith(largest)],
  ])(
    'are fetched 16 at a time, as the client reads them: %s',
    { tags: 'long' },
    async (_, call, script) => {
      const fake = fakeMembers(script);
      const unlimitedCallCount = () =>
        fake.sent.filter(({ request }) => request.replyBytesMax === 0).length;
      const response = await send(new Array(30).fill(call), fake);
      await new Promise((resolve) => setTimeout(resolve, 50));
      expect(unlimitedCallCount()).toBe(16);
      const body = new Uint8Array(await response.arrayBuffer());
      const results = frames(body).flatMap(
        ([, part]) => fromBinary(BatchAnswersSchema, part).answers,
      );
      expect(results.map(({ outcome }) => outcome.value?.length)).toEqual(
        new Array(30).fill(largest.length),
      );
      expect(unlimitedCallCount()).toBe(30);
    },
  );

  test('a write is not sent, and times out, if there is no room for its response', async () => {
    vi.useFakeTimers();
    const fake = fakeMembers(() => new Promise(() => {}));
    const calls = [...new Array(16).fill(swap), { ...swap, timeoutMs: 300 }, put('a')];
    let response: Response | null = null;
    void Promise.resolve(send(calls, fake)).then((begun) => {
      response = begun;
    });
    await vi.advanceTimersByTimeAsync(300);
    expect(response).not.toBeNull();
    const body = new Response((response as unknown as Response).body).arrayBuffer();
    await vi.advanceTimersByTimeAsync(10_000);
    const [[, first] = []] = frames(new Uint8Array(await body));
    const [result, ...others] = fromBinary(BatchAnswersSchema, first as Uint8Array).answers;
    expect([result?.call, result && decodeOutcome(result.outcome), others]).toEqual([
      ...[16, '4 context deadline exceeded', []],
    ]);
    expect(fake.sent.filter((sent) => opOf(sent) === 'put').length).toBe(17);
  });
});

describe('a batch', () => {
  test('with too many calls is rejected, and none of them runs', async () => {
    const fake = fakeMembers(success);
    const many = await send(new Array(batchMax + 1).fill(put('a')), fake);
    expect([many.status, await many.json()]).toMatchObject([
      429,
      { code: 8, message: `quorate: more than ${batchMax} calls in a batch` },
    ]);
    expect(fake.sent).toEqual([]);
  });

  test('without calls returns no results', async () => {
    const response = await send([], fakeMembers(success));
    expect(response.status).toBe(200);
    expect(frames(new Uint8Array(await response.arrayBuffer()))).toEqual([[0, new Uint8Array()]]);
  });

  test('must be protobuf', async () => {
    const response = await send([put('a')], fakeMembers(success), {
      'content-type': 'application/json',
    });
    expect([response.status, await response.json()]).toMatchObject([400, { code: 3 }]);
  });
});
