/**
 * Exports finished spans to the configured collector, as OTLP over HTTP in JSON.
 *
 * One request of the isolate collects the spans of all others for a second, and sends them. The
 * queue is bounded. Spans that do not fit, or that the collector rejects, are dropped and counted.
 */

import { dateMs, sleep } from '../runtime/clock.ts';
import { perIsolate } from '../runtime/isolate.ts';
import { configOf } from '../settings/config.ts';
import type { Variables } from '../settings/settings.ts';
import { abortAfter } from '../util/abort-after.ts';

export interface OtlpEnv extends Variables {
  /** Returns the name of this node, if it is part of a cluster. */
  nodeName?(): string | undefined;
  /**
   * The binding for calls to the collector. The default is the runtime's `fetch`, which reaches
   * only public addresses.
   */
  readonly OTEL_COLLECTOR?: Pick<Fetcher, 'fetch'>;
}

export type Attributes = Readonly<Record<string, string | number | undefined>>;

export interface EndedSpan {
  readonly traceId: string;
  readonly spanId: string;
  readonly parentId: string | null;
  readonly name: string;
  readonly kind: 'server' | 'client';
  readonly startMs: number;
  readonly endMs: number;
  readonly attributes: Attributes;
  readonly hasFailed: boolean;
}

/** The number of spans that this isolate has sent and dropped. */
export const spanCounts = { sent: 0, dropped: 0 };

const queueMax = 4_096;
const batchMax = 512;
const gatherMs = 1_000;
const exportTimeoutMs = 10_000;
/**
 * The platform may have canceled the request that exports. After this long, the next request takes
 * over.
 */
const sendingMsMax = 2 * (gatherMs + exportTimeoutMs);
/** OTLP's numbers for the span kinds. */
const kinds = { server: 2, client: 3 } as const;
const failedStatus = { code: 2 } as const;

const exporter = perIsolate(() => ({
  queue: [] as EndedSpan[],
  /** When the exporting request last made progress, or null if no request is exporting. */
  sendingAtMs: null as number | null,
  isCollectorDown: false,
}));

export function enqueueSpan(
  env: OtlpEnv,
  span: EndedSpan,
  waitUntil: (work: Promise<unknown>) => void,
): void {
  const { queue, sendingAtMs } = exporter();
  if (queue.length < queueMax) queue.push(span);
  else spanCounts.dropped += 1;
  const now = dateMs();
  if (sendingAtMs !== null && Math.abs(now - sendingAtMs) < sendingMsMax) return;
  exporter().sendingAtMs = now;
  waitUntil(sendAll(env));
}

async function sendAll(env: OtlpEnv): Promise<void> {
  const state = exporter();
  await sleep(gatherMs);
  while (state.queue.length > 0) {
    state.sendingAtMs = dateMs();
    const batch = state.queue.splice(0, batchMax);
    const error = await post(env, batch).then(() => null, String);
    spanCounts[error === null ? 'sent' : 'dropped'] += batch.length;
    // Logs one line for each outage of the collector.
    if (error !== null && !state.isCollectorDown)
      console.error(`cannot export spans to the collector: ${error}`);
    state.isCollectorDown = error !== null;
  }
  state.sendingAtMs = null;
}

async function post(env: OtlpEnv, spans: readonly EndedSpan[]): Promise<void> {
  const url = `${configOf(env).otlpEndpoint.replace(/\/$/, '')}/v1/traces`;
  const headers = {
    ...parseHeaderList(configOf(env).otlpHeaders),
    'content-type': 'application/json',
  };
  const body = JSON.stringify(requestOf(env, spans));
  await abortAfter(exportTimeoutMs, async (signal) => {
    // Following a redirect would send the headers to a host that the operator has not configured.
    const init = { method: 'POST', headers, body, redirect: 'manual', signal } as const;
    const response = await (env.OTEL_COLLECTOR ?? globalThis).fetch(url, init);
    await response.body?.cancel();
    if (!response.ok) throw new Error(`it returned status ${response.status}`);
  });
}

export function parseHeaderList(list = ''): Record<string, string> {
  const named = list.split(',').flatMap((item) => {
    const [name = '', value] = item.split(/=(.*)/s);
    return value === undefined ? [] : [[name.trim(), decodeURIComponent(value.trim())]];
  });
  return Object.fromEntries(named);
}

/** Builds an ExportTraceServiceRequest. */
function requestOf(env: OtlpEnv, spans: readonly EndedSpan[]): object {
  const resource = {
    'service.name': configOf(env).serviceName,
    'service.instance.id': env.nodeName?.(),
  };
  const scopeSpans = [{ scope: { name: 'quorate' }, spans: spans.map(spanOf) }];
  return { resourceSpans: [{ resource: { attributes: attributesOf(resource) }, scopeSpans }] };
}

function spanOf(span: EndedSpan): object {
  const { traceId, spanId, parentId, name, kind, startMs, endMs, attributes, hasFailed } = span;
  return {
    traceId,
    spanId,
    name,
    kind: kinds[kind],
    ...(parentId !== null && { parentSpanId: parentId }),
    startTimeUnixNano: nanoseconds(startMs),
    endTimeUnixNano: nanoseconds(endMs),
    attributes: attributesOf(attributes),
    ...(hasFailed && { status: failedStatus }),
  };
}

/** Returns a string, because a number would lose precision. */
function nanoseconds(ms: number): string {
  return `${ms}000000`;
}

function attributesOf(attributes: Attributes): object[] {
  const given = Object.entries(attributes).filter(([, value]) => value !== undefined);
  return given.map(([key, value]) => ({ key, value: anyValue(value) }));
}

function anyValue(value: Attributes[string]): object {
  if (typeof value === 'string') return { stringValue: value };
  // Protobuf's JSON mapping encodes 64-bit integers as strings.
  return Number.isInteger(value) ? { intValue: String(value) } : { doubleValue: value };
}
