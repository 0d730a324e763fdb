/**
 * A member catches up before it handles a request that is marked as linearizable, or refuses a watch, because it may lag
 * behind the leader. It waits until it has everything that was committed when the request arrived.
 * Later requests on the same socket wait too, so that they stay in order.
 */
import type { WatchAsk } from '../../common/gen/watch_pb.js';
import type { Client } from './watches.ts';

/**
 * Beyond this, the socket is closed, and its watches move to another member. The largest session must fit,
 * because it resumes all its watches at once and would be rejected everywhere.
 */
const heldBytesMax = 16 * 1024 * 1024;
/** An estimate for a decoded request and its promises. */
const overheadBytes = 600;

interface Handler {
  /** Resolves to false if the member cannot catch up with the leader in time. */
  catchUpWithLeader(): Promise<boolean>;
  handle(client: Client, request: WatchAsk): void;
  /** Called instead of `handle` if the member has not caught up. */
  fail(client: Client, request: WatchAsk): void;
  reject(client: Client, reason: string): void;
}

export class HeldRequests {
  private readonly handler: Handler;
  /** For each client, resolves once its latest request has been handled. */
  private readonly latest = new Map<Client, Promise<void>>();
  private bytes = 0;

  constructor(handler: Handler) {
    this.handler = handler;
  }

  /**
   * Handles the request at once if it can. Otherwise returns a promise that resolves once it is
   * handled.
   */
  submit(
    client: Client,
    request: WatchAsk,
    encodedBytes: number,
    catchesUp: boolean,
  ): Promise<void> | undefined {
    const previous = this.latest.get(client);
    const bytes = encodedBytes + overheadBytes;
    if (!previous && !catchesUp) this.handler.handle(client, request);
    else if (this.bytes + bytes > heldBytesMax)
      this.handler.reject(client, 'too many requests are waiting for the leader');
    else return this.hold(client, request, bytes, catchesUp, previous);
    return undefined;
  }

  private hold(
    client: Client,
    request: WatchAsk,
    bytes: number,
    catchesUp: boolean,
    previous?: Promise<void>,
  ) {
    const { handler, latest } = this;
    this.bytes += bytes;
    const caughtUp = !catchesUp || handler.catchUpWithLeader();
    const handled: Promise<void> = Promise.all([caughtUp, previous]).then(([isCurrent]) => {
      this.bytes -= bytes;
      if (latest.get(client) === handled) latest.delete(client);
      if (isCurrent) handler.handle(client, request);
      else handler.fail(client, request);
    });
    latest.set(client, handled);
    return handled;
  }
}
