/**
 * Combines unary calls into one request to the service (etcd/node/bridge/README.md). A single call is
 * sent at once. While requests are in flight, new calls wait briefly and are sent together.
 */

import {
  type CallFields,
  decodeResponses,
  type EncodedResponse,
  encodeCalls,
} from '../../../../src/common/protocol/encoding/batch-messages.ts';
import { hasSmallResponse } from '../../../../src/common/protocol/encoding/response-size.ts';
import { type CallContext, sharedContextFor } from '../common/call-context.ts';
import {
  CallFailed,
  canceled,
  deadlineExceeded,
  failureOf,
  outcomeUnknown,
} from '../common/status.ts';
import { type BatchedCall, UpstreamBatchSocket } from './batch-socket.ts';
import type { Upstream } from './upstream.ts';

type User = Pick<CallContext, 'userToken' | 'certifiedUser' | 'requiresLeader'>;

interface QueuedCall extends BatchedCall {
  readonly context: CallContext;
  readonly resolve: (response: Uint8Array) => void;
}

const path = 'batch';
/** A batch stays within the service's limit on calls, and within half of its limit on bytes. */
const callsMax = 256;
const bytesMax = 1024 * 1024;
/** A larger call gains nothing from sharing a request. */
const callBytesMax = 64 * 1024;
/** While this many requests of one user are in flight, the next batch waits for one of them. */
const inFlightMax = 4;
/**
 * A request stops counting as in flight after this time, so that a slow request does not block
 * others.
 */
const blockingMsMax = 20;
/** A user's socket is closed after this time without a call. */
const idleMs = 5_000;

/** Keeps one queue of calls per user. */
export class UpstreamBatches {
  private readonly upstream: Upstream;
  private readonly byUser = new Map<string, Queue>();

  constructor(upstream: Upstream) {
    this.upstream = upstream;
  }

  /** Returns the encoded response. Throws CallFailed. */
  call(rpc: string, request: Uint8Array, context: CallContext): Promise<Uint8Array> {
    const isBatchable = request.length <= callBytesMax && hasSmallResponse(rpc, request);
    if (!isBatchable) return this.upstream.call(rpc, request, context);
    const remainingMs = context.deadline - performance.now();
    if (remainingMs <= 0) return Promise.reject(deadlineExceeded());
    const timeoutMs = Number.isFinite(remainingMs) ? Math.ceil(remainingMs) : 0;
    const { traceparent = '' } = context;
    return this.queueOf(context).add({ rpc, request, timeoutMs, traceparent }, context);
  }

  private queueOf({ userToken, certifiedUser, requiresLeader }: CallContext): Queue {
    // Neither part can have a line break, because both come from headers.
    const name = `${userToken}\n${certifiedUser}\n${requiresLeader}`;
    const existing = this.byUser.get(name);
    if (existing) return existing;
    const user = { userToken, certifiedUser, requiresLeader };
    const queue = new Queue(user, this.upstream, () => {
      if (this.byUser.get(name) === queue) this.byUser.delete(name);
    });
    this.byUser.set(name, queue);
    return queue;
  }
}

/** Queues the calls of one user, because a request is authenticated as one user. */
class Queue {
  /** A request has no deadline: each call has its own, and the service enforces it. */
  private readonly context: CallContext;
  private readonly upstream: Upstream;
  private readonly onIdle: () => void;
  private readonly waiting: QueuedCall[] = [];
  /** The number of in-flight requests that the next batch waits for. */
  private inFlight = 0;
  private isFlushScheduled = false;
  private socket: UpstreamBatchSocket | null = null;
  private idle: NodeJS.Timeout | null = null;

  constructor(user: User, upstream: Upstream, onIdle: () => void) {
    this.context = { ...sharedContextFor(user), requiresLeader: user.requiresLeader };
    this.upstream = upstream;
    this.onIdle = onIdle;
  }

  add(call: CallFields, context: CallContext): Promise<Uint8Array> {
    return new Promise((resolve, reject) => {
      const onResponse = ({ kind, outcome }: EncodedResponse) => {
        if (kind === 'response') resolve(outcome);
        else reject(failureOf(500, outcome));
      };
      this.waiting.push({ call, context, onResponse, resolve, reject });
      // Calls that arrived in the same network read are sent together.
      if (!this.isFlushScheduled) setImmediate(() => this.flush());
      this.isFlushScheduled = true;
    });
  }

  /** Returns null if no socket is open yet, or if this bridge uses none. */
  private openSocket(): UpstreamBatchSocket | null {
    this.idle?.refresh();
    if (this.socket === null || this.socket.isClosed) {
      const socket = this.upstream.openBatches(this.context);
      if (socket === null) return null;
      this.socket = new UpstreamBatchSocket(socket);
      this.idle ??= setTimeout(() => this.closeSocket(), idleMs).unref();
    }
    return this.socket.isOpen ? this.socket : null;
  }

  private closeSocket(): void {
    if (this.socket?.isUsed) {
      this.idle?.refresh();
      return;
    }
    this.socket?.close();
    this.socket = null;
    this.idle = null;
    if (this.inFlight === 0) this.onIdle();
  }

  private flush(): void {
    this.isFlushScheduled = false;
    while (this.inFlight < inFlightMax) {
      const batch = this.takeBatch();
      if (batch.length === 0) break;
      this.inFlight += 1;
      let isCounted = true;
      const next = () => {
        if (!isCounted) return;
        isCounted = false;
        this.inFlight -= 1;
        this.flush();
      };
      const timer = setTimeout(next, blockingMsMax);
      void this.send(batch).finally(() => {
        clearTimeout(timer);
        next();
      });
    }
    if (this.inFlight === 0 && this.socket === null) this.onIdle();
  }

  private takeBatch(): QueuedCall[] {
    const taken: QueuedCall[] = [];
    let bytes = 0;
    let count = 0;
    for (const queued of this.waiting) {
      bytes += queued.call.request.length;
      if (taken.length === callsMax || (taken.length > 0 && bytes > bytesMax)) break;
      count += 1;
      if (!queued.context.isOver) taken.push(queued);
      else
        queued.reject(
          performance.now() >= queued.context.deadline ? deadlineExceeded() : canceled(),
        );
    }
    this.waiting.splice(0, count);
    return taken;
  }

  /** Settles all calls; never rejects. */
  private async send(batch: readonly QueuedCall[]): Promise<void> {
    const socket = this.openSocket();
    if (socket !== null) return socket.send(batch);
    const [first] = batch;
    if (first !== undefined && batch.length === 1) return this.sendAlone(first);
    let failure: CallFailed | null = null;
    const unsettled = new Set(batch);
    try {
      const body = encodeCalls(batch.map(({ call }) => call));
      for await (const message of this.upstream.stream(path, body, this.context))
        for (const response of decodeResponses(message)) {
          const queued = batch[response.call];
          if (queued === undefined) continue;
          unsettled.delete(queued);
          queued.onResponse(response);
        }
    } catch (error) {
      if (error instanceof CallFailed) failure = error;
    }
    for (const { reject } of unsettled) reject(failure ?? outcomeUnknown());
  }

  private async sendAlone({ call, context, resolve, reject }: QueuedCall): Promise<void> {
    try {
      resolve(await this.upstream.call(call.rpc, call.request, context));
    } catch (error) {
      reject(error instanceof CallFailed ? error : outcomeUnknown());
    }
  }
}
