/** Tests how complete requests count toward the memory limit of all clients. */
import { constants } from 'node:http2';
import zlib, { gzipSync } from 'node:zlib';
import { afterEach, expect, it, vi } from 'vitest';
import type { WebSocket } from 'ws';
import type { Upstream } from '../../../etcd/node/bridge/upstream/upstream.ts';
import { frame } from '../../../src/common/protocol/encoding/frames.ts';
import { startInProcessBridge } from '../../support/in-process-bridge.ts';
import { openSession, openStream } from '../../support/raw-grpc.ts';

const mebibyte = 1024 * 1024;
const gzip = { 'grpc-encoding': 'gzip' };
const stops: (() => void)[] = [];

afterEach(() => {
  for (const stop of stops.splice(0)) stop();
  vi.restoreAllMocks();
});

/** Returns a function that opens a call with one message. */
async function bridgeWith(upstream: Partial<Upstream>, bytes: number) {
  const { address, stop } = await startInProcessBridge(upstream, { bytes });
  const session = openSession(address);
  stops.push(stop, () => session.destroy());
  return (rpc: string, message: Uint8Array, headers = {}) => {
    const stream = openStream(session, rpc, headers);
    stream.write(message);
    return stream;
  };
}

it('a compressed request counts with its decompressed size', async () => {
  const call = vi.fn<Upstream['call']>(() => new Promise(() => {}));
  const open = await bridgeWith({ call }, 4 * mebibyte);
  const compressed = frame(1, gzipSync(new Uint8Array(1.5 * mebibyte)));
  const send = () => open('etcdserverpb.KV/Put', compressed, gzip).end();
  const first = send();
  send();
  await expect.poll(() => call.mock.calls.length).toBe(2);
  const third = send();
  await new Promise((resolve) => third.once('close', resolve));
  expect(third.rstCode).toBe(constants.NGHTTP2_ENHANCE_YOUR_CALM);
  expect(first.closed).toBe(false);
  first.close();
  send();
  await expect.poll(() => call.mock.calls.length).toBe(3);
});

it('at most eight requests are decompressed at once', { tags: 'long' }, async () => {
  let [running, peak] = [0, 0];
  const createGunzip = zlib.createGunzip;
  vi.spyOn(zlib, 'createGunzip').mockImplementation((options) => {
    running += 1;
    peak = Math.max(peak, running);
    return createGunzip(options).on('end', () => {
      running -= 1;
    });
  });
  const call = vi.fn<Upstream['call']>(() => new Promise(() => {}));
  const open = await bridgeWith({ call }, 64 * mebibyte);
  const compressed = frame(1, gzipSync(new Uint8Array(mebibyte)));
  for (let n = 0; n < 40; n += 1) open('etcdserverpb.KV/Put', compressed, gzip).end();
  await expect.poll(() => call.mock.calls.length).toBe(40);
  expect(peak).toBeLessThanOrEqual(8);
});

it('watch requests that wait for the service count toward the shared limit', async () => {
  const openSharedWatches = () => ({ on: () => {}, terminate: () => {} }) as unknown as WebSocket;
  const open = await bridgeWith({ openSharedWatches }, mebibyte);
  const message = frame(0, new Uint8Array(0.3 * mebibyte));
  const streams = Array.from({ length: 4 }, () => open('etcdserverpb.Watch/Watch', message));
  await expect.poll(() => streams.filter(({ closed }) => closed).length).toBe(1);
});

it("a stream's requests stop counting once they have been forwarded", {
  tags: 'long',
}, async () => {
  let requests = 0;
  const stream = async function* () {
    requests += 1;
    yield new Uint8Array();
  };
  const open = await bridgeWith({ stream }, mebibyte);
  const keepAlive = open('etcdserverpb.Lease/LeaseKeepAlive', frame(0, new Uint8Array()));
  // Field 15: 300,000 bytes.
  const message = Buffer.concat([Buffer.of(0x7a, 0xe0, 0xa7, 0x12), new Uint8Array(300_000)]);
  for (let count = 2; count < 10; count += 1) {
    keepAlive.write(frame(0, message));
    await expect.poll(() => requests).toBe(count);
  }
  expect(keepAlive.closed).toBe(false);
});
