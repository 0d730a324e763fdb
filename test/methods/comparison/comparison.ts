/** Runs scenarios on a release and on a candidate, and reduces each finding to the conditions that it needs. */
import type { Build } from './build.ts';
import { generate, neighborsOf, pinnedOf, type Space } from './generate.ts';
import { symptomsOf } from './judge.ts';
import { programOf } from './programs/index.ts';
import { type Result, run, type Setup } from './run.ts';
import {
  conditions,
  conditionsOf,
  faults,
  isPossible,
  nameOf,
  namesIn,
  plain,
  type Scenario,
  surroundings,
} from './scenario.ts';

export interface Pair {
  readonly scenario: Scenario;
  readonly before: Result;
  readonly after: Result;
  readonly symptoms: readonly string[];
}

/** How many changes to a program's requests are explored. */
const leadsMax = 2;

const sendsOtherRequests = ({ before, after }: Pair) => before.steps.join() !== after.steps.join();
export const simplestFirst = (a: Pair, b: Pair) =>
  conditionsOf(a.scenario).length - conditionsOf(b.scenario).length;

/** The program under its plainest conditions. */
export function baseOf(program: string): Scenario {
  const firsts = Object.entries(programOf(program).only ?? {}).map(([name, [first]]) => [
    name,
    first,
  ]);
  return { ...plain, ...Object.fromEntries(firsts), program };
}

export class Comparison {
  readonly pairs = new Map<string, Pair>();
  private readonly release: Build;
  private readonly candidate: Build;

  constructor(release: Build, candidate: Build) {
    this.release = release;
    this.candidate = candidate;
  }

  async compare(scenario: Scenario, logOf?: (build: Build) => Setup['log']): Promise<Pair> {
    const known = this.pairs.get(nameOf(scenario));
    if (known) return known;
    const { release, candidate } = this;
    const runOn = (setup: Setup) =>
      run(scenario, setup).catch((cause) => {
        throw new Error(`${nameOf(scenario)} could not run on ${setup.worker.version}`, { cause });
      });
    const before = await runOn({
      worker: release,
      client: release,
      data: release,
      isTarget: (steps) => steps.length === Number(scenario.step),
      log: logOf?.(release),
    });
    const worker = scenario.versions === 'old-worker' ? release : candidate;
    const client = scenario.versions === 'old-client' ? release : candidate;
    // The same request may have another position in the candidate.
    const isTarget = (steps: readonly string[]) =>
      scenario.step === 'added'
        ? steps.some((step) => !before.steps.includes(step))
        : steps.at(-1) === before.steps[Number(scenario.step) - 1];
    const data = scenario.data === 'upgraded' ? release : worker;
    const after = await runOn({ worker, client, data, isTarget, log: logOf?.(candidate) });
    const isRecordedClient = client.version === release.version && client.isRecorded;
    const pair = {
      scenario,
      before,
      after,
      symptoms: symptomsOf(scenario, before, after, isRecordedClient),
    };
    this.pairs.set(nameOf(scenario), pair);
    return pair;
  }

  /** Runs that percentage of the program's scenarios. */
  async explore(program: string, seed: number, percent: number): Promise<Pair[]> {
    const base = baseOf(program);
    const space = await this.spaceOf(base);
    const pairs: Pair[] = [];
    for (const scenario of [base, ...pinnedOf(program), ...generate(base, space, seed, percent)])
      pairs.push(await this.compare(scenario));
    // Other requests show that the code has changed, even if they are harmless here.
    const leads = pairs.filter(
      (pair) => pair.scenario.fault === 'none' && sendsOtherRequests(pair),
    );
    const kinds = Map.groupBy(leads.sort(simplestFirst), ({ after }) => after.steps.join());
    for (const [lead] of [...kinds.values()].slice(0, leadsMax)) {
      const { scenario } = await this.shrink(lead as Pair, sendsOtherRequests);
      for (const neighbor of neighborsOf(scenario, space)) pairs.push(await this.compare(neighbor));
    }
    return [...new Set(pairs)];
  }

  /** Makes conditions plain until `holds` needs each of the remaining ones. */
  async shrink(pair: Pair, holds: (pair: Pair) => boolean): Promise<Pair> {
    const base = baseOf(pair.scenario.program);
    const steps = [
      namesIn(faults),
      namesIn(surroundings),
      ...namesIn(conditions).map((name) => [name]),
    ];
    let smallest = pair;
    for (const names of steps) {
      const simpler = {
        ...smallest.scenario,
        ...Object.fromEntries(names.map((name) => [name, base[name]])),
      };
      const tried = isPossible(simpler) && (await this.compare(simpler));
      if (tried && holds(tried)) smallest = tried;
    }
    return smallest === pair ? pair : this.shrink(smallest, holds);
  }

  private async spaceOf(base: Scenario): Promise<Space> {
    const { only, run } = programOf(base.program);
    const space = { ...conditions, ...only };
    const { before } = await this.compare(base);
    if (before.kind !== 'success')
      throw new Error(
        `${base.program} fails on ${this.release.version} without a fault: ${before.message ?? before.outcome}`,
      );
    const contested = await this.compare({ ...base, rival: space.rival.at(-1) ?? 'no' });
    const length = Math.max(before.steps.length, contested.before.steps.length);
    if (!space.step.includes(String(length || 1) as never))
      throw new Error(
        `${base.program} has ${length} steps; split it, or add values to the condition "step"`,
      );
    return {
      ...space,
      fault: space.fault.filter(
        (name) => name !== 'lost-event' || before.steps.includes('GET watch #1'),
      ),
      step: space.step.slice(0, length),
      size: String(run).includes('sized') ? space.size : ['small'],
    };
  }
}
