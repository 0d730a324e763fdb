/**
 * etcd's flags for a multi-node cluster. Without --initial-cluster, they do not apply and the
 * service is a standalone server.
 */
import type { Command } from 'commander';
import { readCertificates } from '../../cli/system/certificates.ts';
import { renewable } from '../../cli/system/renewal.ts';
import type { TlsPolicyFlags } from '../../cli/system/tls-policy.ts';
import { addressIn, originOf } from '../../cli/system/urls.ts';
import { assertNotRemoved, type Cluster, type Node } from './serving/cluster-file.ts';
import type { NodeOptions } from './serving/node-options.ts';

export interface ClusterFlags extends TlsPolicyFlags {
  readonly name?: string;
  readonly listenPeerUrls?: string;
  readonly initialAdvertisePeerUrls?: string;
  readonly initialCluster?: string;
  readonly initialClusterToken?: string;
  readonly initialClusterState?: string;
  readonly forceNewCluster?: boolean | string;
  readonly advertiseClientUrls?: string;
  readonly peerCertFile?: string;
  readonly peerKeyFile?: string;
  readonly peerTrustedCaFile?: string;
  readonly peerClientCertAuth?: boolean | string;
}

const peerUrl = 'http://10.0.0.1:2380';
const clusterHelp = `
To run a cluster of 3 or 5 nodes, pass --initial-cluster. In a cluster, you can also set each flag in
the environment, as with etcd: ETCD_NAME, ETCD_DATA_DIR and so on. The nodes generate a shared secret
when they first connect; to choose it yourself, set QUORATE_CLUSTER_SECRET to the same value on every node.`;

export function defineClusterFlags(command: Command): Command {
  return command
    .option(
      '--initial-cluster <nodes>',
      'names and peer URLs of all nodes: a=http://10.0.0.1:2380,b=…,c=…',
    )
    .option('--name <name>', 'name of this node in --initial-cluster')
    .option(
      '--listen-peer-urls <url>',
      'URL to listen on for other nodes (default: this node’s URL in --initial-cluster)',
    )
    .option(
      '--initial-advertise-peer-urls <url>',
      'this node’s peer URL; must match --initial-cluster',
    )
    .option(
      '--initial-cluster-token <text>',
      'name that distinguishes this cluster from others (default: etcd-cluster)',
    )
    .option(
      '--initial-cluster-state <state>',
      'new (the default), or existing to join after `quorate nodes add`',
    )
    .option(
      '--force-new-cluster [on]',
      'rebuild the cluster after losing a majority of its nodes; acts once',
    )
    .option(
      '--advertise-client-urls <url>',
      'URL that clients use to reach this node (default: the URL it listens on)',
    )
    .option('--peer-cert-file <file>', 'this node’s TLS certificate for https peer URLs')
    .option('--peer-key-file <file>', 'private key of --peer-cert-file')
    .option(
      '--peer-trusted-ca-file <file>',
      'require other nodes to present a certificate signed by this CA',
    )
    .option(
      '--peer-client-cert-auth [on]',
      'accepted for compatibility with etcd; implied by --peer-trusted-ca-file',
    )
    .addHelpText('after', clusterHelp);
}

/**
 * Returns null for a standalone server. Throws an error for the operator if the flags are invalid.
 * `stored` is the cluster in the data directory.
 */
export function nodeOptionsOf(
  flags: ClusterFlags,
  secret?: string,
  stored: Cluster | null = null,
): NodeOptions | null {
  const { name, initialCluster, initialClusterToken } = flags;
  const { initialAdvertisePeerUrls: advertised, initialClusterState: state = 'new' } = flags;
  if (initialCluster === undefined) {
    if (name ?? flags.listenPeerUrls ?? advertised)
      throw new Error(
        '--name and the peer flags require --initial-cluster. For a standalone server, they are safe to drop.',
      );
    return null;
  }
  const isJoining = state === 'existing';
  const known = stored && storedNodes(stored, initialCluster, name);
  const nodes = known ?? (isJoining ? nodesToJoin(initialCluster, name) : nodesOf(initialCluster));
  const self = nodes.find((node) => node.name === name);
  if (name === undefined || self === undefined)
    throw new Error(
      name === undefined
        ? '--initial-cluster requires --name'
        : `--name ${name} is not one of the nodes in --initial-cluster`,
    );
  if (
    !known &&
    advertised !== undefined &&
    originOf('--initial-advertise-peer-urls', advertised, peerUrl) !== self.url
  )
    throw new Error(
      `--initial-advertise-peer-urls ${advertised} does not match this node’s URL in --initial-cluster, ${self.url}`,
    );
  if (state !== 'new' && state !== 'existing')
    throw new Error(`Invalid --initial-cluster-state ${state}: expected new or existing`);
  const listen = originOf('--listen-peer-urls', flags.listenPeerUrls ?? self.url, peerUrl);
  const { host, port, isSecure } = addressIn(listen);
  const schemes = new Set(
    [listen, ...(known ? [self] : nodes).map(({ url }) => url)].map((url) => url.split(':')[0]),
  );
  if (schemes.size > 1) throw new Error('Peer URLs cannot mix http and https');
  const files = {
    certFile: flags.peerCertFile,
    keyFile: flags.peerKeyFile,
    trustedCaFile: flags.peerTrustedCaFile,
    clientCertAuth: flags.peerClientCertAuth,
    tlsMinVersion: flags.tlsMinVersion,
    cipherSuites: flags.cipherSuites,
  };
  const currentTls = renewable(
    [files.certFile, files.keyFile, files.trustedCaFile],
    () => readCertificates('--peer-', files, isSecure),
    'Found a change in',
  );
  const tls = currentTls();
  const token = initialClusterToken ?? 'etcd-cluster';
  const takesToken = initialClusterToken === undefined;
  return { name, token, takesToken, nodes, host, port, secret, tls, currentTls, isJoining };
}

const flag = '--initial-cluster';

/**
 * A node that belongs to a cluster ignores the list, as in etcd. Returns null for any other node. Its own
 * entry may still choose the address on which it serves its peer port.
 */
function storedNodes(stored: Cluster, list: string, name: string | undefined): Node[] | null {
  assertNotRemoved(stored);
  const self = stored.nodes.find((node) => node.name === name);
  if (!self || stored.waitsFor.length > 0) return null;
  const given = list
    .split(',')
    .map((item) => item.trim().split(/=(.*)/s))
    .map(([entry, url = '']) => (entry === name ? URL.parse(url) : null))
    .find((url) => url?.port === new URL(self.url).port);
  return stored.nodes.map((node) =>
    node === self && given ? { ...node, url: given.origin } : node,
  );
}

function itemsOf(items: readonly string[]): Node[] {
  return items.map((item): Node => {
    const [name = '', url] = item.trim().split(/=(.*)/s);
    if (name === '' || url === undefined)
      throw new Error(`Invalid entry "${item}" in ${flag}: expected name=http://host:port`);
    return { name, url: originOf(flag, url, peerUrl) };
  });
}

/**
 * Parses the list that `etcdctl member add` prints. It may contain the placeholder URLs of slots
 * besides those of nodes. A node that has been added but has not started yet has no name.
 */
function nodesToJoin(list: string, name: string | undefined): Node[] {
  const named = list.split(',').filter((item) => !item.trim().startsWith('='));
  const nodes = itemsOf(named).filter(({ url }) => !/^https?:\/\/place-\d+[.:]/.test(url));
  const self = nodes.filter((node) => node.name === name);
  if (self.length > 1) throw new Error(`${flag} lists ${name} twice`);
  if (self.length === nodes.length)
    throw new Error(`${flag} must list at least one other node to join`);
  return nodes;
}

function nodesOf(list: string): Node[] {
  const nodes = itemsOf(list.split(','));
  for (const part of ['name', 'url'] as const) {
    const duplicate = nodes.find(
      (node, index) => nodes.findIndex((other) => other[part] === node[part]) < index,
    );
    if (duplicate) throw new Error(`${flag} lists ${duplicate[part]} twice`);
  }
  if (![1, 3, 5].includes(nodes.length))
    throw new Error(`${flag} lists ${nodes.length} nodes, but a new cluster must have 1, 3 or 5`);
  // Every node sorts the list, so the order in the flag does not matter.
  return nodes.sort((a, b) => (a.name < b.name ? -1 : 1));
}
