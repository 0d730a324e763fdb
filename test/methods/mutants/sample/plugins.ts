/** Stryker's plugins. They run in several processes, which share the files in MUTANTS_DIRECTORY. */
import { readFileSync, writeFileSync } from 'node:fs';
import { basename, join, relative } from 'node:path';
import type { StrykerMutant } from './stryker.ts';

interface Shared {
  /** The number of each drawn mutant, by its key. */
  sample: Record<string, number>;
  /** The test files to run, by the mutant's ID. */
  order: Record<string, string[]>;
}

const pathOf = (name: string) => join(process.env.MUTANTS_DIRECTORY ?? '', `${name}.json`);

export function share<Name extends keyof Shared>(name: Name, value: Shared[Name]): void {
  writeFileSync(pathOf(name), JSON.stringify(value));
}

export function shared<Name extends keyof Shared>(name: Name): Shared[Name] {
  return JSON.parse(readFileSync(pathOf(name), 'utf8'));
}

/** Returns the mutant's position, in the syntax of Stryker's option `mutate`. */
export function rangeOf({ fileName, location: { start, end } }: StrykerMutant): string {
  return `${relative('.', fileName)}:${start.line + 1}:${start.column}-${end.line + 1}:${end.column}`;
}

export const keyOf = (mutant: StrykerMutant) =>
  `${rangeOf(mutant)} → ${mutant.replacement.replace(/\s+/g, ' ')}`;

/** Stryker creates every mutant within a range. This rejects those that were not drawn. */
class SampleChecker {
  async init() {}

  async check(mutants: StrykerMutant[]) {
    const sample = shared('sample');
    const statusOf = (mutant: StrykerMutant) =>
      keyOf(mutant) in sample ? 'passed' : 'compileError';
    return Object.fromEntries(mutants.map((mutant) => [mutant.id, { status: statusOf(mutant) }]));
  }
}

/** Prints each result as it arrives, and chooses the order of each mutant's test files. */
class SampleReporter {
  private readonly testMs = new Map<string, number>();
  private readonly titles = new Map<string, string>();
  private readonly counts: Record<string, number> = {};

  onDryRunCompleted({ result }: { result: { tests: { id: string; timeSpentMs: number }[] } }) {
    for (const { id, timeSpentMs } of result.tests) this.testMs.set(id, timeSpentMs);
  }

  onMutationTestingPlanReady({ mutantPlans }: { mutantPlans: { mutant: StrykerMutant }[] }) {
    const sample = shared('sample');
    const drawn = mutantPlans.map(({ mutant }) => mutant).filter((each) => keyOf(each) in sample);
    for (const each of drawn) this.titles.set(each.id, `${sample[keyOf(each)]} ${keyOf(each)}`);
    share('order', Object.fromEntries(drawn.map((each) => [each.id, this.orderOf(each)])));
  }

  onMutantTested({ id, status = '', statusReason = '', killedBy = [] }: StrykerMutant) {
    if (!this.titles.has(id)) return;
    // A busy machine can cause a timeout too.
    const verdict = /^(Test|Hook) timed out/.test(statusReason) ? 'Timeout' : status;
    this.counts[verdict] = (this.counts[verdict] ?? 0) + 1;
    console.log(verdict, this.titles.get(id));
    if (statusReason) console.log(' ', ...killedBy, `(${statusReason.split('\n')[0]})`);
  }

  wrapUp() {
    console.log(this.counts);
  }

  /** A run stops at the first failure, so it begins with the files that are named like the source, and have quick tests. */
  private orderOf({ fileName, coveredBy = [] }: StrykerMutant): string[] {
    const words = [
      ...relative('.', fileName)
        .replace(/^src\//, '')
        .split('/')
        .slice(0, -1),
      basename(fileName, '.ts'),
    ];
    const files = Map.groupBy(coveredBy, (id) => id.slice(0, id.indexOf('#')));
    const costs = [...files].map(([file, ids]) => {
      const ms = ids.reduce((sum, id) => sum + (this.testMs.get(id) ?? 0), 200);
      const nearness = 4 ** words.filter((word) => file.includes(word)).length;
      return { file, cost: ms / Math.sqrt(ids.length) / nearness };
    });
    return costs.sort((a, b) => a.cost - b.cost).map(({ file }) => file);
  }
}

export const strykerPlugins = [
  { kind: 'Checker', name: 'sample', injectableClass: SampleChecker },
  { kind: 'Reporter', name: 'sample', injectableClass: SampleReporter },
];
