/**
 * The seeds of `--alerts`. Each injects one fault at a time into a busy, a quiet or an idle tenant, and compares
 * the operator's view with that fault. Idle members are evicted throughout.
 */
import type { Reason } from '../../../src/control/rows/alerts.ts';
import { restartProcess } from '../damage.ts';
import { minute } from '../disaster.ts';
import { drawSlowdown } from '../slowdowns.ts';
import { during, members, startNode, stopNode } from './faults.ts';
import { leaderOf, membersOf, slotsOf } from './members.ts';
import { OperatorView } from './operator-view.ts';
import { type Run, type Setup, Violation } from './run.ts';
import type { Block } from './sites.ts';
import { slowDown } from './slowness.ts';

const name = 'acme';
/** An idle tenant writes only when a fault begins. */
const writePausesMs = { busy: 500, quiet: 40_000, idle: null };
/** This includes the retry of a report, if the registry has lost its leader too. */
const reportedWithinMs = 45_000;
/** By then, an idle member's backoff has ended. */
const repairedWithinMs = 10 * minute;

export const alertsSetup = (): Setup => ({
  names: [name],
  vars: { MEMBERS: '3', REPLACE_AFTER: 'off' },
});

interface Slots {
  readonly leader: number;
  readonly follower: number;
  readonly majority: readonly number[];
}

export const alertFaults: Record<string, (trial: Trial, slots: Slots) => Promise<void>> = {
  'lost follower': (trial, { follower }) =>
    trial.without([follower], () => trial.requireLasting('silent-member')),
  'lost leader': (trial, { leader }) =>
    trial.without([leader], () => trial.requireLasting('silent-member')),
  'lost quorum': (trial, { majority }) =>
    trial.without(majority, () => trial.requireLasting('no-leader')),
  'follower that only clients reach': ({ run, group }, { follower }) =>
    during(run, members(run, group, [follower], 'peers'), async () => {
      const headers = { authorization: 'Bearer secret', 'kv-via': `place=${follower}` };
      const init = { method: 'POST', headers, body: '{"key":"aw=="}' };
      await run.exchange(`https://quorate/t/${name}/v3/kv/range`, init);
      await run.fleet.sleep(20_000);
    }),
  'short restarts': (trial, { leader, follower }) =>
    trial.requireNoAlert(() =>
      trial.without([follower], async () => {
        await trial.write();
        await trial.run.fleet.sleep(3_000);
        restartProcess(trial.group, leader);
        await trial.run.fleet.sleep(3_000);
      }),
    ),
  slowdown: (trial) =>
    trial.requireNoAlert(async () => {
      const end = slowDown(trial.run, name, drawSlowdown(trial.run.random));
      await trial.write();
      await trial.run.fleet.sleep(minute).then(end);
    }),
};

export async function checkAlerts(run: Run, seed: number): Promise<ReadonlySet<string>> {
  const { fleet, random } = run;
  const [traffic, pauseMs = null] = Object.entries(writePausesMs)[seed % 3] ?? [];
  const trial = new Trial(run, pauseMs);
  await trial.start();
  const shuffled = <T>(items: T[]) =>
    Array.from({ length: items.length }, () =>
      items.splice(random.integer(0, items.length - 1), 1),
    ).flat();
  for (const [title, inject] of shuffled(Object.entries(alertFaults))) {
    const slots = shuffled(slotsOf(trial.group));
    const leader = leaderOf(trial.group) ?? 1;
    const follower = slots.find((slot) => slot !== leader) ?? 2;
    run.log(`== ${title} (${traffic})`);
    await inject(trial, { leader, follower, majority: slots.slice(slots.length >> 1) });
    await fleet.sleep(pauseMs === null ? repairedWithinMs : pauseMs + reportedWithinMs);
    await trial.requireRepair();
    run.events.add(`${title} (${traffic})`);
  }
  return run.events;
}

class Trial {
  readonly run: Run;
  private readonly view: OperatorView;
  private readonly pauseMs: number | null;
  private readonly stopped = new Set<number>();
  /** The revision of the last acknowledged write. */
  private revision = 0;

  constructor(run: Run, pauseMs: number | null) {
    this.run = run;
    this.view = new OperatorView(run);
    this.pauseMs = pauseMs;
  }

  get group() {
    return this.run.fleet.group(name);
  }

  async start(): Promise<void> {
    const { run, group, pauseMs } = this;
    const { fleet } = run;
    if (run.hasNodes) await run.send('GET', '/v1/kv/a').then(() => fleet.sleep(10_000));
    const size = fleet.layout.nodes === 3 ? 3 : run.random.pick([3, 3, 5]);
    await run.insist('PUT', `/admin/tenants/${name}`, { size });
    await this.write();
    await fleet.sleep(minute);
    group.dropAlarm = (slot) => {
      if (this.stopped.has(slot)) group.setAlarm(slot, group.now(slot) + 5_000);
      return this.stopped.has(slot);
    };
    const repeat = async (ms: number, work: () => unknown) => {
      for (;;) await fleet.sleep(ms).then(work);
    };
    if (pauseMs !== null) run.inBackground(repeat(pauseMs, () => this.write()));
    // The platform evicts no object that gets a request every second.
    if (pauseMs !== writePausesMs.busy) run.inBackground(repeat(17_000, () => group.evictIdle()));
  }

  async write(): Promise<void> {
    const { outcome, revision } = await this.run.send('PUT', `/t/${name}/v1/kv/k`, 1);
    if (outcome === 'ok') this.revision = revision;
  }

  /** Stops these members during `work`. In a cluster, a single one may take its node with it. */
  async without(slots: readonly number[], work: () => Promise<void>): Promise<void> {
    const { run, group, stopped } = this;
    const takesNode = run.hasNodes && slots.length === 1 && run.chance(0.5);
    const nodes = takesNode ? slots.map((slot) => run.fleet.siteOf(name, slot)) : [];
    const how = run.random.pick(['refuse', 'drop'] as const);
    const block: Block = {
      how,
      affects: (id, ...ends) => id === name && ends.some(({ slot }) => stopped.has(slot)),
    };
    run.log(`members ${slots} stop (${how}), with the nodes [${nodes}]`);
    for (const node of nodes) stopNode(run, node);
    for (const slot of slots) stopped.add(slot);
    for (const slot of slots) restartProcess(group, slot);
    run.fleet.blocks.add(block);
    // Calls that were in flight have started them again.
    await run.fleet.sleep(200);
    for (const slot of slots) restartProcess(group, slot);
    await work();
    run.fleet.blocks.delete(block);
    stopped.clear();
    for (const node of nodes) startNode(run, node);
    run.log('they are back');
  }

  /** The reason is reported in time and only once, even if all members restart. */
  async requireLasting(reason: Reason): Promise<void> {
    const { run, group, view } = this;
    const term = () => Math.max(...group.running.map(({ member }) => member.status().term));
    // A write that fails at a dead leader reaches no other member, but a read does.
    await run.send('GET', `/t/${name}/v1/kv/k`);
    await this.write();
    await run.fleet.sleep(reportedWithinMs);
    await view.require(name, reason);
    const sinceMs = run.fleet.world.now;
    for (const slot of group.slots) if (!this.stopped.has(slot)) group.instance(slot);
    const termBefore = term();
    for (const slot of group.slots) restartProcess(group, slot);
    await run.fleet.sleep(this.pauseMs === null ? 4 * minute : 20_000 + 4 * this.pauseMs);
    await view.require(name, reason);
    for (const slot of group.slots) if (!this.stopped.has(slot)) group.instance(slot);
    // A new leader may cause one false recovery, and then reports the member again.
    const excused = reason === 'silent-member' ? 2 * (term() - termBefore) : 0;
    const alerts = view.alertsOf(name, sinceMs);
    if (alerts.length > excused)
      throw new Violation(`${reason} lasts, but caused the alerts ${JSON.stringify(alerts)}`);
  }

  async requireNoAlert(work: () => Promise<void>): Promise<void> {
    const { fleet } = this.run;
    const sinceMs = fleet.world.now;
    await work();
    await fleet.sleep(15_000);
    const alerts = this.view.alertsOf(name, sinceMs);
    if (alerts.length > 0)
      throw new Violation(`a harmless fault caused the alerts ${JSON.stringify(alerts)}`);
  }

  /** The tenant counts as healthy, and every member has every acknowledged write. */
  async requireRepair(): Promise<void> {
    const { revision } = this;
    await this.view.require(name, 'healthy');
    await this.run.fleet.sleep(2_000);
    const all = membersOf(this.group);
    const committed = Math.max(...all.map(({ commitIndex }) => commitIndex));
    for (const member of all)
      if (member.revision < revision && member.lastIndex < committed)
        throw new Violation(`member ${member.place} still lacks revision ${revision}`);
  }
}
