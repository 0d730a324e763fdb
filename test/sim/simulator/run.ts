/** Runs one plan from its start to its verdict. */

import { recover } from './liveness.ts';
import { makePlan, type Plan } from './plan.ts';
import { Simulation } from './simulation.ts';
import { InstanceStopped } from './slot.ts';

export interface Outcome {
  readonly seed: number;
  /** Null if there was no violation. */
  readonly violation: string | null;
  /** How often each event happened. */
  readonly counts: ReadonlyMap<string, number>;
  readonly trace: readonly string[];
  /** A checksum of the run, which is the same whenever the seed runs. */
  readonly fingerprint: string;
}

let running: Simulation | null = null;

process.on('unhandledRejection', (error) => {
  if (error instanceof InstanceStopped) return;
  if (running) running.fail(`a promise failed unseen: ${String(error)}`);
  else throw error;
});

export function runSeed(seed: number): Outcome {
  return runPlan(makePlan(seed));
}

/** Must be called from a macrotask (inMacrotask). */
export function runPlan(plan: Plan, traced = false): Outcome {
  const lines: string[] = [];
  const simulation = new Simulation(plan, traced ? lines : null);
  running = simulation;
  try {
    if (simulation.runFaultPhase()) recover(simulation);
    if ([...simulation.slots.values()].some(({ disk }) => disk.hasPackedResponses))
      simulation.count('packed responses');
  } catch (error) {
    simulation.fail(`the simulator threw: ${error instanceof Error ? error.stack : String(error)}`);
  } finally {
    simulation.close();
    running = null;
  }
  const { counts, fingerprint, groups, violation } = simulation;
  const total = (
    counter: 'elections' | 'removals' | 'losses' | 'snapshotsInstalled' | 'configurationsCommitted',
  ) => groups.all().reduce((sum, oracle) => sum + oracle[counter], 0);
  counts.set('faults', simulation.faultsCarriedOut);
  counts.set('events', simulation.events);
  counts.set('elections', total('elections'));
  counts.set('members removed', total('removals'));
  counts.set('members lost', total('losses'));
  counts.set('snapshots installed', total('snapshotsInstalled'));
  counts.set('configurations committed', total('configurationsCommitted'));
  fingerprint.add(JSON.stringify([violation, ...counts]));
  return {
    seed: plan.shape.seed,
    violation,
    counts,
    trace: lines,
    fingerprint: String(fingerprint),
  };
}

/** Promise reactions can be drained only while none of them is running. */
export function inMacrotask<T>(run: () => T): Promise<T> {
  return new Promise((resolve, reject) => {
    setImmediate(() => {
      try {
        resolve(run());
      } catch (error) {
        reject(error);
      }
    });
  });
}
