/**
 * `npm run compare -- COMMIT PROGRAM [ARGUMENT…]` runs a program against a build of that commit, and
 * then against this checkout. See CONTRIBUTING.md.
 */
import { execFileSync, spawn } from 'node:child_process';
import { once } from 'node:events';
import { existsSync, mkdirSync, mkdtempSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { createInterface } from 'node:readline';
import { root } from './launcher/checkout.mjs';
import { run } from './launcher/processes.mjs';

const git = (...args: string[]) =>
  execFileSync('git', args, { cwd: root, maxBuffer: Infinity, stdio: 'pipe' });

async function npm(cwd: string, ...args: string[]): Promise<void> {
  if ((await run('npm', args, { cwd, stdio: ['ignore', 2, 2] })) !== 0)
    throw new Error(`npm ${args.join(' ')} failed in ${cwd}`);
}

/** The build is outside the checkout, so that it cannot load the checkout's dependencies. */
async function buildCommit(commit: string): Promise<string> {
  const hash = String(git('rev-parse', '--verify', `${commit}^{commit}`)).trim();
  const directory = join(`${root}-builds`, hash.slice(0, 12));
  const marker = join(directory, '.built');
  if (existsSync(marker)) return directory;
  rmSync(directory, { recursive: true, force: true });
  mkdirSync(directory, { recursive: true });
  execFileSync('tar', ['-xf', '-'], { cwd: directory, input: git('archive', hash) });
  // The script `prepare` builds the package.
  await npm(directory, 'ci', '--include=dev', '--no-audit', '--no-fund');
  writeFileSync(marker, '');
  return directory;
}

/** Resolves to the program's exit code, or to the signal that killed it. */
async function runAgainst(cwd: string, [program, ...args]: string[]): Promise<number | string> {
  const DATA_DIR = mkdtempSync(join(tmpdir(), 'quorate-compare-'));
  const server = spawn(process.execPath, ['scripts/serve.ts'], {
    cwd,
    env: { OPEN_TENANTS: 'true', ...process.env, HOST: '127.0.0.1', PORT: '0', DATA_DIR },
    stdio: ['ignore', 'pipe', 'inherit'],
  });
  const exited = once(server, 'exit');
  const stop = () => server.kill();
  process.on('SIGINT', stop).on('SIGTERM', stop);
  try {
    const url = await new Promise((found, failed) => {
      createInterface(server.stdout).on('line', (line) => {
        const match = /listening on (http:\/\/[\d.:]+)/.exec(line);
        if (match) found(match[1]);
      });
      server.on('exit', () => failed(new Error(`The server in ${cwd} did not start`)));
    });
    const env = { ...process.env, BASE: `${url}/t/compare` };
    const result = await run(program, args, { cwd, env });
    if (server.killed) throw new Error('The comparison was interrupted');
    return result;
  } finally {
    stop();
    await exited;
    process.off('SIGINT', stop).off('SIGTERM', stop);
    rmSync(DATA_DIR, { recursive: true, force: true });
  }
}

/** A path is relative to the directory in which npm was started. Other names are found on the PATH. */
function commandFor(program: string): string[] {
  const path = resolve(process.env.INIT_CWD ?? '', program);
  const isScript = /\.[cm]?[jt]s$/.test(program);
  if (!isScript && !program.includes('/')) return [program];
  if (!existsSync(path)) throw new Error(`${path} does not exist`);
  return isScript ? [process.execPath, path] : [path];
}

try {
  const [, , commit, program, ...args] = process.argv;
  if (!commit || !program) throw new Error('Usage: npm run compare -- COMMIT PROGRAM [ARGUMENT…]');
  const command = [...commandFor(program), ...args];
  const builds = { [commit]: await buildCommit(commit), 'this checkout': root };
  await npm(root, 'run', '--silent', 'build');
  const results = new Set();
  for (const [name, directory] of Object.entries(builds)) {
    console.log(`== ${name} (${directory})`);
    const result = await runAgainst(directory, command);
    console.log(`== ${name}: the program exited with ${result}`);
    results.add(result);
  }
  process.exitCode = results.size === 1 ? 0 : 1;
} catch (error) {
  console.error((error as Error).message);
  process.exit(2);
}
