/**
 * Lets concurrent small calls share a request. This works below the retries, so each attempt of a call
 * gets the response that it would get alone, and a lost batch is a lost request for each of its calls.
 */
import { nowMs, onAbort } from '../util/time.ts';
import { batchLengthMax, batchOf, encodeCall, isBatchable, readResults } from './batch-format.ts';
import { BatchSupport, isUnwrapped } from './batch-support.ts';
import { deadline, within } from './deadline.ts';
import { refusal } from './failures.ts';
import type { ApiRequest, Settings } from './request.ts';
import { send } from './send.ts';
import { parse } from './shape.ts';
import type { createSemaphore } from './traffic.ts';

/** One attempt of a call. */
export interface Attempt {
  readonly base: string;
  /** The request's path, with its timeout. */
  readonly path: string;
  readonly request: ApiRequest;
  readonly signal: AbortSignal;
  /** The service's time limit. */
  readonly attemptMs: number;
  /** Set if the attempt has failed with its batch, and another call reports that failure to the circuit breaker. */
  isEcho?: boolean;
}

interface Waiting {
  readonly attempt: Attempt;
  readonly response: PromiseWithResolvers<Response>;
}

/** Fewer concurrent calls are not worth the request that checks whether the service accepts batches. */
const probeFromCalls = 4;
const probeMs = 5_000;
/** Calls that one response or one loop has started arrive within this many microtasks of each other. */
const gatherTurns = 4;

const isWorker = 'WebSocketPair' in globalThis;
/** In a Worker, the next task may belong to another request, with which a call must not share a fetch. */
const nextTask = isWorker
  ? undefined
  : (globalThis as { setImmediate?: (run: () => void) => unknown }).setImmediate;

export class Batches {
  private readonly settings: Settings;
  /** Limits the requests in flight. */
  private readonly gate: ReturnType<typeof createSemaphore>;
  private readonly support: BatchSupport;
  /** The attempts of this tick that may share a request. */
  private readonly waiting = new Map<string, Waiting[]>();
  /** The attempts that have no response yet. */
  private inFlight = 0;

  constructor(settings: Settings, gate: ReturnType<typeof createSemaphore>) {
    this.settings = settings;
    this.gate = gate;
    this.support = new BatchSupport(settings.binding);
  }

  /** Whether the request would now be sent in a batch, if other calls were ready. */
  wouldShare(base: string, request: ApiRequest): boolean {
    return this.support.callsMaxAt(base) > 0 && this.mayShare(request);
  }

  /** Sends the attempt, in a batch if it can. */
  send(attempt: Attempt): Promise<Response> {
    const { base, request } = attempt;
    if (!this.mayShare(request)) return this.sendAlone(attempt);
    const waiting = { attempt, response: Promise.withResolvers<Response>() };
    if (this.support.callsMaxAt(base) > 0) this.enqueue(waiting);
    else {
      this.dispatch([waiting]);
      if (this.inFlight >= probeFromCalls && this.support.mayProbe(base)) void this.probe(attempt);
    }
    return waiting.response.promise;
  }

  private mayShare(request: ApiRequest): boolean {
    return isUnwrapped(this.settings.binding) && isBatchable(request);
  }

  private enqueue(waiting: Waiting): void {
    const { base, request } = waiting.attempt;
    if (this.waiting.size === 0) void this.gather();
    // A gateway may buffer a batch's results, and reads must not wait for writes that lack a quorum.
    const name = `${request.kind === 'read'} ${base} ${request.headers?.authorization}`;
    const others = this.waiting.get(name);
    if (others) others.push(waiting);
    else this.waiting.set(name, [waiting]);
  }

  /** A lone call waits for no timer. Beside other calls, it waits for those that the same turn of the event loop starts. */
  private async gather(): Promise<void> {
    // A binding may ignore its signal, so a request that is in flight there need never end.
    if (this.inFlight > 0 && nextTask && !this.settings.binding)
      return void nextTask(() => this.flush());
    for (let turns = 0; turns < gatherTurns; turns++) await undefined;
    this.flush();
  }

  private flush(): void {
    const groups = [...this.waiting.values()];
    this.waiting.clear();
    for (const group of groups) {
      const callsMax = this.support.callsMaxAt((group[0] as Waiting).attempt.base) || 1;
      // Nobody waits for an aborted attempt.
      const wanted = group.filter(({ attempt }) => !attempt.signal.aborted);
      for (let at = 0; at < wanted.length; at += callsMax)
        this.dispatch(wanted.slice(at, at + callsMax));
    }
  }

  private dispatch(all: readonly Waiting[]): void {
    // Fake timers may hold `nextTask` back, but not beyond the end of the requests in flight.
    const end = () => --this.inFlight === 0 && nextTask && this.flush();
    this.inFlight += all.length;
    for (const { response } of all) response.promise.then(end, end);
    this.sendTogether(all);
  }

  private sendTogether(all: readonly Waiting[]): void {
    const [first] = all as [Waiting];
    if (all.length === 1) {
      this.sendAlone(first.attempt).then(first.response.resolve, first.response.reject);
      return;
    }
    const request = this.encode(all);
    if ((request.body as string).length <= batchLengthMax) void this.sendBatch(all, request);
    else
      for (const half of [all.slice(0, all.length >> 1), all.slice(all.length >> 1)])
        this.sendTogether(half);
  }

  private encode(all: readonly Waiting[]): ApiRequest {
    const calls = all.map(({ attempt }) =>
      encodeCall(this.settings, attempt.path, attempt.request),
    );
    return batchOf(calls, all[0]?.attempt.request.headers?.authorization);
  }

  private sendAlone(attempt: Attempt): Promise<Response> {
    const { base, path, request, signal, attemptMs } = attempt;
    const run = () => send(this.settings, base + path, request, signal, attemptMs);
    return request.lacksPermit ? this.withPermit(signal, attemptMs, run) : run();
  }

  /** The permit is returned when `signal` aborts, because a request that ignores its signal need never end. */
  private withPermit<T>(signal: AbortSignal, waitMs: number, run: () => Promise<T>): Promise<T> {
    return this.gate({ signal, [deadline]: nowMs() + waitMs }, () =>
      within({ signal, [deadline]: Infinity }, run()),
    );
  }

  private async sendBatch(all: readonly Waiting[], request: ApiRequest): Promise<void> {
    const { base } = (all[0] as Waiting).attempt;
    const open = new Map(all.entries());
    const controller = new AbortController();
    const { signal } = controller;
    // The request ends when the last of its calls has lost interest.
    for (const [index, { attempt, response }] of open)
      onAbort(attempt.signal, () => {
        response.reject(attempt.signal.reason);
        attempt.isEcho = index > 0;
        if (open.delete(index) && open.size === 0) controller.abort();
      });
    const mayWait = this.gate.isFull();
    const exchange = async () => {
      // A resend states its age, which grows while it waits for a permit.
      const sent = mayWait ? this.encode(all) : request;
      const response = await send(this.settings, base + sent.path, sent, signal);
      // The content type does not decide, because a gateway may change it.
      if (!response.ok) return { response, text: await response.text() };
      await readResults(response, (index, result) => {
        open.get(index)?.response.resolve(result);
        open.delete(index);
      });
      if (open.size > 0) throw new Error('the response has ended early');
    };
    try {
      const attemptMs = Math.min(...all.map(({ attempt }) => attempt.attemptMs));
      const refused = await (all.every(({ attempt }) => attempt.request.lacksPermit)
        ? this.withPermit(signal, attemptMs, exchange)
        : exchange());
      if (refused) this.handleRefusal(base, [...open.values()], refused.response, refused.text);
    } catch (error) {
      if (!signal.aborted) this.support.suspend(base);
      for (const [at, { attempt, response }] of [...open.values()].entries()) {
        attempt.isEcho = at > 0;
        response.reject(error);
      }
    }
  }

  /** Sends each call alone, except for writes that may have taken effect. Those get the batch's response. */
  private handleRefusal(base: string, all: Waiting[], response: Response, text: string): void {
    this.support.suspend(base);
    const isUnapplied = refusal(base, response, text, true).outcome === 'not-applied';
    const { status, ok, headers, redirected, url } = response;
    const copy = { status, ok, headers, redirected, url, text: async () => text } as Response;
    for (const [at, waiting] of all.entries()) {
      if (isUnapplied || waiting.attempt.request.kind === 'read') this.sendTogether([waiting]);
      else {
        waiting.attempt.isEcho = at > 0;
        waiting.response.resolve(copy);
      }
    }
  }

  private async probe({ base, request }: Attempt): Promise<void> {
    this.support.suspend(base);
    const controller = new AbortController();
    const limits = { [deadline]: nowMs() + probeMs };
    const empty = batchOf([], request.headers?.authorization);
    const run = async () => {
      const response = await send(this.settings, base + empty.path, empty, controller.signal);
      const { calls_max: callsMax } = Object(parse(await response.text()));
      if (response.ok && callsMax > 0) this.support.accept(base, callsMax);
    };
    // The user's `concurrency` counts only calls.
    const sent = this.settings.concurrency === undefined ? this.gate(limits, run, true) : run();
    await within(limits, sent).catch(() => controller.abort());
  }
}
