// @module-tag nightly
/**
 * Builds and packs the three packages, and uses them in empty directories with nothing but Node and npm.
 * `npm run release` runs this file, and sets PACK_DESTINATION to keep the tarballs that were tested.
 */
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import {
  appendFileSync,
  cpSync,
  existsSync,
  mkdirSync,
  mkdtempSync,
  readdirSync,
  readFileSync,
  rmSync,
  statSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { pathToFileURL } from 'node:url';
import { promisify } from 'node:util';
import { Etcd3 } from 'etcd3';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import {
  PutRequestSchema,
  PutResponseSchema,
  RangeRequestSchema,
  RangeResponseSchema,
} from '../../../src/common/gen/rpc_pb.js';
import { workersKvItem } from '../../../src/transfer/json-item.ts';
import { GrpcClient } from '../../support/bridge.ts';
import { isBrowserMissing } from '../../support/browser.ts';
import { moduleIn, saveFiles, sessionWorker, workerIn } from '../../support/documented-workers.ts';
import { freePort } from '../../support/free-port.ts';
import { previewFrom } from '../../support/preview-api.ts';
import { checkCustomersExample } from '../manual/customers-example.ts';

const root = join(import.meta.dirname, '..', '..', '..');
const tempDir = mkdtempSync(join(tmpdir(), 'quorate-package-'));
const run = promisify(execFile);
/** npm downloads up to 300 MB when its cache is empty. */
const installMs = 1_200_000;

const { engines, version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));

const packed = process.env.PACK_DESTINATION ?? tempDir;
/** The directories in which the packages are installed. */
const serverDir = join(tempDir, 'packed');
const clientDir = join(tempDir, 'client');
const lightDir = join(tempDir, 'light');

/**
 * Imitates a shell outside the project, without its binaries or the variables of the npm that runs
 * this test. npm may need the machine's own certificates to reach its registry.
 */
function environment(): NodeJS.ProcessEnv {
  const paths = (process.env.PATH ?? '').split(delimiter);
  const others = paths.filter((path) => !path.includes('node_modules'));
  const env: Record<string, string | undefined> = {
    ...process.env,
    PATH: others.join(delimiter),
  };
  for (const name in env)
    if (/^(npm_|INIT_CWD$|NODE(?!_EXTRA_CA_CERTS$))/i.test(name)) delete env[name];
  return env as NodeJS.ProcessEnv;
}

async function npm(cwd: string, ...args: string[]): Promise<string> {
  const quick = ['--no-audit', '--no-fund', '--prefer-offline'];
  const { stdout } = await run('npm', [...args, ...quick], { cwd, env: environment() });
  return stdout;
}

const tarballOf = (name: string) => join(packed, `${name}-${version}.tgz`);

async function packAndInstall(
  name: string,
  source: string,
  directory: string,
  alias = '',
): Promise<void> {
  // Skips `prepare`, which replaces files of src that other tests read. The install from git runs
  // it.
  await npm(source, 'pack', '--ignore-scripts', '--pack-destination', packed);
  mkdirSync(directory);
  await npm(directory, 'install', '--prefix', directory, alias + tarballOf(name));
}

beforeAll(async () => {
  if (!process.env.PACKAGE_IS_BUILT)
    await run(process.execPath, [join(root, 'scripts', 'build.ts')]);
  await packAndInstall('quorate', root, serverDir);
  await packAndInstall('quorate-client', join(root, 'dist', 'client'), clientDir);
  await packAndInstall('quorate-worker', join(root, 'dist', 'light'), lightDir, 'quorate@file:');
}, installMs);
afterAll(() => rmSync(tempDir, { recursive: true, force: true }));

/** Runs `npx …` in `cwd` until `use` finishes, and passes `use` the URLs that it printed. */
async function withProgram(
  cwd: string,
  args: readonly string[],
  use: (urls: string[]) => Promise<void>,
  variables = {},
): Promise<void> {
  const DATA_DIR = mkdtempSync(join(tempDir, 'data-'));
  const env = { ...environment(), PORT: '0', DATA_DIR, ...variables };
  const npx = spawn('npx', args, { cwd, env });
  // npx can exit while the program is still writing its data directory. The pipes outlast both.
  const closed = once(npx, 'close');
  let log = '';
  for (const stream of [npx.stdout, npx.stderr])
    stream.on('data', (data: Buffer) => {
      log += data.toString();
    });
  const urls = () => log.match(/http:\/\/[\d.]+:\d+/g) ?? [];
  const expected = args[1] === 'bridge' ? 1 : 2;
  try {
    await expect.poll(urls).toHaveLength(expected);
    await use(urls());
  } catch (error) {
    throw new Error(`npx ${args.join(' ')}: ${log}`, { cause: error });
  } finally {
    npx.kill('SIGTERM');
    await closed;
  }
  for (const url of urls()) await expect.poll(() => isReachable(url)).toBe(false);
}

async function isReachable(url: string): Promise<boolean> {
  return fetch(`${url}/version`).then(
    () => true,
    () => false,
  );
}

const bytes = (text: string) => new TextEncoder().encode(text);

async function writeAndRead([clientUrl = '', httpUrl = '']: string[]): Promise<void> {
  for (const url of [clientUrl, httpUrl]) {
    const put = await fetch(`${url}/v1/kv/greeting`, { method: 'PUT', body: url });
    expect(put.ok).toBe(true);
    expect(await (await fetch(`${url}/v1/kv/greeting`)).text()).toBe(url);
  }
  const client = new GrpcClient(new URL(clientUrl).host);
  const [key, value] = [bytes('greeting'), bytes('by gRPC')];
  await client.call('etcdserverpb.KV/Put', [PutRequestSchema, { key, value }], PutResponseSchema);
  const range = [RangeRequestSchema, { key }] as const;
  const { kvs } = await client.call('etcdserverpb.KV/Range', range, RangeResponseSchema);
  client.close();
  expect(kvs.map((kv) => new TextDecoder().decode(kv.value))).toEqual(['by gRPC']);
}

/** Exercises a put, a watch, a lease and a contended lock. */
async function useGrpc(url: string): Promise<void> {
  const etcd = new Etcd3({ hosts: url });
  try {
    const watcher = await etcd.watch().key('grpc').create();
    const [put, deleted] = [once(watcher, 'put'), once(watcher, 'delete')];
    const lease = etcd.lease(60, { autoKeepAlive: false });
    await lease.put('grpc').value('leased');
    expect(String((await put)[0].value)).toBe('leased');
    expect((await lease.keepaliveOnce()).TTL).toBe('60');
    await lease.revoke();
    await deleted;
    await watcher.cancel();

    // An election is etcd's lock recipe: the second campaign waits on a watch.
    const first = await etcd.election('lock').campaign('first').wait();
    const second = etcd.election('lock').campaign('second');
    const elected = once(second, 'elected');
    await expect.poll(() => etcd.getAll().prefix('election/').count()).toBe(2);
    await first.resign();
    await elected;
    await second.resign();
  } finally {
    etcd.close();
  }
}

/** The same over HTTP, with the client library. */
const clientProgram = (packageName: string) => `
import { connect } from '${packageName}';
const db = connect(process.argv[2]);
const lease = await db.leases.grant('60s');
const { revision } = await db.put('http', 'leased', { lease });
await lease.end();
const seen = [];
for await (const { events } of db.watch({ key: 'http', from: revision })) {
  seen.push(...events.map(({ type }) => type));
  if (seen.length === 2) break;
}
const count = () => db.withLock('locks/counter', async (lock) => {
  await lock.put('count', ((await db.get('count'))?.json() ?? 0) + 1);
});
await Promise.all([count(), count()]);
console.log(seen.join(), (await db.get('count')).json());
`;

/** The same with the CLI. */
async function useCli(cwd: string, url: string): Promise<void> {
  const options = { cwd, env: { ...environment(), QUORATE_URL: `${url}\n` } };
  const bin = join(cwd, 'node_modules', '.bin', 'quorate');
  const quorate = async (...args: string[]) => (await run(bin, args, options)).stdout;
  await quorate('put', 'cli', 'leased', '--ttl', '10m');
  expect(await quorate('lock', 'locks/cli', '--', bin, 'get', 'cli')).toBe('leased');
  const watch = spawn(bin, ['watch', 'cli', '--from', '1'], options);
  try {
    expect(String(await once(watch.stdout, 'data'))).toContain('cli');
  } finally {
    watch.kill();
  }
}

/** An older Node may be unable to load the program, so the command must refuse before it tries. */
async function expectRefusalOfOldNode(cwd: string): Promise<void> {
  const preload = `
    import { registerHooks } from 'node:module';
    Object.defineProperty(process.versions, 'node', { value: '24.18.1' });
    registerHooks({
      resolve(specifier, context, next) {
        if (/^(commander$|.\\/main-)/.test(specifier)) throw new Error('Loaded ' + specifier);
        return next(specifier, context);
      },
    });`;
  const flag = `--import=data:text/javascript,${encodeURIComponent(preload)}`;
  const bin = join(cwd, 'node_modules', '.bin', 'quorate');
  await expect(run('node', [flag, bin, 'version'], { cwd })).rejects.toMatchObject({
    code: 1,
    stdout: '',
    stderr: expect.stringMatching(
      /^Quorate requires Node.js 26 or later, but this is 24.18.1.*\n$/,
    ),
  });
}

const ownWorker = `
import { openTenant, type QuorateEnv, type RaftNode as Member, serviceAt } from 'quorate/worker';
export { RaftNode } from 'quorate/worker';

interface Env extends Omit<QuorateEnv, 'RAFT_NODE'> {
  readonly RAFT_NODE: DurableObjectNamespace<Member>; // As wrangler types writes it.
}
export default {
  async fetch(request, env, ctx) {
    const text: string | undefined = (await openTenant(env, 'default').get('greeting'))?.text();
    return text === undefined ? serviceAt('/kv').fetch(request, env, ctx) : new Response(text);
  },
} satisfies ExportedHandler<Env>;
`;

const readmeWorkerTest = `
import { env, exports } from 'cloudflare:workers';
import { expect, it } from 'vitest';
import readme from './readme.ts';

it('hands out each ticket once', async () => {
  const take = () => readme.fetch(new Request('http://localhost/', { method: 'POST' }), env);
  const responses = await Promise.all(Array.from({ length: 102 }, take));
  const texts = await Promise.all(responses.map((response) => response.text()));
  expect(texts.filter((text) => text === 'Sold out')).toHaveLength(2);
  expect(new Set(texts).size).toBe(101);
});

const send = (method, headers) => exports.default.fetch('http://localhost/', { method, headers });

it('keeps a session until it is deleted', async () => {
  const headers = { 'x-session': await (await send('POST')).text() };
  expect(await (await send('GET', headers)).json()).toEqual({ cart: [] });
  expect((await send('GET')).status).toBe(401);
  expect((await send('DELETE', headers)).status).toBe(200);
  expect((await send('GET', headers)).status).toBe(401);
});

it('admits 20 requests of each visitor', async () => {
  const visit = async (ip) => (await send('POST', { 'cf-connecting-ip': ip })).status;
  for (let n = 0; n < 20; n += 1) expect(await visit('192.0.2.1')).toBe(200);
  expect([await visit('192.0.2.1'), await visit('192.0.2.2')]).toEqual([429, 200]);
});
`;

const namespaceTest = `
import { env } from 'cloudflare:workers';
import { expect, it } from 'vitest';

it('stores a value', async () => {
  await env.USERS.put('a', '1');
  expect(await env.USERS.get('a')).toBe('1');
});
`;

/** The mock has only the names that 0.10.0 reads while it loads. Vitest throws for any other. */
const mockingTest = `
import { expect, it, vi } from 'vitest';
import { openStore } from 'quorate/worker';

vi.mock('cloudflare:workers', () => ({
  DurableObject: class {},
  WorkerEntrypoint: class {},
  tracing: undefined,
  waitUntil() {},
}));

it('loads', () => expect(openStore).toBeTypeOf('function'));
`;

/** Creates a project that uses the installed package, from an example and the named code blocks of a page. */
function createProject(
  { example, page }: { example?: string; page?: string },
  installed = serverDir,
): string {
  const project = mkdtempSync(join(tempDir, 'project-'));
  if (example) cpSync(join(root, 'examples', example), project, { recursive: true });
  const modules = join(project, 'node_modules');
  mkdirSync(join(modules, '@cloudflare'), { recursive: true });
  symlinkSync(join(installed, 'node_modules', 'quorate'), join(modules, 'quorate'));
  // The checkout already has the other packages that a user installs.
  for (const name of ['wrangler', 'vitest', '@cloudflare/vitest-plugin', 'hono', 'valibot'])
    symlinkSync(join(root, 'node_modules', name), join(modules, name));
  if (page) saveCodeBlocks(join('docs', page), project);
  return project;
}

function saveCodeBlocks(page: string, project: string): void {
  saveFiles(readFileSync(join(root, page), 'utf8'), project);
}

async function runVitest(cwd: string, ...filters: string[]): Promise<string> {
  const vitest = join(root, 'node_modules', '.bin', 'vitest');
  const args = ['run', '--testTimeout=60000', ...filters];
  const env = { ...environment(), NODE_COMPILE_CACHE: process.env.NODE_COMPILE_CACHE };
  return (await run(vitest, args, { cwd, env })).stdout;
}

async function compileWorker(cwd: string, ...files: string[]): Promise<void> {
  const modules = join(root, 'node_modules');
  const flags = '--noEmit --strict --module esnext --moduleResolution bundler --target es2024';
  const types = ['--types', join(modules, '@cloudflare', 'workers-types')];
  const args = [...flags.split(' '), '--lib', 'es2024', ...types, ...files];
  await run(join(modules, '.bin', 'tsc'), args, { cwd });
}

describe('the package quorate', () => {
  const empty = serverDir;
  const tarball = tarballOf('quorate');

  it('has exports and types that resolve', async () => {
    const bin = join(root, 'node_modules', '.bin');
    await run(join(bin, 'publint'), ['run', tarball, '--strict']);
    await run(join(bin, 'attw'), [tarball, '--profile', 'esm-only', '--no-definitely-typed']);
  });

  it('has types that compile in a Worker', async () => {
    writeFileSync(join(empty, 'own.ts'), ownWorker);
    writeFileSync(join(empty, 'sessions.ts'), sessionWorker());
    saveCodeBlocks('README.md', empty);
    writeFileSync(join(empty, 'bookings.ts'), moduleIn('data-modeling'));
    await compileWorker(empty, 'own.ts', 'sessions.ts', 'worker.ts', 'bookings.ts');
  });

  it("lets a library's declarations name the options of txn", async () => {
    const library = `import type { Client } from 'quorate/client';
      export const settingsOf = (options: Parameters<Client['txn']>[1]) => ({ options });`;
    writeFileSync(join(empty, 'library.ts'), library);
    await compileWorker(empty, 'library.ts', '--declaration');
  });

  it('contains the manual that its README and index link to', () => {
    const installed = join(serverDir, 'node_modules', 'quorate');
    const links = ['.', 'docs'].flatMap((directory) => {
      const page = readFileSync(join(installed, directory, 'README.md'), 'utf8');
      return (page.match(/(?<=\]\()(?!https:)[^#)]+/g) ?? []).map((link) => join(directory, link));
    });
    expect(links.length).toBeGreaterThan(30);
    expect(links.filter((link) => !existsSync(join(installed, link)))).toEqual([]);
  });

  it('works in the ticket shop of the manual, whose tests pass', async () => {
    const project = createProject({ example: 'starter', page: 'start/ticket-shop.md' });
    saveCodeBlocks('docs/start/testing-your-code.md', project);
    expect(await runVitest(project)).toContain('4 passed');
  });

  it('works in the session Worker, and in the Worker of the README', async () => {
    const project = createProject({ example: 'starter' });
    writeFileSync(join(project, 'worker.ts'), sessionWorker());
    writeFileSync(join(project, 'readme.ts'), workerIn('README.md'));
    writeFileSync(join(project, 'worker.test.ts'), readmeWorkerTest);
    expect(await runVitest(project)).toContain('3 passed');
  });

  it('is the namespace in the tests of docs/develop/migrating-from-workers-kv.md', async () => {
    const project = createProject({ page: 'develop/migrating-from-workers-kv.md' });
    const config = JSON.parse(readFileSync(join(project, 'wrangler.jsonc'), 'utf8'));
    config.compatibility_date = '2026-10-15';
    config.services = [{ binding: 'USERS', service: 'app', entrypoint: 'KV' }];
    writeFileSync(join(project, 'wrangler.jsonc'), JSON.stringify(config));
    writeFileSync(join(project, 'app.js'), 'export default { fetch: () => new Response() };');
    writeFileSync(
      join(project, 'vitest.config.mts'),
      `import { cloudflareTest } from '@cloudflare/vitest-plugin';
      export default { plugins: [cloudflareTest({ wrangler: { configPath: './wrangler.jsonc' } })] };`,
    );
    writeFileSync(join(project, 'kv.test.js'), namespaceTest);
    expect(await runVitest(project)).toContain('1 passed');
  });

  it("copies any value and metadata back to Workers KV with the manual's script", async () => {
    const project = createProject({ page: 'reference/kv-reference.md' });
    const config = join(project, 'back.jsonc');
    writeFileSync(
      config,
      readFileSync(config, 'utf8').replace('"remote": true', '"remote": false'),
    );
    const values = [[], [0xff, 0], [0xef, 0xbb, 0xbf, 0x31], [0x61], [0x62]];
    const wanted = ['', 0, false, ['é'], { half: '\ud83d' }].map((metadata, i) => ({
      metadata,
      bytes: values[i] ?? [],
    }));
    const entries = wanted.map(({ metadata, bytes }, i) => ({
      key: Buffer.from(`é/${i}`),
      value: Buffer.from(bytes),
      metadata,
    }));
    const expiring = { key: Buffer.from('soon'), value: Buffer.of(), expiresAtMs: Date.now() };
    const items = [...entries, expiring].map((entry) => workersKvItem(entry, () => {}));
    writeFileSync(join(project, 'all.json'), JSON.stringify(items));
    const worker = `
      import back from './back.mjs';
      export default { async fetch(request, env) {
        await back.fetch(request, env);
        const found = [];
        for (const { name, metadata } of (await env.KV.list()).keys)
          found.push({ metadata, bytes: [...new Uint8Array(await env.KV.get(name, 'arrayBuffer'))] });
        return Response.json(found);
      } };`;
    writeFileSync(join(project, 'read.mjs'), worker);
    const program = `
      import { readFileSync } from 'node:fs';
      import { unstable_startWorker } from 'wrangler';
      const dev = { server: { port: 0 }, inspector: false, remote: false };
      const worker = await unstable_startWorker({ config: 'back.jsonc', entrypoint: 'read.mjs', dev });
      const response = await worker.fetch('http://localhost', { method: 'PUT', body: readFileSync('all.json') });
      console.log(await response.text());
      await worker.dispose();`;
    writeFileSync(join(project, 'check.mjs'), program);
    const env = {
      ...environment(),
      CLOUDFLARE_CF_FETCH_ENABLED: 'false',
      WRANGLER_SEND_METRICS: 'false',
    };
    const { stdout } = await run('node', ['check.mjs'], { cwd: project, env });
    expect(stdout).toContain(JSON.stringify(wanted));
  });

  it('loads in a Node test that mocks cloudflare:workers', async () => {
    const project = createProject({});
    const config = 'export default { test: { server: { deps: { inline: [/quorate/] } } } };';
    writeFileSync(join(project, 'vitest.config.mts'), config);
    writeFileSync(join(project, 'mock.test.js'), mockingTest);
    expect(await runVitest(project)).toContain('1 passed');
  });

  it('resolves quorate/worker in Node to the file that runs without a bundler', async () => {
    const program = "require.resolve('quorate/worker')";
    const { stdout } = await run('node', ['-p', program], { cwd: createProject({}) });
    expect(stdout.trim()).toMatch(/dist.worker.index\.js$/);
  });

  it('passes the tests of examples/backend', async () => {
    expect(await runVitest(createProject({ example: 'backend' }))).toContain('7 passed');
  });

  it('passes the tests of examples/customers, extended with the customer recipes', async () => {
    const project = createProject({ example: 'customers' });
    const page = readFileSync(join(root, 'docs/develop/customer-recipes.md'), 'utf8');
    for (const [, language, code = ''] of page.matchAll(/^```(ts|toml)\n(.*?)^```/gms))
      appendFileSync(join(project, language === 'ts' ? 'recipes.ts' : 'wrangler.toml'), code);
    const worker = join(project, 'worker.ts');
    const extended = `import { monthlyCredits } from './recipes.ts';${/export default [^`]+monthlyCredits }/.exec(page)}`;
    writeFileSync(worker, readFileSync(worker, 'utf8').replace('export default app', extended));
    cpSync(join(import.meta.dirname, 'customer-recipes.js'), join(project, 'recipes.test.js'));
    await compileWorker(project, 'recipes.ts', '--skipLibCheck');
    expect(await runVitest(project)).toContain('17 passed');
  });

  it('passes the test of docs/develop/scheduled-work.md', async () => {
    const project = createProject({ example: 'starter', page: 'develop/scheduled-work.md' });
    const page = readFileSync(join(root, 'docs/develop/scheduled-work.md'), 'utf8');
    const config = join(project, 'wrangler.jsonc');
    const database = /"d1_databases".*/.exec(page);
    writeFileSync(config, readFileSync(config, 'utf8').replace('"main"', `${database} "main"`));
    expect(await runVitest(project)).toContain('1 passed');
  });

  it.skipIf(isBrowserMissing)(
    'deploys and serves examples/customers, whose page follows its balance',
    async () => {
      const project = createProject({ example: 'customers' });
      symlinkSync(join(root, 'node_modules', '.bin'), join(project, 'node_modules', '.bin'));
      await checkCustomersExample(project, environment());
    },
    300_000,
  );

  it('passes the tests of docs/reference/testing-reference.md', async () => {
    const project = createProject({
      page: 'reference/testing-reference.md',
      example: 'service-binding',
    });
    saveCodeBlocks('examples/service-binding/README.md', project);
    expect(await runVitest(project, 'binding.test')).toContain('1 passed');
    rmSync(join(project, 'vitest.config.mts'));
    expect(await runVitest(project, 'visits.test')).toContain('2 passed');
    const options = { cwd: project, env: environment() };
    expect((await run('node', ['--test', 'expiry.test.mjs'], options)).stdout).toContain('pass 1');
  });

  it.each([
    ['stops it', 'await server.stop(); await server.stop();', 0],
    ['forgets to stop it', '', 0],
    ['is killed', "process.kill(process.pid, 'SIGKILL');", null],
  ])('leaves nothing of a test server if the program %s', async (_, ending, code) => {
    const temporary = mkdtempSync(join(tempDir, 'with spaces é '));
    const program = `
      import { readdirSync } from 'node:fs';
      import { QuorateError } from 'quorate';
      import { startServer } from 'quorate/testing';
      const server = await startServer({ variables: { MEMBERS: '3' } });
      const error = await server.createTenant({ size: 2 }).catch((error) => error);
      const { size } = await server.admin.tenants.get('default');
      console.log(error instanceof QuorateError, size, readdirSync(process.env.TMPDIR).length);
      ${ending}`;
    const nodeOnly = mkdtempSync(join(tempDir, 'bin-'));
    symlinkSync(process.execPath, join(nodeOnly, 'node'));
    const env = { ...environment(), PATH: nodeOnly, TMPDIR: temporary };
    // workerd inherits stderr, so this waits for it to exit too.
    const result = await run('node', ['--input-type=module', '-e', program], {
      cwd: empty,
      env,
    }).catch((error) => error);
    expect({ code: 0, ...result }).toMatchObject({ code, stdout: 'true 3 1\n', stderr: '' });
    expect(readdirSync(temporary)).toEqual([]);
  });

  it('prints its version for `version` and `--version`', async () => {
    for (const argument of ['version', '--version']) {
      const { stdout } = await run('npx', ['quorate', argument], {
        cwd: empty,
        env: environment(),
      });
      expect(stdout).toBe(`${version}\n`);
    }
  });

  it("installs none of the project's development tools", () => {
    const installed = readdirSync(join(empty, 'node_modules'));
    expect(installed).toContain('workerd');
    expect(existsSync(join(empty, 'node_modules', 'quorate', 'dist', 'light'))).toBe(false);
    for (const tool of ['wrangler', 'esbuild', 'typescript', 'vitest', 'node', 'miniflare'])
      expect(installed).not.toContain(tool);
  });

  it('puts, watches, leases and locks, over HTTP and gRPC', async () => {
    writeFileSync(join(empty, 'client.mjs'), clientProgram('quorate'));
    await withProgram(empty, ['quorate', 'serve'], async (urls) => {
      const [url = ''] = urls;
      await writeAndRead(urls);
      await useGrpc(url);
      const client = await run('node', ['client.mjs', url], { cwd: empty, env: environment() });
      expect(client.stdout).toBe('put,delete 2\n');
      await useCli(empty, url);
    });
  });

  it('refuses an older Node', () => expectRefusalOfOldNode(empty));

  it('has the bridge, which stops listening on SIGTERM', async () => {
    const args = ['quorate', 'bridge', '--listen', '127.0.0.1:0'];
    await withProgram(empty, args, async ([url = '']) => {
      expect(await isReachable(url)).toBe(true);
    });
  });
});

describe('the package quorate-client', () => {
  const empty = clientDir;
  const tarball = tarballOf('quorate-client');

  it('puts, gets, watches and locks', async () => {
    writeFileSync(join(empty, 'client.mjs'), clientProgram('quorate-client'));
    await withProgram(serverDir, ['quorate', 'serve'], async ([url = '']) => {
      const options = { cwd: empty, env: environment() };
      const { stdout } = await run('node', ['client.mjs', url], options);
      expect(stdout).toBe('put,delete 2\n');
    });
  });

  it('has exports and types that resolve', async () => {
    const bin = join(root, 'node_modules', '.bin');
    await run(join(bin, 'publint'), ['run', tarball, '--strict']);
    await run(join(bin, 'attw'), [tarball, '--profile', 'esm-only', '--no-definitely-typed']);
  });

  it('has no dependencies, requires the same Node as the full package, and loads', async () => {
    const installed = readdirSync(join(empty, 'node_modules')).filter((one) => one[0] !== '.');
    expect(installed).toEqual(['quorate-client']);
    const script = `import { connect } from 'quorate-client'; console.log(typeof connect('http://a').put)`;
    const args = ['--input-type=module', '-e', script];
    expect((await run('node', args, { cwd: empty })).stdout).toBe('function\n');
    const manifest = readFileSync(join(empty, 'node_modules/quorate-client/package.json'), 'utf8');
    expect(JSON.parse(manifest).engines).toEqual(engines);
  });

  it('has a main file that imports nothing, and shares its classes with other entry points', async () => {
    const main = readFileSync(join(empty, 'node_modules', 'quorate-client', 'index.js'), 'utf8');
    expect(main).not.toMatch(/^import /m);
    const script = `
      import { QuorateError } from 'quorate-client';
      import { connectAdmin } from 'quorate-client/admin';
      const admin = connectAdmin({ fetch: async () => new Response() });
      await admin.tenants.get('acme').catch((error) => console.log(error instanceof QuorateError));`;
    const args = ['--input-type=module', '-e', script];
    expect((await run('node', args, { cwd: empty })).stdout).toBe('true\n');
  });

  it.each([
    ['a browser', ['--lib', 'es2024,dom', '--types', '']],
    ['a Worker', ['--lib', 'es2024', '--types', '@cloudflare/workers-types']],
    ['Node', ['--lib', 'es2024', '--types', 'node']],
  ])('has types for %s', async (_, environmentFlags) => {
    writeFileSync(
      join(empty, 'program.ts'),
      `import { connect } from 'quorate-client';
       const n: number | undefined = await connect('http://a').update('n', (n: number = 0) => n + 1);
       export { connectAdmin } from 'quorate-client/admin';
       export { n };`,
    );
    const modules = join(root, 'node_modules');
    const flags = '--noEmit --strict --module esnext --moduleResolution bundler --target es2024';
    const roots = ['--typeRoots', `${join(modules, '@types')},${modules}`];
    const args = [...flags.split(' '), ...roots, ...environmentFlags, 'program.ts'];
    await run(join(modules, '.bin', 'tsc'), args, { cwd: empty });
  });
});

describe('the package quorate-worker', () => {
  const modules = join(lightDir, 'node_modules');
  const tarball = tarballOf('quorate-worker');
  const manifestIn = (directory: string) =>
    JSON.parse(readFileSync(join(directory, 'node_modules', 'quorate', 'package.json'), 'utf8'));
  const quorate = (args: string[], url = '') => {
    const options = {
      cwd: lightDir,
      env: { ...environment(), QUORATE_URL: url, QUORATE_TOKEN: 'sesame' },
    };
    return run(join(modules, '.bin', 'quorate'), args, options);
  };

  it('takes at most 10 MB, and has no dependency and no script', () => {
    expect(readdirSync(modules).filter((name) => name[0] !== '.')).toEqual(['quorate']);
    expect(Object.keys(manifestIn(lightDir)).join()).not.toMatch(/dependencies|scripts/i);
    const files = readdirSync(modules, { recursive: true, encoding: 'utf8' });
    const sizes = files.map((file) => statSync(join(modules, file)).size);
    expect(sizes.reduce((sum, size) => sum + size)).toBeLessThan(10_000_000);
  });

  it("has the full package's exports, except the test server, and their types resolve", async () => {
    const { './testing': _, ...exports } = manifestIn(serverDir).exports;
    expect(manifestIn(lightDir).exports).toEqual(exports);
    const bin = join(root, 'node_modules', '.bin');
    await run(join(bin, 'publint'), ['run', tarball, '--strict']);
    await run(join(bin, 'attw'), [tarball, '--profile', 'esm-only', '--no-definitely-typed']);
  });

  it('has a client and a CLI that work without Wrangler beside them', async () => {
    writeFileSync(join(lightDir, 'client.mjs'), clientProgram('quorate/client'));
    writeFileSync(join(lightDir, 'tenants.yaml'), 'tenants:\n  acme: {}\n');
    const use = async ([url = '']: string[]) => {
      const options = { cwd: lightDir, env: environment() };
      expect((await run('node', ['client.mjs', url], options)).stdout).toContain('put,delete 2');
      await useCli(lightDir, url);
      for (const command of [
        'apply tenants.yaml',
        'export keys.yaml --values-only',
        'import keys.yaml --tenant acme',
        'snapshot acme.snapshot --tenant acme',
        'restore acme.snapshot --tenant copy',
        'check',
      ])
        await quorate(command.split(' '), url);
      expect((await quorate(['get', 'count', '--tenant', 'copy'], url)).stdout).toBe('2');
    };
    const variables = { API_TOKEN: 'sesame', OPEN_DEFAULT: 'true' };
    await withProgram(serverDir, ['quorate', 'serve'], use, variables);
  });

  it.each(['serve', 'bridge', 'migrate'])('names the full package for %s', async (command) => {
    await expect(quorate([command])).rejects.toThrow(`${command} needs the full package`);
  });

  it('refuses an older Node', () => expectRefusalOfOldNode(lightDir));

  it('passes the test of examples/starter, which has the variables of dev.env', async () => {
    const project = createProject({ example: 'starter' }, lightDir);
    const test = "it('has its secret', () => expect(env.QUORATE_API_TOKEN).toBe('sesame'));";
    appendFileSync(join(project, 'worker.test.ts'), test);
    expect(await runVitest(project)).toContain('2 passed');
  });

  it('injects the faults of examples/customers', async () => {
    const project = createProject({ example: 'customers' }, lightDir);
    expect(await runVitest(project, 'faults.test')).toContain('4 passed');
  });
});

it('npm run create writes projects that work without their fresh clone', {
  timeout: installMs,
}, async () => {
  const clone = join(tempDir, 'quorate');
  await run('git', ['clone', '--quiet', root, clone]);
  const env = { ...environment(), NO_COLOR: '1', WRANGLER_SEND_METRICS: 'false' };
  const npmIn = (cwd: string, ...args: string[]) => run('npm', args, { cwd, env });
  const templates = ['starter', 'customers'];
  for (const name of templates) await npmIn(clone, 'run', 'create', '--', `../my-${name}`, name);
  rmSync(clone, { recursive: true });
  for (const name of templates) {
    const project = join(tempDir, `my-${name}`);
    expect((await npmIn(project, 'test')).stdout).toMatch(/Tests +\d+ passed/);
    await npmIn(project, 'run', 'check');
    await npmIn(project, 'run', 'deploy', '--', '--dry-run');
    const preview = await previewFrom(`my-${name}`, (variables) =>
      run('npm', ['run', 'deploy:preview'], { cwd: project, env: { ...env, ...variables } }),
    );
    expect(preview.migrations?.steps).toEqual([{ new_sqlite_classes: ['RaftNode'] }]);
    expect(JSON.stringify(preview.env ?? {})).not.toMatch(/r2_bucket|script_name|service/);
  }
  const port = String(await freePort());
  const args = ['start', '--', '--ip', '127.0.0.1', '--port', port, '--inspector-port', '0'];
  const server = spawn('npm', args, { cwd: join(tempDir, 'my-starter'), env, detached: true });
  const closed = once(server, 'close');
  let log = '';
  for (const stream of [server.stdout, server.stderr]) stream.on('data', (data) => (log += data));
  try {
    const url = `http://127.0.0.1:${port}`;
    await expect.poll(() => log, { timeout: 120_000 }).toContain(`Ready on ${url}`);
    expect(await (await fetch(url)).json()).toEqual({ visits: 1 });
  } finally {
    if (server.pid && server.exitCode === null) process.kill(-server.pid, 'SIGKILL');
    await closed;
  }
});

it('npm installs it from its repository, and it serves', {
  timeout: installMs,
}, async () => {
  const empty = join(tempDir, 'cloned');
  mkdirSync(empty);
  await npm(empty, 'install', `git+${pathToFileURL(root)}`);
  await withProgram(empty, ['quorate', 'serve'], writeAndRead);
});
