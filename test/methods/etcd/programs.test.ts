/**
 * Runs a short real scenario with each of several programs that use etcd. Programs that are not
 * installed are skipped.
 */
import { execFile, type SpawnOptions, spawn, spawnSync } from 'node:child_process';
import { Resolver } from 'node:dns/promises';
import { once } from 'node:events';
import {
  chmodSync,
  existsSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, it, onTestFailed, onTestFinished, vi } from 'vitest';
import { certPath } from '../../support/cert-path.ts';
import { freePort } from '../../support/free-port.ts';
import { Program } from '../../support/program.ts';

/** Debian's Python, which is the one that sees Debian's packages. */
const python = '/usr/bin/python3';
const waitOptions = { timeout: 90_000, interval: 250 };

function isMissing(source: string, program: string, ...args: string[]): boolean {
  if (spawnSync(program, args).status === 0) return false;
  console.log(`Skipping a test, because \`${program} ${args.join(' ')}\` fails (${source}).`);
  return true;
}

let quorate: Program;
let url: string;
let address: string;

beforeAll(async () => {
  const args = ['--listen-client-urls=http://127.0.0.1:0'];
  quorate = Program.start('scripts/serve.ts', { args, env: { PORT: '0' } });
  url = await quorate.waitForOutput(/listening on (\S+)/);
  address = new URL(url).host;
}, 90_000);

afterAll(() => quorate.stop('SIGTERM'));

async function kv(call: 'put' | 'range', request: Record<string, string>, at = url) {
  const fields = Object.entries(request).map(([name, text]) => [name, btoa(text)]);
  const body = JSON.stringify(Object.fromEntries(fields));
  const response = await fetch(`${at}/v3/kv/${call}`, { method: 'POST', body });
  expect(response.status).toBe(200);
  return (await response.json()) as { kvs?: { value: string }[]; count?: string };
}

/** Creates a directory with these files, which is removed after the test. */
function directoryWith(files: Record<string, string>): string {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-programs-'));
  for (const [name, text] of Object.entries(files)) writeFileSync(join(directory, name), text);
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

/** Runs until the test ends, or until the returned function stops it. */
function start(program: string, args: readonly string[], options: SpawnOptions = {}) {
  const child = spawn(program, args, options);
  let log = '';
  for (const stream of [child.stdout, child.stderr]) stream?.on('data', (data) => (log += data));
  const ended = once(child, 'exit');
  const stop = async () => {
    child.kill('SIGTERM');
    await ended;
  };
  onTestFailed(() => console.error(`${program} printed:\n${log.slice(-3_000)}`));
  onTestFinished(stop, 60_000);
  return stop;
}

const freeAddress = async () => `127.0.0.1:${await freePort()}`;
const statusOf = async (at: string) => (await fetch(at)).status;

it.skipIf(isMissing('conda-forge: traefik', 'traefik', 'version'))(
  'Traefik follows its routes',
  async () => {
    const router = 'traefik/http/routers/store';
    await kv('put', { key: 'traefik/http/services/store/loadbalancer/servers/0/url', value: url });
    await kv('put', { key: `${router}/service`, value: 'store' });
    await kv('put', { key: `${router}/rule`, value: 'Path(`/version`)' });
    const web = await freeAddress();
    start('traefik', [
      ...[`--entrypoints.web.address=${web}`, `--providers.etcd.endpoints=${address}`],
      ...['--global.checknewversion=false', '--global.sendanonymoususage=false'],
    ]);
    const statuses = () =>
      Promise.all(['version', 'livez'].map((to) => statusOf(`http://${web}/${to}`)));
    await expect.poll(statuses, waitOptions).toEqual([200, 404]);
    await kv('put', { key: `${router}/rule`, value: 'Path(`/livez`)' });
    await expect.poll(statuses, waitOptions).toEqual([404, 200]);
  },
);

it.skipIf(isMissing('conda-forge: coredns', 'coredns', '-version'))(
  'CoreDNS serves the current records',
  async () => {
    const port = await freePort();
    // `freePort` holds the UDP port of 127.0.0.1.
    const dnsHost = '127.0.0.2';
    const Corefile = `test:${port} {\n bind ${dnsHost}\n etcd {\n endpoint ${url}\n }\n}\n`;
    start('coredns', [], { cwd: directoryWith({ Corefile }) });
    const resolver = new Resolver({ timeout: 1_000, tries: 1 });
    resolver.setServers([`${dnsHost}:${port}`]);
    for (const [name, host] of [
      ['a', '192.0.2.1'],
      ['b', '192.0.2.2'],
    ] as const) {
      await kv('put', { key: `/skydns/test/web/${name}`, value: JSON.stringify({ host }) });
      await expect.poll(() => resolver.resolve4('web.test'), waitOptions).toContain(host);
    }
  },
);

it.skipIf(isMissing('conda-forge: vault', 'vault', 'version'))(
  'Vault’s standby takes over and reads a secret',
  async () => {
    const startVault = async () => {
      const [api, cluster] = [await freeAddress(), await freeAddress()];
      const config = JSON.stringify({
        storage: { etcd: { address: url, etcd_api: 'v3', ha_enabled: 'true' } },
        listener: { tcp: { address: api, cluster_address: cluster, tls_disable: true } },
        api_addr: `http://${api}`,
        cluster_addr: `https://${cluster}`,
        disable_mlock: true,
      });
      const cwd = directoryWith({ 'vault.json': config });
      const stop = start('vault', ['server', '-config=vault.json'], { cwd });
      const health = () => statusOf(`http://${api}/v1/sys/health`);
      await vi.waitFor(health, waitOptions);
      const call = async (path: string, body?: object, token = '') => {
        const init = body && { method: 'PUT', body: JSON.stringify(body) };
        const headers = { 'x-vault-token': token };
        const response = await fetch(`http://${api}/v1/${path}`, { ...init, headers });
        const text = await response.text();
        expect(response.ok, text).toBe(true);
        return JSON.parse(text || '{}');
      };
      return { stop, health, call };
    };
    const [active, standby] = [200, 429];
    const first = await startVault();
    const { keys, root_token: token } = await first.call('sys/init', {
      secret_shares: 1,
      secret_threshold: 1,
    });
    await first.call('sys/unseal', { key: keys[0] });
    await expect.poll(first.health, waitOptions).toBe(active);
    await first.call('sys/mounts/secret', { type: 'kv' }, token);
    await first.call('secret/db', { password: 'kept' }, token);
    const second = await startVault();
    await second.call('sys/unseal', { key: keys[0] });
    await expect.poll(second.health, waitOptions).toBe(standby);
    await first.stop();
    await expect.poll(second.health, waitOptions).toBe(active);
    expect((await second.call('secret/db', undefined, token)).data).toEqual({ password: 'kept' });
  },
);

it.skipIf(isMissing('conda-forge: seaweedfs', 'weed', 'version'))(
  'SeaweedFS keeps its directories in the etcd filer store',
  async () => {
    const store = `[etcd]\nenabled = true\nservers = "${address}"\nkey_prefix = "seaweedfs."\n`;
    const cwd = directoryWith({ 'filer.toml': store });
    const flags: Record<string, string | number> = {
      dir: cwd,
      ip: '127.0.0.1',
      'master.telemetry': 'false',
      'volume.preStopSeconds': 0,
      'master.volumeSizeLimitMB': 64,
      'volume.max': 10,
      'volume.minFreeSpace': 0,
      filer: 'true',
      'filer.localSocket': 'filer.sock',
    };
    for (const part of ['master', 'volume', 'filer'])
      for (const port of ['port', 'port.grpc']) flags[`${part}.${port}`] = await freePort();
    const args = Object.entries(flags).map(([name, value]) => `-${name}=${value}`);
    start('weed', ['server', ...args], { cwd });
    const file = `http://127.0.0.1:${flags['filer.port']}/notes/a.txt`;
    const upload = async () => (await fetch(file, { method: 'PUT', body: 'kept' })).status;
    await expect.poll(upload, waitOptions).toBe(201);
    expect(await (await fetch(file)).text()).toBe('kept');
    const entries = { key: 'seaweedfs./notes\0', range_end: 'seaweedfs./notes\x01' };
    expect((await kv('range', entries)).count).toBe('1');
    await fetch(file, { method: 'DELETE' });
    expect((await kv('range', entries)).count).toBe(undefined);
  },
);

/** Debian keeps PostgreSQL's programs off the PATH. */
const debianPostgres = '/usr/lib/postgresql';
const [postgresVersion] = existsSync(debianPostgres) ? readdirSync(debianPostgres) : [];
const postgresBin = postgresVersion ? join(debianPostgres, postgresVersion, 'bin') : '';

it.skipIf(
  isMissing('Debian: patroni, python3-etcd', 'patroni', '--version') ||
    isMissing('Debian: python3-idna', python, '-c', 'import idna') ||
    isMissing('Debian: postgresql', join(postgresBin, 'initdb'), '--version'),
)('Patroni promotes its replica when the primary stops, over TLS', async () => {
  const args = [
    ...['--listen-client-urls=https://127.0.0.1:0', '--listen-client-http-urls=http://127.0.0.1:0'],
    ...[`--cert-file=${certPath('server.pem')}`, `--key-file=${certPath('server.key')}`],
    `--trusted-ca-file=${certPath('authority.pem')}`,
  ];
  // The test reads the leader through the port without TLS, which would otherwise need a token.
  const server = Program.start('scripts/serve.ts', { args, env: { OPEN_DEFAULT: 'true' } });
  onTestFinished(async () => void (await server.stop('SIGTERM')), 60_000);
  const host = await server.waitForOutput(/listening on https:..(\S+)/);
  const plainUrl = await server.waitForOutput(/HTTP-only port is (\S+)/);
  const tls = { cacert: 'authority.pem', cert: 'alice.pem', key: 'alice.key' };
  const tlsFiles = Object.values(tls).map((name) => [name, readFileSync(certPath(name), 'utf8')]);
  const startNode = async (name: string) => {
    const [api, postgres] = [await freeAddress(), await freeAddress()];
    const config = JSON.stringify({
      scope: 'shop',
      name,
      // Patroni reads the member list here, and then dials the listed URLs.
      etcd3: { host, protocol: 'https', ...tls },
      watchdog: { mode: 'off' },
      restapi: { listen: api, connect_address: api },
      bootstrap: { dcs: { loop_wait: 1 }, initdb: ['no-sync', { auth: 'trust' }] },
      postgresql: {
        listen: postgres,
        connect_address: postgres,
        bin_dir: postgresBin,
        data_dir: 'data',
        pgpass: './pgpass',
        basebackup: { checkpoint: 'fast' },
        parameters: { unix_socket_directories: '' },
        authentication: { superuser: { username: 'admin' }, replication: { username: 'replica' } },
      },
    });
    const cwd = directoryWith({ 'patroni.yml': config, ...Object.fromEntries(tlsFiles) });
    chmodSync(cwd, 0o777);
    // PostgreSQL refuses to run as root.
    const user = process.getuid?.() === 0 ? { uid: 65_534, gid: 65_534 } : {};
    const stop = start('patroni', ['patroni.yml'], { cwd, ...user });
    const becomes = (role: string) =>
      expect.poll(() => statusOf(`http://${api}/${role}`), waitOptions).toBe(200);
    return { stop, becomes };
  };
  const leader = async () =>
    atob((await kv('range', { key: '/service/shop/leader' }, plainUrl)).kvs?.[0]?.value ?? '');
  const a = await startNode('a');
  await a.becomes('primary');
  const b = await startNode('b');
  await b.becomes('replica');
  expect(await leader()).toBe('a');
  await a.stop();
  await b.becomes('primary');
  expect(await leader()).toBe('b');
});

async function runPython(script: string): Promise<string> {
  const run = promisify(execFile)(python, ['-c', script, new URL(url).port], { timeout: 60_000 });
  return (await run).stdout.trim();
}

it.skipIf(isMissing('Debian: python3-etcd3', python, '-c', 'import etcd3'))(
  'Python’s etcd3 takes a lock, and watches a key that is deleted with its lease',
  async () => {
    const script = `
import etcd3, sys
client = etcd3.client('127.0.0.1', int(sys.argv[1]))
events, cancel = client.watch('grpc')
lease = client.lease(60)
with client.lock('grpc-lock'):
    client.put('grpc', 'a', lease)
    print(client.get('grpc')[0].decode(), client.replace('grpc', 'b', 'c'))
lease.revoke()
print(type(next(events)).__name__, type(next(events)).__name__)
cancel()`;
    expect(await runPython(script)).toBe('a False\nPutEvent DeleteEvent');
  },
);

it.skipIf(isMissing('Debian: python3-etcd3gw', python, '-c', 'import etcd3gw'))(
  'Python’s etcd3gw takes a lock and watches a leased key through the JSON gateway',
  async () => {
    const script = `
import etcd3gw, sys
client = etcd3gw.Etcd3Client('127.0.0.1', int(sys.argv[1]), api_path='/v3/')
events, cancel = client.watch('json', start_revision=1)
lease = client.lease(60)
with client.lock('json-lock'):
    client.put('json', 'a', lease)
    print(client.get('json')[0].decode(), client.replace('json', 'b', 'c'))
lease.revoke()
print(next(events).get('type', 'PUT'), next(events)['type'])
cancel()`;
    expect(await runPython(script)).toBe('a False\nPUT DELETE');
  },
);
