/** Runs the gRPC bridge in the test's process, with custom limits and a fake upstream. */
import { ServerCredentials } from '@grpc/grpc-js';
import {
  AdmissionControl,
  type AdmissionLimits,
  admissionLimits,
} from '../../etcd/node/bridge/grpc/admission.ts';
import { createServer, unaryRpcs } from '../../etcd/node/bridge/grpc/server.ts';
import { type SessionHandlers, watchSessions } from '../../etcd/node/bridge/grpc/sessions.ts';
import { Streams } from '../../etcd/node/bridge/grpc/streams.ts';
import { Connections } from '../../etcd/node/bridge/listener/connections.ts';
import { Metrics } from '../../etcd/node/bridge/metrics.ts';
import type { Upstream } from '../../etcd/node/bridge/upstream/upstream.ts';
import { oneTarget } from './stub-service.ts';

const hour = 3_600_000;

export async function startInProcessBridge(
  service: Partial<Upstream>,
  limits: Partial<AdmissionLimits>,
  other: SessionHandlers['other'] = () => {},
): Promise<{ readonly address: string; readonly stop: () => void }> {
  const upstream = { openBatches: () => null, targets: oneTarget(), ...service } as Upstream;
  const metrics = new Metrics(() => 0);
  const intake = new AdmissionControl({ ...admissionLimits, ...limits });
  const keepAlive = { intervalMs: hour, timeoutMs: hour };
  const server = createServer(upstream, new Streams(), metrics, intake, keepAlive);
  const { injectConnection } = server.createConnectionInjector(ServerCredentials.createInsecure());
  const unary = unaryRpcs(upstream, metrics);
  const { refused } = metrics;
  watchSessions(server, intake, 0, { unary, other, refused });
  const handlers = { http2: injectConnection, http1: () => {}, refused };
  const connections = new Connections(handlers, null, 100, hour);
  const port = await connections.listen('127.0.0.1:0');
  const stop = () => {
    connections.close();
    connections.destroy();
    server.forceShutdown();
  };
  return { address: `127.0.0.1:${port}`, stop };
}
