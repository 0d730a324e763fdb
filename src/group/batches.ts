/**
 * Requests of this isolate to the same member share a call, because a call costs more than the
 * requests in it (docs/decisions/router.md). Each request still ends by itself.
 *
 * On Workers each request has a context of its own, which ends with its client. So one request sends
 * each batch within its own `waitUntil`, and every other request in the batch needs a timer. If the
 * context of the sender ends before the batch has left, the next request to come sends it.
 */
import { steadyMs } from '../api/clock.ts';
import type { KeepGoing } from './env.ts';
import { type Group, groupOf } from './group.ts';
import { type Address, postRequests } from './post.ts';
import { UnderWay } from './under-way.ts';

/** How long a batch waits for clients that were just answered: for many, and for a few. */
const gatherManyMs = 15;
const gatherFewMs = 1;
/** Fewer clients than this are few. A call for each of them would not cost much either. */
const many = 8;
/** The wait ends with the first step in which fewer requests than this have come. */
const closeTogether = 2;
const stepMs = 1;
/**
 * A batch under way holds up the next one for so long at most. A near leader would queue the next one
 * all the same, until it has done with the first (src/node-do/queues/pacing.ts).
 */
const behindNearMsMax = 25;
const behindFarMsMax = 3;
/** A member is far if no batch was quicker. */
const farMs = 15;
/** A batch that has not left by then has lost its sender. */
const overdueMs = 2 * (behindNearMsMax + gatherManyMs);
/** No batch takes this long. Its sender was dropped, and nobody hears of its end. */
const lostMs = 90_000;
const requestsMax = 256;
/** Of the requests in one call. */
export const bytesMax = 1024 * 1024;

/** One request in a batch, with the means to end it. */
export interface Waiting {
  /** The same member for all requests of a batch. */
  readonly to: Address;
  /** An encoded MemberRequest. */
  readonly body: Uint8Array<ArrayBuffer>;
  /** Nobody waits for the answer after this time, so the request is not sent any more. */
  readonly untilMs: number;
  resolve(reply: Uint8Array): void;
  reject(error: unknown): void;
}

interface Batch {
  readonly requests: Waiting[];
  bytes: number;
  readonly openedMs: number;
  /** It waits for further requests. */
  isGathering: boolean;
  /** How many had come when it last looked for clients that were just answered. Null: it has not. */
  seen: number | null;
  hasLeft: boolean;
  /** Ends its wait, because the batch before it has ended. */
  wake: () => void;
}

/** The batches of one kind to one member. */
export class Batches {
  private readonly post: typeof postRequests;
  private open: Batch | null = null;
  private readonly underWay = new UnderWay(lostMs);
  /** The requests that were just answered, and those that waited then. They may come together. */
  private expected = 1;
  private answeredMs = 0;
  private quickestMs = farMs;

  constructor(post = postRequests) {
    this.post = post;
  }

  add(request: Waiting, keepGoing: KeepGoing): void {
    const { open } = this;
    const { length: bytes } = request.body;
    if (open && !open.hasLeft && open.bytes + bytes <= bytesMax) {
      open.requests.push(request);
      open.bytes += bytes;
      const isOverdue = () => steadyMs() - open.openedMs > overdueMs;
      if (this.isFull(open) || (open.isGathering && (this.isComplete(open) || isOverdue())))
        keepGoing(this.send(open));
      return;
    }
    if (open) keepGoing(this.send(open));
    const batch = {
      ...{ requests: [request], bytes, openedMs: steadyMs() },
      ...{ isGathering: false, seen: null, hasLeft: false, wake: () => {} },
    };
    this.open = batch;
    keepGoing(this.gather(batch));
  }

  private isFull({ requests }: Batch): boolean {
    return requests.length >= requestsMax;
  }

  private isComplete({ requests }: Batch): boolean {
    return this.underWay.count(steadyMs()) === 0 && requests.length >= this.expected;
  }

  /** A lone request leaves at once, and so do all that a request sends in the same turn. */
  private async gather(batch: Batch): Promise<void> {
    await undefined;
    for (let waitMs = this.waitMsOf(batch); waitMs !== null && !batch.hasLeft; ) {
      batch.isGathering = true;
      await pause(batch, waitMs);
      waitMs = this.waitMsOf(batch);
    }
    await this.send(batch);
  }

  /** How long the batch waits before it looks again. Null: it leaves. */
  private waitMsOf(batch: Batch): number | null {
    const nowMs = steadyMs();
    const until = (ms: number, stepMs = ms) => (ms > nowMs ? Math.min(stepMs, ms - nowMs) : null);
    if (this.underWay.count(nowMs) > 0) {
      const behindMs = this.quickestMs < farMs ? behindNearMsMax : behindFarMsMax;
      return until(batch.openedMs + behindMs);
    }
    if (this.isComplete(batch)) return null;
    // Clients that were just answered may still come again. The event loop has to write all answers
    // first, and then to look at what clients have sent.
    const { seen } = batch;
    batch.seen = seen === null ? 0 : batch.requests.length;
    if (seen === null) return 0;
    if (seen > 0 && batch.seen - seen < closeTogether) return null;
    return until(this.answeredMs + (this.expected < many ? gatherFewMs : gatherManyMs), stepMs);
  }

  private async send(batch: Batch): Promise<void> {
    if (batch.hasLeft) return;
    batch.hasLeft = true;
    if (this.open === batch) this.open = null;
    const nowMs = steadyMs();
    const isLate = ({ untilMs }: Waiting) => untilMs <= nowMs;
    for (const { reject } of batch.requests.filter(isLate))
      reject(new Error('the deadline passed before the request was sent'));
    const waiting = batch.requests.filter((request) => !isLate(request));
    const [first] = waiting;
    if (first === undefined) return;
    const end = this.underWay.begin(nowMs);
    try {
      const replies = await this.post(
        first.to,
        waiting.map(({ body }) => body),
      );
      for (const [at, { resolve, reject }] of waiting.entries()) {
        const reply = replies[at];
        if (reply === undefined) reject(new Error('the member returned too few replies'));
        else resolve(reply);
      }
    } catch (error) {
      for (const { reject } of waiting) reject(error);
    } finally {
      end();
      this.answeredMs = steadyMs();
      this.quickestMs = Math.min(this.quickestMs, this.answeredMs - nowMs);
      this.expected = waiting.length + (this.open?.requests.length ?? 0);
      this.open?.wake();
    }
  }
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

/** By member and kind, as long as the router remembers the tenant's group. */
const batches = new WeakMap<Group, Map<string, Batches>>();

/** `kind`: requests of different kinds share no batch, so that no read waits for a write. */
export function sendInBatch(
  to: Address,
  kind: string,
  body: Uint8Array<ArrayBuffer>,
  timeoutMs: number,
  keepGoing: KeepGoing,
): Promise<Uint8Array> {
  // A promise made by `new Promise` loses the context of its request when another one resolves it.
  const { promise, resolve, reject } = Promise.withResolvers<Uint8Array>();
  batchesOf(to, kind).add(
    { to, body, untilMs: steadyMs() + timeoutMs, resolve, reject },
    keepGoing,
  );
  keepGoing(promise.catch(() => {}));
  return promise;
}

function batchesOf({ tenant, place }: Address, kind: string): Batches {
  const group = groupOf(tenant);
  const name = `${place} ${kind}`;
  const known = batches.get(group)?.get(name);
  if (known !== undefined) return known;
  const made = new Batches();
  const ofGroup = batches.get(group) ?? new Map<string, Batches>();
  batches.set(group, ofGroup.set(name, made));
  return made;
}
