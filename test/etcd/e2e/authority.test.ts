// @module-tag long
/**
 * The gRPC bridge with clients that send an invalid `:authority`, as etcd's Go clients do. The
 * target is a stub.
 */

import { readFileSync } from 'node:fs';
import type { Socket } from 'node:net';
import { connect as connectTls } from 'node:tls';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { splitAddress } from '../../../etcd/node/bridge/listener/address.ts';
import { frame } from '../../../src/common/protocol/encoding/frames.ts';
import { type Bridge, startBridge } from '../../support/bridge.ts';
import { certPath } from '../../support/cert-path.ts';
import {
  clientPreface,
  flags,
  headerBlock,
  http2Frame,
  types,
} from '../../support/http2-frames.ts';
import { openSocket } from '../../support/raw-grpc.ts';
import { emptyMessage, type StubService, startStubService } from '../../support/stub-service.ts';

const tlsArgs = ['--cert', certPath('server.pem'), '--key', certPath('server.key')];
const ack = http2Frame('settings', { flag: flags.ack });

let target: StubService;
let requestCount = 0;
let clientUrl: unknown;

beforeAll(async () => {
  target = await startStubService();
  target.handler = (...all) => {
    requestCount += 1;
    clientUrl = all[1].headers['quorate-client-url'];
    emptyMessage(...all);
  };
});
afterAll(() => target.stop());

/** `authority` is HPACK-encoded. */
function call(stream: number, authority: Buffer): Buffer {
  const headers = headerBlock({
    ':path': '/etcdserverpb.KV/Range',
    'content-type': 'application/grpc',
    te: 'trailers',
  });
  const payload = Buffer.concat([Buffer.of(0x83, 0x86), authority, headers]);
  const message = Buffer.from(frame(0, new Uint8Array()));
  return Buffer.concat([
    http2Frame('headers', { stream, flag: flags.endHeaders, payload }),
    http2Frame('data', { stream, flag: flags.endStream, payload: message }),
  ]);
}

const name = '#initially=[127.0.0.1:1]';
/** The first call adds the authority to the HPACK table, and the second refers to it. */
const first = call(1, Buffer.concat([Buffer.of(0x41, name.length), Buffer.from(name)]));
const second = call(3, Buffer.of(0xbe));

function open(bridge: Bridge, isTls: boolean): Socket {
  if (!isTls) return openSocket(bridge.address);
  const ca = readFileSync(certPath('authority.pem'));
  const at = { ...splitAddress(bridge.address), servername: 'localhost' };
  return connectTls({ ...at, ca, ALPNProtocols: ['h2'] }).on('error', () => {});
}

/**
 * Collects the types of the frames that a socket receives. For each SETTINGS frame, calls
 * `onSettings` with the count so far and then acknowledges it.
 */
function listen(socket: Socket, onSettings: (count: number) => void = () => {}): number[] {
  const frameTypes: number[] = [];
  let rest = Buffer.alloc(0);
  let count = 0;
  socket.on('data', (data: Buffer) => {
    rest = Buffer.concat([rest, data]);
    while (rest.length >= 9 && rest.length >= 9 + rest.readUIntBE(0, 3)) {
      const [type = 0, flag] = rest.subarray(3);
      rest = rest.subarray(9 + rest.readUIntBE(0, 3));
      frameTypes.push(type);
      if (type !== types.settings || flag === flags.ack) continue;
      count += 1;
      onSettings(count);
      socket.write(ack);
    }
  });
  return frameTypes;
}

describe.each([
  ['TCP', false],
  ['TLS', true],
])('over %s', (_, isTls) => {
  let bridge: Bridge;
  beforeAll(async () => {
    bridge = await startBridge(target.url, isTls ? tlsArgs : []);
  });
  afterAll(() => bridge.stop());

  it('calls of a client that waits for SETTINGS are served, whatever its authority', async () => {
    requestCount = 0;
    const socket = open(bridge, isTls);
    let acknowledged = 0;
    const frameTypes = listen(socket, (count) => {
      acknowledged = count;
    });
    socket.write(clientPreface);
    await expect.poll(() => acknowledged).toBe(1);
    socket.write(first);
    await expect.poll(() => acknowledged).toBe(2);
    socket.write(second);
    await expect.poll(() => requestCount).toBe(2);
    expect(clientUrl).toBe(`${isTls ? 'https' : 'http'}://${bridge.address}`);
    expect(frameTypes).not.toContain(types.goAway);
    socket.destroy();
  });

  it('calls of a client that has not yet acknowledged SETTINGS are served', async () => {
    requestCount = 0;
    const socket = open(bridge, isTls);
    const frameTypes = listen(socket, (count) => socket.write(count === 1 ? first : second));
    socket.write(clientPreface);
    await expect.poll(() => requestCount).toBe(2);
    expect(frameTypes).not.toContain(types.goAway);
    socket.destroy();
  });
});

it('a client that has made no call receives GOAWAY when the bridge stops', async () => {
  const bridge = await startBridge(target.url);
  const socket = openSocket(bridge.address);
  const frameTypes = listen(socket);
  socket.write(clientPreface);
  await expect.poll(() => frameTypes).toContain(types.settings);
  expect(await bridge.stop()).toBe(0);
  await expect.poll(() => frameTypes).toContain(types.goAway);
  socket.destroy();
});
