/**
 * `--force-new-cluster`. The Worker does the work (self-hosted/worker/endpoints/rebuild/cluster.ts), and this file makes sure
 * that the flag acts only once: after a power cut, the first node to start always finds the others silent.
 */
import { existsSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { json } from 'node:stream/consumers';
import { setTimeout as sleep } from 'node:timers/promises';
import type { Certificates } from '../../../cli/system/certificates.ts';
import type { NodeList } from '../../common/node-list.ts';
import { rebuildPaths } from '../../common/nodes.ts';
import {
  type Cluster,
  numberOf,
  readCluster,
  saveCluster,
  syncDirectory,
  withList,
  withSavedNodeList,
} from './cluster-file.ts';
import { nodesOf, post } from './peer-http.ts';
import { createDirectory } from './private-directory.ts';

const retryMs = 5_000;

const recordIn = (dataDirectory: string) => join(dataDirectory, 'force-new-cluster.used');

function ignoreFlag(dataDirectory: string, reason: string): false {
  console.warn(
    `Ignoring --force-new-cluster: ${reason}. For another attempt, delete ${recordIn(dataDirectory)} and restart the node`,
  );
  return false;
}

/** Durably records a start with the flag, and returns whether this start may begin a rebuild. */
export function useForceFlag(dataDirectory: string): boolean {
  if (existsSync(recordIn(dataDirectory)))
    return ignoreFlag(dataDirectory, 'this node was already started with it');
  createDirectory(dataDirectory);
  writeFileSync(recordIn(dataDirectory), `${new Date().toISOString()}\n`, { flush: true });
  syncDirectory(dataDirectory);
  const isMember = readCluster(dataDirectory)?.waitsFor.length === 0;
  return isMember || ignoreFlag(dataDirectory, 'this node has not joined a cluster yet');
}

/** Begins a rebuild if `mayBegin`, and finishes any that this node has begun. Rejects if it cannot save its decision. */
export async function rebuildCluster(
  dataDirectory: string,
  cluster: Cluster,
  tls: () => Certificates | null,
  mayBegin: boolean,
): Promise<void> {
  const own = nodesOf(cluster).find(({ number }) => number === numberOf(cluster));
  const call = async (path: string) => {
    const response = await post(own?.url + path, {}, tls(), undefined, own?.headers);
    return (await json(response)) as { refusal: string | null; list: NodeList };
  };
  const failed = (error: Error) => ({
    refusal: `cannot call this node at ${own?.url}: ${error.message}`,
  });
  let current = cluster;
  if (mayBegin) {
    console.log('Checking which nodes respond, because of --force-new-cluster');
    const result = await call(rebuildPaths.begin).catch(failed);
    current =
      'list' in result ? withList(cluster, result.list) : withSavedNodeList(dataDirectory, cluster);
    if (result.refusal) ignoreFlag(dataDirectory, result.refusal);
  }
  if (current.rebuiltBy !== numberOf(cluster)) return;
  // The Worker's own copy of the list may not survive a power cut.
  saveCluster(dataDirectory, current);
  for (; ; await sleep(retryMs, undefined, { ref: false })) {
    const { refusal } = await call(rebuildPaths.finish).catch(failed);
    if (!refusal) return;
    console.error(`The rebuild is unfinished, and will be retried: ${refusal}`);
  }
}
