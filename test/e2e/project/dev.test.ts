// @module-tag nightly
// @module-tag linux
/**
 * `npm run dev`, a newcomer's first command, serves requests, keeps its data and leaves no process
 * behind.
 */
import { type ChildProcess, spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readFileSync, rmSync } from 'node:fs';
import { get } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterEach, beforeEach, expect, it } from 'vitest';
import { spawnDevServer } from '../../support/dev-server.ts';
import { freePort } from '../../support/free-port.ts';
import { Gateway } from '../../support/gateway.ts';
import { processesWith } from '../../support/processes-with.ts';
import { startStubService } from '../../support/stub-service.ts';

const root = join(import.meta.dirname, '..', '..', '..');
const port = await freePort();
const responseTimeoutMs = 60_000;

let dataDir: string;
let dev: ChildProcess | null = null;

beforeEach(() => {
  dataDir = mkdtempSync(join(tmpdir(), 'quorate-dev-'));
});

afterEach(async () => {
  if (dev?.exitCode === null) {
    dev.kill('SIGTERM');
    await once(dev, 'exit');
  }
  await expect.poll(survivors).toEqual([]);
  rmSync(dataDir, { recursive: true, force: true });
});

/** Starts the dev server, and returns the URL that it logs as listening. */
async function startDev(at = port, variables = {}): Promise<string> {
  const server = spawnDevServer({ PORT: String(at), DATA_DIR: dataDir, ...variables });
  dev = server.child;
  return await server.url;
}

const survivors = () => processesWith(dataDir);

it('npm run example:customers passes its flags to Wrangler, although Node has --env-file too', () => {
  const { status, stdout } = spawnSync('npm', ['run', '-s', 'example:customers', '--', '--help'], {
    cwd: root,
    encoding: 'utf8',
  });
  expect([status, stdout]).toEqual([0, expect.stringContaining('wrangler dev')]);
});

it('accepts API_TOKEN, keeps it off command lines, and then requires it', async () => {
  const token = 'sesame:$HOME#"1"';
  const url = await startDev(port, { API_TOKEN: token });
  const headers = { authorization: `Bearer ${token}` };
  expect(
    (await fetch(`${url}/admin/tenants/acme`, { method: 'PUT', headers, body: '{}' })).status,
  ).toBe(201);
  expect((await fetch(`${url}/v1/kv/a`, { method: 'PUT' })).status).toBe(401);
  for (const pid of survivors())
    expect(readFileSync(`/proc/${pid}/cmdline`, 'utf8')).not.toContain('sesame');
}, 120_000);

it('serves requests, exits on SIGTERM without leaving a process, and keeps the data', async () => {
  const first = new Gateway(await startDev());
  expect(await first.put('kept', 'yes')).toMatchObject({ acknowledged: true });
  first.close();
  expect(survivors().length).toBeGreaterThan(0);
  dev?.kill('SIGTERM');
  if (dev?.exitCode === null) await once(dev, 'exit');
  expect(dev?.exitCode).toBe(0);
  // The script kills wrangler's group and dismisses its guard, which exit when they are next scheduled.
  await expect.poll(survivors).toEqual([]);

  const second = new Gateway(await startDev());
  expect((await second.range({ key: 'kept' })).kvs[0]?.value.toString()).toBe('yes');
  second.close();
});

it('compresses nothing for a client that names no encoding, and never a stream', async () => {
  const url = await startDev();
  for (const path of ['/metrics', '/docs/book.json']) {
    const [response] = await once(get(url + path), 'response');
    response.resume();
    expect([response.statusCode, response.headers['content-encoding']]).toEqual([200, undefined]);
  }
  const watch = await fetch(`${url}/v3/watch`, {
    method: 'POST',
    headers: { 'accept-encoding': 'gzip' },
    body: '{"create_request":{"key":"YQ=="}}',
    signal: AbortSignal.timeout(responseTimeoutMs),
  });
  const lines = (watch.body as ReadableStream).pipeThrough(new TextDecoderStream()).getReader();
  expect((await lines.read()).value).toContain('"created":true');
  await fetch(`${url}/v1/kv/a`, { method: 'PUT', body: 'x' });
  expect((await lines.read()).value).toContain('"events"');
  await lines.cancel();
});

it('fails and starts nothing if another server listens on its port', async () => {
  const other = await startStubService(port);
  try {
    await expect(startDev()).rejects.toThrow(/address already in use.*; set PORT/);
    expect(dev?.exitCode).toBe(1);
    expect(survivors()).toEqual([]);
  } finally {
    await other.stop();
  }
});

it('refuses a data directory that is in use, and releases it when killed', async () => {
  const url = await startDev();
  const [first] = [dev];
  await expect(startDev(await freePort())).rejects.toThrow(
    /Another Quorate process is using the data directory/,
  );
  expect((await fetch(`${url}/version`)).ok).toBe(true);
  first?.kill('SIGKILL');
  await expect.poll(survivors).toEqual([]);
  await startDev();
});

it.each([
  ['before it has started wrangler', 'serve.lock'],
  ['afterwards', 'workerd.json'],
])('exits when the npm that runs it is killed, %s', async (_, firstSeen) => {
  const env = { ...process.env, PORT: String(port), DATA_DIR: dataDir };
  const npm = spawn('npm', ['start', '--silent'], { cwd: root, env, stdio: 'ignore' });
  const fileExists = () => existsSync(join(dataDir, firstSeen));
  await expect.poll(fileExists, { timeout: responseTimeoutMs, interval: 1 }).toBe(true);
  npm.kill('SIGKILL');
  await expect.poll(survivors).toEqual([]);
});

it('refuses an unknown flag', () => {
  const args = [join('scripts', 'dev.ts'), '--port', '9000'];
  const { status, stderr } = spawnSync(process.execPath, args, { cwd: root, encoding: 'utf8' });
  expect([status, stderr]).toEqual([
    1,
    "error: unknown option '--port'; set the variable PORT instead\n",
  ]);
});

it('generates no token for a closed server, and takes a member away only for its operator', async () => {
  const url = await startDev(port, { API_TOKEN: 'sesame', OPEN_DEFAULT: 'false' });
  expect(existsSync(join(dataDir, 'dev-token'))).toBe(false);
  const send = (method: string, path: string, token: string, body?: string) =>
    fetch(url + path, {
      method,
      headers: { authorization: `Bearer ${token}` },
      body: body ?? null,
    });
  const created = await send('POST', '/v1/tokens', 'sesame', '{"name":"ann","scope":"admin"}');
  const { token } = (await created.json()) as { token: string };
  const statuses = [];
  for (const each of ['wrong', token, 'sesame'])
    statuses.push((await send('PUT', '/dev/away/default/2', each)).status);
  expect(statuses).toEqual([401, 403, 200]);
});

it("serves an emptied tenant's first request after a restart, even a large one", async () => {
  const variables = { API_TOKEN: 'sesame', MEMBERS: '1' };
  const url = await startDev(port, variables);
  const send = async (method: string, path: string, body: string) =>
    (await fetch(url + path, { method, body, headers: { authorization: 'Bearer sesame' } })).status;
  expect(await send('PUT', '/admin/tenants/acme', '{}')).toBe(201);
  expect(await send('POST', '/admin/tenants/acme/replace', '{}')).toBeLessThan(300);
  dev?.kill('SIGTERM');
  await once(dev as ChildProcess, 'exit');
  await startDev(port, variables);
  expect(await send('PUT', '/t/acme/v1/kv/large', 'x'.repeat(200_000))).toBe(201);
});
