// @module-tag long
/**
 * The behaviour that etcd's clients and operators expect of the client port. The service behind the
 * bridge is a stub.
 */
import type { IncomingHttpHeaders } from 'node:http';
import { connect } from 'node:http2';
import { afterAll, beforeAll, beforeEach, describe, expect, it, vi } from 'vitest';
import { PutRequestSchema, PutResponseSchema } from '../../../src/common/gen/rpc_pb.js';
import { type Bridge, GrpcClient, startBridge } from '../../support/bridge.ts';
import { freePort } from '../../support/free-port.ts';
import { openSession, rawCall } from '../../support/raw-grpc.ts';
import { startSlowLink } from '../../support/slow-link.ts';
import {
  emptyMessage,
  type StubHandler,
  type StubService,
  startStubService,
} from '../../support/stub-service.ts';
import { waits } from '../../support/waits.ts';

let target: StubService;
let bridge: Bridge;
let received: { url: string; headers: IncomingHttpHeaders }[] = [];

beforeAll(async () => {
  target = await startStubService();
  bridge = await startBridge(target.url, ['--tenant', 'acme', '--token', 's3cret']);
});

beforeEach(() => {
  received = [];
  target.handler = (response, request, body) => {
    received.push({ url: request.url ?? '', headers: request.headers });
    emptyMessage(response, request, body);
  };
});

afterAll(async () => {
  await bridge.stop();
  await target.stop();
});

it('a put of 1.4 MiB takes few round trips on a high-latency link', async () => {
  const link = await startSlowLink(bridge.address, 100);
  const client = new GrpcClient(link.address);
  const put = (size: number) => {
    const value = new Uint8Array(size);
    const request = [PutRequestSchema, { key: new Uint8Array(1), value }] as const;
    return client.call('etcdserverpb.KV/Put', request, PutResponseSchema);
  };
  await put(1);
  // With gRPC's default windows, a put takes 23 round trips.
  await vi.waitFor(async () => {
    const before = link.roundTrips();
    await put(1.4 * 1024 * 1024);
    expect(link.roundTrips() - before).toBeLessThanOrEqual(11);
  }, waits.prompt);
  client.close();
  link.stop();
});

describe("a user's token", () => {
  const range = 'etcdserverpb.KV/Range';
  it.each([
    ['token', { token: 'a.b' }],
    ['token with Bearer', { token: 'Bearer a.b' }],
    ['authorization', { authorization: 'a.b' }],
    ['authorization with Bearer', { authorization: 'Bearer a.b' }],
    ['token before authorization', { token: 'a.b', authorization: 'Bearer c.d' }],
  ])('is taken from the metadata: %s', async (_, metadata) => {
    const session = openSession(bridge.address);
    expect(await rawCall(session, range, new Uint8Array(), metadata)).toMatchObject({ code: 0 });
    session.close();
    expect(received.at(-1)?.headers['grpc-metadata-token']).toBe('a.b');
  });
});

describe("the gRPC port serves etcd's HTTP endpoints", () => {
  const pages = ['/version', '/livez', '/readyz', '/readyz/data_corruption', '/readyz?verbose'];

  beforeEach(() => {
    target.handler = (response, { url = '', headers }) => {
      received.push({ url, headers });
      response.writeHead(url.includes('data') ? 503 : 200, { 'content-type': 'text/x' }).end(url);
    };
  });

  it.each(pages)('%s over HTTP/1.1 and HTTP/2', async (path) => {
    const status = path.includes('data') ? 503 : 200;
    const over1 = await fetch(`http://${bridge.address}${path}`);
    expect([over1.status, await over1.text()]).toEqual([status, `/t/acme${path}`]);
    const session = connect(`http://${bridge.address}`);
    const stream = session.request({ ':path': path });
    const over2 = new Promise((resolve) =>
      stream.once('response', (all) => resolve(all[':status'])),
    );
    let body = '';
    for await (const chunk of stream) body += chunk;
    expect([await over2, body]).toEqual([status, `/t/acme${path}`]);
    session.close();
    expect(received.map(({ headers }) => headers.authorization)).toEqual(
      Array(2).fill('Bearer s3cret'),
    );
  });

  it('and returns 503 while the service is unreachable', async () => {
    const withoutTarget = await startBridge(`http://127.0.0.1:${await freePort()}`);
    for (const path of ['/version', '/readyz', '/livez', '/health'])
      expect((await fetch(`http://${withoutTarget.address}${path}`)).status).toBe(503);
    await withoutTarget.stop();
  });
});

describe('no write fails with DeadlineExceeded or Canceled before its deadline, because clientv3 would resend it', () => {
  const writes = ['KV/Put', 'KV/Txn', 'KV/DeleteRange', 'KV/Compact', 'Lease/LeaseGrant'];
  const respondWith =
    (status: number, code: number): StubHandler =>
    (response) =>
      response.writeHead(status).end(JSON.stringify({ code, message: 'context is over' }));
  const handlers: Readonly<Record<string, StubHandler>> = {
    'a deadline of its own': respondWith(504, 4),
    'a cancellation': respondWith(499, 1),
    'no more of an answer': (response) => response.destroy(),
    nothing: () => {},
  };

  it.each(Object.keys(handlers))('when the service gives %s', async (what) => {
    target.handler = handlers[what] as StubHandler;
    const session = openSession(bridge.address);
    const timeoutMs = 700;
    // Concurrent calls are batched into shared requests to the service.
    const calls = [...writes, ...writes].map(async (rpc) => {
      const began = performance.now();
      const headers = { 'grpc-timeout': `${timeoutMs}m` };
      const { code } = await rawCall(session, `etcdserverpb.${rpc}`, new Uint8Array(), headers);
      return { rpc, code, isEarly: performance.now() - began < timeoutMs };
    });
    const received = await Promise.all(calls);
    session.close();
    for (const result of received) expect([14, result.isEarly ? null : 4]).toContain(result.code);
  });
});

it('--watch-progress-notify-interval is sent to the service with each watch', async () => {
  const own = await startBridge(target.url, ['--watch-progress-notify-interval', '5s']);
  const client = new GrpcClient(own.address);
  const stream = client.duplex('etcdserverpb.Watch/Watch');
  stream.on('error', () => {});
  await expect.poll(() => received.map(({ url }) => url)).toContain('/v3/watch');
  expect(received[0]?.headers['quorate-watch-progress-notify-interval']).toBe('5000ms');
  client.close();
  await own.stop();
});
