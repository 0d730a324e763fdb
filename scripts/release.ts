/**
 * `npm run release [-- --tag vX.Y.Z]` prepares the tarballs of the three packages. It publishes nothing.
 * test/e2e/project/package.test.ts builds, packs, installs and uses them. They are copied to release/ only if it passes.
 */
import { spawn, spawnSync } from 'node:child_process';
import { once } from 'node:events';
import { cpSync, mkdtempSync, readFileSync, rmSync, statSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { parseArgs } from 'node:util';
import { spawnGuard } from '../self-hosted/node/serving/guard.ts';

const root = join(import.meta.dirname, '..');
const output = join(root, 'release');
const packages = ['quorate', 'quorate-client', 'quorate-worker'];

// The handlers are registered first, so that no signal can leave a process or a file behind.
const interrupted = new AbortController();
for (const signal of ['SIGINT', 'SIGTERM', 'SIGHUP'])
  process.on(signal, () => interrupted.abort(new Error('The command was interrupted.')));

interface Report {
  readonly testResults: readonly {
    readonly assertionResults: readonly { ancestorTitles: string[]; status: string }[];
  }[];
}

/** Runs Vitest in its own process group, so that an interruption also stops the programs that it has started. */
async function runVitest(args: string[], env: NodeJS.ProcessEnv): Promise<void> {
  const vitest = spawn(join(root, 'node_modules', '.bin', 'vitest'), args, {
    cwd: root,
    env,
    stdio: ['ignore', 'inherit', 'inherit'],
    detached: true,
  });
  await once(vitest, 'spawn');
  const group = -Number(vitest.pid);
  const dismissGuard = spawnGuard(group);
  const killGroup = () => {
    try {
      process.kill(group, 'SIGKILL');
    } catch {
      // The process group has already exited.
    }
  };
  interrupted.signal.addEventListener('abort', killGroup);
  const [status] = await once(vitest, 'exit');
  killGroup();
  dismissGuard();
  interrupted.signal.throwIfAborted();
  if (status !== 0)
    throw new Error('The package tests failed. Fix the errors above, then run the command again.');
}

/** Returns the number of tests that passed for each package. Vitest also exits with 0 if it has skipped them all. */
async function packAndTest(destination: string): Promise<number[]> {
  const reportFile = join(destination, 'report.json');
  const args = [
    ...['run', 'test/e2e/project/package.test.ts', '--testNamePattern', '^the package '],
    ...['--reporter=verbose', '--reporter=json', `--outputFile.json=${reportFile}`],
  ];
  // With TMPDIR, the tests' installations are deleted even if the tests are interrupted.
  const directories = { PACK_DESTINATION: destination, TMPDIR: destination };
  await runVitest(args, { ...process.env, LONG_TESTS: 'true', ...directories });

  const report = JSON.parse(readFileSync(reportFile, 'utf8')) as Report;
  const tests = report.testResults.flatMap((file) => file.assertionResults);
  return packages.map((name) => {
    const own = tests.filter(({ ancestorTitles }) => ancestorTitles[0] === `the package ${name}`);
    if (own.length === 0 || own.some(({ status }) => status !== 'passed'))
      throw new Error(`Tests of ${name} were skipped, so the package is not verified.`);
    return own.length;
  });
}

/** The packages are built from the working tree, so they can differ from the commit that gets the tag. */
function warnIfUncommitted(): void {
  const { stdout } = spawnSync('git', ['status', '--short'], { cwd: root, encoding: 'utf8' });
  if (!stdout) return;
  console.warn('Warning: the packages were built with these uncommitted changes:');
  console.warn(stdout.trimEnd());
}

async function release(scratch: string): Promise<void> {
  const { tag } = parseArgs({ options: { tag: { type: 'string' } } }).values;
  const { version } = JSON.parse(readFileSync(join(root, 'package.json'), 'utf8'));
  if (tag !== undefined && tag !== `v${version}`)
    throw new Error(`The tag "${tag}" does not match package.json. Expected "v${version}".`);

  const files = packages.map((name) => `${name}-${version}.tgz`);
  // A failed run must not leave an earlier run's tarballs to be published.
  const removeTarballs = () => {
    for (const file of files) rmSync(join(output, file), { force: true });
  };
  removeTarballs();
  const counts = await packAndTest(scratch);

  try {
    for (const file of files) cpSync(join(scratch, file), join(output, file));
  } catch (error) {
    removeTarballs();
    throw error;
  }
  for (const [index, file] of files.entries()) {
    const kilobytes = Math.round(statSync(join(output, file)).size / 1000).toLocaleString('en');
    console.log(`./release/${file}: ${kilobytes} kB, ${counts[index]} tests passed`);
  }
  console.log('All packages were installed and tested. Nothing was published.');
  warnIfUncommitted();
}

const scratch = mkdtempSync(join(tmpdir(), 'quorate-'));
try {
  await release(scratch);
} catch (error) {
  console.error(`No release was prepared. ${error instanceof Error ? error.message : error}`);
  process.exitCode = 1;
} finally {
  rmSync(scratch, { recursive: true, force: true, maxRetries: 5 });
}
