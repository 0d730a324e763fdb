/** Starts what `quorate serve` has planned: it checks the ports, joins the cluster, and starts workerd and the bridge. */

import { randomUUID } from 'node:crypto';
import { setFlagsFromString } from 'node:v8';
import { bracketed } from '../../../cli/system/host.ts';
import type { Address } from '../../../cli/system/urls.ts';
import { limitYoungGeneration } from '../../../cli/system/young-generation.ts';
import type { Bridge } from '../../../etcd/node/bridge/bridge.ts';
import { CannotListen } from '../../../etcd/node/bridge/listener/address.ts';
import { type BridgeFlags, optionsOf } from '../../../etcd/node/bridge/options.ts';
import type { Cluster } from '../serving/cluster-file.ts';
import { hasBeenUsed, lockData } from '../serving/data-lock.ts';
import { joinCluster } from '../serving/founding.ts';
import { arePortsFree, refuseUsedPorts, type WantedPort } from '../serving/free-port.ts';
import type { NodeOptions } from '../serving/node-options.ts';
import {
  type RenewingService,
  type RenewingSettings,
  startRenewingService,
} from '../serving/renewing-service.ts';
import type { WorkerCode } from '../serving/workerd-config.ts';
import type { ServiceSettings } from '../serving/workerd-process.ts';
import { refuseUnusableCertificates } from '../serving/workerd-trial.ts';

import { anyPort, type Plan } from './plan.ts';

export interface Started {
  readonly service: RenewingService;
  readonly bridge: Bridge | null;
  /** The token with which the metrics ports call the service, if it requires one. */
  readonly metricsToken: string | undefined;
  /** Undefined for a standalone server. */
  readonly cluster: Cluster | undefined;
}

/** Returns null if a stop is requested while this node waits for the others. */
export async function startServer(
  plan: Plan,
  worker: () => Promise<WorkerCode>,
  log: ServiceSettings['log'],
  stopRequested: Promise<void>,
): Promise<Started | null> {
  const { flags, settings, clients, http, metrics, nodeOptions, currentCertificates } = plan;
  const wanted = wantedPorts(plan);
  await refuseUsed(wanted, settings.dataDirectory);
  const tls = http.isSecure ? plan.certificates : null;
  await refuseUnusableCertificates(tls, nodeOptions, settings.dataDirectory);
  const isFirst = nodeOptions === null || isFirstOnHost(nodeOptions);
  const hasHttpPort =
    plan.httpUse !== 'ifFree' || (isFirst && (await arePortsFree([...wanted, http])));
  const { port } = hasHttpPort ? http : anyPort;
  const joined =
    nodeOptions &&
    (await Promise.race([join(nodeOptions, settings, plan.advertised), stopRequested]));
  if (joined === undefined) return null;
  // The metrics ports need no token from their clients, even if the server has no API_TOKEN to send for them.
  const needsSecret = namesUsers(plan.bridgeFlags) || (metrics.length > 0 && !settings.openDefault);
  const bridgeSecret = needsSecret && settings.apiToken === undefined ? randomUUID() : undefined;
  const all = {
    ...settings,
    bridgeSecret,
    ...http,
    port,
    tls,
    isForBridge: plan.httpUse === 'bridgeOnly',
    hasBridge: clients.length + metrics.length > 0,
    log,
    ...joined,
    certificateFiles: {
      'cert-file': flags.certFile,
      'trusted-ca-file': flags.trustedCaFile,
      'peer-cert-file': flags.peerCertFile,
      'peer-trusted-ca-file': flags.peerTrustedCaFile,
    },
    currentCertificates,
    currentPeerCertificates: nodeOptions?.currentTls,
  };
  const started = await startProcesses(all, await worker(), clients, plan.bridgeFlags);
  const metricsToken = settings.apiToken ?? (settings.openDefault ? undefined : bridgeSecret);
  return { ...started, metricsToken, cluster: joined?.node?.cluster };
}

/** The service accepts the user or tenant of a certificate only from a bridge that knows a secret. */
const namesUsers = (flags: BridgeFlags) => flags.clientCertTenant || flags.clientCertAuth;

/** The ports without which the server cannot start. */
function wantedPorts({ flags, clients, http, httpUse, nodeOptions, metrics }: Plan): WantedPort[] {
  const advise = (ports: readonly Address[], flag: string, isGiven = true) =>
    ports.map((port) => ({ ...port, advice: isGiven ? portAdvice(flag) : undefined }));
  const httpPorts = httpUse === 'fixed' ? [http] : [];
  return [
    ...advise(clients, '--listen-client-urls', Boolean(flags.listenClientUrls)),
    ...advise(httpPorts, '--listen-client-http-urls', Boolean(flags.listenClientHttpUrls)),
    ...advise(nodeOptions ? [nodeOptions] : [], '--listen-peer-urls'),
    ...advise(metrics, '--listen-metrics-urls'),
  ];
}

/**
 * Nodes on one machine may start at the same time, so the node list decides which of them gets the
 * default port.
 */
function isFirstOnHost({ name, nodes }: NodeOptions): boolean {
  const hosts = nodes.map(({ url }) => new URL(url).hostname);
  const own = nodes.findIndex((node) => node.name === name);
  return hosts.indexOf(hosts[own] ?? '') === own;
}

const portAdvice = (flag: string) => `choose another address with ${flag}`;

/** Checks the ports before anything is written, and before this node waits for others. */
async function refuseUsed(ports: readonly WantedPort[], dataDirectory: string): Promise<void> {
  // A service that was just killed may still be exiting.
  const lock = hasBeenUsed(dataDirectory) ? await lockData(dataDirectory) : null;
  try {
    await refuseUsedPorts(ports);
  } finally {
    lock?.release();
  }
}

async function join(
  nodeOptions: NodeOptions,
  { dataDirectory }: ServiceSettings,
  clientUrl: string,
): Promise<Pick<ServiceSettings, 'node'>> {
  const { host, port, tls } = nodeOptions;
  const lock = await lockData(dataDirectory);
  let cluster: Cluster;
  try {
    cluster = await joinCluster(nodeOptions, dataDirectory, (line) => console.log(line));
  } finally {
    lock.release();
  }
  return { node: { cluster, host, port, tls, clientUrl } };
}

async function startProcesses(
  settings: RenewingSettings,
  worker: WorkerCode,
  clients: readonly Address[],
  bridgeFlags: BridgeFlags,
): Promise<Pick<Started, 'service' | 'bridge'>> {
  const { bridgeSecret } = settings;
  // Loaded here, because every other command imports this file too, and the libraries load slowly.
  const grpc = clients.length === 0 ? null : await import('../../../etcd/node/bridge/bridge.ts');
  const bridgeHasTls = clients.some(({ isSecure }) => isSecure);
  const service = await startRenewingService(
    { ...settings, bridgeHasTls, watchesDisk: true },
    worker,
  );
  if (grpc === null) return { service, bridge: null };
  const listen = clients.map(({ host, port }) => `${bracketed(host)}:${port}`);
  const options = optionsOf({ ...bridgeFlags, target: [service.url], listen }, process.env);
  const { bridgeSocket, files, frameDoor } = service;
  // workerd does not use TLS on the bridge's own socket.
  const socketTarget =
    bridgeSocket === null ? {} : { url: 'http://127.0.0.1', socketPath: bridgeSocket };
  const given = bridgeFlags.clientCertTenant ? null : options.target.token;
  const token = namesUsers(bridgeFlags)
    ? (bridgeSecret ?? given ?? settings.apiToken ?? null)
    : given;
  if (namesUsers(bridgeFlags) && token !== (bridgeSecret ?? settings.apiToken))
    console.warn(
      'Warning: --client-cert-auth identifies no user, because QUORATE_TOKEN differs from QUORATE_API_TOKEN. Unset QUORATE_TOKEN.',
    );
  const target = { ...options.target, ...socketTarget, token, isOwn: true, files, frameDoor };
  limitYoungGeneration();
  // The relay's heap is so small that the buffers of a few large responses would cause a full collection.
  setFlagsFromString('--heap-growing-percent=200');
  try {
    const bridge = await grpc.startBridge({ ...options, target }, 'service');
    return { service, bridge };
  } catch (error) {
    await service.stop();
    if (!(error instanceof CannotListen)) throw error;
    throw new Error(`${error.message}; ${portAdvice('--listen-client-urls')}`);
  }
}
