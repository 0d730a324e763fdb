/**
 * A thread that runs many seeds. With `isTwice`, it repeats them in reverse order and expects the
 * same fingerprints, which shows that seeds leak no state.
 */
import { parentPort, workerData } from 'node:worker_threads';
import { inMacrotask, type Outcome, runSeed } from './run.ts';

export interface Share {
  readonly seeds: readonly number[];
  readonly isTwice: boolean;
  /** No seed starts once `process.uptime()` has passed this. The other clocks are simulated. */
  readonly untilSeconds: number;
}

export type Result = Pick<Outcome, 'seed' | 'violation' | 'counts'>;

/**
 * Stack traces are costly here, because every lost message creates an error. A failing seed is
 * rerun alone with them.
 */
Error.stackTraceLimit = 0;

const { seeds, isTwice, untilSeconds } = workerData as Share;

if (isTwice) await runTwice();
else for (const seed of seeds) if (process.uptime() < untilSeconds) postResult(await run(seed));

function run(seed: number): Promise<Outcome> {
  return inMacrotask(() => runSeed(seed));
}

async function runTwice(): Promise<void> {
  const fingerprints = new Map<number, string>();
  for (const seed of seeds) fingerprints.set(seed, (await run(seed)).fingerprint);
  for (const seed of seeds.toReversed()) {
    const outcome = await run(seed);
    const before = fingerprints.get(seed);
    const differs = `went as ${before}, and after other seeds as ${outcome.fingerprint}`;
    const violation = before === outcome.fingerprint ? outcome.violation : differs;
    postResult({ ...outcome, violation });
  }
}

function postResult({ seed, violation, counts }: Outcome): void {
  const result: Result = { seed, violation, counts };
  parentPort?.postMessage(result);
}
