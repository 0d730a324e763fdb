/**
 * Traces requests. A sampled request emits spans (src/common/tracing/spans.ts). A slow or failed request logs
 * one line with the members that were called and the time that each call took.
 *
 * A traced request gets its own env, because env is passed to all code that works for the request.
 */

import type { Server } from '../common/gen/member_pb.js';
import { steadyMs } from '../common/runtime/clock.ts';
import { configOf } from '../common/settings/config.ts';
import { beginSpan, beginTrace, parseTraceparent, type Span } from '../common/tracing/spans.ts';
import type { KeepAlive, MemberCallOutcome, MemberCallSpan, RequestTracer } from '../group/env.ts';
import type { RouterEnv } from './env.ts';

interface TracedRequestInfo {
  readonly method: string;
  /** The path without the query, which may contain a ticket. */
  readonly path: string;
  /**
   * The span's name. It has few possible values and contains no tenant or key. Empty if no route
   * matches.
   */
  readonly route: string;
  /** The client's `traceparent` header. */
  readonly traceparent: string | null;
}

/** Returns true if tracing or the slow request log is enabled. */
export function isTracingEnabled(env: RouterEnv): boolean {
  return configOf(env).tracesExporter !== null || configOf(env).slowRequestMs !== null;
}

export class RequestTrace implements RequestTracer {
  /** The env with which the request must be served. */
  readonly env: RouterEnv;
  private readonly site: { readonly env: RouterEnv; readonly keepGoing: KeepAlive };
  private readonly info: TracedRequestInfo;
  private readonly span: Span | null;
  private readonly startedMs = steadyMs();
  private readonly calls: TracedMemberCall[] = [];

  constructor(env: RouterEnv, keepGoing: KeepAlive, info: TracedRequestInfo) {
    this.site = { env, keepGoing };
    this.info = info;
    this.span = beginTrace(this.site, `${info.method} ${info.route}`.trimEnd(), info.traceparent);
    this.env = { ...env, trace: this };
  }

  get isSampled(): boolean {
    return this.span !== null;
  }

  startCall(slot: number, op: string, startedMs: number): MemberCallSpan {
    const { span, site } = this;
    const call = span && beginSpan(site, `ask ${op}`, 'client', span.traceparent);
    const traced = new TracedMemberCall(slot, startedMs, call);
    this.calls.push(traced);
    return traced;
  }

  end(status: number): void {
    const { method, path, traceparent } = this.info;
    const ms = steadyMs() - this.startedMs;
    const hasFailed = status >= 500;
    const clientId = parseTraceparent(traceparent)?.traceId;
    this.span?.end(
      {
        'http.request.method': method,
        'url.path': path,
        'http.response.status_code': status,
        // The platform's own tracing uses different trace IDs.
        'quorate.client_trace_id': clientId === this.span.traceId ? undefined : clientId,
      },
      hasFailed,
    );
    const slowMs = configOf(this.site.env).slowRequestMs;
    if (slowMs === null || !(hasFailed || ms >= slowMs)) return;
    const message = hasFailed ? 'request failed' : 'slow request';
    const trace_id = clientId ?? this.span?.traceId;
    const { calls } = this;
    console.warn(JSON.stringify({ message, trace_id, method, path, status, ms, asked: calls }));
  }
}

class TracedMemberCall implements MemberCallSpan {
  private readonly slot: number;
  private readonly startedMs: number;
  private readonly span: Span | null;
  private outcome = 'none';
  private ms: number | null = null;
  private servedBy: Server | undefined;

  constructor(slot: number, startedMs: number, span: Span | null) {
    this.slot = slot;
    this.startedMs = startedMs;
    this.span = span;
  }

  get traceparent(): string {
    return this.span?.traceparent ?? '';
  }

  finish({ kind, failure, servedBy }: MemberCallOutcome): void {
    this.outcome = failure?.error ?? kind;
    this.servedBy = servedBy;
    this.ms = steadyMs() - this.startedMs;
    const hasFailed = kind === 'timeout' || kind === 'fault';
    this.span?.end({ 'quorate.place': this.slot, 'quorate.answer': this.outcome }, hasFailed);
  }

  /** The call's entry in the log line. `queue_ms`, `quorum_ms` and `apply_ms` are parts of `ms`. */
  toJSON(): object {
    const { slot, outcome, servedBy } = this;
    const { role, queueMs: queue_ms, quorumMs: quorum_ms, applyMs: apply_ms } = servedBy ?? {};
    const ms = this.ms ?? steadyMs() - this.startedMs;
    return { place: slot, answer: outcome, role, ms, queue_ms, quorum_ms, apply_ms };
  }
}
