/**
 * Simulates whole clusters from seeds (see README.md beside this file). Options of `npm run sim
 * --`:
 *
 * - `--seeds 1000`: the same seeds in each run, which start at TEST_SEED
 * - `--seeds 1000 --random`: new seeds in each run
 * - `--minutes 10`: as many seeds as fit into that time
 * - `--seeds 1000 --first 1`: seeds 1 to 1000
 * - `--seeds 100 --twice`: repeat in reverse order, and check that the results match
 * - `--seeds 1000 --harsh`: make rare events more frequent (simulator/odds.ts)
 * - `--marked-reads`: skip the seeds without reads that ignore the revision
 * - `--regressions`: the seeds that once failed
 * - `--seed 17 [--trace]`: one seed, whose trace is printed if it fails, or always with `--trace`
 * - `--seed 17 --shrink`: the same, but a failing plan is shrunk first
 */
import { URL } from 'node:url';
import { parseArgs } from 'node:util';
import { Worker } from 'node:worker_threads';
import { chooseSeed } from '../support/choose-seed.ts';
import { regressions } from './regressions.ts';
import { describeDecision } from './simulator/describe.ts';
import { firstHarshSeed } from './simulator/odds.ts';
import { hasMarkedReads, makePlan, type Plan } from './simulator/plan.ts';
import { Report, replayCommand } from './simulator/report.ts';
import { inMacrotask, type Outcome, runPlan } from './simulator/run.ts';
import { shrink } from './simulator/shrink.ts';
import type { Result, Share } from './simulator/worker.ts';
import { simulatedSource } from './source.ts';

const { values: options } = parseArgs({
  options: {
    seeds: { type: 'string' },
    minutes: { type: 'string' },
    first: { type: 'string' },
    seed: { type: 'string' },
    workers: { type: 'string', default: '2' },
    random: { type: 'boolean', default: false },
    twice: { type: 'boolean', default: false },
    harsh: { type: 'boolean', default: false },
    'marked-reads': { type: 'boolean', default: false },
    regressions: { type: 'boolean', default: false },
    trace: { type: 'boolean', default: false },
    shrink: { type: 'boolean', default: false },
  },
});

const progressEveryMs = 10_000;
/**
 * A thread exits after this many seeds, so that state leaked by one seed affects a bounded number
 * of others. A thread's first hundred seeds run at half speed, until their code is compiled.
 */
const seedsPerWorker = 2_000;
/**
 * A run of at least this many seeds fails if an expected event never happened, or happened too
 * rarely.
 */
const completeSeeds = options.harsh ? 500 : 1_000;

const untilSeconds = 60 * Number(options.minutes ?? Infinity);
if (!(untilSeconds > 0)) throw new Error('--minutes must be a positive number');

if (options.seed !== undefined) await runOneSeed(Number(options.seed));
else if (options.regressions) await runRegressions();
else await runSeeds(Number(options.seeds ?? (options.minutes ? 1_000_000 : 1_000)));

async function runOneSeed(seed: number): Promise<void> {
  const plan = makePlan(seed);
  const outcome = await inMacrotask(() => runPlan(plan, true));
  if (outcome.violation && options.shrink) await printShrunk(plan, outcome);
  else printOutcome(outcome);
}

async function printShrunk(plan: Plan, outcome: Outcome): Promise<void> {
  const shrunk = await inMacrotask(() => shrink(plan, outcome));
  console.log(`${shrunk.runs} runs left ${shrunk.plan.decisions.length} decisions of`);
  console.log(`${plan.decisions.length}:\n${decisionsOf(shrunk.plan)}\n`);
  printOutcome(shrunk.outcome);
}

function decisionsOf({ decisions }: Plan): string {
  return decisions
    .map((decision) => `${(decision.at / 1_000).toFixed(3)}  ${describeDecision(decision)}`)
    .join('\n');
}

/** Prints the trace only on request, or if there is a violation. */
function printOutcome({ seed, trace, violation, fingerprint }: Outcome): void {
  if (options.trace || violation) for (const line of trace) console.log(line);
  console.log(`seed ${seed} (${fingerprint}): ${violation ?? 'no violation'}`);
  if (violation) process.exitCode = 1;
}

async function runRegressions(): Promise<void> {
  const report = new Report();
  await inWorkers(
    regressions.map(({ seed }) => seed),
    report,
  );
  console.log(`${report.seeds} seeds that failed once: ${report.failures.length} fail`);
  await printVerdict(report);
}

async function runSeeds(count: number): Promise<void> {
  const from = options.harsh ? firstHarshSeed : 1;
  const first = Number(options.first ?? from + chooseSeed(options.random ? 'random' : undefined));
  console.log(`seeds ${first} to ${first + count - 1}, source ${await simulatedSource()}`);
  const report = new Report();
  const startedAt = performance.now();
  const rate = () => (report.seeds / ((performance.now() - startedAt) / 1_000)).toFixed(1);
  const progress = setInterval(() => {
    const { seeds, failures } = report;
    console.log(`${seeds} seeds, ${failures.length} failed, ${rate()} a second`);
  }, progressEveryMs);
  const seeds = Array.from({ length: count }, (_, at) => first + at);
  await inWorkers(options['marked-reads'] ? seeds.filter(hasMarkedReads) : seeds, report);
  clearInterval(progress);
  console.log(report.table());
  console.log(`${report.seeds} seeds, ${report.failures.length} failed, ${rate()} a second`);
  const { missing, rare } = report;
  if (report.seeds >= completeSeeds && missing.length + rare.length > 0) {
    if (missing.length > 0) console.log(`never happened: ${missing.join(', ')}`);
    if (rare.length > 0) console.log(`in fewer than one of four seeds: ${rare.join(', ')}`);
    process.exitCode = 1;
  }
  await printVerdict(report);
}

/** Distributes the seeds over the workers round-robin. */
function inWorkers(seeds: readonly number[], report: Report) {
  const onResult = (result: Result) => {
    const { seed, violation } = result;
    report.add(result);
    if (violation) console.log(`seed ${seed}: ${violation}\n  replay: ${replayCommand(seed)}`);
  };
  const step = Number(options.workers);
  return Promise.all(
    Array.from({ length: step }, async (_, worker) => {
      const own = seeds.filter((_, at) => at % step === worker);
      while (own.length > 0 && process.uptime() < untilSeconds) {
        const share = {
          seeds: own.splice(0, seedsPerWorker),
          isTwice: options.twice,
          untilSeconds,
        };
        await inWorker(share, onResult);
      }
    }),
  );
}

function inWorker(share: Share, onResult: (result: Result) => void): Promise<void> {
  return new Promise((resolve, reject) => {
    const worker = new Worker(new URL('./simulator/worker.ts', import.meta.url), {
      workerData: share,
    });
    worker.on('message', onResult);
    worker.on('error', reject);
    worker.on('exit', () => resolve());
  });
}

async function printVerdict(report: Report): Promise<void> {
  console.log(report.leastText());
  if (report.isShort || report.seeds === 0) process.exitCode = 1;
  const [worst] = report.failures;
  if (!worst) return;
  process.exitCode = 1;
  console.log(`\n${report.failureText()}\n\nThe first one, made small:`);
  const plan = makePlan(worst.seed);
  const outcome = await inMacrotask(() => runPlan(plan));
  if (outcome.violation) await printShrunk(plan, outcome);
  else console.log(`seed ${worst.seed} does not fail alone: seeds before it left something behind`);
}
