/**
 * A tenant's group as a session meets it: a real member that responds at every place, reached by sockets
 * that deliver in later turns and can be cut at any message.
 *
 * The member's clock stands still until a test moves it, so no lease expires.
 */
import { create, toBinary } from '@bufbuild/protobuf';
import { WatchTellSchema } from '../../../src/api/gen/watch_pb.js';
import { memberPaths, parseMemberName } from '../../../src/api/member.ts';
import { watchPing } from '../../../src/api/watch-pong.ts';
import type { RouterEnv } from '../../../src/router/env.ts';
import { SimSocket } from '../../sim/watch/sim-socket.ts';
import { beginIsolate } from '../../support/isolate.ts';
import { failure, fakeMembers, type Sent } from '../support/members.ts';
import { RealLeader } from '../support/real-leader.ts';

type Handler = (event: { data: unknown }) => void;

/** A member that has its turns in macrotasks, like an object that yields to other events. */
class Host {
  nowMs = Date.now();
  readonly leader = new RealLeader({ now: () => this.nowMs });
  private isRunning = false;

  get member() {
    return this.leader.cluster.life(1).member;
  }

  /** Lets the member do what it has put off. */
  runSoon(): void {
    if (this.isRunning) return;
    this.isRunning = true;
    setImmediate(async () => {
      this.isRunning = false;
      if (await this.leader.runDueEvent()) this.runSoon();
    });
  }
}

/** The router's end. What either end sends arrives in a macrotask of its own, in order. */
class Wire {
  binaryType = 'blob';
  readyState = 1;
  readonly end: SimSocket;
  private readonly handlers = new Map<string, Handler[]>();
  private readonly host: Host;

  constructor(host: Host) {
    this.host = host;
    const ignore = () => {};
    const wire = this;
    this.end = new (class extends SimSocket {
      override send(message: Uint8Array): void {
        const data = message.slice().buffer;
        wire.later(() => wire.emit('message', { data }));
      }
      override close(): void {
        this.leave();
        wire.later(() => wire.cut());
      }
    })(ignore, ignore);
  }

  addEventListener(type: string, handler: Handler): void {
    this.handlers.set(type, [...(this.handlers.get(type) ?? []), handler]);
  }

  accept(): void {
    if (!this.host.leader.cluster.openWatch(1, this.end)) this.end.close();
  }

  send(data: string | Uint8Array): void {
    if (this.readyState !== 1) throw new Error('closed');
    // Responds as a member of version 0.1.0 does, without a position.
    if (data === watchPing) this.later(() => this.emit('message', { data: 'pong' }));
    else if (typeof data !== 'string')
      this.later(() => this.host.member.onWatchMessage(this.end, data));
  }

  close(): void {
    this.readyState = 3;
    this.later(() => this.tellMember());
  }

  /** As when the member is aborted: nothing more arrives, on either side. */
  cut(): void {
    if (this.readyState !== 1) return;
    this.readyState = 3;
    this.tellMember();
    this.emit('close', { data: null });
  }

  private tellMember(): void {
    this.end.leave();
    this.host.member.onWatchClosed(this.end);
  }

  private later(run: () => void): void {
    setImmediate(() => {
      if (this.readyState === 1) run();
      else this.tellMember();
      this.host.runSoon();
    });
  }

  private emit(type: string, event: { data: unknown }): void {
    for (const handler of this.handlers.get(type) ?? []) handler(event);
  }
}

export class Group {
  /** A test may replace it by another group's, to model a member that lags. */
  host = new Host();
  readonly env: RouterEnv;
  readonly wires: Wire[] = [];
  /** Places that were asked for a socket. */
  readonly asked: number[] = [];
  /** Runs before the member gets a request. */
  beforeRequest: ((sent: Sent) => void | Promise<void>) | null = null;
  /** Requests of this kind are refused with TooManyRequests. */
  busyWith: string | undefined;
  /** Places that refuse sockets, and cannot be reached at all. */
  readonly down = new Set<number>();
  /** Questions that the platform has refused; null: it lets the router ask. */
  refused: number | null = null;

  constructor() {
    beginIsolate();
    const fake = fakeMembers(async (sent) => {
      if (this.down.has(sent.place)) throw new Error('unreachable');
      if (sent.request.op.case === this.busyWith) return failure('TooManyRequests');
      await this.beforeRequest?.(sent);
      const reply = await this.host.leader.script(sent);
      this.host.runSoon();
      return reply;
    });
    this.env = { ...fake.env, RAFT_NODE: this.withSockets(fake.env.RAFT_NODE) };
  }

  /** The member's state, for reading. */
  get machine() {
    return this.host.leader.machine;
  }

  /** The numbers of streams and watches at the member. */
  get sizes() {
    return this.host.member.status().watches;
  }

  /** Sends the commands together, so that the member applies them in one turn if they fit. */
  async apply(...commands: Uint8Array[]): Promise<void> {
    await this.host.leader.applyTogether(commands);
    this.host.runSoon();
  }

  /** The object hibernates: memory goes, sockets and attachments stay. */
  hibernate(): void {
    this.host.leader.cluster.end(1);
  }

  /** A single member always leads, so this message is injected. */
  tellNoLeader(): void {
    const tell = create(WatchTellSchema, { tell: { case: 'noLeader', value: true } });
    for (const { end } of this.wires) end.send(toBinary(WatchTellSchema, tell));
  }

  private withSockets(members: DurableObjectNamespace): DurableObjectNamespace {
    const get = (id: string) => ({
      fetch: async (url: string, init: RequestInit) => {
        if (this.refused !== null) {
          this.refused += 1;
          throw new Error('Too many subrequests by single Worker invocation.');
        }
        if (url !== memberPaths.watch)
          return (members.get(id as never) as DurableObjectStub).fetch(url, init);
        const place = parseMemberName(id)?.place ?? 0;
        this.asked.push(place);
        if (this.down.has(place)) throw new Error('unreachable');
        // The first request creates the group.
        await this.host.leader.start();
        const wire = new Wire(this.host);
        this.wires.push(wire);
        return { status: 101, webSocket: wire };
      },
    });
    return { idFromName: (name: string) => name, get } as unknown as DurableObjectNamespace;
  }

  /** The member at the other end of every socket dies. */
  cutAll(): void {
    for (const wire of this.wires) wire.cut();
  }
}
