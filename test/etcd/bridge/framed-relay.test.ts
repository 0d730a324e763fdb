/** The relay's end of the frames, with a scripted router. */

import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { WebSocketServer } from 'ws';
import { unlimitedFiles as files } from '../../../etcd/node/bridge/common/local-server.ts';
import { relayFramed } from '../../../etcd/node/bridge/http/framed-relay.ts';
import { Connections } from '../../../etcd/node/bridge/listener/connections.ts';
import {
  decodeFrame,
  encodeFrame,
  type ToRelay,
  type ToRouter,
} from '../../../src/common/protocol/encoding/relay-frames.ts';
import { rawRequest } from '../../support/raw-exchanges.ts';
import { openSocket } from '../../support/raw-grpc.ts';

const put = rawRequest('PUT /v1/kv/a', '1');

/** Sends a put. What is relayed byte for byte comes back as an echo. */
async function sendPut(isRouterUp = true) {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-'));
  const stopping = new AbortController();
  const door = { path: join(directory, 's'), stopping: stopping.signal };
  const server = createServer();
  const received: ToRouter[] = [];
  const { clients: sockets } = new WebSocketServer({ server }).on('connection', (socket) =>
    socket.on('message', (frame: Buffer) => received.push(...decodeFrame<ToRouter>(frame))),
  );
  if (isRouterUp) await once(server.listen(door.path), 'listening');
  const http1 = relayFramed({ files, frameDoor: () => door }, (socket, _, bytes) =>
    socket.end(bytes as Buffer),
  );
  const relay = new Connections({ http1, http2: () => {}, refused: () => {} }, null, 10, 1_000);
  const client = openSocket(`127.0.0.1:${await relay.listen('127.0.0.1:0')}`);
  const breakSockets = () => {
    for (const socket of sockets) socket.terminate();
  };
  onTestFinished(() => {
    breakSockets();
    server.close();
    relay.close();
    relay.destroy();
    rmSync(directory, { recursive: true });
  });
  client.write(put);
  if (isRouterUp) await expect.poll(() => received).toHaveLength(1);
  const respond = (message: ToRelay) => [...sockets][0]?.send(encodeFrame([message]));
  return { client, received, respond, breakSockets, stopping, sockets };
}

describe('a framed write', { tags: 'posix' }, () => {
  it('is not sent again after its socket has broken', async () => {
    const { client, received, breakSockets } = await sendPut();
    breakSockets();
    expect(await text(client)).toBe('');
    expect(received).toHaveLength(1);
  });

  it('is relayed byte for byte if no socket opens', async () => {
    expect(await text((await sendPut(false)).client)).toBe(put);
  });

  it('is canceled when its client disconnects', async () => {
    const { client, received } = await sendPut();
    client.resetAndDestroy();
    await expect.poll(() => received[1]).toEqual([1, 'cancel', '']);
  });

  it('gets its response while the node stops, and then all sockets close', async () => {
    const { client, respond, stopping, sockets } = await sendPut();
    stopping.abort();
    respond([1, [200, ''], 'ok']);
    expect(await text(client)).toBe(
      'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: 2\r\n\r\nok',
    );
    await expect.poll(() => sockets.size).toBe(0);
  });
});

it('a large response is pulled only as fast as its client reads', { tags: 'posix' }, async () => {
  const { client, received, respond } = await sendPut();
  const piece = new Uint8Array(16 << 20);
  respond([1, [200, '', 2 * piece.length], '']);
  await expect.poll(() => received[1]).toEqual([1, 'pull', '']);
  respond([1, 'piece', piece]);
  await expect.poll(() => client.readableLength).toBeGreaterThan(1_000);
  const other = openSocket(`127.0.0.1:${client.remotePort}`).end(put);
  await expect.poll(() => received[2]?.[0]).toBe(2);
  respond([2, [200, ''], 'ok']);
  expect(await text(other)).toMatch(/ok$/);
  client.resume();
  await expect.poll(() => received[3]).toEqual([1, 'pull', '']);
});

it('a full node keeps its socket', { tags: 'posix' }, async () => {
  const timers = vi.spyOn(globalThis, 'setInterval');
  const isFull = vi.spyOn(files, 'isFull', 'get').mockReturnValue(true);
  onTestFinished(() => void vi.restoreAllMocks());
  const { client, received, respond, sockets } = await sendPut();
  const expire = timers.mock.calls.find(([, ms]) => ms === 5_000)?.[0] as () => void;
  expire();
  respond([1, [200, ''], 'ok']);
  client.write(put);
  await expect.poll(() => received[1]?.[0]).toBe(2);
  respond([2, [200, ''], 'ok']);
  isFull.mockReturnValue(false);
  expire();
  await expect.poll(() => sockets.size).toBe(0);
});
