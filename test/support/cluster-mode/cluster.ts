/**
 * Three processes in workerd's experimental cluster mode, which stores Durable Objects in S3 and moves
 * them between processes. This is a test rig, not a supported way to deploy.
 */
import { spawn } from 'node:child_process';
import { randomBytes } from 'node:crypto';
import { once } from 'node:events';
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { createInterface } from 'node:readline';
import type { Readable } from 'node:stream';
import { build } from 'esbuild';
import { readCompatibility, workerBuild } from '../../../scripts/build-worker.ts';
import { workerdPath } from '../../../self-hosted/node/serving/workerd-process.ts';
import { startSeaweed } from '../seaweed.ts';
import { startSlowLink } from '../slow-link.ts';

export interface Host {
  readonly url: string;
  signal(name: NodeJS.Signals): void;
  /** Starts a member or the plain object here, unless it runs elsewhere. Returns whether it runs here. */
  claim(object: number | 'plain'): Promise<boolean>;
}

export interface Cluster {
  readonly hosts: readonly [Host, Host, Host];
  /** Adds this much to each later round trip to S3. */
  slowStorage(byMs: number): void;
}

/** Needs `weed` on the PATH. Prints workerd's output if `use` throws. */
export async function withCluster<T>(use: (cluster: Cluster) => Promise<T>): Promise<T> {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-cluster-mode-'));
  const stops: (() => unknown)[] = [() => rmSync(directory, { recursive: true, force: true })];
  let output = '';

  async function startHost(name: string, env: Record<string, string>): Promise<Host> {
    const addresses = ['--socket-addr=http=127.0.0.1:0', '--cluster-addr=127.0.0.1:0'];
    const args = ['--experimental', '--control-fd=3', `--data-dir=${name}`, ...addresses];
    const child = spawn(workerdPath(), ['serve', 'wrangler.json', ...args], {
      cwd: directory,
      env: env as NodeJS.ProcessEnv,
      stdio: ['ignore', 'pipe', 'pipe', 'pipe'],
    });
    const closed = once(child, 'close');
    stops.push(() => Promise.all([child.kill('SIGKILL'), closed]));
    const linesOf = (fd: number) => createInterface(child.stdio[fd] as Readable);
    for (const fd of [1, 2])
      linesOf(fd).on('line', (line) => {
        if (!/^\s+at /.test(line))
          output = `${output}${name}: ${line.slice(0, 200)}\n`.slice(-8_000);
      });
    for await (const line of linesOf(3)) {
      const { socket, port } = JSON.parse(line);
      if (socket !== 'http') continue;
      const url = `http://127.0.0.1:${port}`;
      return {
        url,
        signal: (signal) => void child.kill(signal),
        claim: async (object) => (await fetch(`${url}/claim/${object}`)).json(),
      };
    }
    await closed;
    throw new Error('workerd exited before it started listening');
  }

  try {
    await writeProject(directory);
    const seaweed = await startSeaweed(directory);
    stops.push(seaweed.stop);
    // The first object of a bucket is slow, because it allocates volumes.
    await seaweed.request('PUT', 'plain/first', {}, 'first');
    const link = await startSlowLink(new URL(seaweed.http).host, 0);
    stops.push(link.stop);
    // workerd inherits no variable, so it cannot pick up real credentials or another endpoint.
    const env = {
      ...seaweed.keys,
      AWS_ENDPOINT_URL: `http://${link.address}`,
      AWS_REGION: 'us-east-1',
      WORKERD_CLUSTER_BUCKET: 's3://plain/cluster',
      WORKERD_CLUSTER_KEY: randomBytes(32).toString('hex'),
    };
    // SeaweedFS has returned 500 to processes that joined at the same time.
    const hosts = [
      await startHost('a', env),
      await startHost('b', env),
      await startHost('c', env),
    ] as const;
    return await use({ hosts, slowStorage: (byMs) => link.lengthen(byMs / 2) });
  } catch (error) {
    console.error(`The output of workerd:\n${output}`);
    throw error;
  } finally {
    for (const stop of stops.reverse()) await stop();
  }
}

async function writeProject(directory: string): Promise<void> {
  const entryPoints = [join(import.meta.dirname, 'worker.ts')];
  await build({ ...workerBuild, entryPoints, write: true, outfile: join(directory, 'worker.js') });
  const { date, flags } = await readCompatibility();
  const bindings = [
    { name: 'RAFT_NODE', class_name: 'RaftNode' },
    { name: 'PLAIN', class_name: 'PlainStore' },
  ];
  const config = {
    name: 'quorate',
    main: 'worker.js',
    no_bundle: true,
    compatibility_date: date,
    compatibility_flags: flags,
    vars: { OPEN_DEFAULT: 'true', MEMBERS: '3' },
    durable_objects: { bindings },
    migrations: [{ tag: 'v1', new_sqlite_classes: bindings.map(({ class_name }) => class_name) }],
  };
  writeFileSync(join(directory, 'wrangler.json'), JSON.stringify(config));
}
