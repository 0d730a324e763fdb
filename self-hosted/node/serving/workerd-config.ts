/**
 * Generates workerd's Cap'n Proto configuration: one Worker, one Durable Object namespace on the
 * local disk, and one HTTP socket. The gRPC bridge may have its own socket. A cluster node has
 * another socket for its peers, and calls them as external services.
 */

import { isIP } from 'node:net';
import type { BackupSettings } from '../../../cli/system/backup-settings.ts';
import type { Certificates } from '../../../cli/system/certificates.ts';
import { bracketed } from '../../../cli/system/host.ts';
import { noCertificateHeader } from '../../../src/common/auth/client-certificate.ts';
import { selfHostedBudgetBytes } from '../../../src/common/memory/budget.ts';
import { ownBindingsName } from '../../../src/common/settings/config.ts';
import { plainNames, type Variables } from '../../../src/common/settings/settings.ts';
import { type Cluster, listOf, numberOf } from './cluster-file.ts';

/** The version of workerd's behaviour that a Worker is written for. */
export interface Compatibility {
  readonly date: string;
  readonly flags: readonly string[];
}

/**
 * The requests in flight must fit into the young generation, or each collection copies them. With 4 MB, puts
 * of 256 concurrent callers take a third more CPU time. V8 grows it to this size only under load.
 */
export const v8Flags: readonly string[] = ['--max-semi-space-size=16'];

/** The Worker as one module. */
export interface WorkerCode {
  readonly script: string;
  readonly compatibility: Compatibility;
}

export interface WorkerSettings {
  readonly host: string;
  /** With port 0, workerd picks a free port and reports it. */
  readonly port: number;
  /** If this is not set, clients connect over plain HTTP. */
  readonly tls?: Certificates | null;
  /** If set, workerd does not listen on `host` and `port`, because only the bridge may connect. */
  readonly isForBridge?: boolean;
  /** The path of the bridge's own socket, if it has one. */
  readonly bridgeSocket?: string | null;
  /** Lets bridges recognize a standalone server after a restart, even at another address. */
  readonly directoryId?: string | null;
  /** Whether the bridge's clients connect with TLS, so that their requests have https URLs. */
  readonly bridgeHasTls?: boolean;
  /** The socket on which the parent process reports the service's uptime (serving-time.ts). */
  readonly timeSocket: string;
  /** The socket to which the parent process reports free disk space (disk-space.ts), if it does. */
  readonly diskSocket?: string | null;
  /** Absolute path of the directory with the databases of the objects. */
  readonly objectsDirectory: string;
  /** Absolute path of the directory for the Worker's notes (self-hosted/common/node-list.ts). */
  readonly notesDirectory: string;
  /** The size of a new group. If null, it depends on the number of nodes, up to 5. */
  readonly members: number | null;
  /** The values of the settings in `plainNames`. */
  readonly variables?: Variables;
  readonly openDefault: boolean;
  /** Set if the server is open only by default. It then serves only these host names, and the local ones. */
  readonly openHosts?: readonly string[];
  /** `openDefault` is meant for clients with a certificate, and the port `port` checks none. */
  readonly closesHttpPort?: boolean;
  /** Enables the fault injection routes, and the `workerd:unsafe` module that they need. */
  readonly chaos: boolean;
  /**
   * The token itself is passed in the environment, so that it is never written to the config file.
   */
  readonly hasApiToken: boolean;
  /** QUORATE_BRIDGE_SECRET (src/common/settings/config.ts), which is also passed in the environment. */
  readonly bridgeSecret?: string | undefined;
  /**
   * If true, workerd evicts an object after about 10 s without a request, as Cloudflare does. That
   * frees its memory and file descriptors, and writes its database file once. If false, objects
   * stay in memory.
   */
  readonly evictIdle: boolean;
  readonly backups?: BackupSettings | null;
  /** OpenTelemetry's variables. If this is not set, nothing is traced. */
  readonly telemetry?: Variables | null;
  /** Private CAs that the webhook, the identity provider and the collector may use, in PEM. */
  readonly authorities?: readonly string[];
  /** Not set on a standalone server, which hosts all slots of all tenants. */
  readonly node?: NodeSettings;
}

export interface NodeSettings {
  readonly cluster: Cluster;
  /** The address on which this node listens for its peers. */
  readonly host: string;
  readonly port: number;
  /** The URL that is advertised to clients for this node. */
  readonly clientUrl?: string;
  /** If this is not set, nodes communicate over plain HTTP. */
  readonly tls?: Certificates | null;
}

/** This is part of every database's path, so changing it would orphan them all. */
export const objectsUniqueKey = 'quorate-raft-node';

/** The file names of the private keys for TLS between nodes, and with clients. */
export const peerKeyName = 'peer.key';
export const clientKeyName = 'client.key';

/**
 * Returns the configuration. It must be saved in the directory that holds `worker.js` and the TLS
 * private keys.
 */
export function workerdConfig(settings: WorkerSettings, compatibility: Compatibility): string {
  // `evict` of workerd:unsafe is refused for a namespace that prevents eviction.
  const preventEviction = !settings.evictIdle && !settings.chaos;
  const flags = settings.chaos ? [...compatibility.flags, 'unsafe_module'] : compatibility.flags;
  return `# Written at each start.
using Workerd = import "/workerd/workerd.capnp";

const config :Workerd.Config = (
  v8Flags = [${v8Flags.map((flag) => text(flag)).join(', ')}],
  services = [
    (name = "quorate", worker = .quorate),
    (name = "objects", disk = (path = ${text(settings.objectsDirectory, 'DATA_DIR')}, writable = true)),
    (name = "notes", disk = (path = ${text(settings.notesDirectory)}, writable = true)),
    (name = "serving-time", external = (address = ${text(`unix:${settings.timeSocket}`)}, http = ())),
${externalServices(settings)}
${needsOutsideService(settings) ? outsideService('outside', settings.authorities) : ''}
${backupService(settings)}
  ],
  sockets = [
${clientSockets(settings)}
${diskSocket(settings)}
${settings.node ? peerSocket(settings.node) : ''}
  ],
);

const quorate :Workerd.Worker = (
  modules = [(name = "worker.js", esModule = embed "worker.js")],
  compatibilityDate = ${text(compatibility.date)},
  compatibilityFlags = [${flags.map((flag) => text(flag)).join(', ')}],
  bindings = [
    (name = "RAFT_NODE", durableObjectNamespace = "RaftNode"),
    (name = "NOTES", service = "notes"),
    (name = "SERVING_TIME", service = "serving-time"),
    (name = "DATA_FILES", service = "serving-time"),
${variableBindings(settings)}
  ],
  durableObjectNamespaces = [
    (className = "RaftNode", uniqueKey = ${text(objectsUniqueKey)}, enableSql = true, preventEviction = ${preventEviction}),
  ],
  durableObjectStorage = (localDisk = "objects"),
);
`;
}

/**
 * The runtime's own `fetch` does not reach private addresses. This service does, for spans, alerts,
 * backups and the keys of the identity provider.
 */
function outsideService(name: string, authorities: readonly string[] = []): string {
  const trusted = authorities.map((authority) => JSON.stringify(authority)).join(', ');
  const tls = `(trustBrowserCas = true, trustedCertificates = [${trusted}])`;
  return `    (name = "${name}", network = (allow = ["public", "private"], tlsOptions = ${tls})),`;
}

function backupService({ backups }: WorkerSettings): string {
  if (!backups) return '';
  if (backups.directory === null) return outsideService('backups', backups.authorities);
  return `    (name = "backups", disk = (path = ${text(backups.directory, 'BACKUP_TO')}, writable = true)),`;
}

function needsOutsideService({ telemetry, variables }: WorkerSettings): boolean {
  return Boolean(telemetry || variables?.ALERT_URL || variables?.JWT_KEYS);
}

/** The given values of the settings in `plainNames`, and the defaults that differ from Cloudflare's. */
export function plainVariables(variables: Variables = {}): Variables {
  const given = Object.entries(variables).filter(
    ([name, text]) => text && plainNames.includes(name),
  );
  const defaults = { MEMORY_BUDGET_BYTES: String(selfHostedBudgetBytes), OPEN_TENANTS: 'true' };
  return { ...defaults, ...Object.fromEntries(given) };
}

function variableBindings(settings: WorkerSettings): string {
  // The headers may contain a secret, so they are passed in the environment.
  const { OTEL_EXPORTER_OTLP_HEADERS: headers, ...tracing } = settings.telemetry ?? {};
  const variables = {
    // Nodes may join later, so the Worker counts them.
    MEMBERS: String(settings.members ?? (settings.node ? '' : 1)),
    ...plainVariables(settings.variables),
    OPEN_DEFAULT: String(settings.openDefault),
    ...(settings.openHosts && { OPEN_HOSTS: ['localhost', ...settings.openHosts].join() }),
    CHAOS: String(settings.chaos),
    [ownBindingsName]: 'true',
    SERVING_SINCE: String(Date.now()),
    ...(settings.directoryId && { DIRECTORY_ID: settings.directoryId }),
    ...settings.backups?.variables,
  };
  const lines = Object.entries({ ...variables, ...nodeVariables(settings), ...tracing }).map(
    ([name, value]) => `    (name = ${text(name)}, text = ${text(value, name)}),`,
  );
  for (const { number } of peersWithIpAddress(settings))
    lines.push(`    (name = "NODE_${number}", service = "node-${number}"),`);
  if (settings.node) {
    lines.push('    (name = "NETWORK", service = "network"),');
    lines.push('    (name = "CLUSTER_SECRET", fromEnvironment = "CLUSTER_SECRET"),');
  }
  if (settings.telemetry) lines.push('    (name = "OTEL_COLLECTOR", service = "outside"),');
  if (settings.variables?.ALERT_URL)
    lines.push(
      '    (name = "ALERT_SECRET", fromEnvironment = "ALERT_SECRET"),',
      '    (name = "ALERT_FORMAT", fromEnvironment = "ALERT_FORMAT"),',
      '    (name = "ALERTS", service = "outside"),',
    );
  if (settings.backups) {
    const binding = settings.backups.directory ? 'BACKUP_DIRECTORY' : 'BACKUP_NETWORK';
    lines.push(`    (name = "${binding}", service = "backups"),`);
    for (const name of settings.backups.secrets)
      lines.push(`    (name = "${name}", fromEnvironment = "${name}"),`);
  }
  if (settings.variables?.JWT_KEYS) lines.push('    (name = "JWT_NETWORK", service = "outside"),');
  if (headers)
    lines.push(`    (name = "OTEL_EXPORTER_OTLP_HEADERS", fromEnvironment = "${headersName}"),`);
  if (settings.bridgeSecret)
    lines.push('    (name = "QUORATE_BRIDGE_SECRET", fromEnvironment = "QUORATE_BRIDGE_SECRET"),');
  if (settings.hasApiToken) lines.push('    (name = "API_TOKEN", fromEnvironment = "API_TOKEN"),');
  return lines.join('\n');
}

/** The variable that passes OTEL_EXPORTER_OTLP_HEADERS to the Worker. workerd would read that name itself. */
export const headersName = 'QUORATE_OTLP_HEADERS';

/** These variables are described in src/common/settings/config.ts. */
function nodeVariables({ node }: WorkerSettings): Record<string, string> {
  if (!node) return {};
  const { id, token } = node.cluster;
  const known = { CLUSTER_ID: id, CLUSTER_TOKEN: token, CLIENT_URL: node.clientUrl ?? '' };
  const nodes = {
    NODES: JSON.stringify(listOf(node.cluster)),
    NODE: String(numberOf(node.cluster)),
  };
  const certified = node.tls?.authorities.length ? { PEERS_HAVE_CERTIFICATES: 'true' } : {};
  return { ...known, ...nodes, ...certified };
}

interface OtherNode {
  readonly number: number;
  readonly address: string;
}

/**
 * The other nodes that have an IP address. workerd resolves the host name of an external service only
 * once, at startup, and never retries a failed lookup. So nodes with host names go through NETWORK.
 */
function peersWithIpAddress({ node }: WorkerSettings): OtherNode[] {
  if (!node) return [];
  const own = numberOf(node.cluster);
  return listOf(node.cluster).nodes.flatMap(({ number, name, url }) => {
    const { hostname, port, protocol } = new URL(url);
    const address = `${hostname}:${port || (protocol === 'https:' ? 443 : 80)}`;
    const hasIp = hostname.startsWith('[') || isIP(hostname) !== 0;
    return number === own || name === '' || !hasIp ? [] : [{ number, address }];
  });
}

function externalServices(settings: WorkerSettings): string {
  const { node } = settings;
  if (!node) return '';
  const known = peersWithIpAddress(settings).map((other) => externalService(other, node));
  return [...known, networkService(node)].join('\n');
}

/**
 * Reaches the nodes that have host names or join later. Only the NETWORK binding uses this service.
 */
function networkService({ tls }: NodeSettings): string {
  const options = tls ? `, tlsOptions = ${tlsOptions(tls, peerKeyName)}` : '';
  // Some Kubernetes networks use the reserved range, which counts as neither public nor private.
  return `    (name = "network", network = (allow = ["public", "private", "240.0.0.0/4"]${options})),`;
}

function externalService({ number, address }: OtherNode, { tls }: NodeSettings): string {
  return `    (name = "node-${number}", external = (address = ${text(address)}, ${protocolOf(tls)})),`;
}

function clientSockets(settings: WorkerSettings): string {
  const { tls, isForBridge = false, bridgeSocket = null } = settings;
  const socket = (name: string, address: string, protocol: string) =>
    `    (name = "${name}", address = ${text(address)}, ${protocol}, service = "quorate"),`;
  // In this style, workerd accepts a request without a Host header (router/http/target.ts).
  const plain = 'http = (style = proxy)';
  const secure =
    'style = proxy, injectRequestHeaders = [(name = "quorate-scheme", value = "https")]';
  const closed = `http = (style = proxy, injectRequestHeaders = [(name = "${noCertificateHeader}", value = "true")])`;
  const withoutTls = settings.closesHttpPort ? closed : plain;
  const open = socket(
    'http',
    socketAddress(settings),
    tls ? httpsOf(tls, clientKeyName, secure) : withoutTls,
  );
  const relayed = settings.bridgeHasTls ? `http = (${secure})` : plain;
  const forBridge = socket('bridge', `unix:${bridgeSocket}`, relayed);
  return [...(isForBridge ? [] : [open]), ...(bridgeSocket === null ? [] : [forBridge])].join('\n');
}

function diskSocket({ diskSocket: path }: WorkerSettings): string {
  if (!path) return '';
  const service = '(name = "quorate", entrypoint = "DiskDoor")';
  return `    (name = "disk", address = ${text(`unix:${path}`)}, http = (), service = ${service}),`;
}

function peerSocket(node: NodeSettings): string {
  const service = '(name = "quorate", entrypoint = "PeerDoor")';
  return `    (name = "peers", address = ${text(socketAddress(node))}, ${protocolOf(node.tls)}, service = ${service}),`;
}

/** Both sides of a connection between nodes use these options. */
function protocolOf(tls: Certificates | null | undefined): string {
  // Members match their routes against http URLs. With this header, workerd does not rewrite the
  // scheme.
  return tls ? httpsOf(tls, peerKeyName, 'forwardedProtoHeader = "quorate-protocol"') : 'http = ()';
}

function httpsOf(certificates: Certificates, keyName: string, http: string): string {
  return `https = (options = (${http}), tlsOptions = ${tlsOptions(certificates, keyName)})`;
}

export function tlsOptions({ chain, authorities, policy }: Certificates, keyName: string): string {
  const hasAuthorities = authorities.length > 0;
  // workerd ignores its `cipherList` option, so the only way to exclude a TLS 1.2 suite is to exclude all.
  const needsTls13 = policy.minVersion === 'TLSv1.3' || policy.ciphers.length > 0;
  const options = [
    `keypair = (privateKey = embed "${keyName}", certificateChain = ${JSON.stringify(chain)})`,
    `requireClientCerts = ${hasAuthorities}`,
    `trustBrowserCas = ${!hasAuthorities}`,
    `trustedCertificates = [${authorities.map((authority) => JSON.stringify(authority)).join(', ')}]`,
    `minVersion = ${needsTls13 ? 'tls1Dot3' : 'tls1Dot2'}`,
  ];
  return `(${options.join(', ')})`;
}

function socketAddress({ host, port }: Pick<WorkerSettings, 'host' | 'port'>): string {
  return `${bracketed(host)}:${port}`;
}

/**
 * Returns a Cap'n Proto text literal. It is quoted as in JSON, but has no `\u` escapes for control
 * characters. `name` is the setting that the value comes from.
 */
function text(value: string, name = JSON.stringify(value)): string {
  if ([...value].some((character) => character < ' '))
    throw new Error(`${name} contains a line break or another control character; remove it`);
  return JSON.stringify(value);
}
