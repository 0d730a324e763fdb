/** A simulated deployment that loses a majority, and its operator. */
import { onTestFinished, test, vi } from 'vitest';
import { StateMachine } from '../../src/kv/state-machine.ts';
import type { Cluster } from '../sim/cluster.ts';
import type { Setup } from '../sim/deployment/run.ts';
import type { Block } from '../sim/deployment/sites.ts';
import { beginIsolate } from '../support/isolate.ts';
import { restoreClock } from '../support/real-clock.ts';
import { Operator as BaseOperator } from './operator.ts';
import { open } from './recovery.ts';

/** A stopped member has kept its data. */
export function stateOf(group: Cluster, slot: number): 'running' | 'stopped' | 'empty' {
  if (group.status(slot).born) return 'running';
  return StateMachine.exists(group.sql(slot)) ? 'stopped' : 'empty';
}

export class Operator extends BaseOperator {
  /** The servers' log. */
  output = '';

  override async create(name: string, spec: object = {}) {
    await this.ok('PUT', `/admin/tenants/${name}`, spec);
    await this.put(name, 1);
  }

  /** Returns when all reachable members have the value. */
  async put(name: string, value: number) {
    await this.ok('PUT', `/t/${name}/v1/kv/k?timeout=30s`, value);
    await this.fleet.sleep(2_000);
  }

  /** Returns the value, or else the status. */
  async read(name: string, site = this.anyRouter(), query = '') {
    const { json, status } = await this.send('GET', `/t/${name}/v1/kv/k${query}`, undefined, {
      site,
    });
    return status === 200 ? Number(json.value) : status;
  }

  start(...nodes: number[]) {
    // Alarms and the test itself may have woken their members.
    this.stop(...nodes);
    for (const node of nodes) this.fleet.down.delete(node);
  }

  override recover(id: string, place = this.survivorOf(id)?.place as number) {
    const group = this.fleet.group(id).status(place).groupId;
    return this.ok('POST', `/t/${id}/v1/recover`, { place, group });
  }

  /** Refuses these calls, and returns a function that allows them again. */
  block(affects: Block['affects']) {
    const added = { how: 'refuse', affects } as const;
    this.fleet.blocks.add(added);
    return () => this.fleet.blocks.delete(added);
  }

  states(id: string, slots = [1, 2, 3]) {
    return slots.map((slot) => stateOf(this.fleet.group(id), slot));
  }
}

export function scenario(
  title: string,
  { nodes, vars }: Setup,
  work: (run: Operator) => Promise<void>,
) {
  test(title, async () => {
    onTestFinished(() => {
      restoreClock();
      beginIsolate();
      vi.restoreAllMocks();
    });
    const run = new Operator(1, { nodes, vars: { ...open, MEMBERS: '3', ...vars } }, () => {});
    for (const level of ['log', 'warn', 'error'] as const)
      vi.spyOn(console, level).mockImplementation((line) => {
        run.output += `${line}\n`;
      });
    Object.assign(run.fleet.layout, { distanceMs: 2 });
    // The ledger reads every revision of the registry, which a recovery skips and compacts.
    run.fleet.beforeEvent = () => {};
    const start = run.put('default', 1).then(() => run.fleet.sleep(10_000));
    await run.fleet.world.settle(start.then(() => work(run)));
  });
}
