/**
 * Tracing spans for sampled requests. Their IDs follow W3C Trace Context, so the spans join the
 * client's trace.
 *
 * `OTEL_TRACES_EXPORTER` selects their destination: `otlp` for a collector (otlp.ts), or
 * `cloudflare` for the platform's own tracing. Without this variable, no span is created.
 */

import { dateMs } from '../runtime/clock.ts';
import { configOf } from '../settings/config.ts';
import { type Attributes, enqueueSpan, type OtlpEnv } from './otlp.ts';

export interface Span {
  readonly traceId: string;
  /** The header for a call that is a child of this span. */
  readonly traceparent: string;
  end(attributes: Attributes, hasFailed?: boolean): void;
}

/**
 * The settings of the current invocation, and the function that keeps it alive until its spans are
 * sent.
 */
export interface SpanHost {
  readonly env: OtlpEnv;
  readonly keepGoing: (work: Promise<unknown>) => void;
}

type Kind = 'server' | 'client';

interface Parent {
  readonly traceId: string;
  readonly spanId: string;
  readonly isSampled: boolean;
}

/** Matches version, trace ID, parent ID and flags. An ID of all zeros is invalid. */
const pattern = /^(?!ff)[\da-f]{2}-(?!0{32})([\da-f]{32})-(?!0{16})([\da-f]{16})-([\da-f]{2})$/;

/** Returns null if the header is missing or malformed. */
export function parseTraceparent(traceparent: string | null): Parent | null {
  const [, traceId, spanId, flags] = pattern.exec(traceparent ?? '') ?? [];
  if (traceId === undefined || spanId === undefined || flags === undefined) return null;
  return { traceId, spanId, isSampled: Number.parseInt(flags, 16) % 2 === 1 };
}

/** Starts the root span of a client's request. Returns null if the request is not sampled. */
export function beginTrace(host: SpanHost, name: string, traceparent: string | null): Span | null {
  const { env } = host;
  const parent = parseTraceparent(traceparent);
  if (configOf(env).tracesExporter === null) return null;
  if (configOf(env).tracesExporter === 'cloudflare') return platformSpan(name);
  const traceId = parent?.traceId ?? randomHex(16);
  if (!isSampled(env, parent, traceId)) return null;
  return begin(host, name, 'server', traceId, parent?.spanId ?? null);
}

/** Starts a child span of a sampled request. Returns null if tracing is off here. */
export function beginSpan(
  host: SpanHost,
  name: string,
  kind: Kind,
  traceparent: string,
): Span | null {
  const exporter = configOf(host.env).tracesExporter;
  const parent = parseTraceparent(traceparent);
  if (exporter === null || parent === null) return null;
  if (exporter === 'cloudflare') return platformSpan(name);
  return begin(host, name, kind, parent.traceId, parent.spanId);
}

function isSampled(env: OtlpEnv, parent: Parent | null, traceId: string): boolean {
  const { sampler, sampledShare } = configOf(env);
  const rule = sampler.replace('parentbased_', '');
  if (rule !== sampler && parent !== null) return parent.isSampled;
  if (rule !== 'traceidratio') return rule === 'always_on';
  // The end of the ID is random, and every service that sees it makes the same decision.
  const share = Number.parseInt(traceId.slice(-13), 16) / 2 ** 52;
  return share < sampledShare;
}

function begin(
  { env, keepGoing }: SpanHost,
  name: string,
  kind: Kind,
  traceId: string,
  parentId: string | null,
): Span {
  const spanId = randomHex(8);
  const startMs = dateMs();
  return {
    traceId,
    traceparent: `00-${traceId}-${spanId}-01`,
    end(attributes, hasFailed = false) {
      const ids = { traceId, spanId, parentId };
      const endMs = Math.max(startMs, dateMs());
      const ended = { ...ids, name, kind, startMs, endMs, attributes, hasFailed };
      enqueueSpan(env, ended, keepGoing);
    },
  };
}

function randomHex(bytes: number): string {
  return crypto.getRandomValues(new Uint8Array(bytes)).toHex();
}

/**
 * The runtime's tracing API. Only `cloudflare:workers` exports it, so the Worker's entry point sets
 * it here.
 */
export const platform: { tracing?: Tracing | undefined } = {};

/** The platform chooses the parent and the trace ID, and which requests it samples. */
function platformSpan(name: string): Span | null {
  const span = platform.tracing?.startSpan(name);
  if (!span?.isTraced) return null;
  const { traceId, spanId } = span.spanContext();
  return {
    traceId,
    traceparent: `00-${traceId}-${spanId}-01`,
    end(attributes, hasFailed = false) {
      span.setAttributes(attributes);
      if (hasFailed) span.setStatus({ code: 'error' });
      span.end();
    },
  };
}
