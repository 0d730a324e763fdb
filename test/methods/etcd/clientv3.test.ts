/**
 * etcd's own Go client through the bridge, over TLS, as a user, while members are aborted. Debian:
 * golang-go, golang-etcd-server-dev.
 *
 *   CLIENTV3_ABORT_MS  700  interval between aborts
 */

import { spawn, spawnSync } from 'node:child_process';
import { existsSync, mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import { type Bridge, startBridge } from '../../support/bridge.ts';
import { certPath } from '../../support/cert-path.ts';
import { withServer } from '../../support/server.ts';
import { numberFromEnvironment } from '../../support/settings.ts';
import { waits } from '../../support/waits.ts';

const gopath = '/usr/share/gocode';
const isMissing =
  spawnSync('go', ['version']).status !== 0 ||
  !existsSync(`${gopath}/src/go.etcd.io/etcd/clientv3`);
if (isMissing) console.log('No clientv3 to build (Debian: golang-go, golang-etcd-server-dev).');

const abortEveryMs = numberFromEnvironment('CLIENTV3_ABORT_MS', 700);
const base64 = (text: string) => Buffer.from(text).toString('base64');

async function enableAuth(url: string): Promise<void> {
  const call = async (rpc: string, body: object) => {
    const response = await fetch(`${url}/v3/${rpc}`, {
      method: 'POST',
      body: JSON.stringify(body),
    });
    expect([rpc, response.status, await response.text()]).toEqual([rpc, 200, expect.any(String)]);
  };
  for (const name of ['root', 'app']) {
    await call('auth/user/add', { name, password: `${name}pw` });
    await call('auth/role/add', { name });
    await call('auth/user/grant', { user: name, role: name });
  }
  const perm = { permType: 'READWRITE', key: base64('app/'), range_end: base64('app0') };
  await call('auth/role/grant', { name: 'app', perm });
  await call('auth/enable', {});
}

function run(program: string, args: readonly string[]): Promise<{ out: string; status: number }> {
  const child = spawn(program, args, { stdio: ['ignore', 'pipe', 'pipe'] });
  let out = '';
  child.stdout.on('data', (data: Buffer) => {
    out += data;
  });
  child.stderr.on('data', (data: Buffer) => {
    out += data;
  });
  return new Promise((resolve) =>
    child.on('close', (status) => resolve({ out, status: status ?? 1 })),
  );
}

let directory = '';
let program = '';

beforeAll(() => {
  if (isMissing) return;
  directory = mkdtempSync(join(tmpdir(), 'quorate-go-'));
  program = join(directory, 'clientv3');
  const env = { ...process.env, GOPATH: gopath, GO111MODULE: 'off' };
  const built = spawnSync('go', ['build', '-o', program, '.'], {
    cwd: 'test/methods/etcd/clientv3',
    env,
  });
  expect([built.status, built.stderr.toString()]).toEqual([0, '']);
}, 300_000);

afterAll(() => {
  if (directory !== '') rmSync(directory, { recursive: true, force: true });
});

const tls = ['--cert', certPath('server.pem'), '--key', certPath('server.key')];
const argsFor = (bridge: Bridge) => [bridge.address, certPath('authority.pem'), 'app', 'apppw'];

it.skipIf(isMissing)(
  "clientv3's guarantees hold for keys, watch, lease, mutex, election and STM",
  async () => {
    await withServer({ members: 3, chaos: true }, async ({ url }) => {
      await enableAuth(url);
      const bridge = await startBridge(url, tls);
      let aborted = 0;
      const chaos = setInterval(() => {
        aborted += 1;
        void fetch(`${url}/chaos/abort?place=${1 + (aborted % 3)}`, { method: 'POST' });
      }, abortEveryMs);
      try {
        const { out, status } = await run(program, argsFor(bridge));
        console.log(`${aborted} members aborted meanwhile\n${out}`);
        expect([status, out.split('\n').at(-2)]).toEqual([0, 'all passed']);
      } finally {
        clearInterval(chaos);
        await bridge.stop();
      }
    });
  },
);

it.skipIf(isMissing)(
  '120 concurrent watch streams of a user all receive events, also after the bridge restarts',
  async () => {
    await withServer({ members: 3 }, async ({ url }) => {
      await enableAuth(url);
      let bridge = await startBridge(url, tls);
      const { port } = new URL(`http://${bridge.address}`);
      const child = spawn(program, [...argsFor(bridge), 'streams']);
      let out = '';
      child.stdout.on('data', (data: Buffer) => {
        out += data;
      });
      const expectRounds = (times: number) =>
        expect.poll(() => out, { timeout: waits.recovery }).toBe('all heard\n'.repeat(times));
      try {
        await expectRounds(1);
        for (const times of [2, 3]) {
          await bridge.stop();
          bridge = await startBridge(url, tls, Number(port));
          child.stdin.write('\n');
          await expectRounds(times);
        }
      } finally {
        child.kill();
        await bridge.stop();
      }
    });
  },
);
