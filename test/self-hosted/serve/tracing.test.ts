// @module-tag long
/** How an operator observes individual requests: spans at a collector, and lines in the log. */
import { expect, it, vi } from 'vitest';
import { PutRequestSchema, PutResponseSchema } from '../../../src/common/gen/rpc_pb.js';
import { GrpcClient, startBridge } from '../../support/bridge.ts';
import {
  attribute,
  type CollectedSpan,
  type Collector,
  withCollector,
  withListener,
} from '../../support/collector.ts';
import { withNodes } from '../../support/nodes.ts';
import { type Server, withServer } from '../../support/server.ts';

const clientSpan = 'b7ad6b7169203331';
const traceId = (n: number) => n.toString(16).padStart(32, 'a');
const traceparent = (n: number, flags = '01') => `00-${traceId(n)}-${clientSpan}-${flags}`;

async function put({ url }: Pick<Server, 'url'>, parent: string, key = 'a'): Promise<void> {
  const init = { method: 'PUT', body: 'x', headers: { traceparent: parent } };
  expect((await fetch(`${url}/v1/kv/${key}`, init)).ok).toBe(true);
}

/** Returns each span's name and role, from the client's span down to the last descendant. */
function lineage(spans: readonly CollectedSpan[]): string[] {
  const descriptions: string[] = [];
  let parent = clientSpan;
  for (;;) {
    const next = spans.find(({ parentSpanId }) => parentSpanId === parent);
    if (!next) return descriptions;
    descriptions.push(`${next.name} ${attribute(next, 'quorate.role') ?? ''}`.trim());
    parent = next.spanId;
  }
}

const putSpans = ['PUT /v1/kv', 'ask command', 'serve command leader', 'append follower'];

/** The spans of one trace may arrive in several exports, and in any order. */
const pollLineage = (collector: Collector, n: number) =>
  expect.poll(() => lineage(collector.trace(traceId(n))));

const tracing = ({ url }: Collector) => ({ OTEL_EXPORTER_OTLP_ENDPOINT: url });

it('requests join their clients’ traces, from the router through the leader to a follower', async () => {
  await withCollector(async (collector) => {
    const env = {
      ...tracing(collector),
      OTEL_EXPORTER_OTLP_HEADERS: 'x-key=a%20b,x-other=c',
      OTEL_SERVICE_NAME: 'store',
    };
    await withServer({ env }, async (server) => {
      // The first request creates the group.
      await put(server, traceparent(1));
      await put(server, traceparent(2, '00'));
      // Concurrent requests share calls and log entries.
      const concurrent = Array.from({ length: 20 }, (_, at) => at + 3);
      await Promise.all(concurrent.map((n) => put(server, traceparent(n), `k${n}`)));
      for (const n of concurrent) await pollLineage(collector, n).toEqual(putSpans);
      expect(collector.trace(traceId(2))).toEqual([]);
      await expectTracePerGrpcCall(server, collector);
    });
    const [first] = collector.received;
    expect(first).toMatchObject({
      path: '/v1/traces',
      headers: { 'x-key': 'a b', 'x-other': 'c' },
    });
    const resource = first?.body.resourceSpans[0]?.resource ?? { attributes: [] };
    expect(attribute(resource, 'service.name')).toBe('store');
  });
});

/** Checks that gRPC calls that share a request each have their own trace. */
async function expectTracePerGrpcCall(server: Server, collector: Collector): Promise<void> {
  const bridge = await startBridge(server.url);
  const clients = [101, 102, 103, 104, 105, 106].map((n) => {
    const client = new GrpcClient(bridge.address, { traceparent: traceparent(n) });
    return { n, client };
  });
  const request = [PutRequestSchema, { key: Buffer.from('a') }] as const;
  const call = (client: GrpcClient) =>
    client.call('etcdserverpb.KV/Put', request, PutResponseSchema);
  await Promise.all(clients.map(({ client }) => call(client)));
  for (const { n } of clients)
    await pollLineage(collector, n).toEqual(['POST /v3/kv/put', ...putSpans.slice(1)]);
  for (const { client } of clients) client.close();
  await bridge.stop();
}

it('a trace continues across nodes, and each span names its node', async () => {
  await withCollector(async (collector) => {
    const use = async (servers: readonly Server[]) => {
      const [first, second] = servers as [Server, Server, Server];
      await put(first, traceparent(1));
      await put(second, traceparent(2));
      await put(second, traceparent(3));
      // Each node sends its own spans.
      await pollLineage(collector, 3).toEqual(putSpans);
    };
    await withNodes(use, undefined, tracing(collector));
    const nodes = collector.received
      .flatMap(({ body }) => body.resourceSpans)
      .map(({ resource }) => attribute(resource, 'service.instance.id'));
    const names = new Set(nodes);
    expect(names.size).toBeGreaterThan(1);
    expect(['a', 'b', 'c']).toEqual(expect.arrayContaining([...names]));
  });
});

it('nothing is exported while tracing is off, not even the spans of workerd', async () => {
  let exports = 0;
  const count = (_: unknown, response: { end(): void }) => {
    exports += 1;
    response.end();
  };
  await withListener(count, async (url) => {
    // Servers inherit the environment of this process.
    vi.stubEnv('OTEL_EXPORTER_OTLP_ENDPOINT', url);
    await withServer({}, async (server) => {
      // This many spans would fill a batch.
      for (let n = 1; n <= 200; n += 1) await put(server, traceparent(n));
    }).finally(() => vi.unstubAllEnvs());
  });
  expect(exports).toBe(0);
});

it('a failing collector affects no request, and dropped spans are counted', async () => {
  const refuse = (_: unknown, response: { destroy(): void }) => response.destroy();
  await withListener(refuse, async (url) => {
    await withServer({ env: { OTEL_EXPORTER_OTLP_ENDPOINT: url } }, async (server) => {
      const lost = async () => {
        const page = await fetch(`${server.url}/metrics?place=none`);
        return /^quorate_router_spans_dropped_total\S* (\d+)$/m.exec(await page.text())?.[1];
      };
      while ((await lost()) === '0') await put(server, traceparent(1));
      expect(server.log().match(/cannot export spans to the collector/g)).toHaveLength(1);
    });
  });
});

it('a slow request is logged with the members that were called and their timings', async () => {
  await withServer({ env: { SLOW_REQUEST_MS: '0' } }, async (server) => {
    await put(server, traceparent(1));
    await put(server, traceparent(2), 'b?timeout=5s');
    const lines = server
      .log()
      .trim()
      .split('\n')
      .map((line) => JSON.parse(line));
    expect(lines).toMatchObject([
      { trace_id: traceId(1), method: 'PUT', path: '/v1/kv/a', status: 201 },
      { trace_id: traceId(2), method: 'PUT', path: '/v1/kv/b', status: 201 },
    ]);
    for (const { ms, asked } of lines) {
      expect(asked.at(-1)).toMatchObject({ place: 1, answer: 'response', role: 'leader' });
      expect(asked.at(-1).quorum_ms).toBeLessThanOrEqual(ms);
    }
  });
});
