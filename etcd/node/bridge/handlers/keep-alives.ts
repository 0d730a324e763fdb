/**
 * Serves lease keep-alives. Each client has a bidirectional stream, and the service gets one
 * request for many of them. While a request is in flight, new keep-alives of all streams wait and
 * are sent together in the next one.
 */
import { fromBinary, toBinary } from '@bufbuild/protobuf';
import type { handleBidiStreamingCall, ServerDuplexStream } from '@grpc/grpc-js';
import { LeaseKeepAliveRequestSchema } from '../../../../src/common/gen/rpc_pb.js';
import { frame } from '../../../../src/common/protocol/encoding/frames.ts';
import { type CallContext, contextOf, sharedContextFor } from '../common/call-context.ts';
import { type CallFailed, isEtcdError, outcomeUnknown, unmarshalError } from '../common/status.ts';
import { releaseMessage } from '../grpc/message-memory.ts';
import { drained, fail } from '../grpc/streaming-calls.ts';
import type { Streams } from '../grpc/streams.ts';
import type { Upstream } from '../upstream/upstream.ts';
import { LeaderWatch } from './leader-watch.ts';

type Bytes = Uint8Array;

type User = Pick<CallContext, 'userToken' | 'certifiedUser'>;

interface QueuedKeepAlive {
  readonly request: Bytes;
  /** The number of targets that have failed to respond to it. */
  failures: number;
  readonly resolve: (response: Bytes) => void;
  readonly reject: (error: unknown) => void;
}

const path = 'lease/keepalive';
/** The maximum number of keep-alives in one request. */
const batchMax = 256;
/** The bridge stops reading a stream that has this many keep-alives in flight. */
const inFlightMax = 64;
/** The service's own limit for such a request. */
const requestTimeoutMs = 10_000;

/** Batches the keep-alives of one user, because a request is authenticated as one user. */
class KeepAliveBatcher {
  private readonly upstream: Upstream;
  private readonly user: User;
  private readonly onIdle: () => void;
  private waiting: QueuedKeepAlive[] = [];
  private isSending = false;

  constructor(upstream: Upstream, user: User, onIdle: () => void) {
    this.upstream = upstream;
    this.user = user;
    this.onIdle = onIdle;
  }

  renew(request: Bytes): Promise<Bytes> {
    return new Promise((resolve, reject) => {
      this.waiting.push({ request, failures: 0, resolve, reject });
      void this.sendAll();
    });
  }

  private async sendAll(): Promise<void> {
    if (this.isSending) return;
    this.isSending = true;
    while (this.waiting.length > 0) await this.sendBatch(this.waiting.splice(0, batchMax));
    this.isSending = false;
    this.onIdle();
  }

  /** Resolves each keep-alive as its response arrives, even if the request fails later. */
  private async sendBatch(batch: readonly QueuedKeepAlive[]): Promise<void> {
    const { targets } = this.upstream;
    const endpoint = targets.current;
    let responseCount = 0;
    let why: unknown = outcomeUnknown();
    try {
      const deadline = performance.now() + requestTimeoutMs;
      const context = {
        ...sharedContextFor(this.user),
        deadline,
        signal: AbortSignal.timeout(requestTimeoutMs),
      };
      const body = Buffer.concat(batch.map(({ request }) => frame(0, request)));
      for await (const response of this.upstream.stream(path, body, context))
        batch[responseCount++]?.resolve(response);
    } catch (error) {
      why = error;
    }
    const pending = batch.slice(responseCount);
    if (isSingleLeaseError(why)) {
      // The service stopped at this lease. Those after it may belong to other clients.
      pending.shift()?.reject(why);
      this.waiting.unshift(...pending);
      return;
    }
    // Renewing a lease twice does no harm, so another target may get the same keep-alives.
    const mayRetry = pending.length > 0 && targets.failOver(endpoint, why);
    for (const keepAlive of pending.reverse())
      if (mayRetry && ++keepAlive.failures < targets.all.length) this.waiting.unshift(keepAlive);
      else keepAlive.reject(why);
  }
}

/**
 * Whether the error is about the first lease without a response: the user may not write one of its
 * keys, or it has too many.
 */
function isSingleLeaseError(error: unknown): boolean {
  return isEtcdError(error, 'PermissionDenied') || isEtcdError(error, 'TooManyVisits');
}

export function keepAliveHandler(
  upstream: Upstream,
  streams: Streams,
): handleBidiStreamingCall<Bytes, Bytes> {
  const byUser = new Map<string, KeepAliveBatcher>();
  const batcherOf = (user: User) => {
    const name = JSON.stringify([user.userToken, user.certifiedUser]);
    const existing = byUser.get(name);
    if (existing) return existing;
    const batcher = new KeepAliveBatcher(upstream, user, () => byUser.delete(name));
    byUser.set(name, batcher);
    return batcher;
  };
  // Different certificates may select different tenants.
  const leaders = new Map<string, { readonly watch: LeaderWatch; streams: number }>();
  const watchLeader = (context: CallContext, end: (why: CallFailed) => void) => {
    const { certifiedUser } = context;
    const leader = leaders.getOrInsertComputed(certifiedUser, () => ({
      watch: new LeaderWatch(upstream),
      streams: 0,
    }));
    leader.streams += 1;
    let remove: (() => void) | null = leader.watch.add(context, end);
    return () => {
      if (remove === null) return;
      remove();
      remove = null;
      leader.streams -= 1;
      if (leader.streams === 0) leaders.delete(certifiedUser);
    };
  };
  return (call) => {
    const context = contextOf(call);
    const { userToken, certifiedUser, signal } = context;
    const end = (why: CallFailed) => {
      forget();
      fail(call, why);
    };
    const forgetStream = streams.add(end);
    const forgetLeader = context.requiresLeader ? watchLeader(context, end) : () => {};
    const forget = () => {
      forgetStream();
      forgetLeader();
    };
    signal.addEventListener('abort', forget);
    const renew = async (request: Bytes) => {
      releaseMessage(request);
      const parsed = withoutUnknownFields(request);
      if (parsed === null) throw unmarshalError();
      return batcherOf({ userToken, certifiedUser }).renew(parsed);
    };
    serve(call, signal, renew, forget);
  };
}

/**
 * Returns the request with only its lease ID, or null if it is invalid. The service stops at an
 * invalid message, and the rest of the batch belongs to other clients.
 */
function withoutUnknownFields(request: Bytes): Bytes | null {
  try {
    const parsed = fromBinary(LeaseKeepAliveRequestSchema, request, { readUnknownFields: false });
    return toBinary(LeaseKeepAliveRequestSchema, parsed);
  } catch {
    return null;
  }
}

/** Sends the responses in the order of the requests. */
function serve(
  call: ServerDuplexStream<Bytes, Bytes>,
  signal: AbortSignal,
  renew: (request: Bytes) => Promise<Bytes>,
  onEnd: () => void,
): void {
  let inFlight = 0;
  let last: Promise<void> = Promise.resolve();
  let hasFailed = false;
  call.on('data', (request: Bytes) => {
    const response = renew(request);
    inFlight += 1;
    if (inFlight >= inFlightMax) call.pause();
    const before = last;
    last = (async () => {
      try {
        const settled = await Promise.allSettled([response, before]).then(([first]) => first);
        if (hasFailed || signal.aborted) return;
        if (settled.status === 'rejected') throw settled.reason;
        if (!call.write(settled.value)) await drained(call, signal);
      } catch (error) {
        hasFailed = true;
        onEnd();
        fail(call, error);
      } finally {
        inFlight -= 1;
        if (inFlight < inFlightMax) call.resume();
      }
    })();
  });
  call.on('end', () => {
    void last.finally(() => {
      onEnd();
      if (!hasFailed) call.end();
    });
  });
}
