/** `npm run test:method -- workerd` runs tests on another version of workerd (test/README.md). */
import { spawnSync } from 'node:child_process';
import { existsSync } from 'node:fs';
import { createRequire } from 'node:module';
import { resolve } from 'node:path';
import { workerdTests } from './files.ts';
import { installedWorkerd } from './versions.ts';

const usage = `Usage: npm run test:method -- workerd PACKAGE [FILE…]

Runs the tests that depend on workerd, or the given files, on another version of it.
PACKAGE is the name or the directory of an installed copy of the npm package "workerd",
such as workerd-latest or ../next/node_modules/workerd.`;

function refuse(problem: string): never {
  console.error(`${problem}\n\n${usage}`);
  process.exit(2);
}

function binaryOf(name: string): unknown {
  try {
    return createRequire(import.meta.url)(`${name}/lib/main.js`).default;
  } catch (error) {
    refuse(`Cannot load workerd from ${name}: ${(error as Error).message.split('\n')[0]}`);
  }
}

// The reporter's replay command has a second `--` before its files.
const [given, ...files] = process.argv.slice(2).filter((word) => word !== '--');
if (given === '--help' || given === '-h') {
  console.log(usage);
  process.exit(0);
}
if (!given) refuse('PACKAGE is missing.');
const name = existsSync(given) ? resolve(given) : given;
const binary = binaryOf(name);
if (typeof binary !== 'string') refuse(`${given} is not a copy of workerd.`);
const filters = files.length > 0 ? files : workerdTests;
// Vitest would silently skip a file that has been renamed.
const missing = filters.find((path) => !existsSync(path));
if (missing) refuse(`${missing} does not exist.`);

const { version, env } = installedWorkerd(name);
console.log(`Testing workerd ${version}`);
const { status } = spawnSync(process.execPath, ['scripts/run.mjs', 'vitest', 'run', ...filters], {
  stdio: 'inherit',
  env: {
    ...process.env,
    ...env,
    MINIFLARE_WORKERD_PATH: binary,
    LONG_TESTS: 'true',
    TEST_COMMAND: `npm run test:method -- workerd ${given}`,
  },
});
process.exit(status ?? 1);
