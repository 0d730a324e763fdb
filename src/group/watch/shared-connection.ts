/**
 * When an isolate has many watch streams with the same tenant and caller, they share sockets to the member
 * (src/watch/README.md). The member still checks each watch on its own.
 *
 * On Workers, sockets and timers belong to the request that created them. So only a socket's owner uses it,
 * and other requests pass their messages to the owner through a promise. When the owner's request ends, the
 * others open a new socket and resume, as they do when a member fails.
 */
import { fromBinary, toJsonString } from '@bufbuild/protobuf';
import { AuthCallerSchema } from '../../common/gen/member_pb.js';
import { type WatchAsk, WatchTellSchema } from '../../common/gen/watch_pb.js';
import { steadyDelay } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { MultiplexedConnection, Multiplexer } from '../../watch/multiplexer.ts';
import type { Connection, ConnectionListener } from '../../watch/session.ts';
import { type ConnectionOptions, MemberConnection } from './connection.ts';
import { knownCaller } from './watcher.ts';

/** This many streams keep sockets of their own, which do not depend on another request. */
export const unsharedMax = 32;
/** With `sharedWatchesMax`, this fits into the attachment of a hibernating socket. */
export const streamsPerSocket = 50;
/** A stream with more watches does not share a socket. */
export const sharedWatchesMax = 4;
const checkEveryMs = 2_000;
/** The platform may stop an owner without notice, for example at its CPU limit. */
const missedChecksMax = 2;

/** The streams that may share sockets with each other. */
interface Pool {
  streams: number;
  readonly sockets: Set<SharedSocket>;
}

const pools = perIsolate(() => new Map<string, Pool>());

/** Returns a shared connection if there are enough similar streams, and otherwise one from `openOwn`. */
export function pooledConnection(
  options: ConnectionOptions,
  listener: ConnectionListener,
  openOwn: () => Connection,
): Connection {
  const key = poolKey(options);
  if (key === null) return openOwn();
  const all = pools();
  const pool = all.getOrInsertComputed(key, () => ({ streams: 0, sockets: new Set() }));
  pool.streams += 1;
  const connection =
    pool.streams > unsharedMax ? new SharedConnection(options, listener, pool) : openOwn();
  return {
    open: () => connection.open(),
    send: (request) => connection.send(request),
    leave: () => connection.leave(),
    close: () => {
      connection.close();
      pool.streams -= 1;
      if (pool.streams === 0) all.delete(key);
    },
  };
}

/** Null if the stream needs a check that only opening its own socket makes: of its login, of the leader, or of hidden history. */
function poolKey(options: ConnectionOptions): string | null {
  const { tenant, credentials, requireLeader, requireQuorum, preferNearest } = options;
  const caller = knownCaller(credentials);
  if (caller === null || requireLeader || credentials.hidesHistory) return null;
  const settings = [tenant, requireQuorum, preferNearest, credentials.untilMs].join();
  return settings + toJsonString(AuthCallerSchema, caller);
}

/** Returns a function that any request may call to run `work` once in the current request. */
function inThisRequest(work: () => void): () => void {
  // A promise made by `new Promise` loses the context of its request when another one resolves it.
  const { promise, resolve } = Promise.withResolvers<void>();
  void promise.then(work);
  return resolve;
}

/** Its methods may run in the owner's request, so they do no I/O unless this is the owner. */
class SharedConnection implements Connection {
  readonly listener: ConnectionListener;
  /** Moves to another socket. */
  evict: () => void = () => {};
  private readonly options: ConnectionOptions;
  private readonly pool: Pool;
  private readonly timer = setInterval(() => this.check(), checkEveryMs);
  private socket!: SharedSocket;
  private stream!: MultiplexedConnection;
  private seenHeartbeats = 0;
  private missedChecks = 0;
  private isClosed = false;

  constructor(options: ConnectionOptions, listener: ConnectionListener, pool: Pool) {
    this.options = options;
    this.listener = listener;
    this.pool = pool;
    this.join();
  }

  open(): void {
    this.stream.open();
  }

  send(request: WatchAsk['ask']): void {
    this.stream.send(request);
  }

  leave(): void {
    this.stream.leave();
  }

  close(): void {
    this.isClosed = true;
    this.leaveSocket();
  }

  private join(): void {
    const { pool, options } = this;
    this.socket =
      [...pool.sockets].find(({ hasRoom }) => hasRoom) ?? new SharedSocket(options, pool, this);
    this.socket.users.add(this);
    this.stream = new MultiplexedConnection(this.socket.multiplexer).connect(this.listener);
    this.missedChecks = 0;
    this.evict = inThisRequest(() => {
      if (this.isClosed) return;
      this.leaveSocket();
      this.join();
      this.listener.lost();
    });
  }

  private leaveSocket(): void {
    const { socket } = this;
    socket.users.delete(this);
    if (socket.owner === this) socket.close();
    else this.stream.close();
  }

  private check(): void {
    const { socket } = this;
    if (this.isClosed) clearInterval(this.timer);
    else if (socket.owner === this) socket.heartbeats += 1;
    // Cloudflare makes up for missed timers in a burst, which would leave the owner no time.
    else if (steadyDelay(0) < checkEveryMs) {
      this.missedChecks = socket.heartbeats === this.seenHeartbeats ? this.missedChecks + 1 : 0;
      this.seenHeartbeats = socket.heartbeats;
      if (this.missedChecks >= missedChecksMax) socket.abandon();
    }
  }
}

class SharedSocket {
  readonly owner: SharedConnection;
  /** Includes the owner. */
  readonly users = new Set<SharedConnection>();
  readonly multiplexer = new Multiplexer((request, stream) => this.send(request, stream));
  /** Increases as long as the owner's request runs. */
  heartbeats = 0;
  private readonly pool: Pool;
  private readonly member: MemberConnection;
  private state: 'opening' | 'open' | 'abandoned' = 'opening';
  private outgoing: (readonly [WatchAsk['ask'], number])[] = [];
  private wakeOwner = inThisRequest(() => this.flush());

  constructor(options: ConnectionOptions, pool: Pool, owner: SharedConnection) {
    this.owner = owner;
    this.pool = pool;
    pool.sockets.add(this);
    this.member = new MemberConnection(options, {
      opened: () => {
        if (this.state === 'abandoned') return;
        this.state = 'open';
        this.wakeOwner();
      },
      received: (data) => {
        if (this.state === 'open') this.multiplexer.receive(fromBinary(WatchTellSchema, data));
      },
      lost: () => {
        if (this.state === 'abandoned') return;
        this.state = 'opening';
        this.outgoing = [];
        this.multiplexer.handleDisconnect();
        this.member.open();
      },
      outOfSubrequests: () => this.abandon(),
      failed: (reason) => {
        const affected = this.state === 'abandoned' ? [owner] : [...this.users].reverse();
        for (const { listener } of affected) listener.failed(reason);
      },
    });
    this.member.open();
  }

  get hasRoom(): boolean {
    return this.users.size < streamsPerSocket && this.member.suitsNewWatches;
  }

  /** Any request may call this. The newest user becomes the next owner, because it will probably stay longest. */
  abandon(): void {
    if (this.state === 'abandoned') return;
    this.state = 'abandoned';
    this.outgoing = [];
    this.pool.sockets.delete(this);
    for (const user of [...this.users].reverse()) user.evict();
  }

  /** Only the owner may call this. */
  close(): void {
    this.abandon();
    this.member.close();
  }

  private send(request: WatchAsk['ask'], stream: number): void {
    if (this.state === 'abandoned') return;
    if (request.case === 'create') request.value.isCopied = true;
    if (this.outgoing.push([request, stream]) === 1) this.wakeOwner();
  }

  private flush(): void {
    this.wakeOwner = inThisRequest(() => this.flush());
    if (this.state !== 'open') return;
    for (const [request, stream] of this.outgoing.splice(0)) this.member.send(request, stream);
  }
}
