/**
 * Liveness requirements that the group has to meet after the faults end, within bounds of virtual
 * time.
 */
import { put } from '../../../cli/linearizability/history.ts';
import type { Client } from './clients.ts';
import { outcomeOf, requestOf } from './requests.ts';
import type { Simulation } from './simulation.ts';

export const writeWithinMs = 30_000;
/** How many times a deadline may be used while a snapshot makes progress. */
const extensionsMax = 4;
/** Covers the core's longest non-repeating timeout, plus a keep-alive alarm. */
const idleWithinMs = 180_000;

export function writeSomething(simulation: Simulation, client: Client): boolean {
  let done = false;
  const attempt = async (): Promise<void> => {
    for (let time = 1; ; time += 1) {
      const call = put('z', `last ${time}`);
      const pending = simulation.history.begin(client.number, call);
      const outcome = await client.send('write', requestOf(call), 2_000);
      if (outcome === 'unknown') pending.unknown();
      else if (outcome === 'failed') pending.failed();
      else {
        const success = outcomeOf(call, outcome, (...ids) => simulation.serverOf(...ids));
        client.learn(success);
        pending.complete(success);
        done = true;
        return;
      }
    }
  };
  void attempt();
  passCatchingUp(simulation, writeWithinMs, () => done);
  if (!done) simulation.fail('liveness: a quorum that is well acknowledged no write');
  return simulation.violation === null;
}

/**
 * A member that the quorum needs may first need a snapshot, or hundreds of entries in separate
 * messages. The wait is therefore extended while that makes progress.
 */
export function passCatchingUp(simulation: Simulation, ms: number, isDone: () => boolean): void {
  for (let taken = -1, times = 0; !isDone() && taken < simulation.catchUpProgress; times += 1) {
    if (times === extensionsMax) break;
    taken = simulation.catchUpProgress;
    simulation.pass(ms, isDone);
  }
}

export function becomesIdle(simulation: Simulation, who: string, extraMs = 0): boolean {
  simulation.pass(idleWithinMs + extraMs, () => simulation.isIdle);
  if (!simulation.isIdle) simulation.fail(`liveness: ${who} did not become idle`);
  return simulation.violation === null;
}
