/**
 * Starts the contender "etcd": three etcd processes on loopback with new data directories, called
 * through the leader's JSON gateway. All settings except the log level are etcd's defaults.
 */
import { join } from 'node:path';
import { freePort } from '../../test/support/free-port.ts';
import { Child, versionOf } from '../support/children.ts';
import { type Contender, ContenderMissing, type Service } from './contender.ts';

const startTimeoutMs = 30_000;

export interface Etcd extends Service {
  /** The client URLs of all members, the leader's first. */
  readonly members: readonly string[];
  readonly leaderPid: number;
}

export async function startEtcd(directory: string, memberCount = 3): Promise<Etcd> {
  const version = versionOf('etcd');
  if (version === null) throw new ContenderMissing('etcd is not on PATH');
  const ports = await Promise.all(Array.from({ length: 2 * memberCount }, freePort));
  const members = Array.from({ length: memberCount }, (_, n) => ({
    name: `m${n + 1}`,
    client: `http://127.0.0.1:${ports[2 * n]}`,
    peer: `http://127.0.0.1:${ports[2 * n + 1]}`,
  }));
  const cluster = members.map(({ name, peer }) => `${name}=${peer}`).join(',');
  const children = members.map(({ name, client, peer }) => {
    const args = {
      name,
      'data-dir': join(directory, name),
      'listen-client-urls': client,
      'advertise-client-urls': client,
      'listen-peer-urls': peer,
      'initial-advertise-peer-urls': peer,
      'initial-cluster': cluster,
      'initial-cluster-state': 'new',
      'initial-cluster-token': `bench-${process.pid}`,
      logger: 'zap',
      'log-level': 'error',
    };
    return new Child(
      `etcd ${name}`,
      'etcd',
      Object.entries(args).map(([option, value]) => `--${option}=${value}`),
      // Debian's etcd needs this variable to start on architectures that etcd does not support.
      process.arch === 'x64' ? {} : { ETCD_UNSUPPORTED_ARCH: process.arch },
    );
  });
  const [first] = children;
  const url = await (first as Child).until('leader', startTimeoutMs, () => {
    return findLeader(members.map(({ client }) => client));
  });
  return {
    name: memberCount === 1 ? 'etcd-single' : 'etcd',
    description: `${version.split('\n')[0]}, a cluster of ${memberCount}, JSON gateway of the leader`,
    url,
    members: [url, ...members.map(({ client }) => client).filter((client) => client !== url)],
    pids: children.map(({ pid }) => pid),
    leaderPid: children[members.findIndex(({ client }) => client === url)]?.pid ?? 0,
    preloadBatch: 100,
    stop: async () => {
      await Promise.all(children.map((child) => child.stop()));
    },
  };
}

/** The contender "etcd-nodes": the same processes, with clients spread over all of them. */
export function etcdNodes({ description, url, members, pids }: Etcd): Contender {
  return {
    name: 'etcd-nodes',
    description: description.replace('of the leader', 'of each'),
    url,
    urls: members,
    pids,
    // The processes belong to the contender "etcd".
    stop: async () => {},
  };
}

/**
 * The contender "etcd-grpc": the same processes, called through gRPC on the leader's client port.
 */
export function etcdGrpc({ description, url, pids }: Contender): Contender {
  return {
    name: 'etcd-grpc',
    description: description.replace('JSON gateway', 'own gRPC'),
    url,
    pids,
    // The processes belong to the contender "etcd".
    stop: async () => {},
  };
}

/** The client URL of the leader, once every member is healthy. */
async function findLeader(urls: readonly string[]): Promise<string | null> {
  let leaderUrl: string | null = null;
  for (const url of urls) {
    const health = await fetch(`${url}/health`).catch(() => null);
    if (!health?.ok || !(await health.text()).includes('true')) return null;
    const reply = await fetch(`${url}/v3/maintenance/status`, { method: 'POST', body: '{}' });
    const status = (await reply.json()) as { header?: { member_id: string }; leader?: string };
    if (status.leader !== undefined && status.leader === status.header?.member_id) leaderUrl = url;
  }
  return leaderUrl;
}
