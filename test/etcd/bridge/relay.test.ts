/** Tests HTTP requests on the gRPC port, which the bridge relays to the service. */

import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import {
  type ClientHttp2Session,
  connect as connectHttp2,
  constants,
  type IncomingHttpHeaders,
  type OutgoingHttpHeaders,
} from 'node:http2';
import { type AddressInfo, connect, createServer as createTcpServer, type Socket } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { buffer } from 'node:stream/consumers';
import { connect as connectTls } from 'node:tls';
import { afterAll, afterEach, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { tlsPolicyOf } from '../../../cli/system/tls-policy.ts';
import { relayCertified } from '../../../etcd/node/bridge/http/certified-relay.ts';
import { relayRequests, relayTo } from '../../../etcd/node/bridge/http/relay.ts';
import { Connections } from '../../../etcd/node/bridge/listener/connections.ts';
import { certPath } from '../../support/cert-path.ts';
import { startInProcessBridge } from '../../support/in-process-bridge.ts';
import { waits } from '../../support/waits.ts';

const service = createServer(async (request, response) => {
  last = () => response.end('last');
  response.on('close', () => closed.resolve());
  if (request.url === '/stream') response.write('first;');
  else if (request.url === '/refused') response.writeHead(413).end('too large');
  else {
    let body = '';
    for await (const part of request) body += String(part);
    const { host } = request.headers;
    response.setHeader('etag', '"2"').end(`${request.method} ${host}${request.url} ${body}`.trim());
  }
}).listen(0, '127.0.0.1');
let last = () => {};
let closed = Promise.withResolvers<void>();
await once(service, 'listening');

const noop = () => {};
const { port } = service.address() as AddressInfo;
const url = `http://127.0.0.1:${port}`;
const handlers = {
  http2: noop,
  http1: relayTo({ url }),
  refused: noop,
};
const connections = new Connections(handlers, null, 10, 1_000);
const relayPort = await connections.listen('127.0.0.1:0');

afterEach(() => vi.useRealTimers());
afterAll(() => {
  connections.close();
  service.close();
});

it("a request gets the service's response", async () => {
  const response = await fetch(`http://127.0.0.1:${relayPort}/v1/kv/a%2Fb?x`, { method: 'PUT' });
  expect(await response.text()).toBe(`PUT 127.0.0.1:${relayPort}/v1/kv/a%2Fb?x`);
});

it("a streamed response may outlast the timeout for a connection's first bytes", async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  const response = await fetch(`http://127.0.0.1:${relayPort}/stream`);
  vi.advanceTimersByTime(60_000);
  last();
  expect(await response.text()).toBe('first;last');
});

it('a client that half-closes after its request still gets the response', async () => {
  const client = connect({ port: relayPort, host: '127.0.0.1', allowHalfOpen: true });
  client.end('GET /half HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n');
  let text = '';
  for await (const part of client) text += String(part);
  expect(text).toMatch(/GET x\/half$/);
});

it.for(['/v3/lock/lock', '/t/acme/v3beta/election/campaign'])(
  'a waiting call to %s is reset when its client closes the connection',
  async (path) => {
    const waiting = createTcpServer({ allowHalfOpen: true });
    await once(waiting.listen(0, '127.0.0.1'), 'listening');
    const http1 = relayTo({ url: `http://127.0.0.1:${(waiting.address() as AddressInfo).port}` });
    const relay = new Connections({ ...handlers, http1 }, null, 10, 1_000);
    onTestFinished(() => {
      relay.close();
      waiting.close();
    });
    const client = connect(await relay.listen('127.0.0.1:0'), '127.0.0.1').on('error', noop);
    client.write(`POST ${path} HTTP/1.1\r\ncontent-length: 2\r\n\r\n{}`);
    const [socket] = (await once(waiting, 'connection')) as [Socket];
    await once(socket, 'data');
    vi.useFakeTimers({ toFake: ['setTimeout'] });
    const ended = once(socket, 'end').catch((error: NodeJS.ErrnoException) => error.code);
    client.end();
    const clock = setInterval(() => vi.advanceTimersByTime(500), 5);
    onTestFinished(() => clearInterval(clock));
    expect(await ended).toBe('ECONNRESET');
  },
);

it.for([
  ['raw', relayTo],
  ['certified', (to) => relayCertified(to, (headers) => headers)],
] satisfies [string, typeof relayTo][])(
  'the %s relay delivers a response although the service closes during the upload',
  { tags: 'posix' },
  async ([, relayOf]) => {
    const directory = mkdtempSync(join(tmpdir(), 'relay-'));
    const socketPath = join(directory, 's');
    const response = 'HTTP/1.1 401 Unauthorized\r\ncontent-length: 2\r\n\r\nno';
    const rejecting = createTcpServer((socket) =>
      socket.once('data', () => socket.write(response, () => socket.destroy())),
    );
    await once(rejecting.listen(socketPath), 'listening');
    const http1 = relayOf({ url, socketPath });
    const relay = new Connections({ ...handlers, http1 }, null, 10, 1_000);
    onTestFinished(() => {
      relay.close();
      rejecting.close();
      rmSync(directory, { recursive: true });
    });
    const client = connect(await relay.listen('127.0.0.1:0'), '127.0.0.1').pause();
    const body = Buffer.alloc(16_000_000);
    client.write(`PUT / HTTP/1.1\r\nconnection: close\r\ncontent-length: ${body.length}\r\n\r\n`);
    // Like Python's clients, this one reads only after it has sent everything.
    client.write(body);
    await once(client, 'drain');
    expect(String(await buffer(client))).toMatch(/^HTTP.1.1 401 .*no$/s);
    await vi.waitFor(() => expect(relay.count).toBe(0), 20_000);
  },
);

describe('raw bytes', () => {
  const echo = createTcpServer({ allowHalfOpen: true }, (socket) => {
    socket.on('error', noop).pipe(socket);
  });
  let relay: Connections;
  let port: number;

  beforeAll(async () => {
    await once(echo.listen(0, '127.0.0.1'), 'listening');
    const http1 = relayTo({ url: `http://127.0.0.1:${(echo.address() as AddressInfo).port}` });
    relay = new Connections({ ...handlers, http1 }, null, 10, 1_000);
    port = await relay.listen('127.0.0.1:0');
  });
  afterAll(() => {
    relay.close();
    echo.close();
  });

  it('stop flowing while a client does not read, and then arrive intact', {
    tags: 'long',
  }, async () => {
    const exchange = async () => {
      const piece = randomBytes(1_000_003);
      const client = connect({ port, host: '127.0.0.1', allowHalfOpen: true });
      const isTaken = () =>
        new Promise((resolve) => {
          client.write(piece, () => resolve(true));
          setTimeout(resolve, 200, false);
        });
      const sent = [piece];
      while (await isTaken()) expect(sent.push(piece)).toBeLessThan(200);
      client.end();
      expect((await buffer(client)).equals(Buffer.concat(sent))).toBe(true);
    };
    await Promise.all([exchange(), exchange()]);
  });

  it.each(['client', 'service'] as const)(
    'a reset by the %s closes the other side',
    async (side) => {
      const client = connect({ port, host: '127.0.0.1' }).on('error', noop);
      client.write('GET');
      const [[service]] = await Promise.all([once(echo, 'connection'), once(client, 'data')]);
      const [reset, other]: [Socket, Socket] =
        side === 'client' ? [client, service] : [service, client];
      reset.resetAndDestroy();
      await new Promise((resolve) => other.on('close', resolve));
      await vi.waitFor(() => expect(relay.count).toBe(0), waits.recovery);
    },
  );
});

it('a connection over TLS leaves no warning in the log', async () => {
  const fileOf = (name: string) => readFileSync(certPath(name));
  const own = { cert: fileOf('server.pem'), key: fileOf('server.key') };
  const tls = { ...own, trustedCa: null, clientCertAuth: false, policy: tlsPolicyOf({}) };
  const secure = new Connections(handlers, tls, 10, 1_000);
  const warned = vi.spyOn(process, 'emitWarning').mockImplementation(noop);
  try {
    const client = connectTls({
      port: await secure.listen('127.0.0.1:0'),
      rejectUnauthorized: false,
    });
    client.end('GET /tls HTTP/1.1\r\nhost: x\r\nconnection: close\r\n\r\n');
    let text = '';
    for await (const part of client) text += String(part);
    expect(text).toMatch(/GET x\/tls$/);
    expect(warned).not.toHaveBeenCalled();
  } finally {
    warned.mockRestore();
    secure.close();
  }
});

describe('over HTTP/2', () => {
  let bridge: Awaited<ReturnType<typeof startInProcessBridge>>;
  let session: ClientHttp2Session;

  beforeAll(async () => {
    bridge = await startInProcessBridge({}, {}, relayRequests({ url }));
    session = connectHttp2(`http://${bridge.address}`);
  });
  afterAll(async () => {
    session.close();
    bridge.stop();
  });

  async function send(headers: OutgoingHttpHeaders, body = '') {
    const stream = session.request(headers, { endStream: body === '' });
    if (body !== '') stream.end(body);
    const [responseHeaders] = (await once(stream, 'response')) as [IncomingHttpHeaders];
    let text = '';
    for await (const part of stream) text += String(part);
    return { status: responseHeaders[':status'], etag: responseHeaders.etag, text };
  }

  it("a request gets the service's response", async () => {
    const path = '/v1/kv/a%2Fb?x';
    const put = await send({ ':method': 'PUT', ':path': path }, 'hello');
    const text = `PUT ${bridge.address}${path} hello`;
    expect(put).toEqual({ status: 200, etag: '"2"', text });
    const head = await send({ ':method': 'HEAD', ':path': path });
    expect(head).toEqual({ status: 200, etag: '"2"', text: '' });
  });

  it('a response is streamed, and is closed at the service when its client cancels', async () => {
    closed = Promise.withResolvers();
    const stream = session.request({ ':path': '/stream' });
    expect(String((await once(stream, 'data'))[0])).toBe('first;');
    stream.close(constants.NGHTTP2_CANCEL);
    await closed.promise;
  });

  it('an upload that is refused before its end gets the refusal', async () => {
    const upload = { ':method': 'POST', ':path': '/refused' };
    const refused = await send(upload, 'x'.repeat(8 * 1024 * 1024));
    expect(refused).toMatchObject({ status: 413, text: 'too large' });
  });

  it('WebSockets are not offered, so browsers open them over HTTP/1.1', async () => {
    await send({ ':path': '/' });
    expect(session.remoteSettings.enableConnectProtocol).toBe(false);
  });

  it('CONNECT is rejected', async () => {
    const tunnel = { ':method': 'CONNECT', ':authority': 'localhost:1' };
    expect(await send(tunnel)).toMatchObject({ status: 400 });
  });
});
