// @module-tag nightly
// @module-tag linux
/** Moves three nodes under load to another version of workerd, one at a time, and back after a crash. */
import { execFileSync } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished, vi } from 'vitest';
import { processTree } from '../../../bench/support/children.ts';
import { connect } from '../../../client/index.ts';
import { installedWorkerd } from '../../methods/workerd/versions.ts';
import { freePort } from '../../support/free-port.ts';
import { NodesLoad } from '../../support/nodes-load.ts';
import { Program } from '../../support/program.ts';
import { waits } from '../../support/waits.ts';

const shipped = installedWorkerd('workerd');
const other = installedWorkerd(process.env.TEST_WORKERD ?? 'workerd-latest');

const freeUrl = async () => `http://127.0.0.1:${await freePort()}`;

function workerdOf(program: Program): number {
  const isWorkerd = (pid: number) => readFileSync(`/proc/${pid}/comm`, 'utf8') === 'workerd\n';
  return processTree(program.pid).find(isWorkerd) ?? expect.unreachable('workerd is not running');
}

async function startNode(name: string, peers: string) {
  const [url, directory] = [await freeUrl(), mkdtempSync(join(tmpdir(), 'quorate-workerd-'))];
  const args = [
    ...['--name', name, '--data-dir', directory, '--initial-cluster', peers],
    ...['--listen-client-urls', url, '--listen-client-http-urls', await freeUrl()],
  ];
  let program: Program;
  async function start({ env, version }: typeof shipped) {
    program = Program.start('scripts/serve.ts', { args, env: { ...env, OPEN_TENANTS: 'true' } });
    await program.waitForOutput(/is listening on/);
    const running = execFileSync(`/proc/${workerdOf(program)}/exe`, ['--version']);
    expect(`${running}`.replaceAll('-', '')).toContain(version.split('.')[1]);
  }
  const stop = () => program.stop('SIGTERM');
  function crash() {
    process.kill(workerdOf(program), 'SIGKILL');
    return stop();
  }
  onTestFinished(async () => {
    await stop();
    rmSync(directory, { recursive: true, force: true });
  });
  await start(shipped);
  return { url, start, stop, crash };
}

it(`data moves to workerd ${other.version} and back`, { timeout: 3 * waits.job }, async () => {
  const peers = `a=${await freeUrl()},b=${await freeUrl()},c=${await freeUrl()}`;
  const nodes = await Promise.all(['a', 'b', 'c'].map((name) => startNode(name, peers)));
  const urls = nodes.map(({ url }) => url);
  const load = new NodesLoad(urls, 100);
  onTestFinished(() => load.stop());
  const clientOf = (tenant: string) => connect(urls, { tenant, timeout: '60s' });
  const value = 'x'.repeat(200_000);
  const revisions = new Map<string, number>();

  /** Creates a tenant, so that each version also has to open databases that the other has created. */
  async function writeAndVerify() {
    const created = `stage-${revisions.size}`;
    const written = await clientOf(created).put('key', value, { ttl: '1h', once: true });
    revisions.set(created, written.revision);
    for (const [tenant, revision] of revisions)
      expect((await clientOf(tenant).list({ prefix: 'key' })).items).toMatchObject([
        { value, revision },
      ]);
    await load.untilWritten();
  }

  await writeAndVerify();
  for (const node of nodes) {
    await node.stop();
    await node.start(other);
    await writeAndVerify();
  }
  // After a crash of all nodes, the data can only come from the files that the other version has left.
  await Promise.all(nodes.map((node) => node.crash()));
  await Promise.all(nodes.map((node) => node.start(shipped)));
  await writeAndVerify();
  await vi.waitUntil(() => load.history.operations.length > 100, waits.recovery);
  await load.finish();
});
