// @module-tag nightly
// @module-tag linux
/** In a fresh clone, `npm start` builds the package in the background. */
import { spawnSync } from 'node:child_process';
import { cpSync, mkdtempSync, readdirSync, rmSync, symlinkSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { expect, it, onTestFinished } from 'vitest';
import { spawnDevServer } from '../../support/dev-server.ts';
import { freePort } from '../../support/free-port.ts';
import { processesWith } from '../../support/processes-with.ts';
import { waits } from '../../support/waits.ts';

it('leaves no process or file behind if it stops during that build', async () => {
  const clone = mkdtempSync(join(tmpdir(), 'quorate-dev-'));
  onTestFinished(() => rmSync(clone, { recursive: true, force: true }));
  const copied = [
    'src',
    'cli',
    'etcd',
    'self-hosted',
    'client',
    'console',
    'scripts',
    'docs',
    'README.md',
    'LICENSE',
    'CHANGELOG.md',
  ];
  for (const name of [...copied, 'package.json', 'tsconfig.json', 'wrangler.toml'])
    cpSync(name, join(clone, name), { recursive: true });
  symlinkSync(resolve('node_modules'), join(clone, 'node_modules'));
  const variables = { PORT: String(await freePort()), DATA_DIR: join(clone, 'data') };
  const server = spawnDevServer(variables, clone);
  onTestFinished(() => server.stop());
  await server.url;
  // The type checker is a child of the build.
  const commands = () => spawnSync('ps', ['-eo', 'args'], { encoding: 'utf8' }).stdout;
  await expect.poll(commands, { timeout: waits.job }).toContain(`--outDir ${clone}`);
  await server.stop('SIGINT');
  await expect.poll(() => processesWith(clone), { timeout: 1_000 }).toEqual([]);
  expect(readdirSync(join(clone, '.dist'))).toEqual([]);
});
