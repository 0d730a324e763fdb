/** Tests lease keep-alive streams that require a leader, as clientv3's always do. */
import { once } from 'node:events';
import type { AddressInfo } from 'node:net';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { type WebSocket, WebSocketServer } from 'ws';
import { LeaderWatch } from '../../../etcd/node/bridge/handlers/leader-watch.ts';
import { Upstream } from '../../../etcd/node/bridge/upstream/upstream.ts';
import { pacedWatch } from '../../../src/common/protocol/encoding/watch-protocols.ts';
import { streamError } from '../../../src/router/http/errors.ts';
import { testCallContext } from '../../support/call-context.ts';

let service: WebSocketServer;
let upstream: Upstream;
let sockets: WebSocket[] = [];
let headers: unknown[] = [];

beforeEach(async () => {
  sockets = [];
  headers = [];
  service = new WebSocketServer({
    port: 0,
    host: '127.0.0.1',
    handleProtocols: () => pacedWatch.protocol,
  });
  service.on('connection', (socket, request) => {
    sockets.push(socket);
    headers.push(request.headers['grpc-metadata-hasleader']);
  });
  await once(service, 'listening');
  const { port } = service.address() as AddressInfo;
  upstream = new Upstream({ url: `http://127.0.0.1:${port}`, tenant: null, token: null });
});

afterEach(async () => {
  for (const socket of sockets) socket.terminate();
  service.close();
  await upstream.close();
});

const context = testCallContext({ requiresLeader: true });

it('a stream that requires a leader ends when there is none, and shares one watch with others', async () => {
  const watch = new LeaderWatch(upstream);
  const ended: string[] = [];
  const add = (name: string) =>
    watch.add(context, ({ message }) => ended.push(`${name}: ${message}`));
  const forget = add('gone');
  add('a');
  add('b');
  forget();
  await expect.poll(() => sockets.length).toBe(1);
  expect([ended, headers]).toEqual([[], ['true']]);
  sockets[0]?.send(streamError('NoLeader').trimEnd());
  await expect.poll(() => ended).toEqual(['a: etcdserver: no leader', 'b: etcdserver: no leader']);
  const forgetLast = add('c');
  await expect.poll(() => sockets.length).toBe(2);
  expect(ended).toHaveLength(2);
  forgetLast();
});

it('the watch ends with the last stream that needs it', async () => {
  const watch = new LeaderWatch(upstream);
  const forget = watch.add(context, () => {});
  await expect.poll(() => sockets.length).toBe(1);
  forget();
  await expect.poll(() => sockets[0]?.readyState).toBe(3);
});
