/**
 * Makes one call to the service, with as many attempts as are safe. There are two guarantees.
 *
 * A write is retried only if it certainly did not take effect, or if an idempotency key makes the
 * retry harmless.
 *
 * An unknown outcome is never reported as a failure. Once an attempt may have taken effect, only a
 * response that the service stores under the idempotency key settles the call. A retry states its age,
 * because the service does not keep that response forever. It also comes from the same caller, because
 * the service would take another caller's for a new write.
 */

import { type Failure, invalid, type QuorateError } from '../errors.ts';
import { turnHintOf } from '../transaction/turn-hint.ts';
import { backoffMs, childOf, msOf, nowMs, pause, stopwatch } from '../util/time.ts';
import { StartingWatches } from '../watches/starting-watches.ts';
import { type Attempt, Batches } from './batches.ts';
import { abortedBy, deadline, type Limits, startsOver, timedOut, within } from './deadline.ts';
import {
  type AttemptFailure,
  amended,
  errorOf,
  interruption,
  isCreating,
  isNodeFailure,
  isOutage,
  isOutOfSubrequests,
  noReply,
  outcomeOf,
  refusal,
} from './failures.ts';
import { bestOf, markFailed } from './nodes.ts';
import type { ApiRequest, CallOptions, Settings } from './request.ts';
import { Resends } from './resends.ts';
import { send } from './send.ts';
import { Session, tenantIdOf } from './session.ts';
import { matchesShape, parse, type Shape } from './shape.ts';
import { createBreaker, createSemaphore, type Permit } from './traffic.ts';

export type { ApiRequest, Binding, CallOptions } from './request.ts';

/** The service's deadline is this much earlier, so that it can still report a write's outcome. */
const responseSlackMs = 1_000;
/** The service's default deadline. */
const serviceDefaultMs = 5_000;
const serviceMaxMs = 60_000;
/** A node counts as failed if its caller gives up after waiting this long. */
const slowMs = 900;

export const defaultConcurrency = 64;
/** By default, this many calls can be in flight if they share their requests. */
const sharedConcurrency = 512;

export class Calls {
  readonly settings: Settings;
  /** URLs whose last failure needs more than a retry, such as a host name that does not resolve. */
  readonly unusable = new Set<string>();
  readonly session = new Session();
  readonly startingWatches = new StartingWatches();
  readonly gate: ReturnType<typeof createSemaphore>;
  private readonly sharedGate: ReturnType<typeof createSemaphore>;
  readonly batches: Batches;
  readonly breaker: ReturnType<typeof createBreaker>;
  /** Whether the service has ever responded, which proves that its URL is not mistyped. */
  hasWorked = false;

  constructor(settings: Settings) {
    this.settings = settings;
    const { concurrency = defaultConcurrency, queue = 10_000, emit } = settings;
    this.gate = createSemaphore(concurrency, queue, emit);
    this.sharedGate = createSemaphore(sharedConcurrency, queue, emit);
    this.batches = new Batches(settings, this.gate);
    this.breaker = createBreaker(settings.emit);
  }

  /** The URL that the next request goes to. */
  get base(): string {
    return bestOf(this.settings.bases);
  }

  /** Starts a call's time limit. All steps that receive the returned options share it. */
  begin<T extends CallOptions>(
    options: T & Partial<Limits>,
    defaultMs = this.settings.timeoutMs,
  ): T & Limits {
    const { timeout, signal, [deadline]: outerMs = Infinity } = options;
    const limitMs = timeout === undefined ? defaultMs : msOf(timeout);
    return { ...options, signal, [deadline]: Math.min(outerMs, nowMs() + limitMs) };
  }

  /** Returns the response's JSON. Throws QuorateError. */
  async json<T>(request: ApiRequest & { readonly shape: Shape }): Promise<T> {
    const limits = this.begin(request.options ?? {});
    const { signal, [deadline]: untilMs } = limits;
    if (signal?.aborted) throw abortedBy(signal, false);
    for (let tried = 1; request.single; tried++) {
      const result = await attempt(this, request, limits);
      if (!result.failure) return result.value as T;
      const { failure } = result;
      if (failure.outcome === 'unknown' || !canFailOver(this, failure, tried) || nowMs() >= untilMs)
        throw errorOf(failure);
    }
    const isAdmitted = !this.breaker.isOpen();
    const lacksPermit =
      this.settings.concurrency === undefined && this.batches.wouldShare(this.base, request);
    const sent = lacksPermit ? { ...request, lacksPermit } : request;
    return (lacksPermit ? this.sharedGate : this.gate)(
      limits,
      (permit) => retry(this, sent, limits, permit, isAdmitted),
      request.isFinal,
    ) as Promise<T>;
  }

  /** Sends a GET request and returns the response's JSON. Throws QuorateError. */
  read<T>(
    path: string,
    shape: Shape,
    options?: CallOptions,
    more?: Partial<ApiRequest>,
  ): Promise<T> {
    return this.json<T>({ method: 'GET', path, kind: 'read', options, ...more, shape });
  }

  /** Returns an unread response of this type, after one attempt per node. Throws QuorateError. */
  async open(
    request: ApiRequest,
    signal: AbortSignal,
    type = /json|octet-stream|^$/,
  ): Promise<Response> {
    const isWrite = request.kind !== 'read';
    for (let tried = 1; ; tried++) {
      const { base } = this;
      const sent = await authorized(this, request, this.begin({ signal }));
      const sentMs = nowMs();
      let failure: Failure;
      try {
        const response = await send(this.settings, base + request.path, sent, signal);
        this.unusable.delete(base);
        if (response.ok && type.test(response.headers.get('content-type') ?? '')) {
          this.hasWorked = true;
          return response;
        }
        failure = refusal(base, response, await response.text().catch(() => ''), isWrite);
      } catch (cause) {
        failure = noReply(base, cause, signal.aborted, isWrite);
      }
      if (!signal.aborted || nowMs() - sentMs > slowMs) failure = failedAt(this, base, failure);
      const canResend = failure.outcome !== 'unknown' && !(request.body instanceof ReadableStream);
      if (signal.aborted || !canResend || !canFailOver(this, failure, tried))
        throw errorOf(failure);
    }
  }

  async token(limits: Limits): Promise<string | undefined> {
    const { token } = this.settings;
    if (typeof token !== 'function') return token;
    const supplied = (async () => token())().catch((cause) => {
      const message = `the token function threw an error: ${cause}`;
      throw errorOf(
        interruption(cause) ?? { code: 'unreachable', message, retryable: true, cause },
      );
    });
    return within(limits, supplied, 'the token function');
  }
}

/**
 * Repeats the request until it succeeds, until another attempt is unsafe or useless, or until the time is up.
 * `isAdmitted`: the circuit was closed when the call began.
 */
async function retry(
  calls: Calls,
  request: ApiRequest,
  limits: Limits,
  permit: Permit,
  isAdmitted: boolean,
): Promise<unknown> {
  const { signal, [deadline]: untilMs } = limits;
  const resends = new Resends(request);
  for (let failures = 0; ;) {
    if (signal?.aborted) throw abortedBy(signal, resends.isUncertain);
    const openMs = circuitOpenMs(calls, request, permit);
    if (openMs > 0) {
      // Only a call that was sent or queued before the circuit opened waits for it to close.
      if ((failures === 0 && !isAdmitted) || nowMs() + openMs >= untilMs)
        throw circuitOpen(openMs, resends.isUncertain);
      await pause(openMs, signal);
      continue;
    }
    const result = await attempt(calls, resends.next(), limits, resends.chooseToken);
    if (!result.failure) {
      calls.breaker.count(permit, false);
      return result.value;
    }
    const { failure } = result;
    failures += 1;
    const isStopped = isStoppedByCaller(calls, failure, signal);
    const failsOver = canFailOver(calls, failure, failures);
    // Until every node has failed, the service may be healthy.
    const isInconclusive = isStopped || failsOver || failure.isEcho || isQueuedOut(failure);
    calls.breaker.count(permit, isInconclusive ? null : isOutage(failure));
    const error = resends.record(failure);
    const waitMs = retryDelayMs(failure, failures, failsOver);
    const leavesRetryToCaller = startsOver in limits && isCreating(error);
    const mayRetry = !isStopped && !leavesRetryToCaller && resends.mayRepeat(failure, failsOver);
    if (!mayRetry || nowMs() + waitMs >= untilMs) throw error;
    const name = `${request.method} ${request.path}`;
    calls.settings.emit({ type: 'retry', request: name, failures, waitMs, error });
    await pause(waitMs, signal);
  }
}

/** Returns how long the circuit breaker holds the request back, or 0 if the request may be sent. */
function circuitOpenMs(calls: Calls, request: ApiRequest, permit: Permit): number {
  const hasBreaker = (calls.settings.breaker ?? true) && !request.isFinal;
  return hasBreaker ? calls.breaker.waitMs(permit) : 0;
}

function circuitOpen(openMs: number, isUncertain: boolean): QuorateError {
  return errorOf({
    code: 'circuit-open',
    message: `too many calls failed, so calls are rejected for ${Math.ceil(openMs)} ms`,
    retryable: !isUncertain,
    outcome: outcomeOf(isUncertain),
  });
}

/** Whether the caller or its runtime has ended the call. Such a failure reveals nothing about the service. */
function isStoppedByCaller(calls: Calls, failure: Failure, signal?: AbortSignal): boolean {
  if (signal?.aborted || failure.code === 'aborted') return true;
  return isOutOfSubrequests(failure, calls.settings.binding);
}

/** Whether the attempt has never left the client's own queue. */
const isQueuedOut = ({ code, status }: Failure) => code === 'queue-full' && !status;

/** Another node is tried at once. The same node gets a backoff, and at least the time that it has requested. */
function retryDelayMs(failure: AttemptFailure, failures: number, failsOver: boolean): number {
  return failsOver ? 0 : Math.max(backoffMs(failures), failure.waitMs ?? 0);
}

/** Whether the node has failed, and the call has not tried all the others yet. */
function canFailOver(calls: Calls, failure: Failure, tried: number): boolean {
  return tried < calls.settings.bases.length && isNodeFailure(failure);
}

/** Receives the client's current token, which is empty if it has none, and returns the one to send. */
type ChooseToken = (current: string) => string;

async function attempt(
  calls: Calls,
  given: ApiRequest,
  limits: Limits,
  choose?: ChooseToken,
): Promise<AttemptResult> {
  let request: ApiRequest;
  try {
    if (given.kind !== 'read' && calls.startingWatches.size > 0)
      await calls.startingWatches.pin(calls, limits);
    request = await authorized(calls, given, limits, choose);
  } catch (error) {
    return { failure: interruption(error) ?? (error as QuorateError) };
  }
  const { bases, attemptMs } = calls.settings;
  const leftMs = limits[deadline] - nowMs();
  if (leftMs <= 0 && request.kind !== 'read') return { failure: timedOut() };
  const shareMs = leftMs / bases.length;
  return request.kind === 'write' || bases.length === 1 || shareMs > attemptMs + responseSlackMs
    ? attemptAt(calls, calls.base, request, limits)
    : hedge(calls, request, limits, shareMs);
}

/**
 * For a call that has no time for a full attempt at each node. Adds an attempt at the next node
 * every `shareMs`. The earlier ones keep running, because their nodes may only be slow.
 */
async function hedge(
  calls: Calls,
  request: ApiRequest,
  limits: Limits,
  shareMs: number,
): Promise<AttemptResult> {
  const controller = childOf(limits.signal);
  const { signal } = controller;
  const attempts: Promise<AttemptResult>[] = [];
  const resend = request.kind === 'once' ? { ageMs: stopwatch(), ...request } : request;
  let final: AttemptResult | undefined;
  for (let rest = calls.settings.bases; rest.length > 0 && !final;) {
    const base = bestOf(rest);
    rest = rest.filter((other) => other !== base);
    const next = attemptAt(calls, base, attempts.length > 0 ? resend : request, {
      ...limits,
      signal,
    }).then((result) => {
      if (attempts.length === 1 || !(result.failure && isNodeFailure(result.failure))) {
        final ??= result;
        controller.abort();
      }
      if (attempts.length > 1 && result !== final) markFailed(base, true);
      return result;
    });
    attempts.push(next);
    await Promise.race([next, pause(shareMs, signal)]);
  }
  const results = await Promise.all(attempts);
  controller.abort();
  final ??= results[0] as AttemptResult;
  if (results.length > 1) request.onUnknown?.();
  // The first attempt had no response in time, so it may still take effect.
  return final.failure && results.length > 1 && request.kind === 'once'
    ? { failure: amended(final.failure, { outcome: 'unknown' }) }
    : final;
}

/**
 * Switches away from a node that has failed. One unusable URL does not stop the others from being
 * tried.
 */
function failedAt(calls: Calls, base: string, failure: Failure): Failure {
  calls.unusable.delete(base);
  calls.hasWorked ||= !!(failure.status && failure.details);
  if (!isNodeFailure(failure)) return failure;
  // Only Quorate's own errors have details, and they may concern a single tenant.
  markFailed(base, !failure.details);
  if (failure.status || failure.retryable) return failure;
  calls.unusable.add(base);
  return amended(failure, {
    retryable: calls.settings.bases.some((url) => !calls.unusable.has(url)),
  });
}

async function attemptAt(
  calls: Calls,
  base: string,
  request: ApiRequest,
  { signal, [deadline]: untilMs }: Limits,
): Promise<AttemptResult> {
  if (signal?.aborted) return { failure: abortedBy(signal, false) };
  const sentMs = nowMs();
  const leftMs = untilMs - sentMs;
  const { attemptMs } = calls.settings;
  const isWrite = request.kind !== 'read';
  const slackMs = Math.min(responseSlackMs, leftMs / 5);
  const attemptLimitMs = Math.min(request.single ? leftMs : attemptMs, leftMs - slackMs);
  const serviceMs = Math.max(1, Math.floor(Math.min(attemptLimitMs, serviceMaxMs)));
  const path =
    serviceMs === serviceDefaultMs
      ? request.path
      : `${request.path}${request.path.includes('?') ? '&' : '?'}timeout=${serviceMs}ms`;
  const controller = new AbortController();
  const sent: Attempt = { base, path, request, signal: controller.signal, attemptMs: serviceMs };
  const exchange = async (): Promise<AttemptResult> => {
    try {
      const response = await calls.batches.send(sent);
      calls.unusable.delete(base);
      request.onHeaders?.(response.headers, response.status);
      turnHintOf(request.options)?.onResponse?.(response.headers.get('kv-turn'));
      if (request.mayBeEmpty && response.status === 204) return { value: undefined };
      calls.session.see(Number(response.headers.get('kv-revision')), tenantIdOf(response.headers));
      const size = Number(response.headers.get('content-length'));
      if (size > (request.bytesMax ?? Infinity)) {
        await response.body?.cancel();
        return { value: undefined };
      }
      const text = await response.text();
      const value = parse(text);
      if (response.ok && matchesShape(value, request.shape ?? {})) return { value };
      return { failure: refusal(base, response, text, isWrite) };
    } catch (cause) {
      return { failure: noReply(base, cause, false, isWrite) };
    }
  };
  // A binding may ignore its signal, so the attempt does not wait for it to react.
  const limits = { signal, [deadline]: sentMs + attemptLimitMs + slackMs };
  const result = await within(limits, exchange()).catch(() => {
    controller.abort();
    if (!signal?.aborted)
      return { failure: noReply(base, controller.signal.reason, true, isWrite) };
    // The caller uses its signal as a timeout, so its next call should try another node.
    if (signal.reason?.name === 'TimeoutError' || nowMs() - sentMs > slowMs) markFailed(base);
    return { failure: abortedBy(signal, isWrite) };
  });
  calls.hasWorked ||= !result.failure;
  if (!result.failure) return result;
  const failure = failedAt(calls, base, result.failure);
  return { failure: sent.isEcho ? { ...amended(failure, {}), isEcho: true } : failure };
}

type AttemptResult =
  { readonly value: unknown; readonly failure?: undefined } | { readonly failure: AttemptFailure };

/** Adds the token. Throws if the token or the binding is unusable, which no retry would change. */
async function authorized(
  calls: Calls,
  request: ApiRequest,
  limits: Limits,
  choose: ChooseToken = String,
): Promise<ApiRequest> {
  const { binding } = calls.settings;
  if (binding && typeof binding.fetch !== 'function')
    throw invalid('connect() needs a URL, a service binding or openStore(env)');
  const token = request.token ?? choose((await calls.token(limits)) || '');
  if (!token) return request;
  const headers = { authorization: `Bearer ${token}` };
  try {
    new Headers(headers);
  } catch {
    // The original error message would reveal the token.
    throw invalid('the token has a character that is invalid in a header; copy it again');
  }
  return { ...request, headers: { ...request.headers, ...headers } };
}

/** Returns a write's kind and headers. `once` is its idempotency key, or true for a random one. */
export function asWrite(
  once: boolean | string,
  headers: Readonly<Record<string, string>> = {},
): Pick<ApiRequest, 'kind' | 'headers' | 'hasChosenKey'> {
  if (!once) return { kind: 'write', headers };
  // `crypto.randomUUID` is missing on pages that are served without TLS.
  const key = once === true ? crypto.getRandomValues(new Uint8Array(16)).toHex() : once;
  if (/[^ -~]/.test(key))
    throw invalid(
      '`once` must be printable ASCII, because it is sent in a header; encode or hash your key',
    );
  const hasChosenKey = once !== true;
  // The service keeps a chosen key for longer, but a hash or a UUID without dashes would pass for a random one.
  const prefer = headers.prefer ? `${headers.prefer}, key=chosen` : 'key=chosen';
  const mark = hasChosenKey && /^[\da-f]{32}$/.test(key) && { prefer };
  const all = { ...headers, ...mark, 'idempotency-key': `"${key}"` };
  return { kind: 'once', headers: all, hasChosenKey };
}
