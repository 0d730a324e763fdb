/**
 * Reads and writes cluster.json, in which a node stores its cluster's configuration. The file is
 * written when the cluster is created, and later flags do not change it, because it determines
 * which node hosts each slot of each tenant. While the node runs, its Worker saves each newer node
 * list in the notes directory (self-hosted/common/node-list.ts).
 */
import {
  closeSync,
  existsSync,
  fsyncSync,
  mkdirSync,
  openSync,
  readFileSync,
  renameSync,
  writeFileSync,
  writeSync,
} from 'node:fs';
import { join } from 'node:path';
import type { NodeList } from '../../common/node-list.ts';

export interface Node {
  readonly name: string;
  /** The peer URL, at which the other nodes reach this one. */
  readonly url: string;
  /** Defaults to the node's position in the list, starting at 1. */
  readonly number?: number;
  /** Set while the node is being removed. */
  readonly leaving?: string;
}

export interface Cluster {
  readonly id: string;
  /** The shared secret with which nodes authenticate each other. */
  readonly secret: string;
  /** etcd's --initial-cluster-token. It distinguishes clusters, and is not a secret. */
  readonly token: string;
  /** The name of this node. */
  readonly self: string;
  /**
   * This node's number. Defaults to that of the entry in `nodes` named `self`, but another node may
   * take that name later.
   */
  readonly number?: number;
  /** Sorted by node number. */
  readonly nodes: readonly Node[];
  /**
   * The fields of NodeList. They are missing if the nodes have not changed since the cluster was
   * created.
   */
  readonly version?: number;
  readonly next?: number;
  readonly rebuiltBy?: number | undefined;
  readonly ring?: readonly { readonly node: number; readonly since: number }[];
  /**
   * The names of the nodes that have not confirmed the secret yet. On any other node than the
   * founder, this is the founder's name.
   */
  readonly waitsFor: readonly string[];
}

const fileIn = (dataDirectory: string) => join(dataDirectory, 'cluster.json');
export const notesIn = (dataDirectory: string) => join(dataDirectory, 'notes');

/** Returns null if the directory does not belong to a cluster node. */
export function readCluster(dataDirectory: string): Cluster | null {
  const file = fileIn(dataDirectory);
  if (existsSync(file)) return withSavedNodeList(dataDirectory, parseCluster(file));
  if (hasData(dataDirectory) && hasRunAsNode(dataDirectory))
    throw unusableFileError(file, 'missing');
  return null;
}

/** Inspects workerd's configuration, which is written at each start. */
function hasRunAsNode(dataDirectory: string): boolean {
  const config = join(dataDirectory, 'run', 'workerd.capnp');
  return existsSync(config) && readFileSync(config, 'utf8').includes('(name = "CLUSTER_ID"');
}

function parseCluster(file: string): Cluster {
  const text = readFileSync(file, 'utf8');
  try {
    const cluster = JSON.parse(text) as Cluster;
    if (Array.isArray(cluster.nodes) && typeof cluster.secret === 'string') return cluster;
  } catch {
    // Reported below.
  }
  throw unusableFileError(file, 'damaged');
}

function unusableFileError(file: string, state: string): Error {
  return new Error(
    `${file} is ${state}. Put back a copy of it, or remove this node with quorate nodes remove and add it again with an empty data directory`,
  );
}

/** Returns the cluster with the nodes that have joined or left since the file was written. */
export function withSavedNodeList(dataDirectory: string, cluster: Cluster): Cluster {
  try {
    const text = readFileSync(join(notesIn(dataDirectory), 'nodes.json'), 'utf8');
    return withList(cluster, JSON.parse(text) as NodeList);
  } catch {
    // No list was saved, or the machine crashed while saving it. The other nodes will send it
    // again.
    return cluster;
  }
}

/** Ignores the list unless it is newer. */
export function withList(
  cluster: Cluster,
  { version, next, ring, nodes, rebuiltBy }: NodeList,
): Cluster {
  if (!(version > listOf(cluster).version)) return cluster;
  return { ...cluster, number: numberOf(cluster), version, next, ring, nodes, rebuiltBy };
}

export function numberOf(cluster: Cluster): number {
  const { nodes } = listOf(cluster);
  return cluster.number ?? nodes.find(({ name }) => name === cluster.self)?.number ?? 0;
}

/** Throws if this node has been removed, because the other nodes reject its requests. */
export function assertNotRemoved(cluster: Cluster): void {
  const own = numberOf(cluster);
  if (!listOf(cluster).nodes.some(({ number }) => number === own)) throw removedError(cluster);
}

/** Stores a list that lacks this node, because the node that has sent it may be down at the next start. */
export function saveRemoval(dataDirectory: string, list: NodeList): void {
  mkdirSync(notesIn(dataDirectory), { recursive: true });
  writeFileSync(join(notesIn(dataDirectory), 'nodes.json'), JSON.stringify(list), { flush: true });
  syncDirectory(notesIn(dataDirectory));
}

export function removedError({ self }: Cluster): Error {
  const detail = 'to rejoin, run quorate nodes add and start it with an empty data directory';
  return new Error(`${self} was removed from the cluster; ${detail}`);
}

/** Returns the cluster as the Worker's NodeList. */
export function listOf({ nodes, version = 1, next = nodes.length + 1, ring, rebuiltBy }: Cluster) {
  return {
    ...(rebuiltBy && { rebuiltBy }),
    version,
    next,
    ring: ring ?? nodes.map((_, index) => ({ node: index + 1, since: 1 })),
    nodes: nodes.map(({ number, ...node }, index) => ({ number: number ?? index + 1, ...node })),
  };
}

/**
 * Saves the file atomically and durably. Only the owner may read it, because it contains the
 * secret.
 */
export function saveCluster(dataDirectory: string, cluster: Cluster): void {
  const file = fileIn(dataDirectory);
  const descriptor = openSync(`${file}.new`, 'w', 0o600);
  writeSync(descriptor, `${JSON.stringify(cluster, null, 2)}\n`);
  fsyncSync(descriptor);
  closeSync(descriptor);
  renameSync(`${file}.new`, file);
  syncDirectory(dataDirectory);
}

/** Makes the directory's new entries durable. */
export function syncDirectory(path: string): void {
  const descriptor = openSync(path, 'r');
  fsyncSync(descriptor);
  closeSync(descriptor);
}

export function hasData(dataDirectory: string): boolean {
  return existsSync(join(dataDirectory, 'objects'));
}
