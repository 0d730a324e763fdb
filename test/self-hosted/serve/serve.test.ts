/**
 * `npm run serve` as a process: its output, its exit status, and the lock on its data directory.
 */
import { type ChildProcess, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import https from 'node:https';
import { type AddressInfo, createServer } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { Etcd3 } from 'etcd3';
import { exportJWK, generateKeyPair, SignJWT } from 'jose';
import { afterEach, beforeEach, expect, it, onTestFinished, vi } from 'vitest';
import { identifyProcess, isAlive, type ProcessIdentity } from '../../../cli/system/processes.ts';
import {
  WatchRequestSchema,
  type WatchResponse,
  WatchResponseSchema,
} from '../../../src/common/gen/rpc_pb.js';
import { GrpcClient } from '../../support/bridge.ts';
import { Gateway } from '../../support/gateway.ts';
import { waits } from '../../support/waits.ts';

const root = join(import.meta.dirname, '..', '..', '..');

let dataDir: string;
const started: Program[] = [];

beforeEach(() => {
  dataDir = mkdtempSync(join(tmpdir(), 'quorate-serve-'));
});

afterEach(async () => {
  for (const program of started.splice(0)) {
    program.child.kill('SIGKILL');
    await program.ended;
  }
  // The guard stops workerd when its parent is killed.
  await vi.waitUntil(() => !isWorkerdRunning(), waits.prompt);
  rmSync(dataDir, { recursive: true, force: true });
});

interface Program {
  readonly child: ChildProcess;
  readonly ended: Promise<{ code: number | null; stdout: string; stderr: string }>;
  stdout(): string;
}

function serve(env: Record<string, string> = {}, ...flags: string[]): Program {
  const child = spawn(process.execPath, [join('scripts', 'serve.ts'), ...flags], {
    cwd: root,
    env: { ...process.env, PORT: '0', DATA_DIR: dataDir, MEMBERS: '', ...env },
    stdio: ['ignore', 'pipe', 'pipe'],
  });
  let stdout = '';
  let stderr = '';
  child.stdout.on('data', (chunk) => {
    stdout += String(chunk);
  });
  child.stderr.on('data', (chunk) => {
    stderr += String(chunk);
  });
  const ended = once(child, 'close').then(([code]) => ({
    code: code as number | null,
    stdout,
    stderr,
  }));
  const program = { child, ended, stdout: () => stdout };
  started.push(program);
  return program;
}

/** Waits for the program to print its URL, and returns it. */
async function urlOf(program: Program): Promise<string> {
  const ended = program.ended.then(({ stderr }) => {
    throw new Error(`serve ended: ${stderr}`);
  });
  const printed = async () => {
    while (!program.stdout().includes('\n')) await sleep(20);
    return /http:\/\/\S+/.exec(program.stdout())?.[0] ?? '';
  };
  return Promise.race([printed(), ended]);
}

function workerd(): ProcessIdentity {
  return JSON.parse(readFileSync(join(dataDir, 'workerd.json'), 'utf8')) as ProcessIdentity;
}

function isWorkerdRunning(): boolean {
  try {
    return isAlive(workerd());
  } catch {
    // The file is missing, or not written yet.
    return false;
  }
}

async function put(url: string, key: string): Promise<void> {
  const gateway = new Gateway(url);
  expect(await gateway.put(key, 'value')).toMatchObject({ acknowledged: true });
  gateway.close();
}

async function keysAt(url: string): Promise<string[]> {
  const gateway = new Gateway(url);
  const found = await gateway.range({ key: Buffer.of(0), end: Buffer.of(0) });
  gateway.close();
  return found.kvs.map(({ key }) => key.toString());
}

it('prints its URLs, serves gRPC, exits with 0 on SIGTERM, and keeps the data', async () => {
  const first = serve();
  const url = await urlOf(first);
  const etcd = new Etcd3({ hosts: url });
  await etcd.put('first').value('value');
  etcd.close();
  const running = workerd();
  first.child.kill('SIGTERM');
  const { code, stdout, stderr } = await first.ended;
  expect({ code, stdout, stderr }).toEqual({
    code: 0,
    stdout: expect.stringMatching(
      `^Quorate is listening on ${url} for gRPC and HTTP\nThe HTTP-only port is http://\\S+\n$`,
    ),
    stderr: '',
  });
  expect(isAlive(running)).toBe(false);

  const second = serve();
  expect(await keysAt(await urlOf(second))).toEqual(['first']);
  second.child.kill('SIGINT');
  expect((await second.ended).code).toBe(0);
});

it('serves only HTTP with --listen-client-http-urls, and accepts settings with trailing line breaks', {
  tags: 'long',
}, async () => {
  const settings = {
    DATA_DIR: `${dataDir}\n`,
    MEMBERS: '1\r\n',
    CONSOLE: 'off\n',
    API_TOKEN: 'sesame\n',
    ALERT_URL: 'http://127.0.0.1:1/alerts\n',
    JWT_KEYS: '{\r\n\t"keys": []\r\n}\r\n',
    JWT_ISSUER: 'https://login.example\n',
    JWT_AUDIENCE: 'quorate\n',
  };
  const program = serve(settings, '--listen-client-http-urls', 'http://127.0.0.1:0');
  const url = await urlOf(program);
  expect(program.stdout()).toBe(`Quorate is listening on ${url}\n`);
  expect(isAlive(workerd())).toBe(true);
  const headers = { authorization: 'Bearer sesame' };
  expect((await fetch(`${url}/v1/kv/a`, { method: 'PUT', headers })).status).toBe(201);
  expect((await fetch(`${url}/console/`, { headers })).status).toBe(404);
});

it('trusts NODE_EXTRA_CA_CERTS when it calls an identity provider', { tags: 'long' }, async () => {
  const certs = join(root, 'test', 'support', 'certs');
  const [key, cert] = ['server.key', 'server.pem'].map((name) => readFileSync(join(certs, name)));
  const { publicKey, privateKey } = await generateKeyPair('ES256');
  const jwks = JSON.stringify({ keys: [await exportJWK(publicKey)] });
  const provider = https.createServer({ key, cert }, (_, response) => response.end(jwks));
  await once(provider.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void provider.close());
  const program = serve({
    API_TOKEN: 'sesame',
    NODE_EXTRA_CA_CERTS: join(certs, 'authority.pem'),
    JWT_KEYS: `https://127.0.0.1:${(provider.address() as AddressInfo).port}/keys`,
    JWT_ISSUER: 'login',
    JWT_AUDIENCE: 'quorate',
  });
  const jwt = await new SignJWT({
    iss: 'login',
    aud: 'quorate',
    sub: 'u1',
    quorate: 'quorate:operator',
  })
    .setProtectedHeader({ alg: 'ES256' })
    .setExpirationTime('1h')
    .sign(privateKey);
  const headers = { authorization: `Bearer ${jwt}` };
  expect((await fetch(`${await urlOf(program)}/admin/me`, { headers })).status).toBe(200);
});

it('names a setting that has a line break in the middle', async () => {
  const { code, stderr } = await serve({ CORS_ORIGINS: 'https://a.example,\nhttps://b.example' })
    .ended;
  expect([code, stderr]).toEqual([1, expect.stringMatching(/^CORS_ORIGINS contains a line break/)]);
});

it('gives a new tenant MEMBERS members (default 1), and leaves existing tenants unchanged', {
  tags: 'long',
}, async () => {
  const sizeAt = async (url: string) => {
    expect((await fetch(`${url}/v1/kv/key`, { method: 'PUT', body: 'x' })).ok).toBe(true);
    const { members } = (await (await fetch(`${url}/v1/status`)).json()) as { members: unknown[] };
    return members.length;
  };
  const sizes: number[][] = [];
  for (const MEMBERS of ['', '3', '']) {
    const program = serve({ MEMBERS });
    const url = await urlOf(program);
    const tenants = ['', '/t/later', '/t/last'].slice(0, sizes.length + 1);
    sizes.push(await Promise.all(tenants.map((tenant) => sizeAt(url + tenant))));
    program.child.kill('SIGTERM');
    await program.ended;
  }
  expect(sizes).toEqual([[1], [1, 3], [1, 3, 1]]);
});

it('exits with 0 on a Ctrl-C during startup that also reaches workerd', {
  tags: 'long',
}, async () => {
  const program = serve();
  const pidFile = join(dataDir, 'workerd.json');
  // The file is created before its contents are written.
  while (!existsSync(pidFile) || readFileSync(pidFile, 'utf8') === '') await sleep(1);
  const { pid } = workerd();
  program.child.kill('SIGINT');
  process.kill(pid, 'SIGINT');
  const { code, stderr } = await program.ended;
  expect({ code, stderr }).toEqual({ code: 0, stderr: '' });
});

it('starts without contacting any group, so that an unhealthy group does not block the others', {
  tags: 'long',
}, async () => {
  await urlOf(serve());
  const objects = readdirSync(join(dataDir, 'objects'), { recursive: true });
  expect(objects.filter((name) => /[0-9a-f]{64}\.sqlite$/.test(String(name)))).toEqual([]);
});

it('refuses a data directory that another process is using', { tags: 'long' }, async () => {
  const first = serve();
  const url = await urlOf(first);
  const { code, stdout, stderr } = await serve().ended;
  expect(code).toBe(1);
  expect(stdout).toBe('');
  expect(stderr).toContain('Another Quorate process is using the data directory');
  await put(url, 'still here');
});

it('stops its workerd when killed with SIGKILL, and does not block the next start', {
  tags: 'long',
}, async () => {
  const first = serve();
  await put(await urlOf(first), 'kept');
  const running = workerd();
  first.child.kill('SIGKILL');
  await first.ended;
  await expect.poll(() => isAlive(running)).toBe(false);
  expect(await keysAt(await urlOf(serve()))).toEqual(['kept']);
});

it('exits when the npm that runs it is killed', { tags: 'long' }, async () => {
  const npm = spawn('npm', ['run', '--silent', 'serve'], {
    cwd: root,
    env: { ...process.env, PORT: '0', DATA_DIR: dataDir },
    stdio: 'ignore',
  });
  await expect.poll(isWorkerdRunning).toBe(true);
  const running = workerd();
  npm.kill('SIGKILL');
  await once(npm, 'exit');
  // A new process waits only two seconds for the data directory.
  await expect.poll(() => isAlive(running)).toBe(false);
  await put(await urlOf(serve()), 'next');
});

it('exits with 1 when workerd exits unexpectedly', { tags: 'long' }, async () => {
  const program = serve();
  await urlOf(program);
  const { pid } = workerd();
  expect(identifyProcess(pid)).not.toBeNull();
  process.kill(pid, 'SIGKILL');
  const { code, stderr } = await program.ended;
  expect(code).toBe(1);
  expect(stderr).toContain('workerd exited unexpectedly (SIGKILL)');
});

it('rejects unauthenticated requests when API_TOKEN is set', { tags: 'long' }, async () => {
  const url = await urlOf(serve({ API_TOKEN: 'sesame' }));
  const request = (headers: Record<string, string>) =>
    fetch(`${url}/v3/kv/range`, { method: 'POST', headers, body: '{"key":"YQ=="}' });
  expect((await request({})).status).toBe(401);
  expect((await request({ authorization: 'Bearer wrong' })).status).toBe(401);
  expect((await request({ authorization: 'Bearer sesame' })).status).toBe(200);
});

it.each([{ MEMBERS: '4' }, { PORT: 'x' }, { CHAOS: 'maybe' }, { CORS_ORIGINS: 'app.example' }])(
  'refuses %o',
  async (env) => {
    const { code, stderr } = await serve(env).ended;
    expect(code).toBe(1);
    expect(stderr).toContain(Object.keys(env)[0]);
  },
);

it('rejects an unknown flag, and suggests the closest one', async () => {
  const { code, stderr } = await serve({}, '--data-dri', dataDir).ended;
  expect(code).toBe(1);
  expect(stderr).toBe("error: unknown option '--data-dri' (Did you mean --data-dir?)\n");
});

it('sends progress notifications to idle gRPC watches at the configured interval', {
  tags: 'long',
}, async () => {
  const interval = ['--watch-progress-notify-interval', '200ms'];
  const alone = await serve({}, '--listen-client-http-urls', 'http://127.0.0.1:0', ...interval)
    .ended;
  expect([alone.code, alone.stderr]).toEqual([1, expect.stringContaining('--listen-client-urls')]);
  const program = serve({}, ...interval);
  const client = new GrpcClient(new URL(await urlOf(program)).host);
  const stream = client.duplex('etcdserverpb.Watch/Watch');
  stream.on('error', () => {});
  const value = { key: new Uint8Array([97]), progressNotify: true };
  const request = create(WatchRequestSchema, { requestUnion: { case: 'createRequest', value } });
  stream.write(toBinary(WatchRequestSchema, request));
  const responses: WatchResponse[] = [];
  stream.on('data', (data: Uint8Array) => responses.push(fromBinary(WatchResponseSchema, data)));
  await expect.poll(() => responses.length).toBeGreaterThan(2);
  expect(responses.map(({ created, events }) => [created, events.length]).slice(0, 3)).toEqual([
    [true, 0],
    [false, 0],
    [false, 0],
  ]);
  client.close();
});

it('reports in one line that its port is in use', async () => {
  const other = createServer().listen(0, '127.0.0.1');
  await once(other, 'listening');
  const { port } = other.address() as AddressInfo;
  const { code, stderr } = await serve({ PORT: String(port) }).ended;
  other.close();
  expect(code).toBe(1);
  expect(stderr).toMatch(/^listen EADDRINUSE: .*; set PORT to a free port\n$/);
});

it('names the flag for another client URL when that one is in use', { tags: 'long' }, async () => {
  const other = createServer().listen(0, '127.0.0.1');
  await once(other, 'listening');
  const { port } = other.address() as AddressInfo;
  const flag = `--listen-client-urls=http://127.0.0.1:${port}`;
  const { code, stderr } = await serve({ PORT: '0' }, flag).ended;
  other.close();
  expect(code).toBe(1);
  expect(stderr).toMatch(/EADDRINUSE.*; choose another address with --listen-client-urls\n$/);
});
