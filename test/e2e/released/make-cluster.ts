/**
 * Rebuilds a cluster of a released version from one of its three nodes, and saves that node's data directory.
 * released-store.test.ts starts the current code on it. The fixtures come from 8f5dc62 (0.6.0),
 * 610f71b (0.7.0), c2d6c08 (0.8.0), 59bd34e (0.8.1), dc6c1eb (0.9.0), 7b5c3a5 (0.10.0), 908609e (0.11.0),
 * b486e2d4 (0.12.0) and db3db795a (0.13.0).
 *
 *   git worktree add --detach ../released 8f5dc62 && (cd ../released && npm install)
 *   node test/e2e/released/make-cluster.ts ../released 0.6.0
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { freePort } from '../../support/free-port.ts';
import { type Call, filesIn, type RebuiltNode, send, until, variables } from './deployment.ts';
import { writeRecording } from './packed.ts';

const [, , release, version] = process.argv;
if (!release || !version) throw new Error('Usage: make-cluster.ts CHECKOUT VERSION');

const directory = mkdtempSync(join(tmpdir(), 'quorate-released-'));
const names = ['a', 'b', 'c'];
const peers: string[] = [];
for (const name of names) peers.push(`${name}=http://127.0.0.1:${await freePort()}`);

let log = '';
function start(name: string, ...more: string[]): ChildProcess {
  const flags = ['--name', name, '--data-dir', join(directory, name)];
  const listen = ['--listen-client-http-urls', 'http://127.0.0.1:0'];
  const args = [
    'scripts/serve.ts',
    ...flags,
    ...listen,
    '--initial-cluster',
    peers.join(),
    ...more,
  ];
  const env = { ...process.env, API_TOKEN: variables.API_TOKEN };
  const node = spawn(process.execPath, args, { cwd: release, env });
  process.on('exit', () => node.kill());
  if (name === 'c')
    for (const stream of [node.stdout, node.stderr]) stream.on('data', (text) => (log += text));
  return node;
}

async function stop(node: ChildProcess): Promise<void> {
  node.kill();
  await once(node, 'exit');
}

async function call(...request: Call) {
  await until(() => log.includes('listening on'));
  const [, url = ''] = /listening on (\S+)/.exec(log) ?? [];
  for (let attempt = 1; ; attempt += 1) {
    const response = await send(url, request);
    if (response.ok) return JSON.parse(await response.text());
    if (response.status !== 503 || attempt === 60) throw new Error(await response.text());
    await sleep(1_000);
  }
}

const nodes = names.map((name) => start(name));
await call('PUT', '/admin/tenants/acme', {});
await call('PUT', '/t/acme/v1/kv/before', 1);
const ttl = '3650d';
const { token } = await call('POST', '/t/acme/v1/tokens', { name: 'app', scope: 'write', ttl });
const lock = await call('POST', '/t/acme/v1/locks/job', { ttl, owner: 'ann' });
await until(async () => (await call('GET', '/v1/nodes')).risk === null);
await Promise.all(nodes.map(stop));

log = '';
const survivor = start('c', '--force-new-cluster');
await until(() => log.includes('Rebuilt the cluster (unavailable tenants: 0)'));
await call('PUT', '/t/acme/v1/kv/after', 2);
await stop(survivor);

const node: RebuiltNode = { files: filesIn(join(directory, 'c')), token, lockToken: lock.token };
rmSync(directory, { recursive: true });
writeRecording(`cluster-${version}.json`, JSON.stringify(node));
