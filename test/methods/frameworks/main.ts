/**
 * Creates a project from each template of examples/frameworks, and uses it as its README says, with the
 * framework's real tools and Chromium. Run it with `.ci/frameworks`, which accepts the names of templates.
 */
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdtempSync, readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { basename, join } from 'node:path';
import { after, test } from 'node:test';
import { setTimeout as sleep } from 'node:timers/promises';
import { promisify } from 'node:util';
import type { Page } from 'playwright-core';
import { openBrowser } from '../../support/browser.ts';
import { freePort } from '../../support/free-port.ts';
import { previewFrom } from '../../support/preview-api.ts';
import { processesWith } from '../../support/processes-with.ts';

const root = join(import.meta.dirname, '../../..');
const directory = mkdtempSync(join(tmpdir(), 'quorate-frameworks-'));
const browser = await openBrowser();
after(async () => {
  await browser.close();
  rmSync(directory, { recursive: true, force: true });
});

const env = {
  // A framework that detects a coding agent or CI changes how its server runs.
  ...Object.fromEntries(
    Object.entries(process.env).filter(([name]) =>
      /^(PATH|HOME|npm_config_.*|NODE_EXTRA_CA_CERTS|\w+_PROXY)$/i.test(name),
    ),
  ),
  NO_COLOR: '1',
  // The tools must neither use the developer's account nor contact Cloudflare.
  XDG_CONFIG_HOME: directory,
  CLOUDFLARE_CF_FETCH_ENABLED: 'false',
  WRANGLER_SEND_METRICS: 'false',
  DO_NOT_TRACK: '1',
  ASTRO_TELEMETRY_DISABLED: '1',
  NEXT_TELEMETRY_DISABLED: '1',
  NUXT_TELEMETRY_DISABLED: '1',
};
const timeout = 900_000;

async function run(cwd: string, file: string, args: string[], variables = {}): Promise<string> {
  const done = promisify(execFile)(file, args, { cwd, env: { ...env, ...variables }, timeout });
  const { stdout, stderr } = await done.catch((error) => assert.fail(`${error}${error.stdout}`));
  return stdout + stderr;
}

async function until(what: string, isTrue: () => unknown, waitMs = timeout): Promise<void> {
  for (const endMs = Date.now() + waitMs; !(await isTrue()); await sleep(200))
    assert.ok(Date.now() < endMs, `timed out waiting until ${what}`);
}

async function visit(url: string): Promise<number> {
  const response = await fetch(`${url}/api/visit`, { method: 'POST', headers: { origin: url } });
  assert.equal(response.status, 200, await response.clone().text());
  return ((await response.json()) as { visits: number }).visits;
}

const shows = (page: Page, count: number) => page.locator(`output:text-is("${count}")`).waitFor();

async function expectLiveCounter(url: string, page: Page): Promise<void> {
  const first = await visit(url);
  assert.match(await (await fetch(url)).text(), new RegExp(`>${first}</output>`));

  await page.goto(url);
  const counts = await Promise.all(Array.from({ length: 5 }, () => visit(url)));
  assert.equal(new Set(counts).size, 5);
  await shows(page, first + 5);
  // Vite may have reloaded the page, so only a further change shows that it is live.
  await shows(page, await visit(url));
  await page.getByRole('button', { name: 'Add one' }).click();
  await shows(page, first + 7);

  const statusOf = async (key: string, method = 'GET') =>
    (await fetch(`${url}/kv/v1/kv/${key}`, { method, headers: { origin: url } })).status;
  assert.equal(await statusOf('public/visits'), 200);
  assert.equal(await statusOf('private'), 403);
  await statusOf('public/visits', 'DELETE');
  assert.equal(await visit(url), first + 8);

  await shows(page, first + 8);
  await page.getByRole('button', { name: 'Reset' }).click();
  await shows(page, 0);
  assert.equal(await statusOf('public/visits'), 404);
  await shows(page, await visit(url));
}

/**
 * If a server ignores a socket's handshake, a page receives no change until the client gives up on it. A server that
 * passes sockets on must also keep the host that the page's Origin is compared with.
 */
async function expectSocketsWork(url: string, page: Page): Promise<void> {
  const address = `${url.replace('http', 'ws')}/kv/v1/watch`;
  const socket = new WebSocket(address, 'kv.v1');
  const hasEnded = () => socket.readyState !== WebSocket.CONNECTING;
  await until('it accepts or refuses a WebSocket', hasEnded, 60_000).catch((error) => {
    socket.close();
    throw error;
  });
  const passesSockets = socket.readyState === WebSocket.OPEN;
  socket.close();
  const opens = `new Promise((resolve) => {
    const socket = new WebSocket('${address}', 'kv.v1');
    socket.onopen = () => resolve(true);
    socket.onerror = () => resolve(false);
  })`;
  assert.equal(await page.evaluate(opens), passesSockets);
  const headers = { origin: 'https://other.example', 'sec-fetch-site': 'cross-site' };
  assert.equal((await fetch(`${url}/kv/v1/kv/public/visits`, { headers })).status, 403);
}

/** Runs the script's server during `use`. Ctrl-C must stop every process that the script has started. */
async function withServer(cwd: string, script: string, url: string, use: () => Promise<void>) {
  const { host, port } = new URL(url);
  const args = ['run', script, '--', '--port', port];
  const server = spawn('npm', args, { cwd, env, detached: true });
  const closed = once(server, 'close');
  let log = '';
  for (const output of [server.stdout, server.stderr]) output.on('data', (text) => (log += text));
  const signal = (name: string) =>
    server.exitCode === null && process.kill(-Number(server.pid), name);
  try {
    await until('it listens', () => log.includes(host) || server.exitCode !== null);
    assert.equal(server.exitCode, null);
    // Nuxt serves a page of its own while it starts.
    const hasCounter = async () => (await (await fetch(url)).text()).includes('</output>');
    await until('it serves the page', hasCounter, 300_000);
    await use();
    signal('SIGINT');
    await until('its processes have exited', () => processesWith(cwd).length === 0, 60_000);
    await closed;
  } catch (cause) {
    signal('SIGKILL');
    for (const pid of processesWith(cwd)) process.kill(Number(pid), 'SIGKILL');
    throw new Error(`npm run ${script}:\n${log}`, { cause });
  }
}

async function serve(cwd: string, script: 'start' | 'preview'): Promise<void> {
  const url = `http://localhost:${await freePort()}`;
  await using page = await browser.newPage();
  page.setDefaultTimeout(120_000);
  await withServer(cwd, script, url, async () => {
    await expectLiveCounter(url, page);
    await expectSocketsWork(url, page);
  });
  // After a restart, a development server reloads the page, which would hide a fault.
  if (script === 'start') return;
  let reloads = 0;
  page.on('load', () => (reloads += 1));
  await page.locator('small:not(:empty)').waitFor();
  await withServer(cwd, script, url, async () => {
    await shows(page, await visit(url));
    await shows(page, await visit(url));
    assert.deepEqual([await page.locator('small').textContent(), reloads], ['', 0]);
  });
}

/** Adds a procedure at /add to the template's Worker. Each `save` gives `RaftNode` a new class. */
function withProcedure(source: string, save: number): string {
  const added = `import { procedure } from 'quorate/client';
    import { openTenant, withProcedures } from 'quorate/worker';
    const add = procedure('add', async (tx) => {
      const sum = Number((await tx.get('sum'))?.text() ?? 0) + 1;
      tx.put('sum', sum);
      return sum;
    });
    export class RaftNode extends withProcedures(add) { save = ${save}; }`;
  return source
    .replace("export { RaftNode } from 'quorate/worker';", added)
    .replace(
      'fetch(request, env, ctx) {',
      "$& if (request.url.endsWith('/add')) return add(openTenant(env, 'default')).then((sum) => Response.json(sum));",
    );
}

async function saveWhileBusy(project: string): Promise<void> {
  const [file, url] = [join(project, 'worker.ts'), `http://localhost:${await freePort()}`];
  const source = readFileSync(file, 'utf8');
  writeFileSync(file, withProcedure(source, 0));
  const sums: number[] = [];
  let isSaving = true;
  const add = async () => {
    const response = await fetch(`${url}/add`);
    assert.equal(response.status, 200, await response.clone().text());
    sums.push(Number(await response.text()));
  };
  const keepAdding = async () => {
    while (isSaving) await add();
  };
  const keepSaving = async () => {
    for (let save = 1; isSaving && save <= 12; save++) {
      writeFileSync(file, withProcedure(source, save));
      await sleep(1_500);
    }
  };
  await withServer(project, 'start', url, async () => {
    await add();
    const stop = () => (isSaving = false);
    await Promise.all([keepSaving().then(stop), ...Array.from({ length: 4 }, keepAdding)]).finally(
      stop,
    );
    assert.deepEqual(
      sums.toSorted((a, b) => a - b),
      sums.map((_, at) => at + 1),
    );
  }).finally(() => writeFileSync(file, source));
}

/** pnpm fails on an install script that it has no rule for, and Yarn installs no peers. */
function expectPortable(project: string): void {
  const read = (file: string) => JSON.parse(readFileSync(join(project, file), 'utf8'));
  const { allowScripts } = read('package.json');
  const locked = Object.entries<Record<string, boolean>>(read('package-lock.json').packages);
  const unlisted = locked.flatMap(([path, { hasInstallScript, peer, optional }]) => {
    const name = path.replace(/.*node_modules\//, '');
    const lacksRule =
      hasInstallScript && !(name in allowScripts) && existsSync(join(project, path));
    return lacksRule || (peer && !optional) ? [name] : [];
  });
  assert.deepEqual(unlisted, []);
}

async function expectIsolatedPreview(project: string): Promise<void> {
  const worker = basename(project);
  const { env = {}, migrations } = await previewFrom(worker, (variables) =>
    run(project, 'npm', ['run', 'deploy:preview'], variables),
  );
  const bound = Object.values(env).flatMap(({ type, service }) =>
    type === 'assets' ? [] : [service ?? type],
  );
  if (existsSync(join(project, 'store')))
    assert.deepEqual(bound, Array(2).fill(`${worker}-preview-store`));
  else assert.deepEqual([bound, migrations?.steps], [[], [{ new_sqlite_classes: ['RaftNode'] }]]);
}

const chosen = process.argv.slice(2);
for (const name of chosen.length > 0 ? chosen : readdirSync(join(root, 'examples/frameworks')))
  test(name, async (t) => {
    const project = join(directory, `my-${name}`);
    await run(root, process.execPath, ['scripts/create.ts', project, name]);
    // The report at the end comes only after many minutes.
    const step = (title: string, check: () => Promise<unknown>) =>
      t.test(title, async () => {
        await check().catch((error) => {
          console.error(error);
          throw error;
        });
      });
    const npmRun = (...args: string[]) => run(project, 'npm', ['run', ...args]);
    await step('lists what pnpm and Yarn need', async () => expectPortable(project));
    await step('checks its types', () => npmRun('check'));
    await step('passes its test', async () => assert.match(await npmRun('test'), /pass 2\b/));
    await step('shows a live counter in development', () => serve(project, 'start'));
    if (name === 'react-router')
      await step('loses no call of a procedure while a file is saved', () =>
        saveWhileBusy(project),
      );
    await step('shows a live counter from its build, also after a restart', () =>
      serve(project, 'preview'),
    );
    await step('passes a dry run of its deployment', async () => {
      const output = await npmRun('deploy', '--', '--dry-run');
      assert.match(output, /--dry-run: exiting now/);
      if (!existsSync(join(project, 'store'))) return;
      assert.match(output, new RegExp(`my-${name}-store#Server`));
      for (const script of ['deploy:store', 'deploy:preview-store'])
        assert.match(await npmRun(script, '--', '--dry-run'), /--dry-run: exiting now/);
    });
    await step("deploys a preview without production's data", () => expectIsolatedPreview(project));
    await step('still checks its types after a build', async () => {
      await npmRun('types');
      await npmRun('check');
    });
    rmSync(project, { recursive: true });
  });
