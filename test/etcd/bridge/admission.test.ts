/** Tests the limits on the calls and bytes of all clients together. */
import { EventEmitter, once } from 'node:events';
import {
  connect,
  createServer,
  type IncomingHttpHeaders,
  type ServerHttp2Stream,
} from 'node:http2';
import type { AddressInfo } from 'node:net';
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { AdmissionControl } from '../../../etcd/node/bridge/grpc/admission.ts';
import * as frames from '../../../src/common/protocol/encoding/frames.ts';

const codes = { internal: 2, refused: 7, calm: 11 };
const range = '/etcdserverpb.KV/Range';
const watch = '/etcdserverpb.Watch/Watch';

class Stream extends EventEmitter {
  readonly closedWith: number[] = [];
  setTimeout(): void {}
  close(code: number): void {
    this.closedWith.push(code);
    this.emit('close');
  }
}

const frame = (flags: number, bytes: Uint8Array) => Buffer.from(frames.frame(flags, bytes));

const limits = { calls: 3, bytes: 1_000, requestMs: 60_000, unreadMs: 50 };
let admission: AdmissionControl;

beforeEach(() => {
  vi.useFakeTimers();
  admission = new AdmissionControl(limits);
});
afterEach(() => {
  vi.useRealTimers();
});

function openStream(path = range): Stream {
  const stream = new Stream();
  admission.take(stream as unknown as ServerHttp2Stream, { ':path': path });
  return stream;
}

it('calls above the limit get REFUSED_STREAM until others have ended', () => {
  const [first] = [openStream(), openStream(), openStream()];
  expect(openStream().closedWith).toEqual([codes.refused]);
  expect(openStream().closedWith).toEqual([codes.refused]);
  first.emit('close');
  expect(openStream().closedWith).toEqual([]);
  expect(openStream().closedWith).toEqual([codes.refused]);
});

it('bytes of incomplete requests count until their calls have ended', () => {
  const [first, second] = [openStream(), openStream()];
  const request = frame(0, new Uint8Array(10_000));
  first.emit('data', request.subarray(0, 705));
  second.emit('data', request.subarray(0, 295));
  expect(second.closedWith).toEqual([]);
  second.emit('data', request.subarray(295, 296));
  expect(second.closedWith).toEqual([codes.calm]);
  expect(first.closedWith).toEqual([]);
  first.emit('close');
  const third = openStream();
  third.emit('data', request.subarray(0, 1_000));
  expect(third.closedWith).toEqual([]);
});

it('bytes of a streaming call count until each message is complete, however it is chunked', () => {
  const stream = openStream(watch);
  const message = frame(0, new Uint8Array(600));
  for (let n = 0; n < 20; n += 1)
    for (let at = 0; at < message.length; at += 7)
      stream.emit('data', message.subarray(at, at + 7));
  stream.emit('data', Buffer.concat([message, message, message.subarray(0, 500)]));
  expect(stream.closedWith).toEqual([]);
  const other = openStream(watch);
  other.emit('data', Buffer.concat([message, message.subarray(0, 500)]));
  expect(other.closedWith).toEqual([]);
  other.emit('data', message.subarray(500, 504));
  expect(other.closedWith).toEqual([codes.calm]);
});

it('a request that never ends is reset, unless the RPC is client-streaming', () => {
  const [halfOpen, whole, stream] = [openStream(), openStream(), openStream(watch)];
  whole.emit('end');
  vi.advanceTimersByTime(limits.requestMs + 1);
  expect(halfOpen.closedWith).toEqual([codes.internal]);
  expect(whole.closedWith).toEqual([]);
  expect(stream.closedWith).toEqual([]);
});

it('a response that the client does not read is reset, however late it started', async () => {
  vi.useRealTimers();
  const server = createServer().listen(0, '127.0.0.1');
  await once(server, 'listening');
  server.on('stream', (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => {
    stream.on('error', () => {});
    admission.take(stream, headers);
    stream.once('timeout', () => {
      expect(stream.closed).toBe(false);
      stream.respond();
      stream.end(Buffer.alloc(1_000_000));
    });
  });
  const client = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  const call = client.request({ ':method': 'POST', ':path': range });
  call.on('error', () => {});
  await new Promise((resolve) => call.once('close', resolve));
  expect(call.rstCode).toBe(codes.internal);
  client.close();
  server.close();
});

it('unread bytes count toward the limit', async () => {
  vi.useRealTimers();
  const server = createServer({ settings: { initialWindowSize: 65_535 } }).listen(0, '127.0.0.1');
  await once(server, 'listening');
  server.on('stream', (stream: ServerHttp2Stream, headers: IncomingHttpHeaders) => {
    stream.on('error', () => {});
    admission.take(stream, headers);
    stream.pause();
  });
  const client = connect(`http://127.0.0.1:${(server.address() as AddressInfo).port}`);
  const call = client.request({ ':method': 'POST', ':path': watch });
  call.on('error', () => {});
  // Small messages, each of which would be passed on at once.
  call.write(Buffer.concat(Array.from({ length: 300 }, () => frame(0, new Uint8Array(5)))));
  await new Promise((resolve) => call.once('close', resolve));
  expect(call.rstCode).toBe(codes.calm);
  client.close();
  server.close();
});
