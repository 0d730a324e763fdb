/** Tests what clients may send in a unary call, and which status they get. */
import { type ClientHttp2Session, constants } from 'node:http2';
import { gzipSync } from 'node:zlib';
import { afterEach, expect, it, vi } from 'vitest';
import type { Upstream } from '../../../etcd/node/bridge/upstream/upstream.ts';
import { frame } from '../../../src/common/protocol/encoding/frames.ts';
import { startInProcessBridge } from '../../support/in-process-bridge.ts';
import { openSession, openStream, resultOf } from '../../support/raw-grpc.ts';

const put = 'etcdserverpb.KV/Put';
const lease = 'etcdserverpb.Lease/LeaseRevoke';
const mebibyte = 1024 * 1024;
const message = new Uint8Array([8, 1]);
const stops: (() => void)[] = [];

afterEach(() => {
  for (const stop of stops.splice(0)) stop();
});

/** Starts a bridge whose service echoes each request. */
async function startBridge(limits = {}) {
  const call = vi.fn<Upstream['call']>(async (_, request) => request);
  const { address, stop } = await startInProcessBridge({ call }, limits);
  const session = openSession(address);
  stops.push(stop, () => session.destroy());
  return { session, call };
}

/** `frames` are the raw bytes to send. */
function send(session: ClientHttp2Session, rpc: string, frames: Uint8Array, headers = {}) {
  const stream = openStream(session, rpc, headers);
  stream.end(frames);
  return resultOf(stream);
}

it.each([
  ['gzip', frame(1, gzipSync(message)), { 'grpc-encoding': 'gzip' }],
  ['nothing', frame(0, message), {}],
  ['nothing, but a compressor is named', frame(0, message), { 'grpc-encoding': 'gzip' }],
])('a request compressed with %s reaches the service unchanged', async (_, sent, headers) => {
  const { session, call } = await startBridge();
  expect(await send(session, lease, sent, headers)).toMatchObject({ code: 0 });
  expect(call.mock.calls.map(([path, request]) => [path, [...request]])).toEqual([
    ['lease/revoke', [...message]],
  ]);
});

const two = Buffer.concat([frame(0, message), frame(0, message)]);
it.each([
  ['nothing', new Uint8Array(), {}, 2, 'EOF'],
  ['half of a message', frame(0, message).subarray(0, 6), {}, 2, 'unexpected EOF'],
  ['an unknown flag', frame(2, message), {}, 13, 'grpc: received unexpected payload format 2'],
  ['two messages', two, {}, 12, 'grpc: a unary call has one message'],
  ['an unknown compression', frame(1, message), { 'grpc-encoding': 'br' }, 12, '"br"'],
  ['corrupt compressed data', frame(1, message), { 'grpc-encoding': 'gzip' }, 13, 'decompress'],
  ['a malformed timeout', frame(0, message), { 'grpc-timeout': 'soon' }, 13, '"soon"'],
])('a client that sends %s gets an error', async (_, sent, headers, code, details) => {
  const { session, call } = await startBridge();
  const result = await send(session, lease, sent, headers);
  expect(result).toEqual(expect.objectContaining({ code }));
  expect(result.details).toContain(details);
  expect(call).not.toHaveBeenCalled();
});

it('an oversized request is refused by its frame header, or after decompression', {
  tags: 'long',
}, async () => {
  const { session } = await startBridge();
  const head = Buffer.from(frame(0, new Uint8Array(4)).subarray(0, 5));
  head.writeUInt32BE(9 * mebibyte, 1);
  const stream = openStream(session, put);
  const result = resultOf(stream);
  stream.write(head);
  stream.on('response', () => stream.end());
  const details = 'grpc: received message larger than max (9437184 vs. 2097152)';
  expect(await result).toMatchObject({ code: 8, details });
  const compressed = frame(1, gzipSync(new Uint8Array(9 * mebibyte)));
  expect(await send(session, put, compressed, { 'grpc-encoding': 'gzip' })).toMatchObject({
    code: 8,
  });
});

it('incomplete requests count toward the shared limit until their calls end', async () => {
  const { session } = await startBridge({ bytes: mebibyte });
  const begin = () => {
    const stream = openStream(session, put);
    stream.write(frame(0, new Uint8Array(mebibyte)).subarray(0, 0.6 * mebibyte));
    return stream;
  };
  const streams = [begin(), begin()];
  await expect.poll(() => streams.filter(({ closed }) => closed).length).toBe(1);
  expect(streams.find(({ closed }) => closed)?.rstCode).toBe(constants.NGHTTP2_ENHANCE_YOUR_CALM);
  for (const stream of streams) stream.close();
  await expect.poll(async () => (await send(session, lease, frame(0, message))).code).toBe(0);
});

it.each(['50m', '600m'])(
  'a call with a timeout of %s ends even if the service does not respond',
  async (timeout) => {
    const { session, call } = await startBridge();
    call.mockImplementation(() => new Promise(() => {}));
    const result = await send(session, put, frame(0, message), { 'grpc-timeout': timeout });
    expect(result).toMatchObject({ code: 4 });
  },
);
