// @module-tag long
/** Renews the certificates that workerd holds, while the nodes serve clients. */
import {
  mkdirSync,
  mkdtempSync,
  readdirSync,
  renameSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { Etcd3 } from 'etcd3';
import { Agent, fetch } from 'undici';
import { expect, it, onTestFailed, onTestFinished } from 'vitest';
import { asLocalhost } from '../../support/bridge.ts';
import { freePort } from '../../support/free-port.ts';
import { untilFrames } from '../../support/nodes-load.ts';
import { Program } from '../../support/program.ts';
import { waits } from '../../support/waits.ts';
import { type Issued, issue } from '../../support/x509.ts';

const [oldCa, newCa] = [issue('old CA'), issue('new CA')];
const renewed = /The renewed certificates are in use/;

/** Like the kubelet, `update` replaces all files at once by swapping a symbolic link. */
function mountSecret(prefix: string) {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-secret-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  const flags = ['cert', 'key', 'trusted-ca'].map((name) => {
    symlinkSync(join('..data', name), join(directory, name));
    return `${prefix}${name}-file=${join(directory, name)}`;
  });
  let version = 0;
  const update = (authority: Issued, { cert, key } = issue('node', authority)) => {
    const data = join(directory, `..${++version}`);
    mkdirSync(data);
    for (const [name, pem] of Object.entries({ cert, key, 'trusted-ca': authority.cert }))
      writeFileSync(join(data, name), pem);
    symlinkSync(data, join(directory, '..next'));
    renameSync(join(directory, '..next'), join(directory, '..data'));
    rmSync(join(directory, `..${version - 1}`), { recursive: true, force: true });
  };
  update(oldCa);
  return { directory, flags, update };
}

function serve(args: readonly string[], env = {}): Program {
  const program = Program.start('scripts/serve.ts', { args, env });
  onTestFinished(async () => void (await program.stop('SIGKILL')));
  onTestFailed(() => console.error(program.printed()));
  return program;
}

/** The client has a certificate from `signer`, and trusts only the new CA. */
async function get(url: string, signer: Issued) {
  const { cert, key } = issue('client', signer);
  const dispatcher = new Agent({ connect: { ca: newCa.cert, cert, key } });
  return fetch(url, { dispatcher }).finally(() => dispatcher.destroy());
}

const statusOf = async (url: string, signer: Issued) => (await get(url, signer)).status;

async function failureOf(...request: Parameters<typeof fetch>): Promise<string | null> {
  try {
    const response = await fetch(...request);
    const body = await response.text();
    return response.ok ? null : body;
  } catch (error) {
    return String(error);
  }
}

it('three nodes under load change to a new CA without losing a write or their quorum', {
  tags: 'nightly',
}, async () => {
  const secret = mountSecret('--peer-');
  const peers = new Map<string, string>();
  for (const name of 'abc') peers.set(name, `https://127.0.0.1:${await freePort()}`);
  const common = [
    `--initial-cluster=${[...peers].map((peer) => peer.join('='))}`,
    '--listen-client-urls=http://127.0.0.1:0',
    '--listen-client-http-urls=http://127.0.0.1:0',
  ];
  const nodes = [...peers.keys()].map((name) =>
    serve(['--name', name, ...common, ...secret.flags], {
      API_TOKEN: 'sesame',
      OPEN_DEFAULT: 'true',
    }),
  );
  const urls = await Promise.all(nodes.map((node) => node.waitForOutput(/listening on (\S+)/)));
  const client = new Etcd3({ hosts: urls[0] ?? '' });
  onTestFinished(() => client.close());
  await client.put('first').value('');
  // A tenant with one member must not hold up the renewal.
  const headers = { authorization: 'Bearer sesame' };
  const put = { method: 'PUT', headers, body: '{"size":1}' };
  const lone = `${urls[0]}/t/lone/v1/kv/k`;
  for (const url of [`${urls[0]}/admin/tenants/lone`, lone])
    expect(await failureOf(url, put)).toBeNull();
  const watched: string[] = [];
  (await client.watch().prefix('k').create()).on('put', ({ key }) => watched.push(String(key)));

  const acknowledged: string[] = [];
  const count = (node: Program, text: string) => node.printed().split(text).length - 1;
  const restarts = (node: Program) => count(node, 'Restarting workerd');
  const finished = (node: Program) => count(node, 'workerd has restarted');
  const refusals: string[] = [];
  let mostRestarting = 0;
  let isDone = false;
  onTestFinished(() => {
    isDone = true;
  });
  const writers = [...nodes, ...nodes].map(async (node, writer) => {
    for (let at = 0; !isDone; at += 1, await sleep(50)) {
      const [key, finishedBefore] = [`k${writer}-${at}`, finished(node)];
      const url = `${urls[writer % 3]}/v1/kv/${key}`;
      let failure = await failureOf(url, { method: 'PUT', body: key });
      if (failure === null) acknowledged.push(key);
      // The leader may stop during a write. A linearizable read then proves that the quorum is intact.
      else if (/"outcome": ?"unknown"/.test(failure))
        failure = await failureOf(url.replace(key, 'first'));
      if (failure !== null && restarts(node) === finishedBefore) refusals.push(failure);
      const restarting = nodes.filter((other) => restarts(other) > finished(other));
      mostRestarting = Math.max(mostRestarting, restarting.length);
    }
  });
  await expect.poll(() => acknowledged.length).toBeGreaterThan(20);
  const status = async () => {
    // The writers alone may be too slow to open a socket.
    for (let n = 0; n < 30; n += 1) await failureOf(`${urls[0]}/v1/kv/first`);
    return JSON.parse(await (await fetch(`${urls[0]}/v1/status`, { headers })).text());
  };
  await untilFrames(status);
  secret.update(newCa);
  await expect
    .poll(() => nodes.every((node) => renewed.test(node.printed())), {
      timeout: nodes.length * waits.recovery,
    })
    .toBe(true);
  await untilFrames(status);
  isDone = true;
  await Promise.all(writers);

  expect(refusals).toEqual([]);
  expect(mostRestarting).toBe(1);
  expect(await failureOf(lone, { headers })).toBeNull();
  const stored = await client.getAll().prefix('k').strings();
  expect(acknowledged.filter((key) => stored[key] !== key)).toEqual([]);
  await expect.poll(() => watched.toSorted()).toEqual(Object.keys(stored).sort());
  for (const node of nodes) {
    expect(node.printed()).not.toMatch(/Quorum lost|may interrupt/);
    expect(readdirSync(join(node.dataDir, 'run')).join()).not.toMatch(/key|trial/);
  }
  for (const url of peers.values()) {
    // The handshake succeeds, but the client lacks the cluster's secret.
    expect(await statusOf(url, newCa)).toBe(403);
    await expect(statusOf(url, oldCa)).rejects.toThrow();
  }
});

it('a standalone server skips unusable files, renews all its ports, and accepts any common name', async () => {
  const secret = mountSecret('--');
  const ports = ['client', 'client-http', 'metrics'].map(
    (name) => `--listen-${name}-urls=https://127.0.0.1:0`,
  );
  // The path is too long for a socket, so the sockets are in temporary directories.
  const dataDir = `--data-dir=${join(secret.directory, 'd'.repeat(100))}`;
  const node = serve([...ports, dataDir, '--client-cert-auth', ...secret.flags]);
  const patterns = [/listening on (\S+)/, /HTTP-only port is (\S+)/, /checks are at (\S+)/];
  const [hosts = '', ...others] = await Promise.all(
    patterns.map((pattern) => node.waitForOutput(pattern)),
  );
  const leaf = issue('node', newCa);
  for (const [files, message] of [
    [{ ...leaf, cert: leaf.cert.slice(0, 200) }, 'does not contain a PEM certificate'],
    [{ ...leaf, key: newCa.key }, 'does not match'],
    [issue('node', newCa, [], 2049, { namedCurve: 'P-521' }), 'key type is not supported'],
  ] as const) {
    secret.update(newCa, files);
    await node.waitForOutput(new RegExp(`Keeping the previous certificates: .*${message}`));
  }
  expect(node.printed()).not.toContain('Restarting');
  secret.update(newCa);
  await node.waitForOutput(renewed);
  for (const url of others) {
    expect(await statusOf(`${url}/livez`, newCa)).toBe(200);
    await expect(statusOf(`${url}/livez`, oldCa)).rejects.toThrow();
  }
  await node.waitForOutput(/--listen-metrics-urls: refused .+ \(CN=client\)/);

  // A bridge must recognize the server after a restart.
  const deployment = async () =>
    (await get(`${others[0]}/readyz/serving`, newCa)).headers.get('quorate-deployment');
  const before = await deployment();
  secret.update(newCa);
  await node.waitForOutput(new RegExp(`${renewed.source}.+${renewed.source}`, 's'));
  expect([before?.length, await deployment()]).toEqual([36, before]);

  const clientOf = (name: string) => {
    const { cert, key } = issue(name, newCa);
    const credentials = {
      rootCertificate: Buffer.from(newCa.cert),
      certChain: Buffer.from(cert),
      privateKey: Buffer.from(key),
    };
    const client = new Etcd3({ hosts, credentials, grpcOptions: asLocalhost });
    onTestFinished(() => client.close());
    return client;
  };
  const root = clientOf('root');
  const names = ['root', 'Backup Job', ' Zoë, "運用"+50%\n'];
  await root.role('root').create();
  for (const name of names) await (await root.user(name).create('password')).addRole('root');
  await root.auth.authEnable();
  for (const name of names) await clientOf(name).put('a').value(name);
  for (const name of ['root ', 'Backup+Job', 'Backup%20Job'])
    await expect(clientOf(name).put('a').value('')).rejects.toThrow('permission denied');
  expect(await node.stop('SIGTERM')).toBe(0);
});
