// @module-tag nightly
/** TLS between nodes, and between clients and nodes, with etcd's flags. */

import { existsSync, mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { credentials } from '@grpc/grpc-js';
import { Etcd3 } from 'etcd3';
import { Agent, fetch } from 'undici';
import { afterAll, describe, expect, it, vi } from 'vitest';
import { type Certificates, readCertificates } from '../../../cli/system/certificates.ts';
import type { Node } from '../../../self-hosted/node/serving/cluster-file.ts';
import { joinCluster } from '../../../self-hosted/node/serving/founding.ts';
import type { NodeOptions } from '../../../self-hosted/node/serving/node-options.ts';
import { WatchRequestSchema, WatchResponseSchema } from '../../../src/common/gen/rpc_pb.js';
import { asLocalhost, GrpcClient } from '../../support/bridge.ts';
import { certPath } from '../../support/cert-path.ts';
import { optionsForNodes } from '../../support/nodes.ts';
import { untilFrames } from '../../support/nodes-load.ts';
import { Program } from '../../support/program.ts';
import { waits } from '../../support/waits.ts';

const ca = readFileSync(certPath('authority.pem'));
const directory = mkdtempSync(join(tmpdir(), 'quorate-tls-'));
afterAll(() => rmSync(directory, { recursive: true, force: true }));

/** Returns etcd's TLS flags. `prefix` is -- or --peer-. */
function flags(prefix: string, name = 'server', authority = 'authority'): string[] {
  return [
    ...[
      `${prefix}cert-file`,
      certPath(`${name}.pem`),
      `${prefix}key-file`,
      certPath(`${name}.key`),
    ],
    ...[`${prefix}trusted-ca-file`, certPath(`${authority}.pem`), `${prefix}client-cert-auth`],
  ];
}

const anyClientUrl = ['--listen-client-urls', 'https://127.0.0.1:0'];
const tls = readCertificates(
  '--peer-',
  {
    certFile: certPath('server.pem'),
    keyFile: certPath('server.key'),
    trustedCaFile: certPath('authority.pem'),
  },
  true,
) as Certificates;

it('three nodes with certificates serve clients that have one, also when a node is killed', async () => {
  const nodes = (await optionsForNodes(undefined, tls))[0]?.nodes ?? [];
  const list = nodes.map(({ name, url }) => `${name}=${url}`).join();
  const programs = nodes.map(({ name }) => {
    const args = ['--name', name, '--initial-cluster', list, ...anyClientUrl];
    args.push('--listen-client-http-urls', 'http://127.0.0.1:0', ...flags('--'));
    return Program.start('scripts/serve.ts', { args: [...args, ...flags('--peer-')] });
  });
  const [cert, key] = ['alice.pem', 'alice.key'].map((name) => readFileSync(certPath(name)));
  const alice = new Agent({ connect: { ca, cert, key } });
  const anonymous = new Agent({ connect: { ca } });
  const at = (url: string) => `${url}/v1/kv/greeting`;
  try {
    const listening = programs.map((item) => item.waitForOutput(/listening on (https:\S+)/));
    const urls = await Promise.all(listening);
    for (const url of urls) {
      const put = await fetch(at(url), { method: 'PUT', body: url, dispatcher: alice });
      expect(put.ok).toBe(true);
      expect((await fetch(at(url), { dispatcher: anonymous })).status).toBe(403);
    }
    await untilFrames(async () => {
      const get = (url: string) => fetch(url, { dispatcher: alice });
      for (let n = 0; n < 30; n += 1) await (await get(at(urls[0] ?? ''))).text();
      return JSON.parse(await (await get(`${urls[0]}/v1/status`)).text());
    });
    // This node hosts the leader of the default tenant.
    await programs[0]?.stop('SIGKILL');
    for (const url of urls.slice(1)) {
      // Its workerd exits slightly later, and a write in flight at that time has an unknown
      // outcome.
      await vi.waitFor(async () => {
        const put = await fetch(at(url), { method: 'PUT', body: url, dispatcher: alice });
        expect(put.ok).toBe(true);
      }, waits.recovery);
      expect(await (await fetch(at(url), { dispatcher: alice })).text()).toBe(url);
    }
    const peer = nodes[1]?.url ?? '';
    await expect(fetch(peer, { dispatcher: anonymous })).rejects.toThrow();
    expect((await fetch(peer, { dispatcher: alice })).status).toBe(403);
  } finally {
    await Promise.all(programs.map((item) => item.stop('SIGKILL')));
    await Promise.all([alice.destroy(), anonymous.destroy()]);
  }
});

it('a node with certificates joins three others, with the flags that `etcdctl member add` prints', async () => {
  const [joining, ...founding] =
    (await optionsForNodes(undefined, tls, ['d', 'a', 'b', 'c']))[0]?.nodes ?? [];
  const listOf = (nodes: readonly { readonly name?: string; readonly url: string }[]) =>
    nodes.map(({ name, url }) => `${name}=${url}`).join();
  const start = (name: string, cluster: string, state: string) => {
    const args = ['--name', name, '--initial-cluster', cluster, '--initial-cluster-state', state];
    args.push('--listen-client-http-urls', 'http://127.0.0.1:0', ...flags('--peer-'));
    return Program.start('scripts/serve.ts', { args });
  };
  const programs = founding.map(({ name }) => start(name, listOf(founding), 'new'));
  const listening = /listening on (http:\S+)/;
  try {
    const [url] = await Promise.all(programs.map((item) => item.waitForOutput(listening)));
    expect((await fetch(`${url}/v1/kv/a`, { method: 'PUT', body: 'x' })).status).toBe(201);
    const body = JSON.stringify({ peerURLs: [joining?.url] });
    const add = async () => {
      const response = await fetch(`${url}/v3/cluster/member/add`, { method: 'POST', body });
      return `${response.status} ${await response.text()}`;
    };
    // The cluster refuses while the other nodes seem unreachable, as they may during a stall.
    await expect.poll(add, { timeout: waits.recovery, interval: 250 }).toMatch(/^200 /);
    const fourth = start('d', listOf([...founding, joining as Node]), 'existing');
    programs.push(fourth);
    const own = await fourth.waitForOutput(listening);
    expect(await (await fetch(`${own}/v1/kv/a`)).text()).toBe('x');
  } finally {
    await Promise.all(programs.map((item) => item.stop('SIGKILL')));
  }
});

const keyPairOf = (name: string) => {
  const [cert, key] = ['pem', 'key'].map((type) => readFileSync(certPath(`${name}.${type}`)));
  return { cert, key } as { cert: Buffer; key: Buffer };
};

it('when client certificates are required, no listener accepts clients without one by default', async () => {
  const program = Program.start('scripts/serve.ts', { args: [...anyClientUrl, ...flags('--')] });
  // Uses HTTP/2, as gRPC clients and browsers do.
  const alice = new Agent({ allowH2: true, connect: { ca, ...keyPairOf('alice') } });
  try {
    const url = await program.waitForOutput(/listening on (https:\S+)/);
    const put = await fetch(`${url}/v1/kv/a`, { method: 'PUT', body: 'x', dispatcher: alice });
    expect(put.status).toBe(201);
    const { cert, key } = keyPairOf('alice');
    const client = new GrpcClient(new URL(url).host, {
      security: credentials.createSsl(ca, key, cert),
    });
    // The bridge's watches use a separate connection to the service.
    const watch = client.duplex('etcdserverpb.Watch/Watch');
    const createRequest = { key: Buffer.from('a'), startRevision: 1n };
    const requestUnion = { case: 'createRequest', value: createRequest } as const;
    watch.write(toBinary(WatchRequestSchema, create(WatchRequestSchema, { requestUnion })));
    const responses = watch[Symbol.asyncIterator]();
    const next = async () => fromBinary(WatchResponseSchema, (await responses.next()).value);
    expect((await next()).created).toBe(true);
    expect((await next()).events).toHaveLength(1);
    watch.cancel();
    client.close();
    expect(program.printed()).not.toContain('http://');
    const config = readFileSync(join(program.dataDir, 'run', 'workerd.capnp'), 'utf8');
    expect(config.match(/\(name = "\w+", address = "[^"]+"/g)).toEqual([
      expect.stringContaining('"bridge", address = "unix:'),
      expect.stringContaining('"disk", address = "unix:'),
    ]);
    expect(statSync(join(program.dataDir, 'run', 'sockets')).mode & 0o77).toBe(0);
  } finally {
    await program.stop('SIGTERM');
    await alice.destroy();
  }
});

it.each([
  ['without', {}],
  ['with', { API_TOKEN: 'sesame' }],
])('--client-cert-auth identifies users %s API_TOKEN', async (_, env) => {
  const args = [...anyClientUrl, ...flags('--')];
  const program = Program.start('scripts/serve.ts', { args, env });
  const url = await program.waitForOutput(/listening on (https:\S+)/);
  const clientOf = (name: string) => {
    const { cert: certChain, key: privateKey } = keyPairOf(name);
    return new Etcd3({
      hosts: url,
      credentials: { rootCertificate: ca, certChain, privateKey },
      grpcOptions: asLocalhost,
    });
  };
  const [alice, other] = [clientOf('alice'), clientOf('server')];
  const overHttp = new Agent({ connect: { ca, ...keyPairOf('server') } });
  try {
    await alice.role('root').create();
    for (const name of ['root', 'alice'])
      await (await alice.user(name).create('password')).addRole('root');
    await alice.auth.authEnable();
    await alice.put('a').value('x');
    await expect(other.put('a').value('y')).rejects.toThrow('permission denied');
    // HTTP reaches the service through the same socket as the bridge, and may not name a user.
    const headers = { 'quorate-user': 'alice' };
    const named = await fetch(`${url}/v1/kv/a`, { headers, dispatcher: overHttp });
    expect(named.status).toBe(401);
  } finally {
    for (const client of [alice, other]) client.close();
    await overHttp.destroy();
    await program.stop('SIGTERM');
  }
});

it('an HTTP-only https URL requires the same certificates', async () => {
  const http = ['--listen-client-http-urls', 'https://127.0.0.1:0'];
  const program = Program.start('scripts/serve.ts', { args: [...http, ...flags('--')] });
  const [alice, mallory, anonymous] = [keyPairOf('alice'), keyPairOf('mallory'), {}].map(
    (own) => new Agent({ connect: { ca, ...own } }),
  ) as [Agent, Agent, Agent];
  try {
    const url = await program.waitForOutput(/listening on (https:\S+)/);
    const put = { method: 'PUT', body: 'x' };
    expect((await fetch(`${url}/v1/kv/a`, { ...put, dispatcher: alice })).status).toBe(201);
    for (const dispatcher of [mallory, anonymous])
      await expect(fetch(`${url}/v1/kv/a`, { dispatcher })).rejects.toThrow();
  } finally {
    await program.stop('SIGTERM');
    await Promise.all([alice, mallory, anonymous].map((item) => item.destroy()));
  }
});

describe('a node refuses to start with a one-line error, and writes nothing', () => {
  const cluster = 'a=https://127.0.0.1:1,b=https://127.0.0.1:2,c=https://127.0.0.1:3';
  const inCluster = ['--name', 'a', '--initial-cluster', cluster];

  it.each([
    ['--cert-file .+expired.pem has expired', [...anyClientUrl, ...flags('--', 'expired')]],
    ['--cert-file .+future.pem is not valid yet', [...anyClientUrl, ...flags('--', 'future')]],
    ['--cert-file .+none.pem: ENOENT', [...anyClientUrl, ...flags('--', 'none')]],
    [
      '--trusted-ca-file .+expired.pem has expired',
      [...anyClientUrl, ...flags('--', 'server', 'expired')],
    ],
    ['An https URL requires --cert-file and --key-file', anyClientUrl],
    ['--cert-file and the related TLS flags require an https URL', flags('--')],
    ['An https URL requires --peer-cert-file', inCluster],
    ['--peer-cert-file .+expired.pem has expired', [...inCluster, ...flags('--peer-', 'expired')]],
    [
      '--peer-cert-file .+ is not signed by --peer-trusted-ca-file',
      [...inCluster, ...flags('--peer-', 'mallory')],
    ],
    [
      '--peer-key-file .+ does not match --peer-cert-file',
      [...inCluster, ...flags('--peer-'), '--peer-key-file', certPath('alice.key')],
    ],
  ])('%s', async (message, args) => {
    const dataDir = join(directory, 'none');
    const env = { DATA_DIR: dataDir, PORT: '0' };
    const program = Program.start('scripts/serve.ts', { args, env });
    await program.waitForOutput(new RegExp(message));
    // The program exits by itself.
    expect(await program.stop('SIGCONT')).toBe(1);
    expect(program.printed().trim()).not.toContain('\n');
    expect(existsSync(dataDir)).toBe(false);
  });
});

it('nodes with certificates from another CA get an error, and the others found the cluster', async () => {
  const [a, b, c] = (await optionsForNodes(undefined, tls)) as [
    NodeOptions,
    NodeOptions,
    NodeOptions,
  ];
  const start = (options: NodeOptions, changed: Partial<Certificates> = {}) =>
    joinCluster(
      { ...options, tls: { ...tls, ...changed } },
      join(directory, options.name),
      () => {},
    );
  const founder = start(a);
  const chain = readFileSync(certPath('mallory.pem'), 'utf8');
  const key = readFileSync(certPath('mallory.key'), 'utf8');
  await expect(start(b, { chain, key })).rejects.toThrow(
    /a at \S+ rejected this node: certificate: UNABLE/,
  );
  await expect(start(b, { authorities: [chain] })).rejects.toThrow(
    /TLS handshake with a at \S+ failed: self-sig.+its subject is CN=localhost/,
  );
  expect(existsSync(join(directory, 'b'))).toBe(false);
  const founded = await Promise.all([founder, start(b), start(c)]);
  expect(new Set(founded.map(({ secret }) => secret)).size).toBe(1);
});
