/**
 * Requests from this isolate to the same member share a call, because a call costs more than the
 * requests in it (src/group/README.md). Each request still completes on its own.
 *
 * On Workers each request has its own context, which ends when its client disconnects. So one
 * request sends each batch within its `waitUntil`, and every other request in the batch needs a
 * timer. The sender can still be aborted, so a request that has waited long calls `hasLostSender`.
 */

import { maxReplyBytes } from '../common/protocol/limits.ts';
import { steadyMs } from '../common/runtime/clock.ts';
import { namespaceIdOf } from '../common/runtime/stubs.ts';
import type { KeepAlive } from './env.ts';
import { type Group, groupOf } from './group.ts';
import { InFlightCounter } from './in-flight.ts';
import { type Address, postRequests } from './post.ts';

/**
 * How long a batch waits for the next requests of clients that just got a response, for many and
 * for few clients.
 */
const gatherManyMs = 15;
const gatherFewMs = 1;
/** The threshold for "many" clients. With fewer, a separate call for each would not cost much. */
const manyClientsMin = 8;
/** The wait ends after the first step in which fewer requests than this arrived. */
const arrivalsPerStepMin = 4;
const stepMs = 1;
/**
 * Waiting only helps if clients send their next request when they get a response. If requests keep
 * arriving while batches are in flight, the clients are independent and waiting only delays them. Only
 * `mergeAttempts` of every `mergeCycle` batches wait then, to notice when that changes.
 */
const mergeAttempts = 3;
const mergeCycle = 32;
/** With this many requests in two batches, the CPU time that waiting saves matters more than latency. */
const highLoadRequests = 32;
/**
 * The longest that a batch in flight delays the next one. A nearby leader would queue the next one
 * anyway until it has finished the first (src/node-do/queues/pacing.ts).
 */
const behindNearMsMax = 25;
const behindFarMsMax = 3;
/** A member counts as distant if no batch took less time than this. */
const farMs = 15;
/** A batch that has not been sent by then has lost its sender. */
const overdueMs = 2 * (behindNearMsMax + gatherManyMs);
/** A batch in flight for this long delays no others, because it may have lost its sender. */
const lostMs = 2_000;
const requestsMax = 256;
/** The total size of the requests in one call. */
const callBytesMax = 1024 * 1024;

/** One request in a batch. */
export interface BatchedRequest {
  /** The same member for all requests of a batch. */
  readonly to: Address;
  /** An encoded MemberRequest. */
  readonly body: Uint8Array;
  /** The request's deadline. After that it is not sent. */
  readonly untilMs: number;
  /** The largest reply of a write that returns values. Together they must fit into one reply. */
  readonly replyBytes?: number;
  resolve(reply: Uint8Array): void;
  reject(error: unknown): void;
}

/** The requests of one call. */
export interface Load {
  readonly requests: BatchedRequest[];
  bytes: number;
  replyBytes: number;
  isSent: boolean;
}

interface Batch extends Load {
  readonly openedMs: number;
  /** Whether the batch is waiting for more requests. */
  isGathering: boolean;
  /** The number of requests at the last check for returning clients, or null before the first. */
  seen: number | null;
  /** The sender replaces this function after each call of it, as long as it runs. */
  ping: (() => void) | null;
  /** Ends the wait when the previous batch completes. */
  wake: (() => void) | null;
}

/** The batches of one kind to one member. */
export class MemberBatches {
  private readonly post: typeof postRequests;
  private open: Batch | null = null;
  private readonly inFlight = new InFlightCounter(lostMs);
  /**
   * How many requests may arrive together: those that just completed, and those that waited then.
   */
  private expected = 1;
  /** Consecutive batches during whose flight the next one grew to over a quarter of their size. */
  private overlaps = 0;
  private completedMs = 0;
  private fastestMs = farMs;

  constructor(post = postRequests) {
    this.post = post;
  }

  /**
   * Returns `hasLostSender`, which is true if the sender has not reacted since its previous call. If
   * the batch was left unsent, that function sends it from the calling request.
   */
  add(request: BatchedRequest, keepAlive: KeepAlive): () => boolean {
    const batch = this.join(request, keepAlive);
    let lastPing: Batch['ping'] = null;
    return () => {
      if (!isOverdue(batch)) return false;
      if (!batch.isSent) keepAlive(this.send(batch, request));
      if (batch.ping === lastPing) return true;
      lastPing = batch.ping;
      lastPing?.();
      return false;
    };
  }

  private join(request: BatchedRequest, keepAlive: KeepAlive): Batch {
    const { open } = this;
    if (open && addIfFits(open, request)) {
      if (isFull(open) || (open.isGathering && (this.isComplete(open) || isOverdue(open))))
        keepAlive(this.send(open, request));
      return open;
    }
    if (open) keepAlive(this.send(open, request));
    const batch = {
      requests: [request],
      bytes: request.body.length,
      replyBytes: request.replyBytes ?? 0,
      ping: null,
      openedMs: steadyMs(),
      isGathering: false,
      seen: null,
      isSent: false,
      wake: null,
    };
    this.open = batch;
    keepAlive(this.gather(batch));
    return batch;
  }

  private isComplete({ requests }: Batch): boolean {
    return requests.length >= this.expected && this.inFlight.count(steadyMs()) === 0;
  }

  /** A single request is sent at once, together with all that its caller adds synchronously. */
  private async gather(batch: Batch): Promise<void> {
    await undefined;
    for (let waitMs = this.waitMsOf(batch); waitMs !== 'send' && !batch.isSent;) {
      batch.isGathering = true;
      await pause(batch, waitMs);
      waitMs = this.waitMsOf(batch);
    }
    await this.send(batch, batch.requests[0] as BatchedRequest);
  }

  /** How long the batch waits before the next check. */
  private waitMsOf(batch: Batch): number | 'send' {
    const nowMs = steadyMs();
    const until = (ms: number, stepMs = ms) => (ms > nowMs ? Math.min(stepMs, ms - nowMs) : 'send');
    if (this.inFlight.count(nowMs) > 0) {
      const behindMs = this.fastestMs < farMs ? behindNearMsMax : behindFarMsMax;
      return until(batch.openedMs + behindMs);
    }
    if (this.isComplete(batch)) return 'send';
    // Clients that just got a response may send again. The event loop first has to write all
    // responses, and then read what clients have sent.
    const { seen } = batch;
    batch.seen = seen === null ? 0 : batch.requests.length;
    if (seen === null) return 0;
    if (seen > 0 && batch.seen - seen < arrivalsPerStepMin) return 'send';
    return until(
      this.completedMs + (this.expected < manyClientsMin ? gatherFewMs : gatherManyMs),
      stepMs,
    );
  }

  private async send(batch: Batch, sender: BatchedRequest): Promise<void> {
    if (batch.isSent) return;
    batch.isSent = true;
    if (this.open === batch) this.open = null;
    const nowMs = steadyMs();
    const isLate = ({ untilMs }: BatchedRequest) => untilMs <= nowMs;
    for (const { reject } of batch.requests.filter(isLate))
      reject(new Error('the deadline passed before the request was sent'));
    const waiting = batch.requests.filter((request) => !isLate(request));
    if (waiting.length === 0) return;
    const end = this.inFlight.begin(nowMs);
    answerPings(batch);
    const { stubs } = sender.to;
    await deliver(waiting, (to, bodies) =>
      this.post(to.stubs === stubs ? to : { ...to, stubs }, bodies),
    );
    end();
    this.completedMs = steadyMs();
    this.fastestMs = Math.min(this.fastestMs, this.completedMs - nowMs);
    const queued = this.open?.requests.length ?? 0;
    const isOverlap = 4 * queued > waiting.length && queued + waiting.length < highLoadRequests;
    this.overlaps = isOverlap ? this.overlaps + 1 : 0;
    this.expected = queued + (this.overlaps % mergeCycle <= mergeAttempts ? waiting.length : 0);
    this.open?.wake?.();
  }
}

function answerPings(batch: Batch): void {
  const { promise, resolve } = Promise.withResolvers<void>();
  batch.ping = resolve;
  void promise.then(() => answerPings(batch));
}

const isFull = ({ requests }: Load) => requests.length >= requestsMax;

export function addIfFits(load: Load, request: BatchedRequest): boolean {
  const bytes = load.bytes + request.body.length;
  const replyBytes = load.replyBytes + (request.replyBytes ?? 0);
  const hasRoom = !isFull(load) && bytes <= callBytesMax && replyBytes <= maxReplyBytes;
  if (load.isSent || !hasRoom || !isSameNamespace(load, request)) return false;
  load.requests.push(request);
  load.bytes = bytes;
  load.replyBytes = replyBytes;
  return true;
}

/** Sends the requests in one call, and settles them all. Never rejects. */
export async function deliver(requests: BatchedRequest[], post = postRequests): Promise<void> {
  // A large reply waits for memory by this request's deadline, and must reach each write in time.
  const first = requests.reduce((a, b) => (b.replyBytes && b.untilMs < a.untilMs ? b : a));
  const bodies = requests.map(({ body }) => body);
  try {
    const replies = await post(first.to, bodies);
    for (const [at, { resolve, reject }] of requests.entries()) {
      const reply = replies[at];
      if (reply === undefined) reject(new Error('the member returned too few replies'));
      else resolve(reply);
    }
  } catch (error) {
    for (const { reject } of requests) reject(error);
  }
}

/** A Worker may embed two stores, whose tenants have the same names. */
function isSameNamespace({ requests }: Load, { to: { env } }: BatchedRequest): boolean {
  const first = (requests[0] as BatchedRequest).to.env;
  return first.RAFT_NODE === env.RAFT_NODE || namespaceIdOf(first) === namespaceIdOf(env);
}

function isOverdue({ openedMs }: Batch): boolean {
  return steadyMs() - openedMs > overdueMs;
}

/** Ends after `ms`, or when another request wakes the batch. */
async function pause(batch: Batch, ms: number): Promise<void> {
  // A promise made by `new Promise` loses the context of its request when another one resolves it.
  const { promise, resolve } = Promise.withResolvers<void>();
  batch.wake = resolve;
  const timer = setTimeout(resolve, ms);
  await promise;
  clearTimeout(timer);
}

/**
 * The batches by kind and slot. They are kept for as long as the router remembers the tenant's
 * group.
 */
const batches = new WeakMap<Group, Map<string, Map<number, MemberBatches>>>();

/** Requests of different kinds never share a batch, so that no read waits for a write. */
export function batchesOf({ tenant, slot }: Address, kind: string): MemberBatches {
  const group = groupOf(tenant);
  const known = batches.get(group)?.get(kind)?.get(slot);
  if (known !== undefined) return known;
  const created = new MemberBatches();
  const byKind = batches.get(group) ?? new Map<string, Map<number, MemberBatches>>();
  batches.set(group, byKind.set(kind, (byKind.get(kind) ?? new Map()).set(slot, created)));
  return created;
}
