// @module-tag long
// @module-tag linux
/** The commands of the README and the Quickstart print what the blocks below them show. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { mkdtempSync, readdirSync, readFileSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { isBrowserMissing, openBrowser, withPage } from '../../support/browser.ts';
import { freePort } from '../../support/free-port.ts';
import { processesWith } from '../../support/processes-with.ts';
import { waits } from '../../support/waits.ts';

const port = String(await freePort());
const pages = ['README.md', 'docs/start/quickstart.md']
  .map((page) => readFileSync(page, 'utf8'))
  .join('')
  .replaceAll('8787', port);
const blocks = [...pages.matchAll(/^```sh\n([^`]*)\n```(?:\n\n```text\n([^`]*)\n```)?/gm)].map(
  ([, script = '', shown = '']) => ({ commands: script.split('\n'), shown }),
);
const isRequest = (command: string) => command.startsWith('curl');
const wranglerDev =
  'npx wrangler dev --var QUORATE_OPEN_DEFAULT:true --var QUORATE_OPEN_TENANTS:true';
const failover = 'npm run example:failover';
const slow = { timeout: waits.job };

/** `…` stands for omitted text. */
const patternOf = (shown: string) =>
  new RegExp(`^${RegExp.escape(shown).replaceAll('…', '.*')}$`, 'm');

function temporaryDirectory(): string {
  const directory = mkdtempSync(join(tmpdir(), 'quorate-'));
  onTestFinished(() => rmSync(directory, { recursive: true, force: true }));
  return directory;
}

function runInTerminal(command: string, variables = {}) {
  const child = spawn('bash', ['-c', command], {
    env: { ...process.env, ...variables },
    detached: true,
  });
  const closed = once(child, 'close');
  const pressCtrlC = async () => {
    if (child.exitCode === null && child.signalCode === null)
      process.kill(-Number(child.pid), 'SIGINT');
    await closed;
  };
  const terminal = { stdout: '', stderr: '', closed, pressCtrlC };
  for (const name of ['stdout', 'stderr'] as const)
    child[name].on('data', (text) => {
      terminal[name] += text;
    });
  onTestFinished(pressCtrlC);
  return terminal;
}

/** Each request has one line in the block of output. */
async function expectShownResponses(KV: string, from = blocks): Promise<void> {
  for (const { commands, shown } of from)
    for (const [index, command] of commands.filter(isRequest).entries()) {
      const response = shown.split('\n')[index] || 'missing';
      const curl = runInTerminal(command, { KV });
      await expect.poll(() => curl.stdout, { message: command }).toMatch(patternOf(response));
    }
}

it('both pages use one server, whose console shows three members', async () => {
  const others = blocks.flatMap(({ commands }) => commands).filter((text) => !isRequest(text));
  const KV = `http://127.0.0.1:${port}`;
  expect(others).toEqual([
    'npm run create -- ../my-app',
    'cd ../my-app',
    'npm test',
    'npm start',
    'npm start',
    failover,
    'npm test',
    `KV=${KV}`,
    'npm install',
    wranglerDev,
  ]);
  const server = runInTerminal('npm start', { PORT: port, DATA_DIR: temporaryDirectory() });
  await expect.poll(() => server.stdout + server.stderr, slow).toContain(`is listening on ${KV}`);
  await expectShownResponses(KV);
  if (isBrowserMissing) return;
  const browser = await openBrowser();
  onTestFinished(() => browser.close());
  await withPage(browser, String(/http\S+\/members\//.exec(pages)), async (page) => {
    const count = (name: RegExp) => page.getByRole('row', { name }).count();
    await expect
      .poll(() => Promise.all([/\bleader\b/i, /\bfollower\b/i].map(count)))
      .toEqual([1, 2]);

    const requested: string[] = [];
    page.on('request', (request) => requested.push(request.url()));
    await page.getByRole('button', { name: 'Go to' }).click();
    await page.getByLabel('Page or tenant', { exact: true }).pressSequentially('acme');
    await page.getByRole('button', { name: 'Open the tenant acme' }).waitFor();
    expect(requested.filter((url) => url.includes('/t/a'))).toEqual([]);
    await page.keyboard.press('Enter');
    await page.getByRole('link', { name: 'Keys', exact: true }).click();
    await page.getByText('howdy').first().waitFor();
  });
});

it('the direct wrangler command serves the same requests', { tags: ['nightly'] }, async () => {
  const flags = `--port ${port} --inspector-port 0 --persist-to ${temporaryDirectory()}`;
  const server = runInTerminal(`${wranglerDev} ${flags}`, {
    WRANGLER_SEND_METRICS: 'false',
    WRANGLER_HIDE_BANNER: 'true',
    CLOUDFLARE_CF_FETCH_ENABLED: 'false',
  });
  await expect.poll(() => server.stdout + server.stderr, slow).toContain('Ready on');
  const withoutFaults = blocks.filter(({ commands }) => !commands.join().includes('/dev/'));
  await expectShownResponses(`http://127.0.0.1:${port}`, withoutFaults);
});

it('the failover example elects another leader, loses nothing and cleans up', async () => {
  const TMPDIR = temporaryDirectory();
  const example = runInTerminal(failover, { TMPDIR, API_TOKEN: 'unrelated' });
  expect((await example.closed)[0], example.stderr).toBe(0);
  const general = (text: string) => text.replace(/\b(\d+|[abc])\b/g, '_');
  const page = readFileSync('docs/operate/self-hosting.md', 'utf8');
  const shown = /^npm run example:failover\n```\n\n```text\n([^`]+)/m.exec(page)?.[1];
  expect(general(example.stdout)).toContain(general(shown ?? 'missing'));
  expect(new Set(example.stdout.match(/Node . is the/g)).size).toBe(2);
  await expectCleanedUp(TMPDIR);
});

it('the failover example cleans up after Ctrl-C', async () => {
  const TMPDIR = temporaryDirectory();
  const example = runInTerminal(failover, { TMPDIR });
  await expect.poll(() => example.stdout + example.stderr, slow).toContain('Killing');
  await example.pressCtrlC();
  expect(example.stdout).not.toContain('caught up');
  await expectCleanedUp(TMPDIR);
});

async function expectCleanedUp(directory: string): Promise<void> {
  expect(readdirSync(directory).filter((name) => name !== 'node-compile-cache')).toEqual([]);
  await expect.poll(() => processesWith(directory)).toEqual([]);
}
