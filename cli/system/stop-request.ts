/** Detects when a long-running command should stop. */
import { setTimeout as sleep } from 'node:timers/promises';

const parentPollMs = 200;
const sameKeystrokeMs = 200;

/**
 * Resolves on a signal, or when the npm process that runs the script is killed and so cannot
 * forward one. `scripts` are the script's names in package.json. Under any other parent, only
 * signals count.
 */
export function stopRequest(...scripts: readonly string[]): Promise<void> {
  // Node forgets that nohup has set SIGHUP to be ignored. But nohup also redirects the output.
  const hasTerminal = process.stdout.isTTY || process.stderr.isTTY;
  return new Promise((resolve) => {
    for (const signal of ['SIGTERM', 'SIGINT'] as const) process.on(signal, () => resolve());
    const isUnderNpm = scripts.includes(process.env.npm_lifecycle_event ?? '');
    const parentWatch = isUnderNpm ? watchParent(resolve) : undefined;
    process.on('SIGHUP', () => {
      // The same signal stops npm, even under nohup.
      clearInterval(parentWatch);
      if (hasTerminal) resolve();
      console.warn(
        hasTerminal
          ? 'Received SIGHUP, stopping. To keep running without a terminal, use nohup'
          : 'Received SIGHUP and ignored it. To stop this process, send SIGTERM',
      );
    });
  });
}

function watchParent(onGone: () => void): NodeJS.Timeout {
  const parent = process.ppid;
  let wasGone = false;
  return setInterval(() => {
    // Only at the second poll, so that a SIGHUP that has stopped the parent is handled first.
    if (wasGone) onGone();
    wasGone = process.ppid !== parent;
  }, parentPollMs).unref();
}

/**
 * Returns whether a failure was caused by a stop request. Ctrl-C reaches every process of the
 * terminal, so this process may see a child exit before it receives its own signal.
 */
export function wasStopRequested(stopRequested: Promise<void>): Promise<boolean> {
  return Promise.race([stopRequested.then(() => true), sleep(sameKeystrokeMs, false)]);
}
