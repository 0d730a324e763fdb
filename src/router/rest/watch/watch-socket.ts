/**
 * /v1/watch as a WebSocket with the subprotocol kv.v1: many watches on one socket, with JSON in
 * both directions.
 *
 * The client sends `{op:"watch", id, key | prefix | start, end, from, prev, only}` and
 * `{op:"cancel", id}`. It acknowledges a message that has a `receipt` with `{op:"ack", receipt}`.
 * The service sends `created`, `change`, `canceled`, `compacted`, `denied` and `too-large` with the
 * watch's id, and `error` for invalid messages. It responds to `{op:"progress"}` immediately, with
 * the revision up to which all events have been sent if a watch has started. If the client does not
 * acknowledge messages, the service sends `overflow` and closes the socket.
 */
import * as v from 'valibot';
import { dateMs } from '../../../common/runtime/clock.ts';
import { WatchSession } from '../../../group/watch/session.ts';
import type { WatchMessage } from '../../../watch/message.ts';
import { userClaims } from '../../auth/credentials.ts';
import type { RequestRuntime } from '../../env.ts';
import { ClientSocket } from '../../http/client-socket.ts';
import { upgradeResponse } from '../../http/web-socket.ts';
import { parseJson } from '../../routing/body.ts';
import { type Call, safeNumber } from '../../routing/call.ts';
import { problemOf, Refusal } from '../../routing/problems.ts';
import { requestObject } from '../../routing/request-object.ts';
import { type Interval, requireNonEmpty } from '../keys/interval.ts';
import { keysOf } from '../keys/txn.ts';
import { changesOf, filtersOf, jsonFields } from './watch-events.ts';

const protocol = 'kv.v1';
const messageCharsMax = 64 * 1024;
/**
 * After this many errors the socket is closed, because the client must be speaking another
 * protocol.
 */
const errorsMax = 32;
/** A page uses such an ID only to get the current revision, which must not stop its running watches. */
const probePrefix = 'kv.revision.';

const id = v.union([v.pipe(v.string(), v.maxLength(64)), v.pipe(v.number(), v.safeInteger())]);
const revision = v.pipe(v.number(), v.safeInteger(), v.minValue(1));

const watchMessage = requestObject({
  op: v.literal('watch'),
  id,
  key: v.optional(v.string()),
  prefix: v.optional(v.string()),
  start: v.optional(v.string()),
  end: v.optional(v.string()),
  encoding: v.optional(v.picklist(['utf8', 'base64'])),
  from: v.optional(revision),
  prev: v.optional(v.boolean()),
  only: v.optional(v.picklist(['put', 'delete'])),
});
const clientMessage = v.variant('op', [
  watchMessage,
  requestObject({ op: v.literal('cancel'), id }),
  requestObject({ op: v.literal('progress') }),
  // Released clients send `ack` without a receipt; it has no effect.
  requestObject({ op: v.literal('ack'), receipt: v.optional(v.string()) }),
]);

type Id = string | number;
/** A message for one watch that contains no events. */
type ControlMessage = Exclude<Extract<WatchMessage, { slot: number }>, { type: 'events' }>;

export function serveWatchSocket(
  { request, env, tenant, credentials }: Call,
  via: string | null,
  abort: RequestRuntime['abort'],
): Response {
  const offered = request.headers.get('sec-websocket-protocol');
  const isSupported = offered?.split(',').some((name) => name.trim() === protocol) ?? true;
  if (!isSupported)
    throw new Refusal('bad-request', `the WebSocket subprotocol must be ${protocol}`);
  const [client, server] = Object.values(new WebSocketPair()) as [WebSocket, WebSocket];
  const session = new WatchSession({
    env,
    tenant,
    credentials,
    endOnOverflow: true,
    requireQuorum: true,
    preferNearest: via !== 'leader',
  });
  new SocketWatches(server, session, abort, credentials);
  return upgradeResponse(client, offered === null ? undefined : protocol);
}

class SocketWatches {
  private readonly client: ClientSocket;
  private readonly session: WatchSession;
  private readonly tokenExpiresMs: number;
  private readonly slots = new Map<Id, number>();
  private readonly ids = new Map<number, Id>();
  private nextSlot = 0;
  private errors = 0;

  constructor(
    socket: WebSocket,
    session: WatchSession,
    abort: RequestRuntime['abort'],
    { token, tokenExpiresMs, untilMs, grantEndsMs }: Call['credentials'],
  ) {
    this.tokenExpiresMs = tokenExpiresMs ?? untilMs ?? loginExpiryMs(token);
    this.session = session;
    this.client = new ClientSocket(socket, abort, this, grantEndsMs);
    void this.forwardMessages();
  }

  gone(): void {
    this.session.close();
  }

  private async forwardMessages(): Promise<void> {
    for await (const message of this.session)
      for (const out of this.messages(message)) {
        if (message.type !== 'overflow' && this.send(out)) continue;
        this.crowdedOut();
        return;
      }
    const { setupAdvice } = this.session;
    if (setupAdvice) this.reportError(new Refusal('misconfigured', setupAdvice), undefined);
    this.client.close('tryAgainLater', 'no member is available to serve watches');
  }

  /** Returns false if the client has disconnected or has too much unacknowledged data. */
  private send(fields: string): boolean {
    const receipt = this.client.bounded.receiptWith(fields.length);
    const last = receipt === null ? '' : `,${jsonFields({ receipt })}`;
    return this.client.bounded.send(`{${fields}${last}}`);
  }

  crowdedOut(): void {
    this.client.bounded.sendAnyway(JSON.stringify({ op: 'overflow' }));
    this.client.close('tryAgainLater', 'the client is too slow; read faster, or send receipts');
  }

  *onMessage(data: string | ArrayBuffer): Generator<void, void> {
    yield;
    let id: Id | undefined;
    try {
      if (typeof data !== 'string' || data.length > messageCharsMax)
        throw new Refusal(
          'bad-request',
          `a message must be a text frame of at most ${messageCharsMax} characters`,
        );
      const request = parseJson(data, clientMessage);
      if ('id' in request) id = request.id;
      if (request.op === 'watch') this.watch(request);
      else if (request.op === 'cancel') this.cancel(request.id);
      else if (request.op === 'progress') this.progress();
      else this.client.bounded.returned(request.receipt ?? '');
    } catch (error) {
      if (!(error instanceof Refusal)) throw error;
      this.reportError(error, id);
    }
  }

  /**
   * Progress is sent in order with the events, so that the client has all events up to the reported
   * revision.
   */
  private progress(): void {
    if (!this.session.reportProgress()) this.send(jsonFields({ op: 'progress' }));
  }

  /** `id` is the watch that the invalid message referred to. */
  private reportError({ code, message }: Refusal, id: Id | undefined): void {
    this.errors += 1;
    this.client.bounded.sendAnyway(JSON.stringify({ op: 'error', id, code, detail: message }));
    if (this.errors >= errorsMax) this.client.close('violation', 'too many invalid messages');
  }

  private watch(request: v.InferOutput<typeof watchMessage>): void {
    if (dateMs() >= this.tokenExpiresMs) {
      if (String(request.id).startsWith(probePrefix) && !this.slots.has(request.id)) {
        if (!this.send(jsonFields({ op: 'canceled', id: request.id }))) this.crowdedOut();
        return;
      }
      // Closing the socket makes the client reconnect with its current token.
      const reason = 'the token has expired; reconnect with a new token';
      this.reportError(new Refusal('unauthenticated', reason), undefined);
      this.client.close('violation', reason);
      return;
    }
    if (this.slots.has(request.id))
      throw new Refusal('bad-request', `id ${JSON.stringify(request.id)} is already in use`);
    const interval = intervalIn(request);
    if (!this.session.hasRoomFor(interval))
      throw new Refusal(
        'bad-request',
        'this WebSocket has too many watches, or their keys are too long',
      );
    const slot = this.nextSlot++;
    this.slots.set(request.id, slot);
    this.ids.set(slot, request.id);
    this.session.watch(slot, {
      ...interval,
      from: BigInt(request.from ?? 0),
      prevKv: request.prev ?? false,
      ...filtersOf(request.only ?? null),
    });
  }

  private cancel(id: Id): void {
    const slot = this.slots.get(id);
    if (slot === undefined) throw new Refusal('bad-request', 'no watch has this id');
    this.slots.delete(id);
    this.session.cancel(slot);
  }

  /** Returns the fields of each JSON object to send to the client. */
  private messages(message: WatchMessage): string[] {
    if (message.type === 'overflow') return [''];
    if (message.type === 'progress')
      return [jsonFields({ op: 'progress', revision: safeNumber(message.header.revision) })];
    if (!('slot' in message)) return [];
    const id = this.ids.get(message.slot);
    if (message.type !== 'events') return [jsonFields(this.controlMessage(id, message))];
    const first = jsonFields({ op: 'change', id });
    return changesOf(message).map(({ fields }) => `${first},${fields}`);
  }

  private controlMessage(id: Id | undefined, message: ControlMessage): object {
    switch (message.type) {
      case 'created':
        return {
          op: 'created',
          id,
          revision: safeNumber(message.header.revision),
          cluster_id: String(message.header.clusterId),
        };
      case 'canceled':
        this.forget(message.slot);
        return { op: 'canceled', id };
      case 'compacted':
        this.forget(message.slot);
        return {
          op: 'compacted',
          id,
          compact_revision: safeNumber(message.compactRevision),
          detail: message.detail,
        };
      case 'denied':
        this.forget(message.slot);
        return { op: 'denied', id, code: problemOf(message.error) };
      case 'tooLarge':
        this.forget(message.slot);
        return { op: 'too-large', id, revision: safeNumber(message.revision) };
      default:
        return message satisfies never;
    }
  }

  private forget(slot: number): void {
    const id = this.ids.get(slot);
    this.ids.delete(slot);
    if (id !== undefined && this.slots.get(id) === slot) this.slots.delete(id);
  }
}

/** The members refuse a login that has already expired, unless the tenant's auth is disabled and they ignore it. */
function loginExpiryMs(token: string): number {
  const expiresMs = Number(userClaims(token)?.expires ?? 0) * 1_000;
  return expiresMs > dateMs() ? expiresMs : Number.POSITIVE_INFINITY;
}

function intervalIn({
  encoding = 'utf8',
  ...request
}: v.InferOutput<typeof watchMessage>): Interval {
  if (request.key === '') throw new Refusal('bad-request', 'the key must not be empty');
  return requireNonEmpty({ rangeEnd: new Uint8Array(), ...keysOf({ ...request, encoding }) });
}
