/** `npm run test:method -- mutant-sample`. See ../README.md. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, relative } from 'node:path';
import { Command, InvalidArgumentError } from 'commander';
import { Random } from '../../../support/random.ts';
import { readFiles, root } from '../mutant.ts';
import { keyOf, rangeOf, share } from './plugins.ts';
import { excludedMutations, mutatedFiles } from './scope.ts';
import { installed, type StrykerMutant } from './stryker.ts';

function positive(text: string): number {
  if (!/^[1-9]\d*$/.test(text)) throw new InvalidArgumentError('Expected a positive integer.');
  return Number(text);
}

const options = new Command('npm run test:method -- mutant-sample')
  .description('Runs the unit tests of the client and the router against random mutants.')
  .option('--seed <number>', 'the seed of the sample', positive, 1)
  .option('--size <number>', 'the number of mutants to draw', positive, 100)
  .option('--only <numbers...>', 'run only the mutants with these numbers')
  .option('--timeout <seconds>', 'the time limit of each test', positive, 10)
  .parse()
  .opts<{ seed: number; size: number; only?: string[]; timeout: number }>();

async function allMutants(): Promise<StrykerMutant[]> {
  const { Instrumenter } = await import(installed('instrumenter'));
  const silent = { debug() {}, info() {}, isDebugEnabled: () => false };
  const files = mutatedFiles
    .flatMap((pattern) => [...readFiles(pattern)].sort())
    .map(([name, content]) => ({ name, content, mutate: true }));
  const settings = { plugins: null, ignorers: [], excludedMutations };
  const { mutants } = await new Instrumenter(silent).instrument(files, settings);
  return mutants.filter(({ status }: StrykerMutant) => status !== 'Ignored');
}

const random = new Random(options.seed);
const population = await allMutants();
const sample = population
  .map((mutant) => ({ mutant, lot: random.next() }))
  .sort((a, b) => a.lot - b.lot)
  .slice(0, options.size)
  .map(({ mutant }, index) => ({ mutant, number: index + 1 }))
  .filter(({ number }) => options.only?.includes(String(number)) ?? true);
if (sample.length === 0) throw new Error(`--only expects numbers from 1 to ${options.size}.`);
console.log(`Testing ${sample.length} of ${population.length} mutants, with seed ${options.seed}.`);

const directory = mkdtempSync(join(tmpdir(), 'quorate-mutants-'));
process.on('exit', () => rmSync(directory, { recursive: true, force: true }));
process.env.MUTANTS_DIRECTORY = directory;
process.env.MUTANTS_TIMEOUT_MS = String(options.timeout * 1000);
share('sample', Object.fromEntries(sample.map(({ mutant, number }) => [keyOf(mutant), number])));

const { Stryker } = await import(installed('core'));
await new Stryker({
  mutate: sample.map(({ mutant }) => rangeOf(mutant)),
  mutator: { excludedMutations },
  // Stryker cannot tell which tests depend on the code that runs when a module loads.
  ignoreStatic: true,
  plugins: [installed('vitest-runner'), join(import.meta.dirname, 'plugins.ts')],
  checkers: ['sample'],
  reporters: ['sample'],
  testRunner: 'vitest',
  vitest: {
    configFile: relative(root, join(import.meta.dirname, 'vitest.config.ts')),
    pool: 'forks',
    related: false,
  },
  concurrency: 1,
  timeoutMS: options.timeout * 3000,
  dryRunTimeoutMinutes: 60,
  tempDirName: join(directory, 'copy'),
  ignorePatterns: ['.wrangler'],
  // Node checks no types, and Stryker would need an API that TypeScript 7 lacks to rewrite this file.
  disableTypeChecks: false,
  tsconfigFile: 'none',
}).runMutationTest();
