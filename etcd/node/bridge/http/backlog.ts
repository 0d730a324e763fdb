/**
 * Keeps a flood of small requests in this process (self-hosted/worker/routing/README.md). In the router's socket, they would
 * queue where no deadline runs, and be served after their clients have left.
 *
 * A request is refused before its own timeout only if its caller is flooding, which means that another of the caller's
 * requests has recently run out of time on a busy node, where many requests were late.
 */

import { grpcUnitMs } from '../../../../src/common/protocol/encoding/grpc-units.ts';
import type {
  BacklogReport,
  RequestHead,
} from '../../../../src/common/protocol/encoding/relay-frames.ts';
import { defaultRequestTimeoutMs } from '../../../../src/common/protocol/limits.ts';
import { durationMs } from '../../../../src/common/util/parse-time.ts';
import type { SmallRequest } from './small-request.ts';

/** With fewer requests at the router, the node is not busy, and a request is sent without any bookkeeping. */
const busyFrom = 256;
/** The gate lets no tenant have more requests in progress, so this limit slows no burst, even on a slow link or disk. */
const sentMax = 1_536;
/** A client that closes its side sooner has only finished sending. Time is no measure, because this process may be late. */
const givingUpSweepsMin = 3;
/** A request that fails after this share of its timeout has run out of time. */
const lateShare = 0.9;
/** A few impatient clients are no flood. It takes this many late requests, beyond those that served ones have offset. */
const lateMin = 64;
/** A request that is served in time offsets this much of a late one. */
const servedWeight = 0.25;
/** The time of a request without a timeout of its own. Some failures in a burst must not doom its other requests. */
const patientBurstMs = 3 * defaultRequestTimeoutMs;
/** A flooding caller's request may wait for this share of the caller's patience. */
const floodWaitShare = 0.25;
/** A flood ends once none of the caller's requests has been late or refused for this long. */
const floodEndsMs = 5_000;
/**
 * Refusals keep requests from being late, so only a pause shows whether the caller is still impatient. If it is, the
 * pause wastes about a second of the node's work. The next pause then comes only after this time.
 */
const lastingFloodMs = 20_000;
const sweepMs = 50;
const reportMs = 1_000;

export interface Entry {
  readonly request: SmallRequest;
  readonly sinceMs: number;
  /** The client's IP address. */
  readonly address: string | undefined;
  /** The router deducts `waitedMs` from the request's timeout. */
  send(waitedMs: number): void;
  refuse(): void;
  /** The number of sweeps before the request arrived. */
  sweeps?: number;
  /** The request has counted as late, or its client has left. Its response no longer changes `lateness`. */
  isCounted?: boolean;
  /** Set once the request has joined a flow. */
  queued?: { flow: Flow; readonly caller: string; readonly timeoutMs: number };
}

/** One tenant's requests of one kind, or those of one flooding caller. A flood of puts delays no read or delete. */
interface Flow {
  readonly head: RequestHead;
  readonly waiting: Set<Entry>;
  sent: number;
  unreportedRefusals: number;
  /** It stays after the refusals have ended, until no request waits. */
  flood: Flood | null;
}

interface Flood {
  /** The longest wait of the caller's late requests. */
  readonly patienceMs: number;
  /** Requests are refused early until this time. */
  untilMs: number;
  /** A refusal extends `untilMs`, but not beyond this time. */
  readonly limitMs: number;
}

export class Backlog {
  private readonly report: (report: BacklogReport) => void;
  /** By the name of their kind or their caller. */
  private readonly flows = new Map<string, Flow>();
  private readonly floods = new Set<Flow>();
  private sent = 0;
  /** The late requests that served ones have not offset, from 0 to twice `lateMin`. */
  private lateness = 0;
  private sweeps = 0;
  private reportedMs = 0;
  private timer: NodeJS.Timeout | undefined;

  constructor(report: (report: BacklogReport) => void) {
    this.report = report;
  }

  /** Calls the entry's `send` or `refuse`, now or later. After `send`, call `leave` when the router responds. */
  enter(entry: Entry): void {
    entry.sweeps = this.sweeps;
    const isCalm = this.sent < busyFrom && this.flows.size === 0;
    if (isCalm || hasClaim(entry.request)) {
      this.sent += 1;
      entry.send(0);
      return;
    }
    const { head } = entry.request;
    const kind = kindOf(head);
    const caller = callerOf(entry, kind);
    const flow = this.flows.get(caller) ?? this.flowOf(kind, head);
    entry.queued = { flow, caller, timeoutMs: timeoutOf(head) };
    flow.waiting.add(entry);
    this.advance(flow);
  }

  leave(entry: Entry, status: number): void {
    if (status === 429 || status >= 503) {
      const timeoutMs = timeoutOf(entry.request.head);
      const allowedMs = Number.isFinite(timeoutMs) ? timeoutMs : patientBurstMs;
      if (performance.now() - entry.sinceMs >= lateShare * allowedMs) this.recordLate(entry);
    } else if (!entry.isCounted) this.lateness = Math.max(0, this.lateness - servedWeight);
    this.sent -= 1;
    if (entry.queued) {
      entry.queued.flow.sent -= 1;
      this.advance(entry.queued.flow);
    }
    if (this.sent === 0) this.lateness = 0;
  }

  /** Called when a client closes its side before the response. Unless it `isGone`, it may still read one. */
  recordGivingUp(entry: Entry, isGone: boolean): void {
    if (isGone) entry.queued?.flow.waiting.delete(entry);
    if (this.sweeps - (entry.sweeps ?? 0) >= givingUpSweepsMin) this.recordLate(entry);
    entry.isCounted = true;
  }

  private recordLate(entry: Entry): void {
    if (this.sent < busyFrom) return;
    if (!entry.isCounted) this.lateness = Math.min(2 * lateMin, this.lateness + 1);
    entry.isCounted = true;
    if (this.lateness < lateMin) return;
    const { head } = entry.request;
    const flow = this.flowOf(entry.queued?.caller ?? callerOf(entry, kindOf(head)), head);
    const nowMs = performance.now();
    // A client may have spent a part of its patience on connecting.
    const longestMs = Math.max(flow.flood?.patienceMs ?? 0, nowMs - entry.sinceMs);
    const patienceMs = Math.min(defaultRequestTimeoutMs, longestMs);
    const pausedMs = nowMs - (flow.flood?.untilMs ?? nowMs);
    const lastsMs = pausedMs > 0 && pausedMs < patientBurstMs ? lastingFloodMs : floodEndsMs;
    const limitMs = Math.max(flow.flood?.limitMs ?? 0, nowMs + lastsMs);
    flow.flood = { patienceMs, untilMs: nowMs + floodEndsMs, limitMs };
    this.floods.add(flow);
  }

  private flowOf(name: string, head: RequestHead): Flow {
    const known = this.flows.get(name);
    if (known) return known;
    const flow: Flow = { head, waiting: new Set(), sent: 0, unreportedRefusals: 0, flood: null };
    this.flows.set(name, flow);
    this.timer ??= setInterval(() => this.sweep(), sweepMs).unref();
    return flow;
  }

  /** Flooding callers have equal shares. Each may exceed its share while the router has room. */
  private hasRoom({ sent, flood }: Flow): boolean {
    if (!flood) return sent < sentMax;
    return this.sent < sentMax || sent < busyFrom / this.floods.size;
  }

  private advance(flow: Flow): void {
    for (const entry of flow.waiting) {
      if (!this.hasRoom(flow)) return;
      const waitedMs = performance.now() - entry.sinceMs;
      if (!this.mayStay(flow, entry, waitedMs)) continue;
      flow.waiting.delete(entry);
      flow.sent += 1;
      this.sent += 1;
      // A patient burst may outlast the default timeout, as it could in the router's socket.
      const isDeducted = activeFlood(flow) || Number.isFinite(entry.queued?.timeoutMs);
      entry.send(isDeducted ? Math.floor(waitedMs) : 0);
    }
  }

  /** Refuses a request that has waited too long, and moves that of a flooding caller to the caller's own flow. */
  private mayStay(flow: Flow, entry: Entry, waitedMs: number): boolean {
    const queued = entry.queued as NonNullable<Entry['queued']>;
    const own = this.flows.get(queued.caller) ?? flow;
    const flood = activeFlood(own);
    const isOverdue = flood
      ? waitedMs > floodWaitShare * Math.min(flood.patienceMs, queued.timeoutMs)
      : waitedMs >= queued.timeoutMs;
    if (!isOverdue && own === flow) return true;
    flow.waiting.delete(entry);
    if (isOverdue) {
      if (flood) flood.untilMs = Math.min(flood.limitMs, performance.now() + floodEndsMs);
      else this.recordLate(entry);
      own.unreportedRefusals += 1;
      entry.refuse();
    } else {
      queued.flow = own;
      own.waiting.add(entry);
    }
    return false;
  }

  private sweep(): void {
    this.sweeps += 1;
    const nowMs = performance.now();
    for (const flow of this.flows.values()) {
      for (const entry of flow.waiting) this.mayStay(flow, entry, nowMs - entry.sinceMs);
      if (flow.waiting.size === 0 && !activeFlood(flow) && this.floods.delete(flow))
        flow.flood = null;
      this.advance(flow);
    }
    if (nowMs - this.reportedMs < reportMs) return;
    this.reportedMs = nowMs;
    const report: BacklogReport = { waiting: 0, refusals: [] };
    for (const [name, flow] of this.flows) {
      report.waiting += flow.waiting.size;
      if (flow.unreportedRefusals > 0) report.refusals.push([flow.head, flow.unreportedRefusals]);
      flow.unreportedRefusals = 0;
      if (!flow.flood && flow.sent === 0) this.flows.delete(name);
    }
    this.report(report);
    if (this.flows.size > 0) return;
    clearInterval(this.timer);
    this.timer = undefined;
  }
}

const activeFlood = ({ flood }: Flow) =>
  flood && performance.now() < flood.untilMs ? flood : null;

/** The host, the token and the path together select the tenant. */
function kindOf([method, target, { host, authorization }]: RequestHead): string {
  return `${host} ${authorization} ${method} ${/^(?:\/t\/[\w-]+)?\/v(?:3\/kv|1)\/\w+/.exec(target)}`;
}

const callerOf = ({ address, request: { head } }: Entry, kind: string) =>
  `${kind} ${address} ${head[2]['user-agent']}`;

/** A claim of `remember`, as text or in base64. If its renewal were refused, the work could run twice. */
function hasClaim({ head: [, target], body }: SmallRequest): boolean {
  if (!target.includes('/v1/txn')) return false;
  return body.includes('{\\"claim\\":') || body.includes('eyJjbGFpbSI6');
}

/** Returns infinity if the request has no valid timeout of its own. */
function timeoutOf([, target, { 'grpc-timeout': header = '' }]: RequestHead): number {
  const query = /[?&]timeout=([^&]+)/.exec(target)?.[1];
  const ms = query
    ? 1_000 * Number(query) || durationMs(query)
    : Number(header.slice(0, -1)) * (grpcUnitMs[header.slice(-1)] ?? 0);
  return ms > 0 ? ms : Number.POSITIVE_INFINITY;
}
