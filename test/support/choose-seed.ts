import { spawnSync } from 'node:child_process';
import { randomInt } from 'node:crypto';

const seedCount = 2 ** 28;

/**
 * Returns the seed for a run. `wanted` is a number, `random` for a new seed, or `commit` for the first seven
 * digits of the commit's hash. The default is 1, as is the seed of `commit` outside a Git repository.
 */
export function chooseSeed(wanted = process.env.TEST_SEED): number {
  if (!wanted) return 1;
  if (wanted === 'random') return randomInt(seedCount);
  if (wanted === 'commit') return seedOfCommit();
  if (!/^\d+$/.test(wanted) || Number(wanted) >= seedCount)
    throw new Error(
      `TEST_SEED must be "random", "commit" or an integer below ${seedCount}, not "${wanted}"`,
    );
  return Number(wanted);
}

function seedOfCommit(): number {
  const git = spawnSync('git', ['rev-parse', 'HEAD'], {
    cwd: import.meta.dirname,
    encoding: 'utf8',
  });
  return git.status === 0 ? Number.parseInt(git.stdout.slice(0, 7), 16) : 1;
}

/** Passes the seed to the processes that run the tests. The reporter prints it after a failure. */
export function setSeed(): void {
  process.env.TEST_SEED = String(chooseSeed());
}
