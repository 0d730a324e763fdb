/**
 * Carries the watches of many sessions over one socket to a member, which then sends each event once for
 * all of them. Each session is a stream with its own number, and reads history at its own pace.
 */
import type { WatchAsk, WatchTell } from '../common/gen/watch_pb.js';
import type { Connection, ConnectionListener } from './session.ts';

/** Maps a number on the shared socket back to a session's own slot or token. */
interface Route {
  readonly connection: MultiplexedConnection;
  readonly localNumber: number;
}

export class Multiplexer {
  readonly send: (request: WatchAsk['ask'], stream: number) => void;
  /** The member's first message, which later streams need too. Null while there is no member. */
  hello: WatchTell | null = null;
  private readonly streams = new Map<number, MultiplexedConnection>();
  private readonly routes = new Map<number, Route>();
  /** The last number that was assigned. Numbers start at 1. */
  private lastNumber = 0;

  /** `send` must buffer the requests that it gets before a member is connected. */
  constructor(send: Multiplexer['send']) {
    this.send = send;
  }

  /** Registers a stream and returns its number. */
  addStream(connection: MultiplexedConnection): number {
    this.lastNumber += 1;
    this.streams.set(this.lastNumber, connection);
    return this.lastNumber;
  }

  removeStream(stream: number): void {
    this.streams.delete(stream);
  }

  /** Assigns the number that the member uses for this slot or token in its replies. */
  addRoute(connection: MultiplexedConnection, localNumber: number): number {
    this.lastNumber += 1;
    this.routes.set(this.lastNumber, { connection, localNumber });
    return this.lastNumber;
  }

  removeRoute(number: number): void {
    this.routes.delete(number);
  }

  /**
   * Dispatches a message to its streams. This modifies the message, because a copy for each stream
   * would cost more than all the rest.
   */
  receive(message: WatchTell): void {
    const { tell: payload, stream, slots } = message;
    switch (payload.case) {
      case 'created':
      case 'located': {
        const route = this.routes.get(payload.value);
        if (!route) return;
        if (payload.case === 'located') this.removeRoute(payload.value);
        payload.value = route.localNumber;
        route.connection.receive(message);
        return;
      }
      case 'canceled':
      case 'events': {
        const { value } = payload;
        for (const number of slots.length > 0 ? slots : [value.slot]) {
          const route = this.routes.get(number);
          if (!route) continue;
          if (payload.case === 'canceled') this.removeRoute(number);
          value.slot = route.localNumber;
          route.connection.receive(message);
        }
        return;
      }
      case 'hello':
        this.hello = message;
        break;
      case 'progress':
      case 'noLeader':
      case undefined:
        break;
      default:
        payload satisfies never;
    }
    if (stream === 0)
      for (const connection of [...this.streams.values()]) connection.receive(message);
    else this.streams.get(stream)?.receive(message);
  }

  /**
   * Handles the loss of the member. The sessions send their requests again, for the next member.
   */
  handleDisconnect(): void {
    const connections = [...this.streams.values()];
    this.streams.clear();
    this.routes.clear();
    this.hello = null;
    for (const connection of connections) connection.handleDisconnect();
  }
}

/** One session's connection through a multiplexer. */
export class MultiplexedConnection implements Connection {
  private readonly multiplexer: Multiplexer;
  private listener: ConnectionListener | null = null;
  /** The stream's number, or null while it is not connected. */
  private stream: number | null = null;
  /** Maps the session's own slots to their numbers on the shared socket. */
  private readonly slots = new Map<number, number>();

  constructor(socket: Multiplexer) {
    this.multiplexer = socket;
  }

  connect(listener: ConnectionListener): this {
    this.listener = listener;
    return this;
  }

  open(): void {
    if (this.stream !== null) return;
    this.stream = this.multiplexer.addStream(this);
    const { hello } = this.multiplexer;
    if (hello) this.receive(hello);
    this.listener?.opened();
  }

  send(request: WatchAsk['ask']): void {
    if (this.stream === null) return;
    const sent = this.renumbered(request);
    if (sent) this.multiplexer.send(sent, this.stream);
  }

  receive(message: WatchTell): void {
    if (message.tell.case === 'canceled') this.slots.delete(message.tell.value.slot);
    this.listener?.received(message);
  }

  handleDisconnect(): void {
    this.stream = null;
    this.slots.clear();
    this.listener?.lost();
  }

  leave(): void {
    if (this.stream === null) return;
    for (const number of this.slots.values()) {
      this.multiplexer.send({ case: 'cancel', value: number }, this.stream);
      this.multiplexer.removeRoute(number);
    }
    this.slots.clear();
    this.multiplexer.removeStream(this.stream);
    this.stream = null;
  }

  close(): void {
    this.leave();
  }

  /**
   * Translates the request's slot or token for the shared socket. Returns null if the member has
   * already ended that watch.
   */
  private renumbered(request: WatchAsk['ask']): WatchAsk['ask'] | null {
    switch (request.case) {
      case 'create': {
        const slot = this.multiplexer.addRoute(this, request.value.slot);
        this.slots.set(request.value.slot, slot);
        return { ...request, value: { ...request.value, slot } };
      }
      case 'locate':
        return { ...request, value: this.multiplexer.addRoute(this, request.value) };
      case 'cancel':
      case 'more': {
        const value = this.slots.get(request.value);
        return value === undefined ? null : { ...request, value };
      }
      default:
        return request;
    }
  }
}
