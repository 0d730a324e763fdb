/**
 * Sockets to the service that the watches of many streams share. An event comes once for all watches of a
 * socket that want it. Each stream has a session of its own, so none waits for the others.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import type { WebSocket } from 'ws';
import {
  type WatchAsk,
  WatchAskSchema,
  type WatchTell,
  WatchTellSchema,
} from '../api/gen/watch_pb.js';
import { sharedWatch } from '../api/shared-watch.ts';
import type { Connection, ConnectionUser } from '../watch/session.ts';
import { type Asking, onBehalfOf } from './asking.ts';
import { guarded } from './faults.ts';
import { type CallFailed, failureOf } from './status.ts';
import { tellInTurn } from './told-in-turns.ts';
import type { Upstream } from './upstream.ts';
import { followSocket } from './watch-socket.ts';

type End = (why: CallFailed) => void;

/** A member that hibernates remembers about so many watches of a socket. */
const streamsMax = 64;
/**
 * So long after it was opened with a user's token, a socket takes further streams. The service looks only
 * then whether the token has expired.
 */
const tokenMs = 5_000;
/**
 * So many requests may be on their way, each with its bytes in KiB. The service closes a socket on which
 * more wait.
 */
const underWayMax = 2_000;
/** A socket without a stream is closed after so long. */
const idleMs = 5_000;
/** How long the bridge waits before it tries again at a service that does not know the protocol. */
const unknownForMs = 60_000;

export class SharedWatches {
  private readonly upstream: Upstream;
  /** The sockets of each user, because a socket has one user. */
  private readonly byUser = new Map<string, Set<SharedSocket>>();
  private unknownUntilMs = 0;

  constructor(upstream: Upstream) {
    this.upstream = upstream;
  }

  /** A line for one stream. Null: the service runs older code. `end`: the socket is gone. */
  async join(asking: Asking, end: End): Promise<Line | null> {
    if (performance.now() < this.unknownUntilMs) return null;
    const line = new Line(this.socketFor(asking), end);
    if (await line.isServed) return line;
    this.unknownUntilMs = performance.now() + unknownForMs;
    return null;
  }

  private socketFor(asking: Asking): SharedSocket {
    const { userToken, certifiedUser, requiresLeader, dialled } = asking;
    // Neither text can have a line break, because both come from headers.
    const name = `${userToken}\n${certifiedUser}\n${requiresLeader}`;
    const known = this.byUser.get(name) ?? new Set();
    for (const socket of known) if (socket.hasRoom) return socket;
    const all = { ...onBehalfOf({ userToken, certifiedUser }), requiresLeader, dialled };
    const socket = new SharedSocket(this.upstream, all, () => {
      known.delete(socket);
      if (known.size === 0) this.byUser.delete(name);
    });
    known.add(socket);
    this.byUser.set(name, known);
    return socket;
  }
}

/** The number of the question that makes room for more. */
const fence = 0;

/** What a number on the socket stands for: a slot or a token of a session. */
interface Asked {
  readonly line: Line;
  readonly own: number;
}

class SharedSocket {
  /** False: the service does not know the protocol. */
  readonly isServed: Promise<boolean>;
  readonly lines = new Set<Line>();
  private served: (isServed: boolean) => void = () => {};
  private readonly socket: WebSocket;
  private readonly gone: () => void;
  private readonly streams = new Map<number, Line>();
  private readonly asked = new Map<number, Asked>();
  private count = 0;
  /** What the member said first. Null: there is none at the moment. */
  private hello: WatchTell | null = null;
  private state: 'opening' | 'open' | 'lost' | 'over' = 'opening';
  private readonly closesAt: number;
  private underWay = 0;
  private held: Uint8Array[] = [];
  private idle: NodeJS.Timeout | undefined;

  constructor(upstream: Upstream, asking: Asking, gone: () => void) {
    this.gone = gone;
    this.closesAt =
      asking.userToken === '' ? Number.POSITIVE_INFINITY : performance.now() + tokenMs;
    const socket = upstream.openSharedWatches(asking);
    this.socket = socket;
    this.isServed = new Promise((resolve) => {
      this.served = resolve;
    });
    socket.on('open', () => {
      this.served(socket.protocol === sharedWatch.protocol);
      if (socket.protocol !== sharedWatch.protocol) this.close();
    });
    // After an exception, any stream of this socket may have missed an event, so all of them end.
    const end: End = (why) => this.end(why);
    const dispatch = guarded(end, (message: WatchTell | null, data: Buffer) =>
      message ? this.hear(message) : this.hearText(data),
    );
    const receive = guarded(end, (data: Buffer, isBinary: boolean) => {
      const message = isBinary ? fromBinary(WatchTellSchema, data) : null;
      tellInTurn(message?.slots.length ?? 0, () => dispatch(message, data));
    });
    socket.on('message', receive);
    followSocket(socket, upstream, asking, end);
  }

  get hasRoom(): boolean {
    // The name of a tenant may have come to mean another one since the member was lost.
    const isFit = this.state === 'opening' || this.state === 'open';
    return isFit && this.lines.size < streamsMax && performance.now() < this.closesAt;
  }

  add(line: Line): void {
    this.lines.add(line);
    clearTimeout(this.idle);
  }

  delete(line: Line): void {
    this.lines.delete(line);
    if (this.lines.size === 0) this.idle = setTimeout(() => this.close(), idleMs).unref();
  }

  /** Returns the number of the stream. */
  enter(line: Line): number {
    this.count += 1;
    this.streams.set(this.count, line);
    return this.count;
  }

  leave(stream: number): void {
    this.streams.delete(stream);
  }

  /** The number under which the member answers. */
  numberFor(line: Line, own: number): number {
    this.count += 1;
    this.asked.set(this.count, { line, own });
    return this.count;
  }

  forget(number: number): void {
    this.asked.delete(number);
  }

  send(ask: WatchAsk['ask'], stream: number): void {
    this.held.push(toBinary(WatchAskSchema, create(WatchAskSchema, { ask, stream })));
    this.sendHeld();
  }

  /** Sends as much as may be under way, and a question whose answer makes room for more. */
  private sendHeld(): void {
    if (this.socket.readyState !== this.socket.OPEN || this.underWay >= underWayMax) return;
    let count = 0;
    for (const ask of this.held) {
      if (this.underWay >= underWayMax) break;
      this.socket.send(ask);
      this.underWay += 1 + ask.length / 1024;
      count += 1;
    }
    this.held.splice(0, count);
    if (this.underWay < underWayMax) return;
    const ask = { case: 'locate', value: fence } as const;
    this.socket.send(toBinary(WatchAskSchema, create(WatchAskSchema, { ask })));
  }

  /** What a stream that comes later has to know of the member. Null: it will be told. */
  get greeting(): WatchTell | null {
    return this.hello;
  }

  private hear(message: WatchTell): void {
    const { tell, stream, slots } = message;
    switch (tell.case) {
      case 'created':
      case 'located': {
        const { value: number } = tell;
        if (number === fence) this.makeRoom();
        const asked = this.asked.get(number);
        if (!asked) return;
        if (tell.case === 'located') this.forget(number);
        tell.value = asked.own;
        asked.line.hear(message);
        return;
      }
      case 'canceled':
      case 'events': {
        const { value } = tell;
        const numbers = slots.length > 0 ? slots : [value.slot];
        // Each stream hears the same message with its own slot, because copies would cost more than the rest.
        for (const number of numbers) {
          const asked = this.asked.get(number);
          if (!asked) continue;
          if (tell.case === 'canceled') this.forget(number);
          value.slot = asked.own;
          asked.line.hear(message);
        }
        return;
      }
      case 'hello':
        this.hello = message;
        this.state = 'open';
        break;
      case 'progress':
      case 'noLeader':
      case undefined:
        break;
      default:
        tell satisfies never;
    }
    if (stream === 0) for (const line of [...this.streams.values()]) line.hear(message);
    else this.streams.get(stream)?.hear(message);
  }

  private makeRoom(): void {
    this.underWay = 0;
    this.sendHeld();
  }

  private hearText(data: Buffer): void {
    const text = data.toString();
    if (text.startsWith('{')) this.end(failureOf(400, data));
    else if (text === sharedWatch.lost) this.lose();
    // A receipt proves that the bridge reads.
    else this.socket.send(text);
  }

  private lose(): void {
    const lines = [...this.streams.values()];
    this.streams.clear();
    this.asked.clear();
    this.hello = null;
    this.state = 'lost';
    this.held = [];
    this.underWay = 0;
    this.socket.send(sharedWatch.again);
    for (const line of lines) line.lose();
  }

  private close(): void {
    this.state = 'over';
    this.gone();
    this.socket.terminate();
  }

  private end(why: CallFailed): void {
    if (this.state === 'over') return;
    this.close();
    this.served(true);
    for (const line of [...this.lines]) line.end(why);
  }
}

/** The connection of one stream's session. */
export class Line implements Connection {
  readonly isServed: Promise<boolean>;
  readonly end: End;
  private readonly socket: SharedSocket;
  private user: ConnectionUser | null = null;
  /** Null: not connected. */
  private stream: number | null = null;
  /** Numbers on the socket by the session's own. */
  private readonly slots = new Map<number, number>();

  constructor(socket: SharedSocket, end: End) {
    this.socket = socket;
    this.end = end;
    this.isServed = socket.isServed;
    socket.add(this);
  }

  connect(user: ConnectionUser): Connection {
    this.user = user;
    return this;
  }

  open(): void {
    if (this.stream !== null) return;
    this.stream = this.socket.enter(this);
    const { greeting } = this.socket;
    if (greeting) this.hear(greeting);
    this.user?.opened();
  }

  send(ask: WatchAsk['ask']): void {
    if (this.stream === null) return;
    const sent = this.renumbered(ask);
    if (sent) this.socket.send(sent, this.stream);
  }

  hear(tell: WatchTell): void {
    if (tell.tell.case === 'canceled') this.slots.delete(tell.tell.value.slot);
    this.user?.heard(tell);
  }

  lose(): void {
    this.stream = null;
    this.slots.clear();
    this.user?.lost();
  }

  leave(): void {
    if (this.stream === null) return;
    for (const number of this.slots.values()) {
      this.socket.send({ case: 'cancel', value: number }, this.stream);
      this.socket.forget(number);
    }
    this.slots.clear();
    this.socket.leave(this.stream);
    this.stream = null;
  }

  close(): void {
    this.leave();
    this.socket.delete(this);
  }

  /** Null: the member has ended that watch already. */
  private renumbered(ask: WatchAsk['ask']): WatchAsk['ask'] | null {
    switch (ask.case) {
      case 'create': {
        const slot = this.socket.numberFor(this, ask.value.slot);
        this.slots.set(ask.value.slot, slot);
        return { ...ask, value: { ...ask.value, slot } };
      }
      case 'locate':
        return { ...ask, value: this.socket.numberFor(this, ask.value) };
      case 'cancel':
      case 'more': {
        const value = this.slots.get(ask.value);
        return value === undefined ? null : { ...ask, value };
      }
      default:
        return ask;
    }
  }
}
