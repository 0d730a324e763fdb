// @module-tag long
/** The alerts for a slow voter, and for one that returns as the leader (docs/operate/operations.md#alerts). */
import { afterEach, expect } from 'vitest';
import { restartProcess } from '../sim/damage.ts';
import { OperatorView } from '../sim/deployment/operator-view.ts';
import { runningMemberOf } from '../sim/deployment/sites.ts';
import { minute } from '../sim/disaster.ts';
import { restoreClock } from '../support/real-clock.ts';
import { type Operator, scenario } from './operator.ts';

afterEach(restoreClock);

const write = (run: Operator) => run.ok('PUT', '/t/acme/v1/kv/k', 1);

function withAcme(
  title: string,
  { nodes, size, seed }: { nodes: number; size: number; seed?: number },
  work: (run: Operator, view: OperatorView) => Promise<void>,
) {
  const start = async (run: Operator) => {
    const view = new OperatorView(run);
    for (const group of run.fleet.groups.values())
      for (const slot of group.slots) restartProcess(group, slot);
    await run.create('acme', { size });
    await write(run).then(() => run.fleet.sleep(minute));
    await work(run, view);
  };
  scenario(title, { nodes, vars: { MEMBERS: '1', REPLACE_AFTER: 'off' } }, start, seed);
}

/** Until the returned function is called, the calls between the slots that `isCut` selects are refused. */
function cut({ fleet }: Operator, isCut: (ends: number[]) => boolean): () => void {
  fleet.blocks.add({
    how: 'refuse',
    affects: (id, from, to) => id === 'acme' && from.slot > 0 && isCut([from.slot, to.slot]),
  });
  return () => fleet.blocks.clear();
}

// Only two calls may stay open beyond their timeout. If the fast voters have both when the slow one is first called,
// that call times out, and no later one stays open. Seeds 70104286 and 70104377 of `--alerts` found this.
// The order of those calls is random, and about three seeds in four show the alert.
for (const [size, alerts] of [
  [3, []],
  [5, [['silent-member'], []]],
] as const)
  withAcme(
    `one slow voter of ${size} causes ${alerts.length} alerts`,
    { nodes: 5, size, seed: 4 },
    async (run, view) => {
      const { fleet } = run;
      Object.assign(fleet.layout, { distanceMs: 10 });
      await write(run).then(() => fleet.sleep(minute));
      const end = fleet.slowdowns.add(
        { kind: 'roundTrip', ms: 1_200, burstMs: 0 },
        ({ tenant, slot }) => tenant === 'acme' && slot === 3,
      );
      await write(run);
      await fleet.sleep(minute).then(end);
      await fleet.sleep(2 * minute);
      expect(view.alertsOf('acme')).toEqual(alerts);
    },
  );

// The new leader reports before it has committed, so its index is lower than its predecessor's. The registry ignores
// such a report for 10 seconds, so the leader has to repeat it. Seed 70104317 of `--alerts` found this.
withAcme(
  'an alert ends if the silent member returns as the leader',
  { nodes: 0, size: 3 },
  async (run, view) => {
    const { fleet } = run;
    const group = fleet.group('acme');
    const hasUncommitted = (slot: number) =>
      group.status(slot).lastIndex > group.status(slot).commitIndex;
    const writing = write(run);
    while (![2, 3].some(hasUncommitted)) await fleet.sleep(1);
    const silent = hasUncommitted(2) ? 2 : 3;
    const endIsolation = cut(run, (ends) => ends.includes(silent));
    await writing;
    while (view.alertsOf('acme').length === 0) await fleet.sleep(100);

    void runningMemberOf(group.instance(silent))?.findLeader(0, 0);
    await fleet.sleep(1_000).then(endIsolation);
    // The member reaches the other follower first, and wins its vote.
    await fleet.sleep(2_000).then(cut(run, (ends) => ends.includes(1) && ends.includes(silent)));
    await fleet.sleep(10 * minute);
    expect(group.status(silent).role).toBe('leader');
    expect(view.alertsOf('acme')).toEqual([['silent-member'], []]);
  },
);
