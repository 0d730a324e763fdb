/**
 * Tests the bridge's connections to the service: what happens to a write without a connection, and
 * which calls have to wait.
 */

import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createSecureServer } from 'node:http2';
import {
  type AddressInfo,
  createServer,
  type ListenOptions,
  type Server,
  type Socket,
} from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createServer as createTlsServer } from 'node:tls';
import { request } from 'undici';
import { beforeAll, describe, expect, it, vi } from 'vitest';
import { createAgent } from '../../../cli/system/agent.ts';
import type { Target } from '../../../etcd/node/bridge/upstream/types.ts';
import { Upstream } from '../../../etcd/node/bridge/upstream/upstream.ts';
import { testCallContext } from '../../support/call-context.ts';
import { certPath } from '../../support/cert-path.ts';
import { emptyMessage, startStubService } from '../../support/stub-service.ts';

const fileOf = (name: string) => readFileSync(certPath(name));
const upstreamAt = (url: string) => new Upstream({ url, tenant: null, token: null });

/** Sends a put to this server, and returns the result and the number of connections that it took. */
async function put(server: Server, urlOf: (port: number) => string) {
  const sockets: Socket[] = [];
  server.on('connection', (socket) => sockets.push(socket.on('error', () => {})));
  await new Promise<void>((resolve) => server.listen(0, 'localhost', resolve));
  const { port } = server.address() as AddressInfo;
  const upstream = upstreamAt(urlOf(port));
  const result = await upstream
    .call('kv/put', new Uint8Array(), testCallContext())
    .catch((error) => error);
  await upstream.close();
  for (const socket of sockets) socket.destroy();
  server.close();
  return { result, connections: sockets.length };
}

const https = (port: number) => `https://localhost:${port}`;
/** This exact message signals to clientv3 that it may resend a write. */
const neverSent = { code: 14, message: 'there is no connection available' };

describe('a write is reported as never sent', () => {
  const pair = { cert: fileOf('server.pem'), key: fileOf('server.key') };

  describe.concurrent('after several attempts', () => {
    // Otherwise a stall would use up the time that the bridge allows for the attempts.
    beforeAll(() => {
      vi.useFakeTimers({ toFake: ['performance'] });
      return () => void vi.useRealTimers();
    });

    it.each([
      ['has an untrusted certificate', () => createTlsServer(pair)],
      ['does not use TLS', () => createServer((socket) => socket.end('HTTP/1.1 400 Bad\r\n\r\n'))],
      ['closes the connection', () => createServer((socket) => socket.destroy())],
    ])('when the target %s', { tags: 'long' }, async (_, serverOf) => {
      const { result, connections } = await put(serverOf(), https);
      expect(result).toMatchObject(neverSent);
      expect(connections).toBeGreaterThan(3);
    });
  });

  it('when the target does not respond, after one attempt', { tags: 'long' }, async () => {
    const { result, connections } = await put(createServer(), https);
    expect(result).toMatchObject(neverSent);
    expect(connections).toBe(1);
  });
});

it('a write on a connection that is lost may have been sent, and is not sent again', async () => {
  const hangsUp = createServer((socket) => socket.once('data', () => socket.resetAndDestroy()));
  const { result, connections } = await put(hangsUp, (port) => `http://localhost:${port}`);
  expect(result).toMatchObject({
    message: expect.stringContaining('possibly due to connection lost'),
  });
  expect(connections).toBe(1);
});

/** Returns what the service observes when a waiting call is cancelled. */
async function observeCancellation(
  where: ListenOptions,
  targetOf: (server: Server) => Pick<Target, 'url' | 'socketPath'>,
): Promise<unknown> {
  const cancellation = new AbortController();
  const result = Promise.withResolvers<unknown>();
  const server = createServer((socket) => {
    socket.on('error', result.resolve).on('end', () => result.resolve('closed'));
    socket.once('data', () => cancellation.abort());
  });
  await new Promise<void>((resolve) => server.listen(where, resolve));
  const upstream = new Upstream({ ...targetOf(server), tenant: null, token: null });
  const context = { ...testCallContext(), signal: cancellation.signal };
  await expect(upstream.call('lock/lock', new Uint8Array(), context)).rejects.toThrow();
  const noticed = await result.promise;
  await upstream.close();
  server.close();
  return noticed;
}

it('a cancelled open-ended call resets its TCP connection, because plain workerd notices only a reset', async () => {
  const urlOf = (server: Server) => `http://localhost:${(server.address() as AddressInfo).port}`;
  const noticed = await observeCancellation({ port: 0, host: 'localhost' }, (server) => ({
    url: urlOf(server),
  }));
  expect(noticed).toMatchObject({ code: 'ECONNRESET' });
});

it('a cancelled call over a Unix socket closes the socket without an error', {
  tags: 'posix',
}, async () => {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-socket-'));
  const path = join(directory, 'service');
  const noticed = await observeCancellation({ path }, () => ({
    url: 'http://127.0.0.1',
    socketPath: path,
  }));
  rmSync(directory, { recursive: true });
  expect(noticed).toBe('closed');
});

it('calls that wait for locks do not block other calls, however many there are', {
  tags: 'long',
}, async () => {
  const stub = await startStubService();
  let waiting = 0;
  stub.handler = (...all) => {
    if (all[1].url === '/v3/lock/lock') waiting += 1;
    else emptyMessage(...all);
  };
  const upstream = upstreamAt(stub.url);
  const locks = Array.from({ length: 300 }, () =>
    upstream.call('lock/lock', new Uint8Array(), testCallContext()).catch(() => {}),
  );
  await expect.poll(() => waiting).toBe(locks.length);
  expect(await upstream.call('kv/put', new Uint8Array(), testCallContext())).toHaveLength(0);
  await upstream.close();
  await Promise.all(locks);
  await stub.stop();
});

it('uses HTTP/1.1 with a service that also offers HTTP/2', async () => {
  const tls = { cert: fileOf('server.pem'), key: fileOf('server.key'), allowHTTP1: true };
  await using server = createSecureServer(tls, ({ httpVersion }, reply) => reply.end(httpVersion));
  await once(server.listen(0, 'localhost'), 'listening');
  const dispatcher = createAgent(null, undefined, { ca: fileOf('authority.pem') });
  const url = `https://localhost:${(server.address() as AddressInfo).port}`;
  const version = await (await request(url, { dispatcher })).body.text();
  await dispatcher.destroy();
  expect(version).toBe('1.1');
});
