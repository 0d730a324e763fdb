// @module-tag nightly
/** Commits a new starter project, and uses a clone of it with each real package manager. */
import { execFile } from 'node:child_process';
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { delimiter, join } from 'node:path';
import { promisify } from 'node:util';
import { afterAll, beforeAll, expect, it } from 'vitest';

const root = join(import.meta.dirname, '..', '..', '..');
const top = mkdtempSync(join(tmpdir(), 'quorate-managers-'));
const project = join(top, 'My Projects', 'my-app');
/** Each package manager downloads the tools into a cache of its own. */
const timeout = 1_200_000;

/** Imitates a shell outside this checkout. */
const env: Record<string, string | undefined> = {
  ...Object.fromEntries(
    Object.entries(process.env).filter(([name]) =>
      /^(HOME|npm_config_(registry|cache)|NODE_EXTRA_CA_CERTS|\w+_PROXY)$/i.test(name),
    ),
  ),
  PATH: (process.env.PATH ?? '')
    .split(delimiter)
    .filter((path) => !path.includes('node_modules'))
    .join(delimiter),
  NO_COLOR: '1',
  CLOUDFLARE_CF_FETCH_ENABLED: 'false',
  WRANGLER_HIDE_BANNER: 'true',
  WRANGLER_SEND_METRICS: 'false',
  YARN_ENABLE_TELEMETRY: 'false',
};

async function run(cwd: string, file: string, ...args: string[]): Promise<string> {
  const done = promisify(execFile)(file, args, { cwd, env: env as NodeJS.ProcessEnv });
  return (await done.catch((error) => expect.fail(`${error}${error.stdout}`))).stdout;
}

beforeAll(async () => {
  // Yarn does not read all of npm's settings.
  const registry = (await run(top, 'npm', 'config', 'get', 'registry')).trim();
  env.npm_config_registry = registry;
  env.YARN_NPM_REGISTRY_SERVER = registry;
  env.YARN_UNSAFE_HTTP_WHITELIST = new URL(registry).hostname;

  await run(root, process.execPath, 'scripts/create.ts', project);
  await run(project, 'git', 'init');
  await run(project, 'git', 'add', '.');
  const author = ['-c', 'user.name=Test', '-c', 'user.email=test@example.com'];
  await run(project, 'git', ...author, 'commit', '--message=Create the project');
}, timeout);
afterAll(() => rmSync(top, { recursive: true, force: true }));

it.for([
  ['npm@12.2.3', 'npm', 'ci'],
  ['pnpm@12.31.0', 'pnpm', 'install'],
  ['yarn@1.22.22', 'yarn', 'install'],
  ['@yarnpkg/cli-dist@4.19.0', 'yarn', 'install'],
] as const)('%s installs, checks and tests it', { timeout }, async ([spec, program, install]) => {
  const directory = mkdtempSync(join(top, `${program}-`));
  const [tools, clone] = [join(directory, 'tools'), join(directory, 'my-app')];
  await run(directory, 'npm', 'install', '--prefix', tools, '--no-audit', '--no-fund', spec);
  await run(directory, 'git', 'clone', project, clone);
  if (program !== 'npm') rmSync(join(clone, 'package-lock.json'));

  const manager = join(tools, 'node_modules', '.bin', program);
  await run(clone, manager, install);
  await run(clone, manager, 'run', 'check');
  expect(await run(clone, manager, 'run', 'test')).toMatch(/Tests +1 passed/);
  rmSync(directory, { recursive: true });
});
