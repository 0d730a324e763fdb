/**
 * Starts a bridge, which accepts gRPC calls at its addresses and forwards them to one service over
 * HTTP.
 */
import type { AddressInfo } from 'node:net';
import { ServerCredentials } from '@grpc/grpc-js';
import { logUncaughtExceptions } from './common/faults.ts';
import { AdmissionControl, admissionLimits } from './grpc/admission.ts';
import { createServer, unaryRpcs } from './grpc/server.ts';
import { watchSessions } from './grpc/sessions.ts';
import { Streams } from './grpc/streams.ts';
import { certifyWith, relayCertified } from './http/certified-relay.ts';
import { relayFramed } from './http/framed-relay.ts';
import { pagesOnGrpc, pagesOnHttp2, servePages } from './http/pages.ts';
import { relayRequests, relayTo } from './http/relay.ts';
import { Connections } from './listener/connections.ts';
import { Metrics } from './metrics.ts';
import type { Options } from './options.ts';
import type { Target } from './upstream/types.ts';
import { Upstream } from './upstream/upstream.ts';

/** Calls that take longer are cut off when the bridge stops. */
const graceMs = 5_000;

export interface Bridge {
  /** One URL for each address that the bridge listens on. */
  readonly urls: readonly string[];
  /** The port of /metrics and /health, or null if they have no separate port. */
  readonly metricsPort: number | null;
  /** Resolves when the calls in progress have ended. */
  stop(): Promise<void>;
}

/**
 * `http` selects how non-gRPC requests are handled: relayed to the service, or served from the
 * bridge's own pages. Throws CannotListen.
 */
export async function startBridge(
  options: Options,
  http: 'service' | 'pages' = 'pages',
): Promise<Bridge> {
  const selectsTenants = options.tls?.clientCertTenant ?? false;
  const upstream = new Upstream({ ...options.target, selectsTenants });
  const streams = new Streams();
  const metrics = new Metrics(() => connections.count);
  const admission = new AdmissionControl(admissionLimits);
  const server = createServer(upstream, streams, metrics, admission, options.keepAlive);
  // TLS is already terminated on injected connections.
  const { injectConnection } = server.createConnectionInjector(ServerCredentials.createInsecure());
  // The bridge's metrics cover all tenants, so a tenant's client must not see them.
  const exposedMetrics = selectsTenants ? null : metrics;
  const [http1, other] =
    http === 'service'
      ? relaysTo(options.target, selectsTenants)
      : [pagesOnGrpc(exposedMetrics, upstream), pagesOnHttp2(exposedMetrics, upstream)];
  const unary = unaryRpcs(upstream, metrics);
  const { refused } = metrics;
  if (http === 'pages' || options.metrics !== null) metrics.countProcess();
  watchSessions(server, admission, options.keepAlive.minTimeMs, { unary, other, refused });
  const handlers = { http2: injectConnection, http1, refused };
  const { tls, maxConnections, keepAlive } = options;
  const connections = new Connections(
    handlers,
    tls,
    maxConnections,
    keepAlive.intervalMs,
    options.target.files,
  );
  const scheme = tls === null ? 'http' : 'https';
  const urls: string[] = [];
  for (const address of options.listen) {
    const port = await connections.listen(address);
    urls.push(`${scheme}://${address.slice(0, address.lastIndexOf(':'))}:${port}`);
  }
  let metricsPort: number | null = null;
  if (options.metrics !== null) {
    const pages = await servePages(options.metrics, metrics, upstream);
    pages.unref();
    metricsPort = (pages.address() as AddressInfo).port;
  }
  const removeFaultHandler = logUncaughtExceptions();
  const stop = async () => {
    connections.close();
    streams.stop();
    const force = setTimeout(() => connections.destroy(), graceMs);
    await new Promise((resolve) => server.tryShutdown(resolve));
    // grpc-js considers a connection closed when Node begins to close it, even with calls in
    // progress.
    await connections.ended();
    clearTimeout(force);
    await upstream.close();
    removeFaultHandler();
  };
  return { urls, metricsPort, stop };
}

/** The handlers of HTTP/1.1 and HTTP/2 requests that are not gRPC. */
function relaysTo(service: Target, selectsTenants: boolean) {
  if (!selectsTenants) {
    const whenFull = relayCertified(service, (headers) => headers);
    return [relayFramed(service, relayTo(service, whenFull)), relayRequests(service)] as const;
  }
  const certify = certifyWith(service.token ?? '');
  return [relayCertified(service, certify), relayRequests(service, certify)] as const;
}
