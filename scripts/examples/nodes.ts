/** Three real nodes on this machine, as `quorate serve` runs them. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { join } from 'node:path';
import type { ClusterNode } from '../../examples/failover/main.ts';
import { spawnGuard } from '../../self-hosted/node/serving/guard.ts';
import { freePort } from '../../test/support/free-port.ts';

const serve = join(import.meta.dirname, '..', 'serve.ts');
const freeUrl = async () => `http://127.0.0.1:${await freePort()}`;

export async function createNodes(directory: string): Promise<ClusterNode[]> {
  const names = ['a', 'b', 'c'];
  const peers = await Promise.all(names.map(async (name) => `${name}=${await freeUrl()}`));
  return Promise.all(
    names.map(async (name) => createNode(name, await freeUrl(), peers.join(), directory)),
  );
}

function createNode(name: string, url: string, peers: string, directory: string): ClusterNode {
  const flags = [
    `--name=${name}`,
    `--data-dir=${name}`,
    `--initial-cluster=${peers}`,
    `--listen-client-urls=${url}`,
  ];
  let kill = async () => {};
  function start(): Promise<void> {
    // Your own variables, such as API_TOKEN or BACKUP_TO, must not apply to this cluster.
    const env: object = { PATH: process.env.PATH, TMPDIR: directory };
    // In a process group of its own, the node can be killed together with its workerd.
    const child = spawn(process.execPath, [serve, ...flags], {
      cwd: directory,
      env: env as NodeJS.ProcessEnv,
      detached: true,
    });
    const group = -Number(child.pid);
    const closed = once(child, 'close').finally(spawnGuard(group));
    kill = async () => {
      if (child.exitCode === null && child.signalCode === null) process.kill(group, 'SIGKILL');
      await closed;
    };
    let log = '';
    return new Promise((resolve, reject) => {
      for (const stream of [child.stdout, child.stderr])
        stream.on('data', (text) => {
          log += text;
          if (log.includes('is listening')) resolve();
        });
      closed.then(() => reject(new Error(`Node ${name} did not start:\n${log}`)), reject);
    });
  }
  return { name, url, start, kill: () => kill() };
}
