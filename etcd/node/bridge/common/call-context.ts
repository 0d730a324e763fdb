/** The metadata, deadline and cancellation state of a gRPC call. */

import type { IncomingHttpHeaders, ServerHttp2Session, ServerHttp2Stream } from 'node:http2';
import type { Socket } from 'node:net';
import type { TLSSocket } from 'node:tls';
import type { Metadata, ServerUnaryCall } from '@grpc/grpc-js';
import { bracketed } from '../../../../cli/system/host.ts';
import { withoutBearer } from '../../../../src/common/auth/bearer.ts';
import { certifiedUserOf } from './client-identity.ts';

export interface CallContext {
  /** The user's token as the client sent it, or empty if it sent none. */
  readonly userToken: string;
  /**
   * The user in the client's certificate, or empty. A token takes precedence, as in etcd. With
   * --client-cert-tenant, this is the certificate's encoded subject, so per-user state is never
   * shared between tenants.
   */
  readonly certifiedUser: string;
  /** Whether the call must fail or end when the group has no leader. */
  readonly requiresLeader: boolean;
  /**
   * The URL at which the client reaches the bridge, which becomes the members' client URL. Null if
   * unknown.
   */
  readonly dialled: string | null;
  /**
   * The client's IP address, without a port. Empty for a request that combines calls of several
   * clients.
   */
  readonly clientAddress: string;
  /** The client's W3C Trace Context header. */
  readonly traceparent?: string | undefined;
  /** The deadline on the performance.now() clock, or Infinity if there is none. */
  readonly deadline: number;
  /** Whether the call has ended: its client has read the response, or never will. */
  readonly isOver: boolean;
  /** Aborts when the call ends. Creating the signal costs more than reading the flag. */
  readonly signal: AbortSignal;
}

/** The properties that every kind of call has. */
type AnyCall = Pick<
  ServerUnaryCall<unknown, unknown>,
  'metadata' | 'getDeadline' | 'getAuthContext' | 'getHost' | 'getPeer'
> & {
  on(event: 'cancelled', listener: () => void): unknown;
};

/** Returns the context of a grpc-js call. The call also ends when `stopped` aborts. */
export function contextOf(call: AnyCall, stopped?: AbortSignal): CallContext {
  const cancellation = new AbortController();
  call.on('cancelled', () => cancellation.abort());
  const security = call.getAuthContext();
  // grpc-js reports the deadline in wall-clock time.
  const deadline = Number(call.getDeadline()) - Date.now() + performance.now();
  const signal = stopped ? AbortSignal.any([cancellation.signal, stopped]) : cancellation.signal;
  return {
    userToken: tokenIn(call.metadata),
    certifiedUser: certifiedUserOf(security.sslPeerCertificate),
    dialled: urlOf(call.getHost(), security.transportSecurityType === 'ssl'),
    clientAddress: addressOf(call.getPeer().replace(/:\d+$/, '')),
    traceparent: call.metadata.get('traceparent')[0]?.toString(),
    requiresLeader: call.metadata.get('hasleader')[0] === 'true',
    deadline,
    signal,
    get isOver() {
      return signal.aborted;
    },
  };
}

/**
 * The context of a call on a node:http2 stream. Properties are computed lazily, because most calls
 * need few of them.
 */
export class StreamCallContext implements CallContext {
  readonly deadline: number;
  private readonly headers: IncomingHttpHeaders;
  private readonly connection: Connection;
  private controller: AbortController | null = null;
  /** These listeners are called once, when the call ends. */
  listeners: (() => void)[] = [];
  isOver = false;

  constructor(stream: ServerHttp2Stream, headers: IncomingHttpHeaders, deadline: number) {
    this.headers = headers;
    this.connection = connectionOf(stream.session as ServerHttp2Session);
    this.deadline = deadline;
  }

  get userToken(): string {
    const { token, authorization } = this.headers;
    return withoutBearer(firstHeaderValue(token ?? authorization));
  }

  get certifiedUser(): string {
    return this.connection.certifiedUser;
  }

  get requiresLeader(): boolean {
    return firstHeaderValue(this.headers.hasleader) === 'true';
  }

  get dialled(): string | null {
    const { isSecure, localAddress } = this.connection;
    // Some Go clients send an authority that is no address (listener/authority.ts).
    return urlOf(this.headers[':authority'] ?? '', isSecure) ?? urlOf(localAddress, isSecure);
  }

  get clientAddress(): string {
    return this.connection.clientAddress;
  }

  get traceparent(): string | undefined {
    const { traceparent } = this.headers;
    return traceparent === undefined ? undefined : firstHeaderValue(traceparent);
  }

  get signal(): AbortSignal {
    this.controller ??= new AbortController();
    if (this.isOver) this.controller.abort(callEndedReason);
    return this.controller.signal;
  }

  end(): void {
    this.isOver = true;
    this.controller?.abort(callEndedReason);
    for (const listener of this.listeners) listener();
  }
}

/**
 * Calls `listener` when the call ends, which is cheaper than listening on `signal`. Returns a
 * function that removes the listener.
 */
export function onCallEnd(context: CallContext, listener: () => void): () => void {
  if (context instanceof StreamCallContext) {
    context.listeners.push(listener);
    return () => {
      context.listeners = context.listeners.filter((other) => other !== listener);
    };
  }
  context.signal.addEventListener('abort', listener);
  return () => context.signal.removeEventListener('abort', listener);
}

/** A shared abort reason. Without it, each abort would create an error and capture its stack. */
const callEndedReason = new Error('the call is over');

export interface Connection {
  readonly isSecure: boolean;
  readonly certifiedUser: string;
  readonly clientAddress: string;
  /** The bridge's end of the connection, as `host:port`. */
  readonly localAddress: string;
}

const connections = new WeakMap<ServerHttp2Session, Connection>();

export function connectionOf(session: ServerHttp2Session): Connection {
  const cached = connections.get(session);
  if (cached) return cached;
  const connection = describeConnection(session.socket);
  connections.set(session, connection);
  return connection;
}

export function describeConnection(socket: Socket): Connection {
  const { encrypted: isSecure = false } = socket as Partial<TLSSocket>;
  return {
    isSecure,
    certifiedUser: isSecure ? certifiedUserOf((socket as TLSSocket).getPeerCertificate()) : '',
    clientAddress: addressOf(socket.remoteAddress ?? ''),
    localAddress: `${bracketed(addressOf(socket.localAddress ?? ''))}:${socket.localPort}`,
  };
}

/** Returns a header's first value, as grpc-js does. Node joins repeated headers with commas. */
function firstHeaderValue(value: string | string[] | undefined): string {
  if (value === undefined) return '';
  const [first = ''] = String(value).split(',', 1);
  return first.trim();
}

/** Returns a copy of the context that ends when `signal` aborts. */
export function withSignal(signal: AbortSignal, context: CallContext): CallContext {
  const { userToken, certifiedUser, requiresLeader, dialled, clientAddress } = context;
  const { deadline, traceparent } = context;
  return {
    userToken,
    certifiedUser,
    requiresLeader,
    dialled,
    clientAddress,
    deadline,
    traceparent,
    signal,
    get isOver() {
      return signal.aborted;
    },
  };
}

/**
 * Returns the context for a request that serves several calls. It has no deadline, because each
 * call has its own.
 */
export function sharedContextFor(
  user: Pick<CallContext, 'userToken' | 'certifiedUser'>,
): CallContext {
  return {
    requiresLeader: false,
    dialled: null,
    clientAddress: '',
    isOver: false,
    deadline: Number.POSITIVE_INFINITY,
    signal: new AbortController().signal,
    ...user,
  };
}

/**
 * Reads the same metadata keys as etcd. Some clients, such as those in Rust, send only
 * `authorization`.
 */
function tokenIn(metadata: Metadata): string {
  const [token = metadata.get('authorization')[0]] = metadata.get('token');
  return withoutBearer(token?.toString() ?? '');
}

/**
 * A client that reached an IPv6 socket over IPv4 keeps its IPv4
 * address.
 */
function addressOf(peer: string): string {
  return peer.replace(/^::ffff:(?=\d+\.)/i, '');
}

/** Returns null unless the authority is `host:port`, the only form that clients dial. */
function urlOf(authority: string, isSecure: boolean): string | null {
  const isAddress = /^(?:[\w.-]+|\[[\da-f:.]+\]):\d{1,5}$/i.test(authority);
  return isAddress ? `${isSecure ? 'https' : 'http'}://${authority}` : null;
}
