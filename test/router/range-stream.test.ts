/** RangeStream: the merged messages equal the Range response for the same request. */

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { beforeEach, describe, expect, test } from 'vitest';
import {
  RangeRequest_SortOrder as Order,
  type RangeRequest,
  RangeRequestSchema,
  type RangeResponse,
  RangeResponseSchema,
  RangeStreamResponseSchema,
  RangeRequest_SortTarget as Target,
} from '../../src/common/gen/rpc_pb.js';
import { protobufType } from '../../src/common/protocol/encoding/frames.ts';
import { joinBytes } from '../../src/common/util/bytes.ts';
import { drain } from '../../src/kv/reads/range.ts';
import { bytes, compact, del, Machine, type RangeInit, set, zero } from '../kv/support.ts';
import { frames } from '../support/frames.ts';
import { createRouter } from '../support/router.ts';
import {
  type FakeMembers,
  failure,
  fakeMembers,
  isolateWithLeader,
  reply,
  successFrom,
} from './support/members.ts';

const app = createRouter();
const keysCount = 400;
const keyAt = (n: number) => `k/${String(n).padStart(3, '0')}`;
const all = { key: zero, rangeEnd: zero };

let machine: Machine;
let pageRequests: RangeRequest[];
let fake: FakeMembers;
/** Called before each page except the first. */
let betweenPages: (next: RangeRequest) => void;

beforeEach(() => {
  isolateWithLeader(1);
  machine = new Machine();
  // Mostly small values, and two of the maximum size.
  for (let n = 0; n < keysCount; n += 1)
    machine.apply(set(keyAt(n), 'v'.repeat(n % 200 === 199 ? 1_400_000 : 10 * n)));
  betweenPages = () => {};
  pageRequests = [];
  fake = fakeMembers((sent) => {
    const { op, withoutCount, replyBytesMax } = sent.request;
    if (op.case !== 'range') throw new Error(`unexpected ${op.case}`);
    if (pageRequests.length > 0) betweenPages(op.value);
    pageRequests.push(op.value);
    const budget = machine.machine.newReply(replyBytesMax);
    const result = drain(machine.machine.range(op.value, !withoutCount, budget));
    if (!result.ok) return failure(result.error);
    const { servedBy } = successFrom(1, sent);
    const value = toBinary(RangeResponseSchema, result.response);
    return reply({ outcome: { case: 'response', value }, ...(servedBy && { servedBy }) });
  });
});

async function stream(init: RangeInit): Promise<Response> {
  const body = toBinary(RangeRequestSchema, create(RangeRequestSchema, init));
  const headers = { 'content-type': protobufType };
  const request = { method: 'POST', headers, body } as RequestInit;
  return app.request('/v3/kv/range_stream', request, fake.env);
}

/** Merges the messages as protobuf does, by concatenating their bytes. */
async function merged(init: RangeInit): Promise<RangeResponse | undefined> {
  const response = await stream(init);
  const messages = frames(new Uint8Array(await response.arrayBuffer())).map(
    ([, message]) => message,
  );
  return fromBinary(RangeStreamResponseSchema, joinBytes(messages)).rangeResponse;
}

const rangeNow = (init: RangeInit): RangeResponse => {
  const result = drain(machine.machine.range(create(RangeRequestSchema, init)));
  if (!result.ok) throw new Error(result.error);
  return result.response;
};

const encoded = (response: RangeResponse | undefined) =>
  Buffer.from(toBinary(RangeResponseSchema, response ?? create(RangeResponseSchema)));

describe('a stream equals a Range despite concurrent writes:', () => {
  test.each<[string, RangeInit]>([
    ['all keys', all],
    ['at an earlier revision', { ...all, revision: 300n }],
    ['up to a limit', { ...all, limit: 333n }],
    ['up to a limit that all reach', { ...all, limit: BigInt(keysCount) }],
    ['keys alone', { ...all, keysOnly: true }],
    ['the count', { ...all, countOnly: true }],
    ['one key', { key: bytes(keyAt(7)) }],
    ['no key', { key: bytes('x'), rangeEnd: bytes('y') }],
    ['serializable', { ...all, serializable: true }],
    ['in ascending order', { ...all, sortOrder: Order.ASCEND }],
  ])('%s', { tags: 'long' }, async (_, init) => {
    const expected = encoded(rangeNow(init));
    betweenPages = () => {
      for (let n = 0; n < keysCount; n += 7) machine.apply(set(keyAt(n), 'later'));
      machine.apply(del({ key: bytes(keyAt(350)), rangeEnd: bytes(keyAt(360)) }));
    };
    expect(encoded(await merged(init)).equals(expected)).toBe(true);
  });
});

test("a compaction past the stream's revision ends it with an error, after the pages already read", async () => {
  betweenPages = () => {
    machine.apply(set('new'));
    machine.apply(compact(machine.machine.revision));
  };
  const response = await stream(all);
  expect(response.status).toBe(200);
  const parts = frames(new Uint8Array(await response.arrayBuffer()));
  const [flag, last] = parts.at(-1) ?? [];
  expect([parts.length, flag]).toEqual([2, 0x80]);
  expect(new TextDecoder().decode(last)).toContain('required revision has been compacted');
});

test('in JSON each message is a line', async () => {
  const body = JSON.stringify({ key: 'AA==', range_end: 'AA==', keys_only: true, limit: 150 });
  const response = await app.request('/v3/kv/range_stream', { method: 'POST', body }, fake.env);
  const lines = (await response.text()).trimEnd().split('\n');
  const results = lines.map((line) => JSON.parse(line).result.range_response);
  expect(results.map(({ kvs }) => kvs.length)).toEqual([100, 50]);
  expect(results.map(({ more, count }) => [more, count])).toEqual([
    [undefined, undefined],
    [true, String(keysCount)],
  ]);
});

test('requests that cannot be paged are rejected, as in etcd', { tags: 'long' }, async () => {
  const inits: RangeInit[] = [
    { ...all, sortOrder: Order.DESCEND },
    { ...all, sortTarget: Target.MOD, sortOrder: Order.ASCEND },
    { ...all, minModRevision: 3n },
  ];
  for (const init of inits) expect(await (await stream(init)).json()).toMatchObject({ code: 12 });
  expect(await (await stream({})).json()).toMatchObject({ error: { code: 3 } });
  expect(await (await stream({ ...all, revision: 9_999n })).json()).toMatchObject({
    error: { code: 11 },
  });
});

test('paging pauses when the client stops reading, and stops when it disconnects', {
  tags: 'long',
}, async () => {
  const response = await stream(all);
  const reader = (response.body as ReadableStream<Uint8Array>).getReader();
  await reader.read();
  const flushEventLoop = async () => {
    for (let n = 0; n < 50; n += 1) await new Promise((resolve) => setImmediate(resolve));
  };
  await flushEventLoop();
  const before = pageRequests.length;
  await flushEventLoop();
  expect([pageRequests.length, before < 5]).toEqual([before, true]);
  await reader.cancel();
  await flushEventLoop();
  expect(pageRequests.length).toBeLessThanOrEqual(before + 1);
});
