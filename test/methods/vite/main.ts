/**
 * New projects outside the checkout, made of the package quorate-worker, the session Worker and the manual's
 * configurations. Run it with `.ci/vite`.
 */
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdirSync, mkdtempSync, readFileSync, rmSync, symlinkSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import { freePort } from '../../support/free-port.ts';

const root = join(import.meta.dirname, '../../..');
const tools = join(import.meta.dirname, 'node_modules');
const directory = mkdtempSync(join(tmpdir(), 'quorate-vite-'));
after(() => rmSync(directory, { recursive: true, force: true }));

const env = {
  ...process.env,
  PATH: join(tools, '.bin') + delimiter + process.env.PATH,
  NO_COLOR: '1',
  // The tools must neither use the developer's account nor contact Cloudflare.
  XDG_CONFIG_HOME: directory,
  CLOUDFLARE_API_TOKEN: undefined,
  CLOUDFLARE_CF_FETCH_ENABLED: 'false',
  CF_SEND_TELEMETRY: 'false',
  WRANGLER_SEND_METRICS: 'false',
  WRANGLER_HIDE_BANNER: 'true',
  DO_NOT_TRACK: '1',
};
const timeout = 240_000;
/** A bundle that contains Quorate has more than 1,000 KiB. */
const uploaded = /Total Upload: \d{4}/;

async function run(cwd: string, file: string, ...args: string[]): Promise<string> {
  const { stdout, stderr } = await promisify(execFile)(file, args, { cwd, env, timeout });
  return stdout + stderr;
}

await run(root, 'npm', 'pack', './dist/light', '--pack-destination', directory);
const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));

function codeBlock(page: string, name: string): string {
  const blocks = readFileSync(join(root, page), 'utf8').matchAll(
    /^`(\S+)`:\n\n```\w+\n(.*?)^```/gms,
  );
  return (
    [...blocks].find((block) => block[1] === name)?.[2] ?? assert.fail(`${page} lacks ${name}`)
  );
}

/** `packages` maps the project's development dependencies to their names in this directory. */
async function createProject(files: string[], packages: Record<string, string>): Promise<string> {
  const project = mkdtempSync(join(directory, 'project-'));
  const modules = join(project, 'node_modules');
  for (const name of ['quorate', '@cloudflare'])
    mkdirSync(join(modules, name), { recursive: true });
  // Vite would treat a linked package as source code, and not as a dependency.
  const tarball = join(directory, `quorate-worker-${version}.tgz`);
  await run(join(modules, 'quorate'), 'tar', 'xzf', tarball, '--strip-components=1');
  const devDependencies: Record<string, string> = {};
  for (const [name, source] of Object.entries({ ...packages, '.bin': '.bin' })) {
    symlinkSync(join(tools, source), join(modules, name));
    if (name in packages) devDependencies[name] = '*';
  }
  const write = (name: string, text: string) => writeFileSync(join(project, name), text);
  write(
    'package.json',
    JSON.stringify({ type: 'module', dependencies: { quorate: version }, devDependencies }),
  );
  write('.dev.vars', 'QUORATE_API_TOKEN=sesame');
  write('worker.ts', codeBlock('docs/develop/worker-recipes.md', 'worker.ts'));
  for (const name of files) {
    const page = name === 'wrangler.jsonc' ? 'start/own-worker' : 'reference/worker';
    write(name, codeBlock(`docs/${page}.md`, name));
  }
  return project;
}

async function expectSessions(cwd: string, file: string, ...args: string[]): Promise<void> {
  const port = String(await freePort());
  const url = `http://127.0.0.1:${port}`;
  const server = spawn(file, [...args, '--port', port], { cwd, env, timeout, detached: true });
  const closed = once(server, 'close');
  let log = '';
  try {
    await new Promise((resolve, reject) => {
      for (const output of [server.stdout, server.stderr])
        output.on('data', (text) => {
          log += text;
          if (log.includes(url)) resolve(null);
        });
      server.on('exit', () => reject(new Error('the server has exited')));
    });
    const send = (method: string, id = '') => fetch(url, { method, headers: { 'x-session': id } });
    // On a busy machine, loading the code can outlast the limiter's timeout.
    for (let tries = 0; tries < 5 && (await send('GET')).status !== 401; tries++)
      await sleep(1_000);
    const id = await (await send('POST')).text();
    const session = await send('GET', id);
    assert.equal(await session.text(), '{"cart":[]}');
    assert.equal(session.headers.get('cache-control'), 'no-store');
    assert.equal((await send('DELETE', id)).status, 200);
    assert.equal((await send('GET', id)).status, 401);
    assert.doesNotMatch(log, /warning/i);
  } catch (cause) {
    throw new Error(`${file} ${args.join(' ')}:\n${log}`, { cause });
  } finally {
    if (server.pid && server.exitCode === null) process.kill(-server.pid, 'SIGKILL');
    await closed;
  }
}

test('Wrangler serves and bundles it', async () => {
  const project = await createProject(['wrangler.jsonc'], { wrangler: 'wrangler' });
  await expectSessions(project, 'wrangler', 'dev', '--ip', '127.0.0.1', '--inspector-port', '0');
  assert.match(await run(project, 'wrangler', 'deploy', '--dry-run'), uploaded);
});

for (const [config, plugin, cli, ...flags] of [
  ['wrangler.jsonc', 'vite-plugin-1', 'wrangler'],
  ['cloudflare.config.ts', '@cloudflare/vite-plugin', 'cf', '--prebuilt'],
] as const)
  test(`Vite serves and builds it with ${config}, and ${cli} accepts the build`, async () => {
    const packages = { vite: 'vite', '@cloudflare/vite-plugin': plugin, [cli]: cli };
    const project = await createProject([config, 'vite.config.mts'], packages);
    const address = ['--host', '127.0.0.1', '--strictPort'];
    await expectSessions(project, 'vite', 'dev', ...address);
    await run(project, 'vite', 'build');
    await expectSessions(project, 'vite', 'preview', ...address);
    assert.match(await run(project, cli, 'deploy', '--dry-run', ...flags), uploaded);
  });
