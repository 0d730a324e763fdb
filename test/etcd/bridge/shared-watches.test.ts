/**
 * Tests watch streams that share a socket to a member with a real hub. The Worker in between is
 * left out.
 */
import { EventEmitter } from 'node:events';
import { Duplex, Writable } from 'node:stream';
import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { Metadata, type ServerDuplexStream } from '@grpc/grpc-js';
import { afterEach, beforeEach, describe, expect, it, vi } from 'vitest';
import { Streams } from '../../../etcd/node/bridge/grpc/streams.ts';
import type { Upstream } from '../../../etcd/node/bridge/upstream/upstream.ts';
import { watchHandler } from '../../../etcd/node/bridge/watches/watches.ts';
import {
  type WatchCreateRequestSchema,
  WatchRequestSchema,
  type WatchResponse,
  WatchResponseSchema,
} from '../../../src/common/gen/rpc_pb.js';
import { WatchAskSchema } from '../../../src/common/gen/watch_pb.js';
import { sharedWatch } from '../../../src/common/protocol/encoding/watch-protocols.ts';
import { bytes, Machine, set, text } from '../../kv/support.ts';
import { FakeSocket, TestHub } from '../../sim/watch/hub-client.ts';

const settled = async () => {
  for (let tick = 0; tick < 10; tick += 1) await new Promise((resolve) => setImmediate(resolve));
};

/** The client's end of a gRPC stream. */
class Client extends Writable {
  headersSent = false;
  readonly responses: WatchResponse[] = [];
  /** Set while the client reads nothing. */
  private takeOne: (() => void) | null = null;
  reads = true;

  constructor() {
    super({ highWaterMark: 1 });
  }

  override _write(frame: Buffer, _: string, done: () => void): void {
    this.responses.push(fromBinary(WatchResponseSchema, frame.subarray(5)));
    if (this.reads) done();
    else this.takeOne = done;
  }

  resumeReading(): void {
    this.reads = true;
    this.takeOne?.();
  }

  /** Describes all events and other responses so far. */
  get received(): string[] {
    return this.responses.flatMap(({ events, created, canceled, cancelReason, watchId }) => {
      if (events.length > 0)
        return events.map(
          ({ kv }) => `${watchId} ${text(kv?.key ?? bytes(''))}@${kv?.modRevision}`,
        );
      if (canceled) return [`${watchId} canceled ${cancelReason}`.trim()];
      return [created ? `${watchId} created` : `${watchId} progress`];
    });
  }
}

class Call extends Duplex {
  readonly metadata = new Metadata();
  readonly client = new Client();
  readonly call = { nextCall: { stream: this.client } };
  status: unknown = null;

  constructor(token = '') {
    super({ objectMode: true });
    if (token) this.metadata.set('token', token);
    this.on('error', (status) => {
      this.status = status;
    });
    calls.push(this);
  }

  override _read(): void {}
  getDeadline = () => Number.POSITIVE_INFINITY;
  getHost = () => 'localhost:2389';
  getPeer = () => '127.0.0.1:50000';
  getAuthContext = () => ({});
  sendMetadata = () => {
    this.client.headersSent = true;
  };

  watch(key: string, more: MessageInitShape<typeof WatchCreateRequestSchema> = {}): void {
    const value = { key: bytes(key), ...more };
    this.sendRequest({ requestUnion: { case: 'createRequest', value } });
  }

  sendRequest(request: MessageInitShape<typeof WatchRequestSchema>): void {
    this.push(Buffer.from(toBinary(WatchRequestSchema, create(WatchRequestSchema, request))));
  }
}

const calls: Call[] = [];
afterEach(async () => {
  for (const call of calls.splice(0)) call.emit('cancelled');
  await settled();
});

/** A socket to the Worker, which has one to the member. */
class Socket extends EventEmitter {
  readonly OPEN = 1;
  readonly protocol = sharedWatch.protocol;
  readyState = 0;
  /** Messages that came from the member. */
  messages = 0;
  private readonly at: TestHub;
  private readonly isOld: boolean;
  private end: FakeSocket | null = null;

  constructor(at: TestHub, isOld: boolean) {
    super();
    this.at = at;
    this.isOld = isOld;
    queueMicrotask(() => {
      this.readyState = 1;
      this.emit('open');
      this.connectToMember();
    });
  }

  send(data: Uint8Array | string): void {
    if (data === sharedWatch.again) this.connectToMember();
    else if (this.end && typeof data !== 'string')
      this.at.hub.onMessage(this.end, this.asSeenByMember(data));
  }

  /** A member that runs an older version ignores stream IDs. */
  private asSeenByMember(data: Uint8Array): Uint8Array {
    if (!this.isOld) return data;
    const { ask } = fromBinary(WatchAskSchema, data);
    return toBinary(WatchAskSchema, create(WatchAskSchema, { ask }));
  }

  /** Simulates the loss of the member. */
  lose(): void {
    if (this.end) this.at.hub.closed(this.end);
    this.end = null;
    this.emit('message', Buffer.from(sharedWatch.lost), false);
  }

  terminate(): void {
    this.readyState = 3;
    if (this.end) this.at.hub.closed(this.end);
  }

  private connectToMember(): void {
    const deliver = (message: Uint8Array) => {
      this.messages += 1;
      // The message arrives asynchronously, as over a network.
      setImmediate(() => this.emit('message', Buffer.from(message), true));
    };
    this.end = new (class extends FakeSocket {
      override send = deliver;
    })();
    this.at.sockets.push(this.end);
    this.at.hub.open(this.end);
  }
}

function setUp({ isOld = false } = {}) {
  const at = new TestHub(new Machine());
  const sockets: Socket[] = [];
  const openSharedWatches = () => {
    const socket = new Socket(at, isOld);
    sockets.push(socket);
    return socket;
  };
  const streams = new Streams();
  const serve = watchHandler({ openSharedWatches } as unknown as Upstream, streams);
  const open = (token?: string) => {
    const call = new Call(token);
    serve(call as unknown as ServerDuplexStream<Uint8Array, Uint8Array>);
    return call;
  };
  const write = async (...keys: string[]) => {
    for (const key of keys) at.apply(set(key, 'x'));
    await settled();
  };
  return { at, streams, sockets, open, write };
}

describe('watch streams that share a socket', () => {
  it('receive an event through one message, each under its own watch ID', async () => {
    const { sockets, open, write } = setUp();
    const [first, second, other] = [open(), open(), open()];
    first.watch('a');
    second.watch('b');
    second.watch('a', { watchId: 7n });
    other.watch('c');
    await settled();
    const before = sockets[0]?.messages ?? 0;
    await write('a');
    expect(sockets.map(({ messages }) => messages - before)).toEqual([1]);
    expect(first.client.received).toEqual(['0 created', '0 a@2']);
    expect(second.client.received).toEqual(['0 created', '7 created', '7 a@2']);
    expect(other.client.received).toEqual(['0 created']);
  });

  it('resume at the next member without gaps or duplicates', async () => {
    const { at, sockets, open, write } = setUp();
    const [first, second] = [open(), open()];
    first.watch('a');
    second.watch('a', { startRevision: 1n });
    await settled();
    await write('a', 'a');
    at.apply(set('a', 'while nobody is told'));
    sockets[0]?.lose();
    await settled();
    await write('a');
    const events = ['0 created', '0 a@2', '0 a@3', '0 a@4', '0 a@5'];
    expect(first.client.received).toEqual(events);
    expect(second.client.received).toEqual(events);
  });

  it('do not wait for one whose client reads nothing', async () => {
    const { open, write } = setUp();
    const [slow, quick] = [open(), open()];
    slow.client.reads = false;
    for (const call of [slow, quick]) call.watch('a');
    await settled();
    await write('a', 'a', 'a');
    expect(slow.client.received).toEqual(['0 created']);
    expect(quick.client.received).toEqual(['0 created', '0 a@2', '0 a@3', '0 a@4']);
    slow.client.resumeReading();
    await settled();
    expect(slow.client.received).toEqual(quick.client.received);
  });

  it('get progress notifications independently', async () => {
    const { at, open, write } = setUp();
    const value = 'x'.repeat(100_000);
    for (let count = 0; count < 10; count += 1) at.apply(set('large', value));
    const [reader, other] = [open(), open()];
    reader.client.reads = false;
    reader.watch('large', { startRevision: 1n });
    other.watch('a');
    await settled();
    other.sendRequest({ requestUnion: { case: 'progressRequest', value: {} } });
    await write('a');
    expect(at.hub.behind).toBe(1);
    expect(other.client.received).toContain('-1 progress');
  });

  it('are served by a member that runs an older version', async () => {
    const { open, write } = setUp({ isOld: true });
    const both = [open(), open()];
    for (const call of both) call.watch('a');
    await settled();
    await write('a');
    for (const call of both)
      call.sendRequest({ requestUnion: { case: 'progressRequest', value: {} } });
    await settled();
    for (const { client } of both)
      expect(client.received).toEqual(['0 created', '0 a@2', '-1 progress']);
  });

  it('are removed from the member when they are cancelled', async () => {
    const { at, open } = setUp();
    const [first, second] = [open(), open()];
    for (const call of [first, second]) call.watch('a');
    await settled();
    expect(at.hub.sizes).toEqual({ sockets: 2, watches: 2 });
    first.emit('cancelled');
    await settled();
    expect(at.hub.sizes).toEqual({ sockets: 1, watches: 1 });
    second.sendRequest({ requestUnion: { case: 'cancelRequest', value: { watchId: 0n } } });
    await settled();
    expect(second.client.received).toEqual(['0 created', '0 canceled']);
    expect(at.hub.sizes.watches).toBe(0);
  });

  it('belong to one user, and number at most 64', async () => {
    const { sockets, open } = setUp();
    for (const token of [undefined, 'one', 'other', undefined, 'one']) open(token).watch('a');
    await settled();
    expect(sockets.length).toBe(3);
    for (let count = 0; count < 64; count += 1) open().watch('a');
    await settled();
    expect(sockets.length).toBe(4);
  });

  it('end with the reason that the service reports', async () => {
    const { sockets, open } = setUp();
    const both = [open(), open()];
    await settled();
    sockets[0]?.emit('close', 1013, Buffer.from('no member serves watches'));
    const details = 'there is no connection available: no member serves watches';
    expect(both.map(({ status }) => status)).toEqual([
      { code: 14, details },
      { code: 14, details },
    ]);
  });

  it.each([
    [1006, '', 14, 'there is no connection available: the target closed the watch (1006)'],
    [1013, 'no leader', 14, 'there is no connection available: no leader'],
    [1007, 'bad request', 3, 'bad request'],
  ])('that the service closes with %i %s end with %i', async (close, reason, code, details) => {
    const { sockets, open } = setUp();
    const call = open();
    await settled();
    sockets[0]?.emit('close', close, Buffer.from(reason));
    expect(call.status).toEqual({ code, details });
  });

  it('continue after their client half-closes, until the bridge stops', async () => {
    const { streams, open, write } = setUp();
    const call = open();
    call.watch('a');
    call.push(null);
    await settled();
    await write('a');
    expect(call.client.received).toEqual(['0 created', '0 a@2']);
    streams.stop();
    expect(call.status).toMatchObject({ code: 14 });
  });

  it('fail individually on an invalid request', async () => {
    const { open, write } = setUp();
    const [bad, good] = [open(), open()];
    good.watch('a');
    bad.push(Buffer.from([0x0c]));
    await settled();
    expect(bad.status).toMatchObject({ code: 13 });
    await write('a');
    expect(good.client.received).toEqual(['0 created', '0 a@2']);
  });
});

describe('an unexpected exception', () => {
  const internal = { code: 13, details: 'quorate bridge: internal error' };
  const bug = () => {
    throw new Error('a bug');
  };

  beforeEach(() => {
    const logged = vi.spyOn(console, 'error').mockImplementation(() => {});
    return () => {
      expect(logged).toHaveBeenCalledOnce();
      logged.mockRestore();
    };
  });

  it('while a socket opens ends the stream with an error', async () => {
    const call = new Call();
    const serve = watchHandler({ openSharedWatches: bug } as unknown as Upstream, new Streams());
    serve(call as unknown as ServerDuplexStream<Uint8Array, Uint8Array>);
    await settled();
    expect(call.status).toEqual(internal);
  });

  it('while a stream is written to ends that stream alone', async () => {
    const { open, write } = setUp();
    const [broken, other] = [open(), open()];
    for (const call of [broken, other]) call.watch('a');
    await settled();
    broken.client.write = bug;
    await write('a');
    expect([broken.status, other.status]).toEqual([internal, null]);
    expect(other.client.received).toEqual(['0 created', '0 a@2']);
  });

  it('while a request is passed on ends the stream with an error', async () => {
    const { sockets, open } = setUp();
    const call = open();
    await settled();
    vi.spyOn(sockets[0] as Socket, 'send').mockImplementationOnce(bug);
    call.watch('a');
    await settled();
    expect(call.status).toEqual(internal);
  });

  it('while a message is handled ends the streams of its socket, and later ones work', async () => {
    const { sockets, open, write } = setUp();
    const first = open();
    await settled();
    vi.spyOn(sockets[0] as Socket, 'send').mockImplementationOnce(bug);
    sockets[0]?.emit('message', Buffer.from('a receipt'), false);
    await settled();
    expect(first.status).toEqual(internal);
    const later = open();
    later.watch('a');
    await settled();
    await write('a');
    expect(later.client.received).toEqual(['0 created', '0 a@2']);
  });
});
