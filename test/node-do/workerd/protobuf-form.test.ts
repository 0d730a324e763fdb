/** /v3 with protobuf bodies, in the real runtime: the same calls, checks and errors as in JSON. */

import { SELF } from 'cloudflare:test';
import {
  create,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  type MessageShape,
  toBinary,
} from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import {
  LeaseGrantRequestSchema,
  LeaseGrantResponseSchema,
  LeaseKeepAliveRequestSchema,
  LeaseKeepAliveResponseSchema,
  PutRequestSchema,
  PutResponseSchema,
  RangeRequestSchema,
  RangeResponseSchema,
  TxnRequestSchema,
  WatchRequestSchema,
  WatchResponseSchema,
} from '../../../src/common/gen/rpc_pb.js';
import {
  LeaderRequestSchema,
  LeaderResponseSchema,
} from '../../../src/common/gen/v3election_pb.js';
import { LockRequestSchema, LockResponseSchema } from '../../../src/common/gen/v3lock_pb.js';
import { framed, frames } from '../../support/frames.ts';
import { waits } from '../../support/waits.ts';

const type = 'application/protobuf';
const bytes = (text: string) => new TextEncoder().encode(text);
const text = (data: Uint8Array) => new TextDecoder().decode(data);

function send(tenant: string, path: string, body: Uint8Array) {
  const init = { method: 'POST', headers: { 'content-type': type }, body: body as BodyInit };
  return SELF.fetch(`http://quorate/t/${tenant}/v3/${path}`, init);
}

async function call<Q extends DescMessage, A extends DescMessage>(
  tenant: string,
  path: string,
  desc: Q,
  init: MessageInitShape<Q>,
  responseSchema: A,
): Promise<MessageShape<A>> {
  const response = await send(tenant, path, toBinary(desc, create(desc, init)));
  expect([response.status, response.headers.get('content-type')]).toEqual([200, type]);
  return fromBinary(responseSchema, new Uint8Array(await response.arrayBuffer()));
}

const put = (tenant: string, key: string, value: string) =>
  call(
    tenant,
    'kv/put',
    PutRequestSchema,
    { key: bytes(key), value: bytes(value) },
    PutResponseSchema,
  );

describe('a call in protobuf', () => {
  it('does what the same call in JSON does', async () => {
    const { header } = await put('proto', 'a', '1');
    expect(header?.revision).toBe(2n);
    const range = await call(
      'proto',
      'kv/range',
      RangeRequestSchema,
      { key: bytes('a') },
      RangeResponseSchema,
    );
    expect(range.kvs.map(({ value }) => text(value))).toEqual(['1']);
    const json = await SELF.fetch('http://quorate/t/proto/v3/kv/range', {
      method: 'POST',
      body: JSON.stringify({ key: btoa('a') }),
    });
    expect(await json.json()).toMatchObject({ count: '1', kvs: [{ value: btoa('1') }] });
  });

  it('is refused in JSON, with the same status and message as the JSON form', async () => {
    const empty = await send('proto', 'kv/put', new Uint8Array());
    const message = 'etcdserver: key is not provided';
    expect(empty.status).toBe(400);
    expect(await empty.json()).toEqual({ error: message, message, code: 3 });
    const garbage = await send('proto', 'kv/put', new Uint8Array([0x0a, 0xff]));
    expect(garbage.status).toBe(400);
    expect(await garbage.json()).toMatchObject({ code: 3 });
  });

  it('that is nested too deep is refused', async () => {
    let nested = toBinary(TxnRequestSchema, create(TxnRequestSchema));
    const field = (tag: number, data: Uint8Array) => {
      const length = [];
      for (let rest = data.length; ; rest >>>= 7) {
        length.push(rest >= 0x80 ? (rest & 0x7f) | 0x80 : rest);
        if (rest < 0x80) break;
      }
      return new Uint8Array([tag, ...length, ...data]);
    };
    for (let depth = 0; depth < 200; depth += 1) nested = field(0x12, field(0x22, nested));
    const response = await send('proto', 'kv/txn', nested);
    expect(response.status).toBe(400);
  });

  it('to the lock service gets a protobuf response too', async () => {
    const { ID } = await call(
      'locks',
      'lease/grant',
      LeaseGrantRequestSchema,
      { TTL: 60n },
      LeaseGrantResponseSchema,
    );
    const { key } = await call(
      'locks',
      'lock/lock',
      LockRequestSchema,
      { name: bytes('l'), lease: ID },
      LockResponseSchema,
    );
    expect(text(key)).toBe(`l/${ID.toString(16)}`);
  });
});

describe('a stream in protobuf', () => {
  it('of keep-alives has a frame for each request', async () => {
    const { ID } = await call(
      'alive',
      'lease/grant',
      LeaseGrantRequestSchema,
      { TTL: 60n },
      LeaseGrantResponseSchema,
    );
    const sendRequest = (id: bigint) =>
      toBinary(LeaseKeepAliveRequestSchema, create(LeaseKeepAliveRequestSchema, { ID: id }));
    const response = await send(
      'alive',
      'lease/keepalive',
      framed([sendRequest(ID), sendRequest(77n)]),
    );
    const responses = frames(new Uint8Array(await response.arrayBuffer()));
    expect(responses.map(([flags]) => flags)).toEqual([0, 0]);
    const ttls = responses.map(([, data]) => fromBinary(LeaseKeepAliveResponseSchema, data).TTL);
    expect(ttls).toEqual([60n, 0n]);
  });

  it.each([
    ['a frame cut short', new Uint8Array([0, 0, 0, 0, 9, 8])],
    ['flags that are not known', new Uint8Array([1, 0, 0, 0, 0])],
  ])('that begins with %s is refused', async (_, body) => {
    expect((await send('alive', 'lease/keepalive', body)).status).toBe(400);
  });

  it('of leaders begins with the current one', async () => {
    const { ID } = await call(
      'leaders',
      'lease/grant',
      LeaseGrantRequestSchema,
      { TTL: 60n },
      LeaseGrantResponseSchema,
    );
    const campaign = { name: btoa('e'), lease: String(ID), value: btoa('me') };
    const init = { method: 'POST', body: JSON.stringify(campaign) };
    await (await SELF.fetch('http://quorate/t/leaders/v3/election/campaign', init)).text();
    const name = bytes('e');
    const body = toBinary(LeaderRequestSchema, create(LeaderRequestSchema, { name }));
    const { body: stream } = await send('leaders', 'election/observe', body);
    const reader = (stream as ReadableStream<Uint8Array>).getReader();
    const [[flags, data] = [1, new Uint8Array()]] = frames(
      (await reader.read()).value as Uint8Array,
    );
    expect(flags).toBe(0);
    expect(text(fromBinary(LeaderResponseSchema, data).kv?.value ?? new Uint8Array())).toBe('me');
    await reader.cancel();
  });
});

describe('a watch with the subprotocol protobuf', () => {
  async function open(tenant: string, offered = ['protobuf']) {
    const headers = { upgrade: 'websocket', 'sec-websocket-protocol': offered.join(', ') };
    const response = await SELF.fetch(`http://quorate/t/${tenant}/v3/watch`, { headers });
    expect(response.headers.get('sec-websocket-protocol')).toBe(offered[0]);
    const socket = response.webSocket as WebSocket;
    const received: unknown[] = [];
    let wake = () => {};
    socket.binaryType = 'arraybuffer';
    socket.addEventListener('message', ({ data }) => {
      received.push(data);
      wake();
    });
    socket.addEventListener('close', ({ code }) => {
      received.push(code);
      wake();
    });
    socket.accept();
    const next = async () => {
      while (received.length === 0) await new Promise<void>((resolve) => (wake = resolve));
      return received.shift();
    };
    const sendRequest = (init: MessageInitShape<typeof WatchRequestSchema>) =>
      socket.send(toBinary(WatchRequestSchema, create(WatchRequestSchema, init)));
    return { socket, received, next, sendRequest };
  }

  it('carries one request or response in each binary message', async () => {
    await put('watched', 'k', '1');
    const { socket, next, sendRequest } = await open('watched');
    sendRequest({ requestUnion: { case: 'createRequest', value: { key: bytes('k') } } });
    const received = async () =>
      fromBinary(WatchResponseSchema, new Uint8Array((await next()) as ArrayBuffer));
    expect(await received()).toMatchObject({ created: true, watchId: 0n });
    await put('watched', 'k', '2');
    const { events } = await received();
    expect(events.map(({ kv }) => text(kv?.value ?? new Uint8Array()))).toEqual(['2']);
    socket.close(1000, 'done');
  });

  it('is paced by receipts: at most 8 MiB are in flight, and nothing is lost', {
    tags: 'long',
  }, async () => {
    const { socket, received, next, sendRequest } = await open('paced', [
      'protobuf-receipts',
      'protobuf',
    ]);
    sendRequest({ requestUnion: { case: 'createRequest', value: { key: bytes('k') } } });
    const nextEvents = async () => {
      const message = await next();
      if (message instanceof ArrayBuffer)
        return fromBinary(WatchResponseSchema, new Uint8Array(message)).events;
      socket.send(message as string);
      return [];
    };
    expect(await nextEvents()).toEqual([]);
    const MiB = 1024 * 1024;
    const count = 13;
    const sent: string[] = [];
    for (let n = 0; n < count; n += 1) {
      sent.push(String(n));
      await put('paced', 'k', String(n).padEnd(MiB));
    }
    // Messages other than a valid receipt do not count as one.
    for (let n = 0; n < 9; n += 1) socket.send(n % 2 === 0 ? new Uint8Array() : 'receipt');
    await put('paced', 'other', '');
    expect(received.filter((message) => message instanceof ArrayBuffer).length).toBe(8);
    const values: string[] = [];
    while (values.length < count)
      for (const { kv } of await nextEvents())
        values.push(text(kv?.value ?? new Uint8Array()).trim());
    expect(values).toEqual(sent);
    socket.close(1000, 'done');
  });

  it('may send 20,000 requests without reading, and is closed at the next one', {
    tags: 'long',
    timeout: waits.recovery,
  }, async () => {
    const offered = ['protobuf-receipts'];
    const [most, more] = [await open('asking', offered), await open('asking', offered)];
    for (const { sendRequest } of [most, more])
      sendRequest({ requestUnion: { case: 'createRequest', value: { key: bytes('k') } } });
    for (let n = 0; n < 13; n += 1) await put('asking', 'k', ''.padEnd(1024 * 1024));
    // Each response resets the count, so both sockets must first be sent all that they get without
    // a receipt.
    const sentBytes = ({ received }: typeof most) =>
      received.reduce(
        (sum: number, data) => sum + (data instanceof ArrayBuffer ? data.byteLength : 0),
        0,
      );
    await expect
      .poll(() => Math.min(...[most, more].map(sentBytes)))
      .toBeGreaterThan(8 * 1024 * 1024);
    for (const { socket } of [most, more])
      for (let n = 0; n < 20_000; n += 1) socket.send(new Uint8Array());
    more.socket.send(new Uint8Array());
    // The service reads both sockets alternately, so by then it has read the other one's requests
    // too.
    const isClosed = ({ received }: typeof most) => received.at(-1) === 1013;
    await expect.poll(() => isClosed(more)).toBe(true);
    expect(isClosed(most)).toBe(false);
    most.socket.send(new Uint8Array());
    await expect.poll(() => isClosed(most)).toBe(true);
  });

  it('gets an error for an invalid message, and is closed', async () => {
    const { socket, next } = await open('watched');
    socket.send(new Uint8Array([0x0a, 0xff]));
    expect(JSON.parse((await next()) as string)).toMatchObject({ code: 2 });
    expect(await next()).toBe(1007);
  });
});
