/** Ensures that child processes exit with this process, even if it is killed with SIGKILL. */
import { type ChildProcess, type SpawnOptions, spawn } from 'node:child_process';
import { existsSync } from 'node:fs';

const shell = '/bin/sh';

/**
 * A terminal that closes sends SIGHUP to the whole process group, but only this process decides
 * what that means (stop-request.ts). The program keeps the shell's process ID.
 */
export function spawnIgnoringHangUp(
  program: string,
  args: readonly string[],
  options: SpawnOptions,
): ChildProcess {
  if (!existsSync(shell)) return spawn(program, args, options);
  return spawn(shell, ['-c', 'trap "" HUP; exec "$@"', 'quorate', program, ...args], options);
}

/**
 * Kills `target` if this process exits without stopping it. A shell waits on a pipe whose other end
 * only this process holds. When the kernel closes that end, the shell kills `target`. The shell
 * runs in its own session, so that a signal to this process group does not kill it first.
 *
 * `target` is a process ID, or a negated process group ID, as in kill(2). Call the returned
 * function after `target` has exited.
 */
export function spawnGuard(target: number): () => void {
  const script = 'trap "" INT TERM HUP; read -r word || kill -s KILL -- "$1" 2>/dev/null';
  const guard = spawn(shell, ['-c', script, 'quorate-guard', String(target)], {
    stdio: ['pipe', 'ignore', 'ignore'],
    detached: true,
  });
  guard.unref();
  // Without a shell, at least an ordinary exit leaves nothing behind.
  const kill = () => {
    try {
      process.kill(target, 'SIGKILL');
    } catch {
      // The target has already exited.
    }
  };
  guard.on('error', () => process.once('exit', kill));
  guard.stdin.on('error', () => {});
  return () => {
    process.off('exit', kill);
    guard.stdin.end('dismissed\n');
  };
}
