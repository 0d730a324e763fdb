// @module-tag long
/**
 * The errors that a gRPC client gets when the bridge's target is unreachable, is not Quorate, or
 * rejects the bridge.
 */
import { createHash } from 'node:crypto';
import { createServer } from 'node:net';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { RangeRequestSchema, RangeResponseSchema } from '../../../src/common/gen/rpc_pb.js';
import { protobufType } from '../../../src/common/protocol/encoding/frames.ts';
import { type Bridge, GrpcClient, startBridge } from '../../support/bridge.ts';
import {
  emptyMessage,
  type StubHandler,
  type StubService,
  startStubService,
} from '../../support/stub-service.ts';

let target: StubService;
let bridge: Bridge;
let client: GrpcClient;

beforeAll(async () => {
  target = await startStubService();
  bridge = await startBridge(target.url, ['--token', 's3cret']);
  client = new GrpcClient(bridge.address);
});

afterAll(async () => {
  client.close();
  await bridge.stop();
  await target.stop();
});

const get = (grpcClient: GrpcClient, deadlineMs?: number) =>
  grpcClient.call(
    'etcdserverpb.KV/Range',
    [RangeRequestSchema, {}],
    RangeResponseSchema,
    deadlineMs,
  );

function streamError(grpcClient: GrpcClient, kind: 'watch' | 'serverStream') {
  const stream =
    kind === 'watch'
      ? grpcClient.duplex('etcdserverpb.Watch/Watch')
      : grpcClient.serverStream('etcdserverpb.Maintenance/Snapshot', [RangeRequestSchema, {}]);
  stream.on('data', () => {});
  return new Promise((resolve) => stream.on('error', resolve));
}

const page = '<html>Welcome</html>';
const wrongTargetError = {
  code: 2,
  details: expect.stringContaining('is --target the URL of a Quorate'),
};
const unauthenticated = JSON.stringify({ error: 'x', code: 16, message: 'x' });

/** Responds as etcd 3.4 and 3.5 do to a protobuf body and to a WebSocket with subprotocols. */
const etcd: StubHandler = (response, request) => {
  const accept = createHash('sha1')
    .update(`${request.headers['sec-websocket-key']}258EAFA5-E914-47DA-95CA-C5AB0DC85B11`)
    .digest('base64');
  const upgraded = { upgrade: 'websocket', connection: 'upgrade', 'sec-websocket-accept': accept };
  const message = "invalid character '\\x01' looking for beginning of value";
  if (request.headers.upgrade === undefined)
    response.writeHead(400).end(JSON.stringify({ error: message, code: 3, message }));
  else response.writeHead(101, upgraded).flushHeaders();
};

const targets: readonly (readonly [string, StubHandler, object])[] = [
  [
    'shows a page',
    (response) => response.writeHead(200, { 'content-type': 'text/html' }).end(page),
    wrongTargetError,
  ],
  ['is an etcd', etcd, wrongTargetError],
  ['knows no such page', (response) => response.writeHead(404).end(page), wrongTargetError],
  [
    'sends elsewhere',
    (response) => response.writeHead(302, { location: '/' }).end(),
    wrongTargetError,
  ],
  [
    'is overloaded',
    (response) => response.writeHead(503).end(page),
    { code: 14, details: expect.stringContaining('the target responded with status 503') },
  ],
  [
    'refuses the secret',
    (response) => response.writeHead(401).end(unauthenticated),
    { code: 16, details: 'the target rejected the token in --token or QUORATE_TOKEN' },
  ],
];

describe.each(targets)('a target that %s', (_, respond, expected) => {
  it('fails a call with a descriptive error', async () => {
    target.handler = respond;
    await expect(get(client)).rejects.toMatchObject(expected);
  });

  it.each(['watch', 'serverStream'] as const)(
    'fails a stream with a descriptive error (%s)',
    async (kind) => {
      target.handler = respond;
      expect(await streamError(client, kind)).toMatchObject(expected);
    },
  );
});

it('an endless response body is not read in full', async () => {
  target.handler = (response) => {
    const more = () => {
      while (!response.destroyed && response.write(Buffer.alloc(64 * 1024, 'x')));
    };
    response.writeHead(404);
    response.on('drain', more);
    more();
  };
  await expect(get(client)).rejects.toMatchObject(wrongTargetError);
  expect(await streamError(client, 'watch')).toMatchObject(wrongTargetError);
});

it('a truncated response is reported as a call that may have taken effect', async () => {
  target.handler = (response) => {
    response.writeHead(200, { 'content-type': protobufType, 'content-length': '10' });
    response.write('12345', () => response.destroy());
  };
  await expect(get(client)).rejects.toMatchObject({
    code: 14,
    details: 'etcdserver: request timed out, possibly due to connection lost',
  });
});

it("a call's deadline and cancellation reach the target", async () => {
  const timeouts: unknown[] = [];
  let closedCount = 0;
  target.handler = (response, request) => {
    timeouts.push(request.headers['grpc-timeout']);
    response.on('close', () => {
      closedCount += 1;
    });
  };
  // With a short deadline, a stalled bridge would never send the call.
  await expect(get(client, 5_000)).rejects.toMatchObject({ code: 4 });
  expect(timeouts).toEqual([expect.stringMatching(/^\d+m$/)]);
  // The bridge adds a few milliseconds, so that the client's deadline expires first.
  expect(Number.parseInt(String(timeouts[0]), 10)).toBeLessThanOrEqual(5_020);
  await expect.poll(() => closedCount).toBe(1);
  const stream = client.serverStream('etcdserverpb.Maintenance/Snapshot', [RangeRequestSchema, {}]);
  stream.on('error', () => {});
  await expect.poll(() => timeouts.length).toBe(2);
  stream.cancel();
  await expect.poll(() => closedCount).toBe(2);
});

it('a target that does not speak HTTP is reported as a wrong --target', async () => {
  const garbage = createServer((socket) => {
    socket.on('error', () => {});
    socket.end('\0\x01nothing that anybody speaks\r\n\r\n');
  });
  await new Promise<void>((resolve) => garbage.listen(0, '127.0.0.1', resolve));
  const { port } = garbage.address() as { port: number };
  const own = await startBridge(`http://127.0.0.1:${port}`);
  const other = new GrpcClient(own.address);
  await expect(get(other)).rejects.toMatchObject(wrongTargetError);
  expect(await streamError(other, 'watch')).toMatchObject(wrongTargetError);
  other.close();
  await own.stop();
  garbage.close();
});

it('a target that recovers is used again', async () => {
  target.handler = emptyMessage;
  expect((await get(client)).count).toBe(0n);
});

it('says how to give a token to a bridge or a server that has none', async () => {
  target.handler = (response) => response.writeHead(401).end(unauthenticated);
  const tokenless = await startBridge(target.url, []);
  const caller = new GrpcClient(tokenless.address);
  try {
    await expect(get(caller)).rejects.toMatchObject({
      code: 16,
      details: expect.stringMatching(/requires a token.*--token.*QUORATE_TOKEN/),
    });
  } finally {
    caller.close();
    await tokenless.stop();
  }
});
