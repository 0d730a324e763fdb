/** Runs programs so that signals and exit codes pass through the launcher unchanged. */
import { spawn } from 'node:child_process';
import { once } from 'node:events';
import { constants } from 'node:os';
import { basename } from 'node:path';
import { root } from './checkout.mjs';

const isWindows = process.platform === 'win32';
const signals = ['SIGINT', 'SIGTERM', 'SIGHUP'];
const parentPollMs = 200;
/** Read at once, because it changes when the parent is killed. */
const parent = process.ppid;
let watchesParent = process.env.npm_lifecycle_event !== undefined;
let stoppedBy = null;

/** Resolves to the program's exit code, or to the name of the signal that killed it. */
export async function run(program, args, options = {}) {
  // The previous step may have handled the signal and exited with 0.
  if (stoppedBy !== null) exitLike(stoppedBy);
  const child = spawn(program, args, { cwd: root, stdio: 'inherit', ...options });
  const forward = (signal) => {
    // SIGHUP stops npm even under nohup, so the program alone decides what it means.
    if (signal === 'SIGHUP') watchesParent = false;
    else stoppedBy = signal;
    // Windows sends Ctrl-C to the program too, whereas `kill` would not let it clean up.
    if (!isWindows) child.kill(signal);
  };
  for (const signal of signals) process.on(signal, forward);
  // If npm is killed, it cannot forward a signal. The second poll lets a SIGHUP arrive first.
  let orphanedPolls = 0;
  const watch = setInterval(() => {
    if (watchesParent && process.ppid !== parent && ++orphanedPolls === 2) forward('SIGTERM');
  }, parentPollMs);
  const [code, signal] = await once(child, 'exit');
  clearInterval(watch);
  for (const name of signals) process.off(name, forward);
  return code ?? signal;
}

/** Runs npm. Its output goes to stderr, because stdout belongs to the command. */
export function npm(args, { cwd = root, variables = {} } = {}) {
  // The flags of the npm that runs this script are inherited as variables.
  const all = [...args, '--no-audit', '--no-fund', '--global=false', '--dry-run=false'];
  const options = { cwd, env: { ...process.env, ...variables }, stdio: ['ignore', 2, 2] };
  const script = process.env.npm_execpath ?? '';
  if (basename(script) === 'npm-cli.js') return run(process.execPath, [script, ...all], options);
  // Another package manager has started the launcher.
  if (!isWindows) return run('npm', all, options);
  // On Windows, npm is a batch file, which needs a shell. A path there cannot contain a quote.
  return run(`npm ${all.map((word) => `"${word}"`).join(' ')}`, [], { ...options, shell: true });
}

/** Replaces this process with the program where that is possible, and otherwise exits as the program does. */
export async function become(program, args) {
  process.chdir(root);
  if (!isWindows && stoppedBy === null && process.ppid === parent)
    process.execve(program, [program, ...args], { ...process.env });
  exitLike(await run(program, args));
}

/**
 * @param {string} message
 * @returns {never}
 */
export function fail(message) {
  console.error(message);
  process.exit(1);
}

/** Exits with a result of `run`. */
export function exitLike(result) {
  if (typeof result === 'number') process.exit(result);
  process.kill(process.pid, result);
  process.exit(128 + constants.signals[result]);
}
