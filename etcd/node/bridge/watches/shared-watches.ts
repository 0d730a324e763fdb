/**
 * Multiplexes the watches of many streams over shared sockets to the service. An event arrives once
 * for all matching watches of a socket. Each stream has its own session, so no stream waits for
 * another.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import type { WebSocket } from 'ws';
import {
  type WatchAsk,
  WatchAskSchema,
  type WatchTell,
  WatchTellSchema,
} from '../../../../src/common/gen/watch_pb.js';
import { sharedWatch } from '../../../../src/common/protocol/encoding/watch-protocols.ts';
import { MultiplexedConnection, Multiplexer } from '../../../../src/watch/multiplexer.ts';
import { type CallContext, sharedContextFor } from '../common/call-context.ts';
import { guarded } from '../common/faults.ts';
import { type CallFailed, failureOf } from '../common/status.ts';
import type { Upstream } from '../upstream/upstream.ts';
import { enqueueDispatch } from './dispatch-queue.ts';
import { monitorSocket } from './watch-socket.ts';

type EndStream = (why: CallFailed) => void;

/** A hibernating member remembers about this many watches per socket. */
const streamsMax = 64;
/**
 * A socket that was opened with a user's token accepts new streams only for this long, because the
 * service checks the token's expiry only when the socket opens.
 */
const tokenMs = 5_000;
/**
 * The limit on requests in flight, where each counts as one plus its size in KiB. The service
 * closes a socket on which more are waiting.
 */
const inFlightMax = 2_000;
/** A socket without streams is closed after this time. */
const idleMs = 5_000;

export class SharedWatches {
  private readonly upstream: Upstream;
  /** The sockets of each user, because a socket has one user. */
  private readonly byUser = new Map<string, Set<SharedUpstreamSocket>>();

  constructor(upstream: Upstream) {
    this.upstream = upstream;
  }

  /** Returns a channel for one stream. `end` is called when the socket closes. */
  join(context: CallContext, end: EndStream): StreamChannel {
    return new StreamChannel(this.socketFor(context), end);
  }

  private socketFor(context: CallContext): SharedUpstreamSocket {
    const { userToken, certifiedUser, requiresLeader, dialled } = context;
    // Neither string can contain a line break, because both come from headers.
    const name = `${userToken}\n${certifiedUser}\n${requiresLeader}`;
    const sockets = this.byUser.get(name) ?? new Set();
    for (const socket of sockets) if (socket.hasRoom) return socket;
    const sharedContext = {
      ...sharedContextFor({ userToken, certifiedUser }),
      requiresLeader,
      dialled,
    };
    const socket = new SharedUpstreamSocket(this.upstream, sharedContext, () => {
      sockets.delete(socket);
      if (sockets.size === 0) this.byUser.delete(name);
    });
    sockets.add(socket);
    this.byUser.set(name, sockets);
    return socket;
  }
}

/** The ID of the flow-control request, whose reply allows more requests to be sent. */
const fence = 0;

class SharedUpstreamSocket {
  /** Stays pending if the socket fails to open, which ends its streams. */
  readonly opened: Promise<void>;
  readonly channels = new Set<StreamChannel>();
  readonly multiplexer = new Multiplexer((request, stream) => this.send(request, stream));
  private readonly socket: WebSocket;
  private readonly onClose: () => void;
  private state: 'opening' | 'open' | 'lost' | 'over' = 'opening';
  private readonly closesAt: number;
  private inFlight = 0;
  private queued: Uint8Array[] = [];
  private idle: NodeJS.Timeout | undefined;

  constructor(upstream: Upstream, context: CallContext, onClose: () => void) {
    this.onClose = onClose;
    this.closesAt =
      context.userToken === '' ? Number.POSITIVE_INFINITY : performance.now() + tokenMs;
    const socket = upstream.openSharedWatches(context);
    this.socket = socket;
    this.opened = new Promise((resolve) => socket.on('open', resolve));
    // After an exception, any stream of this socket may have missed an event, so all of them end.
    const end: EndStream = (why) => this.end(why);
    const dispatch = guarded(end, (message: WatchTell | null, data: Buffer) =>
      message ? this.handleMessage(message) : this.handleText(data),
    );
    const receive = guarded(end, (data: Buffer, isBinary: boolean) => {
      const message = isBinary ? fromBinary(WatchTellSchema, data) : null;
      enqueueDispatch(message?.slots.length ?? 0, () => dispatch(message, data));
    });
    socket.on('message', receive);
    monitorSocket(socket, upstream, context, end);
  }

  get hasRoom(): boolean {
    // After the member was lost, the tenant's name may refer to a different tenant.
    const isUsable = this.state === 'opening' || this.state === 'open';
    return isUsable && this.channels.size < streamsMax && performance.now() < this.closesAt;
  }

  add(channel: StreamChannel): void {
    this.channels.add(channel);
    clearTimeout(this.idle);
  }

  delete(channel: StreamChannel): void {
    this.channels.delete(channel);
    if (this.channels.size === 0) this.idle = setTimeout(() => this.close(), idleMs).unref();
  }

  private send(request: WatchAsk['ask'], stream: number): void {
    this.queued.push(toBinary(WatchAskSchema, create(WatchAskSchema, { ask: request, stream })));
    this.sendQueued();
  }

  /**
   * Sends queued requests up to the in-flight limit, and then a request whose reply resets the
   * count.
   */
  private sendQueued(): void {
    if (this.socket.readyState !== this.socket.OPEN || this.inFlight >= inFlightMax) return;
    let count = 0;
    for (const request of this.queued) {
      if (this.inFlight >= inFlightMax) break;
      this.socket.send(request);
      this.inFlight += 1 + request.length / 1024;
      count += 1;
    }
    this.queued.splice(0, count);
    if (this.inFlight < inFlightMax) return;
    const request = { case: 'locate', value: fence } as const;
    this.socket.send(toBinary(WatchAskSchema, create(WatchAskSchema, { ask: request })));
  }

  private handleMessage(message: WatchTell): void {
    const { tell: reply } = message;
    if (reply.case === 'hello') this.state = 'open';
    if (reply.case === 'located' && reply.value === fence) this.resetInFlight();
    else this.multiplexer.receive(message);
  }

  private resetInFlight(): void {
    this.inFlight = 0;
    this.sendQueued();
  }

  private handleText(data: Buffer): void {
    const text = data.toString();
    if (text.startsWith('{')) this.end(failureOf(400, data));
    else if (text === sharedWatch.lost) this.handleMemberLost();
    // Echoing the receipt proves that the bridge is reading.
    else this.socket.send(text);
  }

  private handleMemberLost(): void {
    this.state = 'lost';
    this.queued = [];
    this.inFlight = 0;
    this.socket.send(sharedWatch.again);
    this.multiplexer.handleDisconnect();
  }

  private close(): void {
    this.state = 'over';
    this.onClose();
    this.socket.terminate();
  }

  private end(why: CallFailed): void {
    if (this.state === 'over') return;
    this.close();
    for (const channel of [...this.channels]) channel.end(why);
  }
}

/** The connection of one gRPC stream's session. */
export class StreamChannel extends MultiplexedConnection {
  readonly opened: Promise<void>;
  readonly end: EndStream;
  private readonly shared: SharedUpstreamSocket;

  constructor(shared: SharedUpstreamSocket, end: EndStream) {
    super(shared.multiplexer);
    this.shared = shared;
    this.end = end;
    this.opened = shared.opened;
    shared.add(this);
  }

  override close(): void {
    super.close();
    this.shared.delete(this);
  }
}
