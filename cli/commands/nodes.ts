/** `quorate nodes`: lists, adds and removes the nodes of a self-hosted cluster. */

import type { Command } from 'commander';
import { etcdErrors } from '../../src/common/protocol/errors.ts';
import type { V1 } from '../../src/common/protocol/responses/v1.ts';
import { type Connection, flagsOf, withConnection } from './connection.ts';
import { warn } from './flags.ts';
import { callGateway } from './gateway.ts';
import { print, table } from './output.ts';
import { adminEndpoint, type Endpoint, requestJson } from './requests.ts';
import { defineAction } from './run.ts';

/** The members of the tenant `default` stand for the nodes. One that has not started has no name. */
interface Member {
  readonly ID: string;
  readonly name?: string;
  readonly peerURLs: readonly string[];
}

export function defineNodes(program: Command): void {
  const nodes = withConnection(
    program.command('nodes').description('list, add or remove the nodes of a self-hosted cluster'),
  );
  defineAction(
    nodes.command('list', { isDefault: true }).description('list the nodes and their states'),
    'quorate nodes',
    async (connection) => {
      const report = await listNodes(adminEndpoint(connection));
      print(connection.isJson, report, table(report.nodes, ['name', 'url', 'state']));
    },
  );
  defineAction(
    nodes
      .command('add <name> <peer-url>')
      .description('add a node, and print the variables to start it with; safe to repeat'),
    'quorate nodes add d http://10.0.0.4:2380',
    addNode,
  );
  defineAction(
    nodes
      .command('remove <node>')
      .description('move all members off a node and remove it, given its name or its peer URL'),
    'quorate nodes remove c',
    removeNode,
  );
}

/** Fails unless the deployment is a cluster. Anywhere else, etcd's calls would change the members of `default`. */
const listNodes = (cluster: Endpoint) => requestJson<V1['nodes']>(cluster, 'GET', '/v1/nodes');

async function listMembers(cluster: Endpoint): Promise<readonly Member[]> {
  const list = callGateway<{ members: Member[] }>(cluster, 'read', '/v3/cluster/member/list', {});
  return (await list).members;
}

const hasUrl = ({ peerURLs }: Member, url: string) =>
  peerURLs.some((own) => URL.parse(own)?.origin === URL.parse(url)?.origin);

async function addNode(connection: Connection, name: string, url: string): Promise<void> {
  // The name and the URL become part of a list that a shell reads.
  if (!/^[\w.-]+$/.test(name))
    throw new Error(`${name} is not a node name; use letters, digits, dots and hyphens`);
  const peerUrl = /^https?:\/\/[\w.:[\]-]+\/?$/.test(url) ? URL.parse(url) : null;
  if (!peerUrl) throw new Error(`${url} is not a peer URL; use one such as http://10.0.0.4:2380`);
  const cluster = adminEndpoint(connection);
  const { nodes } = await listNodes(cluster);
  const taken = nodes.find(
    (node) => node.state !== 'expected' && (node.name === name || node.url === peerUrl.origin),
  );
  if (taken)
    throw new Error(
      `the cluster already has the node ${taken.name} at ${taken.url}; to replace it, first run: quorate nodes remove ${taken.name}`,
    );
  await callGateway(cluster, 'write', '/v3/cluster/member/add', { peerURLs: [url] }).catch(
    (error: Error) => {
      if (error.message.includes(etcdErrors.MemberNotEnoughStarted.message))
        error.message += '; start or remove the nodes that `quorate nodes` does not list as ready';
      // An earlier attempt has added the node.
      if (!error.message.includes(etcdErrors.PeerURLExist.message)) throw error;
    },
  );
  const started = nodes.filter((node) => node.state !== 'expected');
  const variables = {
    ETCD_NAME: name,
    ETCD_INITIAL_CLUSTER: [...started, { name, url }].map((n) => `${n.name}=${n.url}`).join(),
    ETCD_INITIAL_ADVERTISE_PEER_URLS: url,
    ETCD_INITIAL_CLUSTER_STATE: 'existing',
  };
  const lines = Object.entries(variables).map(([variable, value]) => [`${variable}="${value}"`]);
  print(connection.isJson, variables, lines);
  console.error(
    `Start ${name} with these variables and an empty data directory. Keep the other nodes running until \`quorate status --wait\` returns.`,
  );
}

/** Returns the exit code. */
async function removeNode(
  connection: Connection,
  node: string,
  _flags: object,
  command: Command,
): Promise<number> {
  // Whoever passes --tenant expects that the other tenants keep their members.
  if (flagsOf(command).tenant !== undefined)
    throw new Error(
      '--tenant cannot limit quorate nodes remove to one tenant; omit the flag, or use `quorate members set`',
    );
  const cluster = adminEndpoint(connection);
  const { nodes } = await listNodes(cluster);
  const found = nodes.find(({ name, url }) => name === node || url === URL.parse(node)?.origin);
  if (!found)
    throw new Error(
      `the cluster has no node ${node}; pass a name or URL that \`quorate nodes\` lists`,
    );
  for (const { ID } of (await listMembers(cluster)).filter((member) => hasUrl(member, found.url)))
    await callGateway(cluster, 'write', '/v3/cluster/member/remove', { ID });
  // The removed node may be the one that this command calls.
  const left = await listNodes(cluster).catch(() => null);
  if (left?.nodes.some(({ url }) => url === found.url)) {
    warn(`${node} is still listed${left.risk ? `: ${left.risk}` : ''}`);
    return 4;
  }
  print(connection.isJson, { removed: found.url }, [[`removed ${node}`]]);
  return 0;
}
