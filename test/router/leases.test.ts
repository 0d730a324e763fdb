/** etcd's Lease API in the gateway: valid and invalid input, and keep-alive responses. */

import { beforeEach, describe, expect, test, vi } from 'vitest';
import { frame, protobufType } from '../../src/common/protocol/encoding/frames.ts';
import { frames } from '../support/frames.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import { type FakeMembers, failure, fakeMembers } from './support/members.ts';
import { RealLeader, useFrozenClock } from './support/real-leader.ts';

const app = createRouter();
let fake: FakeMembers;

useFrozenClock();
beforeEach(() => {
  beginIsolate();
  fake = fakeMembers(new RealLeader().script);
});

async function post(path: string, body: string, headers: Record<string, string> = {}) {
  const response = await app.request(path, { method: 'POST', body, headers }, fake.env);
  const chunks: string[] = [];
  const decoder = new TextDecoder();
  for await (const chunk of response.body ?? []) chunks.push(decoder.decode(chunk as Uint8Array));
  const messages = chunks.map((chunk) => JSON.parse(chunk) as Record<string, unknown>);
  return { status: response.status, chunks, messages, json: messages[0] ?? {} };
}

const lease = (call: string, body: string, headers: Record<string, string> = {}) =>
  post(`/v3/lease/${call}`, body, headers);
const grant = (id: string, ttl = '60') => lease('grant', `{"TTL":${ttl},"ID":${id}}`);

const ids = [
  ['5', '5'],
  ['"5"', '5'],
  ['-1', '-1'],
  ['"-1"', '-1'],
  ['9007199254740993', '9007199254740993'],
  ['"9007199254740993"', '9007199254740993'],
  ['9223372036854775807', '9223372036854775807'],
  ['"9223372036854775807"', '9223372036854775807'],
  ['-9223372036854775808', '-9223372036854775808'],
] as const;

const invalidIds = [
  '9223372036854775808',
  '"9223372036854775808"',
  '-9223372036854775809',
  '""',
].concat(['"x"', '1.5', 'true', '[]', '{}', '"1 "', '0x1']);

describe('a lease ID is an exact 64-bit integer, as a string or a number', () => {
  test.each(ids)('%s can be granted, kept alive, queried and revoked', async (sent, id) => {
    expect((await grant(sent)).json).toMatchObject({ ID: id, TTL: '60' });
    expect((await lease('keepalive', `{"ID":${sent}}`)).json).toEqual({
      result: { header: expect.anything(), ID: id, TTL: '60' },
    });
    const timeToLive = await lease('timetolive', `{"ID":${sent}}`);
    expect(timeToLive.json).toMatchObject({ ID: id, TTL: '60', grantedTTL: '60' });
    expect((await lease('leases', '{}')).json).toMatchObject({ leases: [{ ID: id }] });
    expect(await grant(sent)).toMatchObject({
      status: 400,
      json: { code: 9, message: 'etcdserver: lease already exists' },
    });
    expect((await lease('revoke', `{"ID":${sent}}`)).status).toBe(200);
    expect(await lease('revoke', `{"ID":${sent}}`)).toMatchObject({
      status: 404,
      json: { code: 5, message: 'etcdserver: requested lease not found' },
    });
  });

  test.each(['0', '"0"', 'null'])('%s lets the server choose the ID', async (sent) => {
    const chosen = BigInt(String((await grant(sent)).json.ID));
    expect(chosen > 0n && chosen < 2n ** 63n).toBe(true);
    expect((await grant(sent)).json.ID).not.toBe(String(chosen));
  });

  test.each(invalidIds)(
    '%s is rejected by every call, before it reaches a member',
    async (sent) => {
      for (const call of ['grant', 'revoke', 'timetolive']) {
        const { status, json } = await lease(call, `{"TTL":60,"ID":${sent}}`);
        expect([call, status, json.code]).toEqual([call, 400, 3]);
      }
      const { status, json } = await lease('keepalive', `{"ID":${sent}}`);
      expect([status, json.code]).toEqual([400, 2]);
      expect(fake.sent).toHaveLength(0);
    },
  );
});

describe('missing fields default to zero', () => {
  test('a grant without a positive TTL gets the minimum TTL', async () => {
    for (const body of ['', '{}', '{"TTL":null}', '{"TTL":-5}', '{"TTL":"-9223372036854775808"}'])
      expect((await lease('grant', body)).json).toMatchObject({ TTL: '2' });
  });

  test('lease 0 does not exist', async () => {
    expect(await lease('revoke', '{}')).toMatchObject({ status: 404, json: { code: 5 } });
    expect((await lease('timetolive', '')).json).toEqual({ header: expect.anything(), TTL: '-1' });
    expect((await lease('keepalive', '{}')).json).toEqual({
      result: { header: expect.anything() },
    });
  });
});

test.each(['"x"', '1.5', 'true', '[]', '9223372036854775808'])(
  'a TTL of %s is refused',
  async (ttl) => {
    expect(await grant('5', ttl)).toMatchObject({ status: 400, json: { code: 3 } });
  },
);

test.each(['9000000001', '9223372036854775807'])('a TTL of %s is too large', async (ttl) => {
  expect(await grant('5', ttl)).toMatchObject({
    status: 400,
    json: { code: 11, message: 'etcdserver: too large lease TTL' },
  });
});

test.each(['1', '"true"', '[]'])('keys: %s is refused', async (keys) => {
  expect((await lease('timetolive', `{"ID":5,"keys":${keys}}`)).status).toBe(400);
});

test('the aliases under kv/lease are the same calls', async () => {
  await grant('7');
  expect((await post('/v3/kv/lease/leases', '')).json).toMatchObject({ leases: [{ ID: '7' }] });
  expect((await post('/v3/kv/lease/timetolive', '{"ID":7}')).json).toMatchObject({ TTL: '60' });
  expect((await post('/v3/kv/lease/revoke', '{"ID":7}')).status).toBe(200);
});

describe('a keep-alive', () => {
  test('returns one chunk per message, in order, and ends', async () => {
    await grant('1');
    await grant('2', '30');
    const { chunks, messages } = await lease('keepalive', '{"ID":2}{"ID":"9"}\n{"ID":1}');
    expect(chunks.every((chunk) => chunk.endsWith('}\n'))).toBe(true);
    expect(messages.map(({ result }) => result)).toEqual([
      { header: expect.anything(), ID: '2', TTL: '30' },
      { header: expect.anything(), ID: '9' },
      { header: expect.anything(), ID: '1', TTL: '60' },
    ]);
  });

  test('batches framed responses, because each chunk is slow in a busy process', async () => {
    const body = Buffer.concat(Array.from({ length: 100 }, () => frame(0, Buffer.of(8, 1))));
    const headers = { 'content-type': protobufType };
    const init = { method: 'POST', body, headers };
    const response = await app.request('/v3/lease/keepalive', init, fake.env);
    const chunks: Uint8Array[] = [];
    for await (const chunk of response.body ?? []) chunks.push(chunk as Uint8Array);
    expect(frames(Buffer.concat(chunks))).toHaveLength(100);
    expect(chunks.length).toBeLessThan(3);
  });

  test('renews 1,000 times with few calls to the leader', async () => {
    await grant('1');
    fake.sent.length = 0;
    const { messages } = await lease('keepalive', '{"ID":1}'.repeat(1_000));
    expect(messages).toHaveLength(1_000);
    expect(fake.sent).toHaveLength(4);
  });

  test.each([
    ['has no default deadline', {}, 1_000],
    ['stops at the deadline of the client', { 'grpc-timeout': '5S' }, 769],
  ])('with many messages %s', async (_, headers, answers) => {
    const { script } = fake;
    fake.script = (sent) => {
      vi.setSystemTime(Date.now() + 2_000);
      return script(sent);
    };
    vi.useFakeTimers({ toFake: ['Date'] });
    const { messages } = await lease('keepalive', '{"ID":1}'.repeat(1_000), headers);
    expect(messages).toHaveLength(answers);
    if (answers < 1_000) expect(messages.at(-1)).toMatchObject({ error: { grpc_code: 4 } });
  });

  test('rejects a body with too many messages', async () => {
    fake.sent.length = 0;
    expect(await lease('keepalive', '{}'.repeat(20_001))).toMatchObject({
      status: 429,
      json: { code: 8, message: 'quorate: more than 20000 requests in one body' },
    });
    expect(fake.sent).toHaveLength(0);
  });

  test('stops at the first invalid message', async () => {
    expect((await lease('keepalive', '{"ID":7} {"ID":"x"} {"ID":8}')).messages).toHaveLength(1);
    expect((await lease('keepalive', '{"ID":7}{"ID"')).messages).toHaveLength(1);
    expect((await lease('keepalive', '{"ID"')).status).toBe(400);
    expect((await lease('keepalive', '[]')).status).toBe(400);
    expect(await lease('keepalive', ' ')).toMatchObject({ status: 200, messages: [] });
  });

  test('reports an error as its status before the first response, and as its last line afterwards', async () => {
    const { script } = fake;
    fake.script = () => failure('NoSpace');
    expect((await lease('keepalive', '{"ID":1}')).status).toBe(429);
    fake.script = (sent) => (fake.sent.length > 1 ? failure('NoSpace') : script(sent));
    fake.sent.length = 0;
    const { status, messages } = await lease('keepalive', '{"ID":1}'.repeat(300));
    expect([status, messages.length]).toEqual([200, 257]);
    expect(messages.at(-1)).toMatchObject({ error: { grpc_code: 8, http_code: 429 } });
  });
});
