/**
 * Reads that are marked with `ignores_revision` (consensus rule 24). They follow acknowledged writes at once,
 * when the lease holders do not know of the commit yet.
 *
 * The history records such a read at the newest revision that any client had seen when it began, unless its own is
 * higher. No earlier point is linearizable, so the check by revisions covers these reads across all keys.
 */
import { get, isCompleted, range, type Success } from '../../../cli/linearizability/history.ts';
import { stateOf } from '../../raft/support/checks.ts';
import { Random } from '../../support/random.ts';
import { Client } from './clients.ts';
import { groupOf } from './oracle.ts';
import { keys } from './plan.ts';
import type { Simulation } from './simulation.ts';

const clientNumbers = [81, 82, 83, 84, 85, 86];

export class MarkedReads {
  private readonly simulation: Simulation;
  private readonly random: Random;
  private readonly idle: Client[];

  constructor(simulation: Simulation) {
    this.simulation = simulation;
    this.random = new Random(simulation.plan.shape.seed + 0x4ead_0003);
    this.idle = clientNumbers.map((number) => new Client(simulation, number));
  }

  /** Whether a client's next read at a member is marked. */
  choose(): boolean {
    return this.simulation.plan.shape.hasMarkedReads && this.random.next() < 0.8;
  }

  afterWrite(): void {
    const { simulation, random } = this;
    if (!simulation.plan.shape.hasMarkedReads || simulation.isOver) return;
    for (const { instance, number } of simulation.slots.values()) {
      const core = instance && groupOf(instance)?.core;
      if (!core?.configuration.readLeaseMs || core.role === 'leader') continue;
      const client = stateOf(core).readLease && this.idle.pop();
      if (!client) continue;
      const [first, last] = [random.pick(keys), random.pick(keys)].sort() as [string, string];
      const ranges = [range(first, `${last}!`), range('ttl', 'ttm')];
      client.usesFastPath = random.next() < 0.5;
      client.record(random.pick([get(first), get(last), ...ranges]), 'here', number).then(
        () => this.idle.push(client),
        (error) => simulation.fail(String(error)),
      );
    }
  }

  /** Returns the outcome to record for the marked read with this ID in the history. */
  place(id: number, success: Omit<Success, 'type'>): Omit<Success, 'type'> {
    const { operations } = this.simulation.history;
    const invoked = operations[id]?.invoked ?? 0;
    // A recovered group has its own history. The writes of a lock's holder name no group.
    const group = `${success.servedBy?.split('/')[0]}/`;
    let { revision } = success;
    for (const { completed, outcome } of operations.filter(isCompleted))
      if (completed < invoked && (outcome.servedBy ?? group).startsWith(group))
        revision = Math.max(revision, outcome.revision);
    if (revision === success.revision) return success;
    this.simulation.count('read leases: outdated revisions');
    // The member itself has not reached this revision.
    return { ...success, revision, servedBy: `${group}read ${id}` };
  }
}
