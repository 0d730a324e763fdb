/**
 * Sends requests to the service: unary calls with protobuf bodies over keep-alive connections,
 * streams of frames, and WebSockets (etcd/node/bridge/README.md).
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { errors } from 'undici';
import type { WebSocket } from 'ws';
import { connectTimeoutMs, NotConnected } from '../../../../cli/system/agent.ts';
import {
  certificateHeader,
  certificateHeaderValue,
  userHeaders,
} from '../../../../src/common/auth/client-certificate.ts';
import { rpcAt } from '../../../../src/common/etcd/rpcs.ts';
import { Time } from '../../../../src/common/gen/calls_pb.js';
import { protobufType } from '../../../../src/common/protocol/encoding/frames.ts';
import {
  pacedWatch,
  sharedWatch,
} from '../../../../src/common/protocol/encoding/watch-protocols.ts';
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import {
  defaultRequestTimeoutMs,
  maxMessageBytes,
  maxRequestTimeoutMs,
} from '../../../../src/common/protocol/limits.ts';
import type { CallContext } from '../common/call-context.ts';
import {
  CallFailed,
  canceled,
  deadlineExceeded,
  failureOf,
  noConnection,
  notQuorate,
  outcomeUnknown,
  TargetUnusable,
  tooLarge,
} from '../common/status.ts';
import { loginPath } from '../handlers/logins.ts';
import { fileUseOf } from '../http/full-node.ts';
import { frameBytesMax, framesOf, readAll } from './bodies.ts';
import type { Endpoint } from './endpoint.ts';
import { exchange, type HttpResponse } from './exchange.ts';
import { isTargetFault, problemOf } from './problems.ts';
import { Targets } from './targets.ts';
import type { Target } from './types.ts';

export interface HttpPage {
  readonly status: number;
  readonly type: string;
  readonly body: string;
}

/**
 * The delays between connection attempts. clientv3 itself retries a hundred times within a short
 * time.
 */
const reconnectAfterMs = [100, 200, 400, 800] as const;
/**
 * No attempt begins later than this after the first one. An attempt at a host that drops packets
 * takes its whole time.
 */
const reconnectMsMax = 1_500;
/**
 * A call that receives nothing for this long is lost, because the service always responds earlier,
 * whatever the deadline. A vanished host closes no connection, and the OS takes 15 minutes to
 * notice.
 */
const idleTimeoutMsDefault = maxRequestTimeoutMs + 10_000;
/** The service's own checks take up to `defaultRequestTimeoutMs`. */
const pageTimeoutMs = 2 * defaultRequestTimeoutMs;
const responseBytesMax = 64 * 1024 * 1024;
/** The most that is read of an error's body. For a longer body, only the status is used. */
export const refusalBytesMax = 64 * 1024;

export class Upstream {
  readonly snapshotFormat: Target['snapshotFormat'];
  readonly targets: Targets;
  private readonly target: Target;
  private readonly base: string;
  private readonly idleTimeoutMs: number;

  /** A call that receives nothing for `idleTimeoutMs` is lost, unless it is open-ended. */
  constructor(target: Target, idleTimeoutMs = idleTimeoutMsDefault) {
    this.target = target;
    this.snapshotFormat = target.snapshotFormat;
    this.idleTimeoutMs = idleTimeoutMs;
    this.targets = new Targets(target);
    this.base = target.tenant === null ? '/v3/' : `/t/${encodeURIComponent(target.tenant)}/v3/`;
  }

  close(): Promise<void> {
    return this.targets.close();
  }

  /** Returns the response message. Throws CallFailed. */
  async call(path: string, body: Uint8Array, context: CallContext): Promise<Uint8Array> {
    // The service would refuse the body while it is being sent, and might close the connection
    // before the bridge reads the response.
    if (body.length > maxMessageBytes) throw tooLarge(body.length);
    try {
      const response = await this.post(path, body, context);
      return await readAll(response.body, responseBytesMax);
    } catch (error) {
      throw toCallFailed(error, context);
    }
  }

  /** Yields response messages as they arrive. Throws CallFailed. */
  async *stream(
    path: string,
    body: Uint8Array,
    context: CallContext,
  ): AsyncGenerator<Uint8Array, void> {
    try {
      const response = await this.post(path, body, context);
      yield* framesOf(response.body);
    } catch (error) {
      throw toCallFailed(error, context);
    }
  }

  /**
   * Converts an error response to a CallFailed. If the client sent no token, the refused token is
   * the bridge's own.
   */
  refused(httpStatus: number, body: Uint8Array, { userToken }: CallContext): CallFailed {
    const failure = failureOf(httpStatus, body);
    if (failure.code !== GrpcCode.Unauthenticated || userToken !== '') return failure;
    const why =
      this.target.token === null
        ? 'the target requires a token; start the bridge with --token, or the server with QUORATE_TOKEN'
        : 'the target rejected the token in --token or QUORATE_TOKEN';
    return new CallFailed(GrpcCode.Unauthenticated, why);
  }

  /** Whether any target responds as the service does. No member of a group is involved. */
  isReachable(): Promise<boolean> {
    const signal = AbortSignal.timeout(connectTimeoutMs);
    const own = this.targets.all.filter((endpoint) => !this.targets.isForeign(endpoint));
    const checks = own.map(async (endpoint) => {
      const problem = await endpoint.checkVersion(signal);
      if (problem === null) return this.targets.responded(endpoint);
      this.targets.report(endpoint, problem);
      throw new Error(problem.cause);
    });
    return Promise.any(checks).then(
      () => true,
      () => false,
    );
  }

  /**
   * Fetches a page of the service outside its API, such as /version. Returns null if there is no
   * response.
   */
  async page(path: string): Promise<HttpPage | null> {
    const endpoint = this.targets.current;
    const page = await this.pageAt(endpoint, path);
    if (page !== null || !this.targets.hasAlternativeTo(endpoint)) return page;
    return this.pageAt(this.targets.current, path);
  }

  private async pageAt(endpoint: Endpoint, path: string): Promise<HttpPage | null> {
    const { token, selectsTenants } = this.target;
    try {
      const { statusCode, headers, body } = await endpoint.agent.request({
        origin: endpoint.url,
        path: this.base.replace(/\/v3\/$/, path),
        method: 'GET',
        headers: token === null || selectsTenants ? {} : { authorization: `Bearer ${token}` },
        signal: AbortSignal.timeout(pageTimeoutMs),
      });
      const type = String(headers['content-type'] ?? 'text/plain');
      return { status: statusCode, type, body: await body.text() };
    } catch (error) {
      this.targets.report(endpoint, problemOf(endpoint.url, error));
      return null;
    }
  }

  /** Opens a watch: each binary message is one request or response. */
  openWatch(context: CallContext): WebSocket {
    return this.open('watch', [pacedWatch.protocol, 'protobuf'], context);
  }

  /** Opens a watch socket for many streams. */
  openSharedWatches(context: CallContext): WebSocket {
    return this.open('watch', [sharedWatch.protocol], context);
  }

  /** Undefined if the default applies. */
  get progressNotifyMs(): number | undefined {
    return this.target.progressNotifyMs;
  }

  /**
   * Opens a socket for batches, or returns null unless the service was started with the bridge. The
   * platform limits how many calls one request may make to members, and a socket counts as one
   * request.
   */
  openBatches(context: CallContext): WebSocket | null {
    if (!this.target.isOwn) return null;
    return this.open('batch', [], context);
  }

  private open(path: string, protocols: string[], context: CallContext): WebSocket {
    const endpoint = this.targets.current;
    const socket = endpoint.openSocket(this.base + path, protocols, {
      headers: { ...this.headers(context), ...this.notifyHeaders },
      maxPayload: frameBytesMax,
      perMessageDeflate: false,
    });
    // An error without a code is not the connection's. For example, the bridge closed the socket.
    const report = (error: Error) =>
      'code' in error && this.targets.report(endpoint, problemOf(endpoint.url, error));
    socket.once('error', report);
    socket.once('open', () => {
      socket.off('error', report);
      this.targets.responded(endpoint);
    });
    return socket;
  }

  private get notifyHeaders(): Record<string, string> {
    const { progressNotifyMs: ms } = this.target;
    return ms === undefined ? {} : { 'quorate-watch-progress-notify-interval': `${ms}ms` };
  }

  private async refusal(response: HttpResponse, context: CallContext): Promise<CallFailed> {
    const empty = new Uint8Array();
    const body = await readAll(response.body, refusalBytesMax).catch(() => empty);
    return this.refused(response.statusCode, body, context);
  }

  /**
   * Retries only if the request had no connection: at once with another healthy target, and
   * otherwise for a short time, as gRPC's own clients do.
   */
  private async post(path: string, body: Uint8Array, context: CallContext): Promise<HttpResponse> {
    const { targets } = this;
    const began = performance.now();
    for (let pauses = 0, moves = 0; ;) {
      const endpoint = targets.current;
      try {
        const reply = await this.postOnce(endpoint, path, body, context);
        if (!isProtobufResponse(reply)) throw await this.refusal(reply, context);
        targets.responded(endpoint);
        return reply;
      } catch (error) {
        if (error instanceof TargetUnusable) targets.report(endpoint, { cause: error.message });
        else if (isTargetFault(endpoint.url, error))
          targets.report(endpoint, problemOf(endpoint.url, error));
        if (!(error instanceof NotConnected)) throw error;
        if (targets.hasAlternativeTo(endpoint) && moves++ < targets.all.length) continue;
        const waitMs = reconnectAfterMs[pauses++];
        if (waitMs === undefined || performance.now() - began > reconnectMsMax) throw error;
        await sleep(waitMs, undefined, { signal: context.signal });
      }
    }
  }

  private postOnce(
    endpoint: Endpoint,
    path: string,
    body: Uint8Array,
    context: CallContext,
  ): Promise<HttpResponse> {
    const remainingMs = context.deadline - performance.now();
    if (remainingMs <= 0) throw deadlineExceeded();
    const headers = this.headers(context);
    headers['content-type'] = protobufType;
    if (Number.isFinite(remainingMs)) headers['grpc-timeout'] = `${Math.ceil(remainingMs)}m`;
    // Only logins need the client's address. Without it, calls of several clients can share a
    // request.
    if (path === loginPath && this.target.token !== null)
      headers['quorate-client-address'] = context.clientAddress;
    const isOpenEnded = rpcAt(path)?.traits.time === Time.OPEN_ENDED;
    const idleTimeoutMs = isOpenEnded ? 0 : this.idleTimeoutMs;
    const target = this.base + path;
    const isVital = fileUseOf('POST', target) === 'vital';
    const options = {
      origin: endpoint.url,
      path: target,
      method: 'POST',
      headers,
      body,
      headersTimeout: idleTimeoutMs,
      bodyTimeout: idleTimeoutMs,
      ...(isVital && this.target.files?.isFull && { reset: true }),
    };
    const agent = isOpenEnded ? endpoint.openEndedAgent : endpoint.agentFor(isVital);
    return exchange(agent, options, context);
  }

  /**
   * The user's token is sent with the deployment's secret, even if it is empty. So a client of the
   * bridge has that user's permissions or none, never the operator's.
   */
  private headers(context: CallContext): Record<string, string> {
    const { userToken, certifiedUser, dialled, requiresLeader, traceparent } = context;
    const { token } = this.target;
    const common: Record<string, string> =
      dialled === null ? {} : { 'quorate-client-url': dialled };
    if (requiresLeader) common['grpc-metadata-hasleader'] = 'true';
    if (traceparent) common.traceparent = traceparent;
    if (this.target.selectsTenants)
      common[certificateHeader] = certificateHeaderValue(certifiedUser, token ?? '');
    else if (token !== null)
      return {
        ...common,
        authorization: `Bearer ${token}`,
        'grpc-metadata-token': userToken,
        ...(certifiedUser === '' ? {} : userHeaders(certifiedUser)),
      };
    return userToken === '' ? common : { ...common, 'grpc-metadata-token': userToken };
  }
}

/** Returns false for an error, or for a page of another server at that address. */
function isProtobufResponse({ statusCode, headers }: HttpResponse): boolean {
  return statusCode === 200 && headers['content-type'] === protobufType;
}

function toCallFailed(error: unknown, { deadline, signal }: CallContext): CallFailed {
  if (error instanceof CallFailed) return error;
  if (signal.aborted) return performance.now() >= deadline ? deadlineExceeded() : canceled();
  const { code } = error as { code?: unknown };
  if (error instanceof NotConnected) return noConnection();
  if (error instanceof errors.HTTPParserError) return notQuorate('with something other than HTTP');
  if (error instanceof errors.UndiciError || typeof code === 'string') return outcomeUnknown();
  throw error;
}
