/**
 * Tests keep-alives of several clients that share one request to the service, and which client gets
 * which result.
 */
import { EventEmitter } from 'node:events';
import { Duplex, Readable } from 'node:stream';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { Metadata, type ServerDuplexStream } from '@grpc/grpc-js';
import { describe, expect, it } from 'vitest';
import type { CallContext } from '../../../etcd/node/bridge/common/call-context.ts';
import { CallFailed } from '../../../etcd/node/bridge/common/status.ts';
import { Streams } from '../../../etcd/node/bridge/grpc/streams.ts';
import { keepAliveHandler } from '../../../etcd/node/bridge/handlers/keep-alives.ts';
import { framesOf } from '../../../etcd/node/bridge/upstream/bodies.ts';
import type { Upstream } from '../../../etcd/node/bridge/upstream/upstream.ts';
import { LeaseKeepAliveRequestSchema } from '../../../src/common/gen/rpc_pb.js';
import { type EtcdErrorName, etcdErrors } from '../../../src/common/protocol/errors.ts';
import { streamError } from '../../../src/router/http/errors.ts';
import { oneTarget } from '../../support/stub-service.ts';

/** Field 15 with 1,000 bytes, which the service does not know. */
const unknownField = Buffer.concat([Buffer.of(0x7a, 0xe8, 0x07), Buffer.alloc(1_000)]);

/** A client that keeps one lease alive, and records the first result. */
class Client extends Duplex {
  readonly metadata = new Metadata();
  readonly received = new Promise<string>((resolve) => {
    this.receive = resolve;
  });
  declare private receive: (message: string) => void;

  constructor(lease: number) {
    super({ objectMode: true });
    this.on('error', ({ message, details }: Error & { details?: string }) =>
      this.receive(details ?? message),
    );
    const request = create(LeaseKeepAliveRequestSchema, { ID: BigInt(lease) });
    this.push(Buffer.concat([toBinary(LeaseKeepAliveRequestSchema, request), unknownField]));
  }

  override _read(): void {}

  override _write(response: Buffer, _: string, done: () => void): void {
    this.receive(`${response}`);
    done();
  }

  getDeadline = () => Number.POSITIVE_INFINITY;
  getHost = () => 'localhost:2389';
  getPeer = () => '127.0.0.1:50000';
  getAuthContext = () => ({});
}

/**
 * Returns what the clients of these leases receive, and the requests to the service. A request ends
 * at the first lease that is refused.
 */
async function outcomes(
  leases: readonly number[],
  refusals: Readonly<Record<number, EtcdErrorName>>,
  targets: object = oneTarget(),
) {
  const requests: number[][] = [];
  let bytes = 0;
  const upstream = {
    async *stream(_: string, body: Buffer) {
      const ids: number[] = [];
      requests.push(ids);
      bytes += body.length;
      for await (const request of framesOf(Readable.from([body])))
        ids.push(Number(fromBinary(LeaseKeepAliveRequestSchema, request).ID));
      for (const id of ids) {
        const refusal = refusals[id];
        if (refusal !== undefined)
          throw new CallFailed(etcdErrors[refusal].code, etcdErrors[refusal].message);
        yield Buffer.from(`${id} lives`);
      }
    },
    targets,
  } as unknown as Upstream;
  const serve = keepAliveHandler(upstream, new Streams());
  const clients = leases.map((lease) => new Client(lease));
  for (const client of clients)
    serve(client as unknown as ServerDuplexStream<Uint8Array, Uint8Array>);
  return { received: await Promise.all(clients.map(({ received }) => received)), requests, bytes };
}

describe('keep-alives that share a request', () => {
  it('fail only if the error is about their own lease', async () => {
    const refusals = { 3: 'PermissionDenied', 5: 'TooManyVisits' } as const;
    const { received, requests } = await outcomes([1, 2, 3, 4, 5, 6], refusals);
    const [denied, tooMany] = [etcdErrors.PermissionDenied, etcdErrors.TooManyVisits];
    expect(received).toEqual([
      ...['1 lives', '2 lives', denied.message],
      ...['4 lives', tooMany.message, '6 lives'],
    ]);
    expect(requests).toEqual([[1], [2, 3, 4, 5, 6], [4, 5, 6], [6]]);
  });

  it('are forwarded without unknown fields', async () => {
    const { bytes } = await outcomes([1, 2, 3], {});
    expect(bytes).toBeLessThan(100);
  });

  it('all get an error that is not specific to a lease, and are not resent', async () => {
    const { received, requests } = await outcomes([1, 2, 3, 4], { 3: 'NoLeader' });
    const { message } = etcdErrors.NoLeader;
    expect(received).toEqual(['1 lives', '2 lives', message, message]);
    expect(requests).toEqual([[1], [2, 3, 4]]);
  });

  it('are sent to each target once if they get no response', async () => {
    const targets = { all: ['a', 'b'], failOver: () => true };
    const { received, requests } = await outcomes([1, 2, 3, 4], { 3: 'NoLeader' }, targets);
    const { message } = etcdErrors.NoLeader;
    expect(received).toEqual(['1 lives', '2 lives', message, message]);
    expect(requests).toEqual([[1], [2, 3, 4], [3, 4]]);
  });
});

it('a stream with hasleader ends when there is no leader, and no other does', async () => {
  const socket = Object.assign(new EventEmitter(), { terminate: () => {} });
  const upstream = {
    openWatch: () => socket,
    async *stream() {
      await new Promise(() => {});
      yield Buffer.alloc(0);
    },
    targets: oneTarget(),
  } as unknown as Upstream;
  const serve = keepAliveHandler(upstream, new Streams());
  const [leaderRequired, other] = [new Client(1), new Client(2)];
  leaderRequired.metadata.set('hasleader', 'true');
  for (const client of [leaderRequired, other])
    serve(client as unknown as ServerDuplexStream<Uint8Array, Uint8Array>);
  socket.emit('message', Buffer.from(streamError('NoLeader')), false);
  expect(await leaderRequired.received).toBe('etcdserver: no leader');
  const quiet = new Promise((resolve) => setTimeout(resolve, 50, 'nothing'));
  expect(await Promise.race([other.received, quiet])).toBe('nothing');
});

it("a tenant without a leader does not end another tenant's streams", async () => {
  const sockets = new Map<string, EventEmitter>();
  const upstream = {
    openWatch: ({ certifiedUser }: CallContext) => {
      const terminate = () => sockets.delete(certifiedUser);
      sockets.set(certifiedUser, Object.assign(new EventEmitter(), { terminate }));
      return sockets.get(certifiedUser);
    },
    async *stream() {
      yield await new Promise(() => {});
    },
    targets: oneTarget(),
  } as unknown as Upstream;
  const serve = keepAliveHandler(upstream, new Streams());
  const [first, second] = ['a', 'b'].map((certifiedUser) => {
    const client = new Client(1);
    client.getAuthContext = () => ({ sslPeerCertificate: { certifiedUser } });
    client.metadata.set('hasleader', 'true');
    serve(client as unknown as ServerDuplexStream<Uint8Array, Uint8Array>);
    return client;
  });
  sockets.get('a')?.emit('message', Buffer.from(streamError('NoLeader')), false);
  expect(await first?.received).toBe('etcdserver: no leader');
  expect([...sockets.keys()]).toEqual(['b']);
  second?.emit('cancelled');
  expect(sockets.size).toBe(0);
});
