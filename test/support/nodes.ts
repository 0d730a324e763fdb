/** A cluster of nodes on loopback, each with its own workerd and data directory. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Certificates } from '../../cli/system/certificates.ts';
import type { Node } from '../../self-hosted/node/serving/cluster-file.ts';
import { joinCluster } from '../../self-hosted/node/serving/founding.ts';
import type { NodeOptions } from '../../self-hosted/node/serving/node-options.ts';
import type { NodeSettings } from '../../self-hosted/node/serving/workerd-config.ts';
import { freePort } from './free-port.ts';
import { type Server, type ServerOptions, startServer } from './server.ts';

const usualNames = ['a', 'b', 'c'];

/** Returns the options for each node, all with the same node list. */
export async function optionsForNodes(
  secret?: string,
  tls: Certificates | null = null,
  names: readonly string[] = usualNames,
): Promise<NodeOptions[]> {
  const nodes: Node[] = [];
  const scheme = tls ? 'https' : 'http';
  for (const name of names) nodes.push({ name, url: `${scheme}://127.0.0.1:${await freePort()}` });
  return nodes.map(({ name, url }) => {
    const port = Number(new URL(url).port);
    return { name, token: 'test', nodes, host: '127.0.0.1', port, secret, tls };
  });
}

/**
 * `use` gets the servers in the order of their names. `fill` may write to the first node's data
 * directory before the cluster is created. `env` is passed to each server, and `optionsAt` adds
 * to the options of one.
 */
export async function withNodes(
  use: (servers: Server[]) => Promise<void>,
  fill: (dataDir: string) => Promise<void> = async () => {},
  env: ServerOptions['env'] = {},
  names: readonly string[] = usualNames,
  optionsAt: (index: number, node: NodeSettings) => Promise<ServerOptions> = async () => ({}),
): Promise<void> {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-nodes-'));
  const all = await optionsForNodes(undefined, null, names);
  const servers: Server[] = [];
  try {
    await fill(join(directory, all[0]?.name ?? ''));
    const joined = all.map((options) =>
      joinCluster(options, join(directory, options.name), () => {}),
    );
    for (const [at, cluster] of (await Promise.all(joined)).entries()) {
      const { name, host, port } = all[at] as NodeOptions;
      const node = { cluster, host, port };
      servers.push(
        await startServer({
          dataDir: join(directory, name),
          node,
          env,
          ...(await optionsAt(at, node)),
        }),
      );
    }
    await use(servers);
  } catch (error) {
    for (const { log } of servers) console.error(`The log of a node:\n${log().slice(-2_000)}`);
    throw error;
  } finally {
    await Promise.all(servers.map((server) => server.stop()));
    rmSync(directory, { recursive: true, force: true });
  }
}
