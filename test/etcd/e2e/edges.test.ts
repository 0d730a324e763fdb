// @module-tag long
/**
 * The gRPC bridge with abusive or broken clients: which errors they get, how much memory they cost,
 * and that other clients are still served. The target is a stub, so only the bridge is tested.
 */
import { once } from 'node:events';
import { constants } from 'node:http2';
import type { Socket } from 'node:net';
import { networkInterfaces } from 'node:os';
import { gzipSync } from 'node:zlib';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { cancellationLimits } from '../../../etcd/node/bridge/grpc/sessions.ts';
import { frame } from '../../../src/common/protocol/encoding/frames.ts';
import { type Bridge, startBridge } from '../../support/bridge.ts';
import {
  clientPreface,
  flags,
  grpcHeaders,
  headerBlock,
  http2Frame,
  uint32,
} from '../../support/http2-frames.ts';
import { openSession, openSocket, openStream, rawCall, resultOf } from '../../support/raw-grpc.ts';
import { emptyMessage, type StubService, startStubService } from '../../support/stub-service.ts';

const range = 'etcdserverpb.KV/Range';
const watch = 'etcdserverpb.Watch/Watch';
const keepAlive = 'etcdserverpb.Lease/LeaseKeepAlive';
const emptyBytes = new Uint8Array();
const mebibyte = 1024 * 1024;
const { streamResetBurst, streamResetRate } = cancellationLimits;
/** Set this to 10,000 for a manual measurement. */
const idleConnections = Number(process.env.BRIDGE_CONNECTIONS ?? 500);

let target: StubService;
let bridge: Bridge;
let idleSocketClosed: Promise<void>;

beforeAll(async () => {
  target = await startStubService();
  const ipv6 = hasIpv6() ? ['--listen', '[::1]:0'] : [];
  bridge = await startBridge(target.url, [
    ...['--listen', '127.0.0.1:0', ...ipv6],
    ...['--grpc-keepalive-interval', '1s', '--grpc-keepalive-timeout', '4s'],
  ]);
  idleSocketClosed = closed(openSocket(bridge.address));
});

afterAll(async () => {
  await bridge.stop();
  await target.stop();
});

function hasIpv6(): boolean {
  return Object.values(networkInterfaces()).some((all) =>
    all?.some((item) => item.address === '::1'),
  );
}

function closed(socket: Socket): Promise<void> {
  socket.resume();
  return new Promise((resolve) => socket.once('close', () => resolve()));
}

/** Checks that another client is served on a new connection. */
async function expectServed(address = bridge.address): Promise<void> {
  const session = openSession(address);
  expect(await rawCall(session, range, emptyBytes)).toMatchObject({ code: 0 });
  session.close();
}

async function metric(name: string, ...labels: string[]): Promise<number> {
  const text = await (await fetch(`http://${bridge.address}/metrics`)).text();
  const lines = text
    .split('\n')
    .filter((line) => line.startsWith(name) && labels.every((label) => line.includes(label)));
  return lines.reduce((sum, line) => sum + Number(line.slice(line.lastIndexOf(' '))), 0);
}

const residentBytes = () => metric('process_resident_memory_bytes');
const calls = () => metric('grpc_server_started_total');
const openCalls = () => metric('quorate_bridge_open_calls');
const handled = (method: string, code: string) =>
  metric('grpc_server_handled_total', `grpc_method="${method}"`, `grpc_code="${code}"`);

/** Sends the bytes, and returns everything received until the connection closes. */
async function responseTo(bytes: string | Buffer, address = bridge.address): Promise<string> {
  const socket = openSocket(address);
  let received = '';
  socket.on('data', (data: Buffer) => {
    received += data.toString('latin1');
  });
  socket.write(bytes);
  await closed(socket);
  return received;
}

describe('a connection that does not start as HTTP/2 gets an HTTP/1.1 response', () => {
  it.each([
    ['a request', 'GET / HTTP/1.1\r\nHost: x\r\n\r\n', /^HTTP\/1.1 505 .*this port serves gRPC/s],
    ['/health', 'GET /health HTTP/1.1\r\nHost: x\r\n\r\n', /^HTTP\/1.1 503 .*"health":"false"/s],
    ['/metrics', 'GET /metrics HTTP/1.1\r\nHost: x\r\n\r\n', /^HTTP\/1.1 200 .*grpc_server/s],
    ['garbage', '\0\x01\x02nothing that anybody speaks', /^HTTP\/1.1 400 /],
    ['a TLS hello', '\x16\x03\x01\x02\0\x01\0\x01\xfc\x03\x03', /^HTTP\/1.1 400 /],
    ['a preface that ends otherwise', 'PRI * HTTP/2.0\r\n\r\nSM\r\nxx', /^HTTP\/1.1 400 /],
  ])('%s', async (_, bytes, expectedResponse) => {
    expect(await responseTo(bytes)).toMatch(expectedResponse);
    await expectServed();
  });

  it('except if the HTTP/2 preface arrives in pieces', async () => {
    const socket = openSocket(bridge.address);
    const received = new Promise<Buffer>((resolve) => socket.once('data', resolve));
    for (const byte of clientPreface) {
      socket.write(Buffer.from([byte]));
      await new Promise((resolve) => setImmediate(resolve));
    }
    expect((await received)[3]).toBe(constants.NGHTTP2_SETTINGS_MAX_CONCURRENT_STREAMS + 1);
    socket.destroy();
  });
});

const ping = http2Frame('ping', { payload: Buffer.alloc(8) });
/**
 * The ping makes the bridge hand the connection to gRPC at once. After the preface alone, it waits
 * for more.
 */
const greetingWithPing = Buffer.concat([clientPreface, ping]);

function* times(count: number, createFrame: (n: number) => Buffer): Generator<Buffer> {
  for (let n = 0; n < count; n += 1) yield createFrame(n);
}

const headers = (stream: number, rpc = range, flag: number = flags.endHeaders) =>
  http2Frame('headers', { stream, flag, payload: grpcHeaders(rpc) });
const kilobytes = headerBlock({ a: 'x'.repeat(4_000) });

/** Each of these is invalid, or far exceeds what a server accepts. */
const attacks: Readonly<Record<string, () => Iterable<Buffer>>> = {
  'headers that never end': function* () {
    yield headers(1, range, flags.none);
    yield* times(50_000, () => http2Frame('continuation', { stream: 1, payload: kilobytes }));
  },
  'calls that are reset at once': () =>
    times(100_000, (n) => {
      const stream = 2 * n + 1;
      return Buffer.concat([
        headers(stream),
        http2Frame('rstStream', { stream, payload: uint32(constants.NGHTTP2_CANCEL) }),
      ]);
    }),
  'settings over and over': () => times(300_000, () => http2Frame('settings')),
  'pings over and over': () => times(300_000, () => ping),
  'a window beyond its largest': () =>
    times(2, () => http2Frame('windowUpdate', { payload: uint32(2 ** 31 - 1) })),
  'a window made larger by nothing': () => [http2Frame('windowUpdate', { payload: uint32(0) })],
  'data without data': function* () {
    yield headers(1, watch);
    yield* times(300_000, () => http2Frame('data', { stream: 1 }));
  },
  'data for a call that is none': () => [http2Frame('data', { stream: 5 })],
  'a call with the number of a server': () => [headers(2)],
  'a frame larger than allowed': () =>
    times(64, () => http2Frame('data', { stream: 1, payload: Buffer.alloc(mebibyte) })),
  'headers that are none': () => [
    http2Frame('headers', { stream: 1, flag: flags.endHeaders, payload: Buffer.alloc(8, 0xff) }),
  ],
};

/**
 * The memory growth allowed per attack, and per call in it. Most of it is garbage, which V8
 * collects late: about 8 kB per call on Node 26.
 */
const attackBytesMax = 32 * mebibyte;
const bytesPerCallMax = 32 * 1024;

/** Sends the frames as fast as the bridge reads them, until the connection is closed. */
async function attack(frames: Iterable<Buffer>): Promise<void> {
  const socket = openSocket(bridge.address);
  const socketClosed = closed(socket);
  socket.write(greetingWithPing);
  for (const item of frames) {
    if (socket.destroyed) break;
    if (!socket.write(item))
      await Promise.race([socketClosed, new Promise((resolve) => socket.once('drain', resolve))]);
  }
  await socketClosed;
}

describe('a connection in which HTTP/2 is abused is closed', () => {
  it.each(Object.keys(attacks))('%s', async (name) => {
    const [before, callsBefore, begunAt] = [await residentBytes(), await calls(), Date.now()];
    await attack(attacks[name]?.() ?? []);
    const begun = (await calls()) - callsBefore;
    // Some calls arrive in the same chunk as the one that exceeded the limit.
    const allowed = streamResetBurst + (streamResetRate * (Date.now() - begunAt)) / 1_000 + 1_000;
    expect(begun).toBeLessThan(allowed);
    await expectServed();
    const leftBytes = (await residentBytes()) - before;
    expect(leftBytes).toBeLessThan(attackBytesMax + begun * bytesPerCallMax);
    await expect.poll(openCalls).toBe(0);
  });

  it('repeated pings with no call in progress', async () => {
    const bytes = await responseTo(Buffer.concat([clientPreface, ping, ping, ping, ping]));
    expect(bytes).toContain('too_many_pings');
  });

  it('except for pings while a call is in progress', async () => {
    target.handler = () => {};
    const session = openSession(bridge.address);
    const stream = openStream(session, range);
    const result = resultOf(stream);
    await expect.poll(openCalls).toBe(1);
    for (let n = 0; n < 20; n += 1)
      await new Promise((resolve) => session.ping(Buffer.alloc(8), resolve));
    target.handler = emptyMessage;
    stream.end(frame(0, emptyBytes));
    expect(await result).toMatchObject({ code: 0 });
    session.close();
  });
});

/** About 128 KiB that decompress to 128 MiB. */
const bomb = () => frame(1, gzipSync(Buffer.alloc(128 * mebibyte)));
const cutOff = () => frame(0, Buffer.alloc(9)).subarray(0, 9);
const tooLarge = () => Buffer.of(0, 0xff, 0xff, 0xff, 0xff);
const unknownFlag = () => frame(2, emptyBytes);

describe('a call is rejected without reaching the service in the case', () => {
  it.each([
    ['of a message that is said to be larger than any', tooLarge, 8],
    ['of a message that is to be unpacked and is not packed', () => frame(1, Buffer.alloc(9)), 13],
    ['of a message that unpacks to very much', bomb, 8],
    ['of a message with a flag that nobody knows', unknownFlag, 13],
    ['of a message that is cut off', cutOff, 2],
    ['of no message', () => Buffer.alloc(0), 2],
    ['of two messages', () => Buffer.concat([frame(0, emptyBytes), frame(0, emptyBytes)]), 12],
  ])('%s', async (_, body, code) => {
    let requestCount = 0;
    target.handler = (...all) => {
      requestCount += 1;
      emptyMessage(...all);
    };
    const before = await residentBytes();
    const session = openSession(bridge.address);
    const stream = openStream(session, range, { 'grpc-encoding': 'gzip' });
    stream.end(body());
    expect(await resultOf(stream)).toMatchObject({ code });
    expect(requestCount).toBe(0);
    expect((await residentBytes()) - before).toBeLessThan(100 * mebibyte);
    session.close();
    await expectServed();
  });

  it.each([
    [watch, 'a message that is cut off', cutOff, 'unexpected EOF'],
    [watch, 'an unknown flag', unknownFlag, 'grpc: received unexpected payload format 2'],
    [keepAlive, 'a message that is cut off', cutOff, 'unexpected EOF'],
    [
      keepAlive,
      'what is no message',
      () => frame(0, Buffer.of(0xff)),
      'grpc: error unmarshalling request',
    ],
  ])('of a stream (%s) with %s', async (rpc, _, body, details) => {
    let requestCount = 0;
    target.handler = () => {
      requestCount += 1;
    };
    const session = openSession(bridge.address);
    const stream = openStream(session, rpc);
    stream.end(body());
    expect(await resultOf(stream)).toEqual({ code: 13, details, messages: [] });
    if (rpc === keepAlive) expect(requestCount).toBe(0);
    target.handler = emptyMessage;
    session.close();
    await expectServed();
  });

  it('of a message with an unsupported compression', async () => {
    const session = openSession(bridge.address);
    const stream = openStream(session, range, { 'grpc-encoding': 'snappy' });
    stream.end(frame(1, emptyBytes));
    expect(await resultOf(stream)).toMatchObject({ code: 12 });
    session.close();
  });
});

describe('a non-gRPC request over HTTP/2 gets an HTTP response, as with etcd', () => {
  const json = { 'content-type': 'application/json' };

  it.each([
    ['GET', '/health', {}, 503, /"health":"false"/],
    ['GET', '/metrics', {}, 200, /grpc_server/],
    ['HEAD', '/metrics', {}, 200, /^$/],
    ['GET', '/', {}, 415, /this port serves gRPC/],
    ['POST', `/${range}`, json, 415, /this port serves gRPC/],
  ])('%s %s', async (method, path, more, status, body) => {
    const session = openSession(bridge.address);
    const stream = session.request({ ':method': method, ':path': path, ...more });
    const bytes = new Promise((resolve) => stream.on('response', resolve));
    let received = '';
    stream.on('data', (data: Buffer) => {
      received += data.toString();
    });
    stream.end();
    expect(await bytes).toMatchObject({ ':status': status });
    await once(stream, 'close');
    expect(received).toMatch(body);
    session.close();
    await expectServed();
  });
});

it('a compressed message reaches the service decompressed', async () => {
  const bodies: string[] = [];
  target.handler = (response, request, body) => {
    bodies.push(body.toString());
    emptyMessage(response, request, body);
  };
  const session = openSession(bridge.address);
  for (const [encoding, body] of [
    ['gzip', frame(1, gzipSync('packed'))],
    ['gzip', frame(0, Buffer.from('as it is'))],
  ] as const) {
    const stream = openStream(session, range, { 'grpc-encoding': encoding });
    stream.end(body);
    expect(await resultOf(stream)).toMatchObject({ code: 0 });
  }
  expect(bodies).toEqual(['packed', 'as it is']);
  session.close();
});

it('an error message with characters that are invalid in an HTTP header reaches the client', async () => {
  const message = 'no \ud800 é\n';
  target.handler = (response) =>
    response.writeHead(400).end(JSON.stringify({ error: message, code: 3, message }));
  const session = openSession(bridge.address);
  expect(await rawCall(session, range, emptyBytes)).toMatchObject({ code: 3, details: 'no � é\n' });
  target.handler = emptyMessage;
  session.close();
  await expectServed();
});

it('a deadline in the far future is accepted', async () => {
  const session = openSession(bridge.address);
  for (const timeout of ['99999999H', '99999999M', '2200000S'])
    expect(await rawCall(session, range, emptyBytes, { 'grpc-timeout': timeout })).toMatchObject({
      code: 0,
    });
  session.close();
});

it('the bridge serves every --listen address', async () => {
  const addresses = () => [...bridge.log().matchAll(/listening on http:\/\/(\S+)/g)];
  await expect.poll(() => addresses().length).toBe(hasIpv6() ? 3 : 2);
  for (const [, address] of addresses()) await expectServed(address);
});

it('the bridge exits with an error if its address is in use', async () => {
  const port = Number(bridge.address.split(':')[1]);
  const second = startBridge(target.url, [], port);
  await expect(second).rejects.toThrow(`cannot listen on 127.0.0.1:${port}: listen EADDRINUSE`);
});

describe('a client that', () => {
  it('opens a stream and stops responding is disconnected', async () => {
    target.handler = () => {};
    const socket = openSocket(bridge.address);
    socket.write(Buffer.concat([clientPreface, headers(1, watch)]));
    await expect.poll(openCalls).toBe(1);
    // The client does not respond to pings.
    await closed(socket);
    await expect.poll(openCalls).toBe(0);
    target.handler = emptyMessage;
  });

  const reset = http2Frame('rstStream', { stream: 1, payload: uint32(constants.NGHTTP2_CANCEL) });
  it('calls an unknown method and resets it in its first packet does not affect other clients', async () => {
    const socket = openSocket(bridge.address);
    socket.write(Buffer.concat([clientPreface, headers(1, 'no.Service/Method'), reset]));
    await once(socket, 'data');
    await expectServed();
    socket.destroy();
  });

  it.each([
    ['hangs up', (socket: Socket) => socket.end()],
    ['resets the stream', (socket: Socket) => socket.write(reset)],
  ])('%s during a watch has the call counted as Canceled', async (_, leave) => {
    target.handler = () => {};
    const before = await handled('Watch', 'Canceled');
    const socket = openSocket(bridge.address);
    socket.write(Buffer.concat([clientPreface, headers(1, watch)]));
    await expect.poll(openCalls).toBe(1);
    leave(socket);
    await expect.poll(openCalls).toBe(0);
    expect(await handled('Watch', 'Canceled')).toBe(before + 1);
    target.handler = emptyMessage;
    socket.destroy();
  });

  it.each([
    ['DeadlineExceeded', 4, { 'grpc-timeout': '100m' }, emptyBytes],
    ['ResourceExhausted', 8, {}, tooLarge()],
  ])('receives %s has the call counted under that code', async (name, code, more, body) => {
    const before = await handled('LeaseKeepAlive', name);
    const session = openSession(bridge.address);
    const stream = openStream(session, keepAlive, more);
    const callResult = resultOf(stream);
    stream.write(body);
    stream.on('trailers', () => stream.end()).on('response', () => stream.end());
    expect(await callResult).toMatchObject({ code });
    // The call is counted when its stream has closed, which the client may see first.
    await expect.poll(() => handled('LeaseKeepAlive', name)).toBe(before + 1);
    session.close();
  });

  it('disconnects in the middle of a message leaves no open call', async () => {
    const socket = openSocket(bridge.address);
    const half = Buffer.from(frame(0, Buffer.alloc(9)).subarray(0, 9));
    const data = http2Frame('data', { stream: 1, payload: half });
    socket.write(Buffer.concat([clientPreface, headers(1), data]));
    await expect.poll(openCalls).toBe(1);
    socket.end();
    await expect.poll(openCalls).toBe(0);
    socket.destroy();
  });

  it('sends nothing is disconnected', async () => {
    await idleSocketClosed;
    await expect
      .poll(() => metric('quorate_bridge_refused_connections_total{reason="silent"}'))
      .toBeGreaterThan(0);
    expect(bridge.log()).toContain(
      'refused a connection from 127.0.0.1: the client sent no request in time',
    );
  });
});

const pingHead = ping.subarray(0, 9);

function pongsFor(bytes: Buffer): Buffer {
  const pongs: Buffer[] = [];
  for (let at = bytes.indexOf(pingHead); at >= 0; at = bytes.indexOf(pingHead, at + 17))
    pongs.push(http2Frame('ping', { flag: flags.ack, payload: bytes.subarray(at + 9, at + 17) }));
  return Buffer.concat(pongs);
}

it('idle connections cost little, and others are served', async () => {
  const before = await residentBytes();
  const sockets: Socket[] = [];
  while (sockets.length < idleConnections) {
    const batch = Array.from({ length: 100 }, () => openSocket(bridge.address));
    for (const socket of batch) {
      socket.on('data', (data: Buffer) => socket.write(pongsFor(data)));
      socket.write(greetingWithPing);
    }
    await Promise.all(batch.map((socket) => once(socket, 'data')));
    sockets.push(...batch);
  }
  expect(await metric('quorate_bridge_open_connections')).toBeGreaterThanOrEqual(idleConnections);
  await expectServed();
  const bytesPerConnection = ((await residentBytes()) - before) / idleConnections;
  if (process.env.BRIDGE_CONNECTIONS)
    console.log(`${Math.round(bytesPerConnection)} bytes a connection`);
  expect(bytesPerConnection).toBeLessThan(64 * 1024);
  for (const socket of sockets) socket.destroy();
  await expect
    .poll(() => metric('quorate_bridge_open_connections'))
    .toBeLessThan(idleConnections / 2);
});
