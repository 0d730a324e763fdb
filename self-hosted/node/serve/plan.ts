import { type CertificateFlags, isOn, readCertificates } from '../../../cli/system/certificates.ts';
import { bracketed } from '../../../cli/system/host.ts';
import { renewable } from '../../../cli/system/renewal.ts';
import { secretIn } from '../../../cli/system/secrets.ts';
import { type Address, addressIn, originOf } from '../../../cli/system/urls.ts';
import { type BridgeFlags, optionsOf } from '../../../etcd/node/bridge/options.ts';
import { type ClusterFlags, nodeOptionsOf } from '../cluster-flags.ts';
import {
  bridgeFlagsIn,
  firstBridgeFlagIn,
  ignoredFlagWarnings,
  settingsIn,
} from '../etcd-flags.ts';
import { readCluster } from '../serving/cluster-file.ts';
import { useForceFlag } from '../serving/force-new-cluster.ts';
import { refuseForeignData } from '../serving/foreign-data.ts';
import type { NodeOptions } from '../serving/node-options.ts';
import type { ServiceSettings } from '../serving/workerd-process.ts';
import { settingsFromEnvironment } from '../settings.ts';
import { checkOtherPorts } from '../tenant-certificates.ts';
import { decideAccess } from './access.ts';

export interface Flags extends ClusterFlags, CertificateFlags {
  readonly listenClientUrls?: string;
  readonly listenClientHttpUrls?: string;
  readonly listenMetricsUrls?: string;
  readonly dataDir?: string;
  readonly clientCertTenant?: boolean | string;
  readonly logFormat?: string;
}

export const exampleUrl = 'http://127.0.0.1:2379';
export const anyPort: Address = { host: '127.0.0.1', port: 0 };

export interface Ports {
  /** These serve gRPC and HTTP. Either all have TLS, or none. */
  readonly clients: readonly Address[];
  readonly http: Address;
  readonly metrics: readonly Address[];
  /**
   * How `http` is used:
   * - `fixed`: it must be free.
   * - `ifFree`: otherwise any port will do, because nodes on one machine that name only their client URLs would
   *   all use the default port.
   * - `bridgeOnly`: it is not opened, because clients must present a certificate and nobody has asked for a port without one.
   */
  readonly httpUse: 'fixed' | 'ifFree' | 'bridgeOnly';
}

export interface Plan extends Ports {
  readonly flags: Flags;
  readonly env: NodeJS.ProcessEnv;
  readonly settings: ServiceSettings;
  readonly mayRebuild: boolean;
  readonly certificates: ReturnType<typeof readCertificates>;
  /** Reads the files again if they have changed. */
  readonly currentCertificates: () => Plan['certificates'];
  readonly selectsTenants: boolean;
  readonly bridgeFlags: BridgeFlags;
  /** Null for a standalone server. */
  readonly nodeOptions: NodeOptions | null;
  /** The client URL in the member list. */
  readonly advertised: string;
}

/**
 * HOST and PORT are the default client URL if `speaksGrpc` is true, and otherwise the default HTTP-only URL.
 * Throws if the flags are invalid.
 */
export function planPorts(
  flags: Flags,
  env: NodeJS.ProcessEnv,
  defaultAddress: Address,
  speaksGrpc: boolean,
): Ports {
  const { listenClientUrls: clientUrls, listenClientHttpUrls: httpUrl } = flags;
  const clients =
    clientUrls === undefined && speaksGrpc
      ? [defaultAddress]
      : addressesOf('--listen-client-urls', clientUrls);
  const isSecure = hasTls(clients);
  if (clients.some((address) => (address.isSecure === true) !== isSecure))
    throw new Error('--listen-client-urls cannot mix http and https URLs');
  const http =
    addressOf('--listen-client-http-urls', httpUrl) ?? (speaksGrpc ? anyPort : defaultAddress);
  const grpcFlag = firstBridgeFlagIn({ ...flags });
  if (grpcFlag === '--max-connections' && clients.length === 0)
    throw new Error(
      `${grpcFlag} cannot limit the HTTP-only port, so it requires --listen-client-urls`,
    );
  if (grpcFlag !== undefined && clients.length === 0)
    throw new Error(`${grpcFlag} applies only to gRPC, so it requires --listen-client-urls`);
  const ports = {
    clients,
    http,
    metrics: addressesOf('--listen-metrics-urls', flags.listenMetricsUrls),
  };
  if (httpUrl !== undefined || (!speaksGrpc && (env.PORT || env.HOST)))
    return { ...ports, httpUse: 'fixed' };
  if (isSecure && flags.trustedCaFile !== undefined) return { ...ports, httpUse: 'bridgeOnly' };
  return { ...ports, httpUse: !speaksGrpc && clients.length > 0 ? 'ifFree' : 'fixed' };
}

const hasTls = ([first]: readonly Address[]) => first?.isSecure === true;

/** Also reads the certificates and the data directory, and prints warnings. Throws if anything is invalid. */
export function planServer(flags: Flags, speaksGrpc: boolean): Plan {
  if (flags.dataDir === '')
    throw new Error('--data-dir is empty; give it a value, or omit the flag to use the default');
  if (flags.dataDir === undefined && process.env.DATA_DIR === '')
    throw new Error('DATA_DIR is empty; give it a value, or unset it to use the default');
  const named = flags.dataDir === undefined ? {} : { DATA_DIR: flags.dataDir };
  const env: NodeJS.ProcessEnv = { ...process.env, ...named, ...settingsIn({ ...flags }) };
  const given = settingsFromEnvironment(env);
  refuseForeignData(given.dataDirectory);
  const isForced = isOn(flags.forceNewCluster, '--force-new-cluster');
  if (isForced && flags.initialCluster === undefined)
    throw new Error(
      '--force-new-cluster requires the node’s usual flags, including --initial-cluster',
    );
  const mayRebuild = isForced && useForceFlag(given.dataDirectory);
  const ports = planPorts(flags, env, given, speaksGrpc);
  const { clients, http, metrics } = ports;
  const usesTls = [...clients, http, ...metrics].some((address) => address.isSecure);
  const currentCertificates = renewable([flags.certFile, flags.keyFile, flags.trustedCaFile], () =>
    readCertificates('--', flags, usesTls),
  );
  const certificates = currentCertificates();
  const selectsTenants = isOn(flags.clientCertTenant, '--client-cert-tenant');
  if (selectsTenants && !(hasTls(clients) && flags.trustedCaFile !== undefined))
    throw new Error(
      '--client-cert-tenant requires an https URL in --listen-client-urls, and --trusted-ca-file',
    );
  const bridgeFlags = { ...bridgeFlagsIn({ ...flags }), ...(hasTls(clients) && tlsFlags(flags)) };
  optionsOf(bridgeFlags, process.env); // Validates the flags before anything is started.
  const stored = flags.initialCluster === undefined ? null : readCluster(given.dataDirectory);
  const nodeOptions = nodeOptionsOf(flags, secretIn('CLUSTER_SECRET', env.CLUSTER_SECRET), stored);
  const httpOnly = ports.httpUse === 'bridgeOnly' ? null : http;
  const certificateUse = selectsTenants ? 'selectTenant' : 'admit';
  const access = decideAccess(env, {
    clients,
    httpOnly,
    advertised: addressesOf('--advertise-client-urls', flags.advertiseClientUrls),
    certificates: flags.trustedCaFile === undefined ? 'none' : certificateUse,
  });
  const settings = { ...given, ...access };
  if (selectsTenants) {
    const others = { httpOnly, peers: nodeOptions?.tls ?? null };
    for (const warning of checkOtherPorts(settings, certificates, others)) console.warn(warning);
  }
  const [main = http] = clients;
  const advertised = advertisedUrl(flags, main);
  if (nodeOptions && nodeOptions.nodes.length > 1 && advertised === '' && main.port)
    console.warn(
      'Clients that read the member list cannot discover this node, because it has a wildcard address; set --advertise-client-urls',
    );
  for (const warning of ignoredFlagWarnings({ ...flags })) console.warn(warning);
  const tls = { certificates, currentCertificates, selectsTenants };
  return {
    ...ports,
    ...tls,
    flags,
    env,
    settings,
    mayRebuild,
    bridgeFlags,
    nodeOptions,
    advertised,
  };
}

/** The bridge's flags for TLS. */
function tlsFlags(flags: Flags): BridgeFlags {
  const { certFile = '', keyFile = '', tlsMinVersion = '', cipherSuites = '' } = flags;
  return {
    cert: certFile,
    key: keyFile,
    tlsMinVersion,
    cipherSuites,
    trustedCa: flags.trustedCaFile,
    clientCertAuth: isOn(flags.clientCertAuth),
    clientCertTenant: isOn(flags.clientCertTenant),
  };
}

/**
 * Returns an empty string if the address is not reachable as it is. Clients are then given the URL
 * that they used.
 */
function advertisedUrl({ advertiseClientUrls }: Flags, client: Address): string {
  const { host, port, isSecure } =
    addressesOf('--advertise-client-urls', advertiseClientUrls)[0] ?? client;
  const isReachable = port !== 0 && !['0.0.0.0', '::', '*'].includes(host);
  return isReachable ? `${isSecure ? 'https' : 'http'}://${bracketed(host)}:${port}` : '';
}

function addressesOf(flag: string, list: string | undefined): Address[] {
  return list?.split(',').map((url) => addressIn(originOf(flag, url, exampleUrl))) ?? [];
}

/** Returns null if the flag is not given. */
function addressOf(flag: string, text: string | undefined): Address | null {
  return text === undefined ? null : addressIn(originOf(flag, text, exampleUrl));
}
