/**
 * The simulated network: reachability, latency and loss.
 *
 * A call is a request and a response, and each can be lost or delayed independently. Parties are
 * slots (1, 2, …) and clients (101, 102, …). Every link has its own random stream, so that omitting
 * a decision changes little elsewhere.
 */
import { Random } from '../../support/random.ts';
import { NarrowLink } from '../bandwidth.ts';
import type { Shape } from './plan.ts';

/** Clients are numbered from here. */
export const firstClient = 100;

/** Without a fault, no message takes more than this multiple of the plan's latency: 2 for its link, and 1.2 for jitter. */
export const latencyFactorMax = 2.4;

/** A slow link buffers what it carries in this time. */
const bufferMs = 2_000;

export interface Delivery {
  /** The latency, or null if the message is lost. */
  readonly latencyMs: number | null;
  /** The delay after which a duplicate arrives, if one does. */
  readonly repeatedAfterMs: number | null;
}

/** The faults that are active now. Several of one kind count as the worst of them. */
export interface NetworkFaults {
  lossy: number;
  lossyResponses: number;
  duplicates: number;
  delays: { readonly probability: number; readonly byMs: number };
}

interface Link {
  readonly random: Random;
  readonly baseMs: number;
}

export class Network {
  /** Cuts are one-way. They are counted, because several faults may cut the same link. */
  private readonly cuts = new Map<number, number>();
  private readonly links = new Map<number, Link>();
  private readonly narrow = new Map<number, NarrowLink>();
  private readonly shape: Shape;
  private readonly count: (what: string) => void;
  readonly activeFaults: NetworkFaults[] = [];
  /** The slots that refuse calls, and whether they report an overload. */
  readonly refusing = new Map<number, { readonly overloaded: boolean }>();

  constructor(shape: Shape, count: (what: string) => void) {
    this.shape = shape;
    this.count = count;
  }

  cut(from: number, to: number): void {
    const key = linkOf(from, to);
    this.cuts.set(key, (this.cuts.get(key) ?? 0) + 1);
  }

  heal(from: number, to: number): void {
    const key = linkOf(from, to);
    this.cuts.set(key, Math.max(0, (this.cuts.get(key) ?? 0) - 1));
  }

  /** Limits the bandwidth from all other slots to this one. Null removes the limit. */
  limit(slot: number, bytesPerMs: number | null): void {
    if (bytesPerMs === null) this.narrow.delete(slot);
    else this.narrow.set(slot, new NarrowLink(bytesPerMs));
  }

  /** Returns a request's delay due to its size and the backlog, or null if it is dropped. */
  transferMs(from: number, to: number, bytes: number, now: number): number | null {
    const link = from < firstClient ? this.narrow.get(to) : undefined;
    if (!link) return 0;
    return link.backlogMs(now) > bufferMs ? null : link.carry(now, bytes);
  }

  healAll(): void {
    this.narrow.clear();
    this.cuts.clear();
    this.activeFaults.length = 0;
    this.refusing.clear();
  }

  isCut(from: number, to: number): boolean {
    return (this.cuts.get(linkOf(from, to)) ?? 0) > 0;
  }

  /** Decides whether and when a request or response arrives. */
  deliveryOf(from: number, to: number, isResponse: boolean): Delivery {
    const { random, baseMs } = this.link(from, to);
    if (this.isCut(from, to)) {
      this.count(isResponse ? 'responses lost in a partition' : 'requests lost in a partition');
      return { latencyMs: null, repeatedAfterMs: null };
    }
    let latencyMs = baseMs * (0.8 + 0.4 * random.next());
    let repeatedAfterMs: number | null = null;
    for (const { lossy, lossyResponses, duplicates, delays } of this.activeFaults) {
      if (random.next() < (isResponse ? lossyResponses : lossy)) {
        this.count(isResponse ? 'responses lost' : 'requests lost');
        return { latencyMs: null, repeatedAfterMs: null };
      }
      if (random.next() < duplicates) repeatedAfterMs = random.next() * 300;
      if (random.next() < delays.probability) {
        this.count('messages delayed');
        latencyMs += random.next() * delays.byMs;
      }
    }
    return { latencyMs, repeatedAfterMs };
  }

  private link(from: number, to: number): Link {
    const number = linkOf(from, to);
    let link = this.links.get(number);
    if (!link) {
      const { seed, latencyMs } = this.shape;
      const random = new Random(seed * 7 + number);
      link = { random, baseMs: latencyMs * (0.5 + 1.5 * random.next()) };
      this.links.set(number, link);
    }
    return link;
  }
}

/** Parties are numbered below a thousand. */
function linkOf(from: number, to: number): number {
  return from * 1_000 + to;
}
