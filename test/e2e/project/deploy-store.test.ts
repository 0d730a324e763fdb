// @module-tag nightly
/** The templates' `deploy:store`, with the real Wrangler and the variable that Workers Builds sets. */
import { spawnSync } from 'node:child_process';
import {
  cpSync,
  mkdirSync,
  mkdtempSync,
  readFileSync,
  rmSync,
  symlinkSync,
  writeFileSync,
} from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';

const root = join(import.meta.dirname, '..', '..', '..');
const cwd = mkdtempSync(join(tmpdir(), 'quorate-store-'));

beforeAll(() => {
  cpSync(join(root, 'examples/frameworks/nuxt'), cwd, { recursive: true });
  writeFileSync(join(cwd, 'store/worker.ts'), 'export default {}; export class RaftNode {}');
  mkdirSync(join(cwd, 'node_modules'));
  symlinkSync(join(root, 'node_modules/wrangler'), join(cwd, 'node_modules/wrangler'));
});
afterAll(() => rmSync(cwd, { recursive: true }));

function dryRun(command: string, buildsWorker: string | undefined) {
  const [script = '', ...flags] = command.split(' ');
  const { scripts } = JSON.parse(readFileSync(join(cwd, 'package.json'), 'utf8'));
  const args = [...scripts[script].split(' ').slice(1), '--dry-run', ...flags];
  const env = {
    ...process.env,
    WRANGLER_CI_OVERRIDE_NAME: buildsWorker,
    WRANGLER_HIDE_BANNER: 'true',
    WRANGLER_SEND_METRICS: 'false',
  };
  const { status, stdout, stderr } = spawnSync(process.execPath, args, { cwd, env });
  return { status, output: `${stdout}${stderr}` };
}

it.for([
  ['deploy:store', 'quorate-nuxt'],
  ['deploy:store --name other', 'quorate-nuxt-store'],
  ['deploy:preview-store', 'quorate-nuxt-store'],
] as const)('%s refuses in a build of %s', ([command, worker]) => {
  const { status, output } = dryRun(command, worker);
  expect([status, output]).toEqual([1, expect.stringContaining(`replace the Worker ${worker}.`)]);
  expect(output).not.toContain('Total Upload');
});

it.for([
  ['deploy:store --name other', undefined],
  ['deploy:store', 'quorate-nuxt-store'],
  ['deploy:store --name=other', 'other'],
  ['deploy:store --env test', 'quorate-nuxt-store-test'],
] as const)('%s deploys if WRANGLER_CI_OVERRIDE_NAME is %s', ([command, worker]) => {
  const { status, output } = dryRun(command, worker);
  expect([status, output]).toEqual([0, expect.stringContaining('Total Upload')]);
  expect(output).not.toContain('Failed to match');
});

it('fails if Wrangler does', () => {
  expect(dryRun('deploy:store --no-such-flag', undefined).status).toBe(1);
});
