// @module-tag nightly
// @module-tag linux
/** Each step of docs/start/ticket-shop.md prints what the page shows. package.test.ts runs the shop's own tests. */
import { exec, execFile } from 'node:child_process';
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { promisify } from 'node:util';
import { build } from 'esbuild';
import { convertV4MiniflareOptions, Miniflare } from 'miniflare';
import { expect, it, onTestFinished } from 'vitest';
import { clientScriptModule } from '../../../scripts/build-client-script.ts';
import { workerBuild } from '../../../scripts/build-worker.ts';
import { isBrowserMissing, openBrowser, withPage } from '../../support/browser.ts';
import { saveFiles } from '../../support/documented-workers.ts';

const steps = readFileSync('docs/start/ticket-shop.md', 'utf8')
  .replace(/^ {3}/gm, '')
  .split('\n## ')
  .slice(1);
const project = mkdtempSync(join(tmpdir(), 'quorate-shop-'));

/** Saves a step's files, and restarts the Worker with its data. */
async function start(step: string): Promise<Miniflare> {
  saveFiles(step, project);
  const { outputFiles } = await build({
    ...workerBuild,
    entryPoints: [join(project, 'worker.ts')],
    alias: {
      'quorate/client/script': join(project, 'script.js'),
      'quorate/client': './client/index.ts',
      'quorate/worker': './src/worker.ts',
    },
  });
  return new Miniflare(
    convertV4MiniflareOptions({
      modules: true,
      script: outputFiles[0]?.text ?? '',
      compatibilityDate: '2026-11-17',
      cf: false,
      bindings: { QUORATE_API_TOKEN: 'sesame' },
      durableObjects: { RAFT_NODE: { className: 'RaftNode', useSQLite: true } },
      resourcePersistencePath: join(project, 'data'),
    }),
  );
}

async function expectOutput(step: string, { host }: URL): Promise<void> {
  const [, script = '', shown] = /```sh\n([^`]+)\n```\n\n```text\n([^`]+)\n```/.exec(step) ?? [];
  const lines: string[] = [];
  for (const command of script.split('\n'))
    lines.push((await promisify(exec)(command.replace('127.0.0.1:8787', host))).stdout);
  expect(lines.join('\n')).toBe(shown);
}

/** On a busy machine, 300 transactions run out of time, so their rush has a tenth of the buyers and of the tickets. */
async function expectRush(step: string, { host, origin }: URL): Promise<void> {
  const isProcedure = step.includes('withProcedures');
  const scale = isProcedure ? 1 : 10;
  const script = readFileSync(join(project, 'rush.mjs'), 'utf8')
    .replace('127.0.0.1:8787', host)
    .replace('length: 299', `length: ${300 / scale - 1}`)
    .replace("body: '0'", `body: '${100 - 100 / scale}'`);
  writeFileSync(join(project, 'local.mjs'), script);
  const { stdout } = await promisify(execFile)(process.execPath, [join(project, 'local.mjs')]);
  const [, shown = ''] = /```text\n([^`]+)```/.exec(step) ?? [];
  expect(stdout.replace(/\d+ ms/, '… ms')).toBe(
    shown.replace(/\d+/g, (count) => `${Number(count) / scale}`),
  );

  const headers = { authorization: 'Bearer sesame' };
  const metrics = await (await fetch(`${origin}/kv/metrics`, { headers })).text();
  expect(/^quorate_member_procedure_runs_total/m.test(metrics)).toBe(isProcedure);
}

async function expectLivePage(step: string, url: URL): Promise<void> {
  const browser = await openBrowser();
  onTestFinished(() => browser.close());
  await withPage(browser, url.href, async (page) => {
    await page.getByText('Tickets sold: 3').waitFor();
    expect(await page.locator('meta[name=viewport]').count()).toBe(1);
    await expectOutput(step, url);
    await page.getByText('Tickets sold: 4').waitFor();
  });
}

it('the shop sells tickets, limits each buyer, shows its sales live, survives a rush, takes payments and reports them', async () => {
  onTestFinished(() => rmSync(project, { recursive: true }));
  writeFileSync(join(project, 'script.js'), await clientScriptModule());
  expect(steps).toHaveLength(7);
  for (const step of steps) {
    const worker = await start(step);
    try {
      const url = await worker.ready;
      const hasPage = step.includes('`page.ts`');
      if (step.includes('node rush.mjs')) await expectRush(step, url);
      else await (hasPage && !isBrowserMissing ? expectLivePage : expectOutput)(step, url);
      if (hasPage) expect((await fetch(`${url}live/v1/kv/orders/ann/1`)).status).toBe(403);
    } finally {
      await worker.dispose();
    }
  }
});
