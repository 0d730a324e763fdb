/** The faults. Each resolves when it is over, so several overlap if they run in the background. */

import { defaultTenant, systemTenant } from '../../../src/common/protocol/member.ts';
import { slotOf } from '../../../src/node-do/ids.ts';
import { allMembers } from '../../../src/raft/configuration.ts';
import { falsify, storedVersions } from '../../support/stored-versions.ts';
import type { Cluster } from '../cluster.ts';
import { busyTables, makeUnreadable, restartProcess } from '../damage.ts';
import { drawSlowdown } from '../slowdowns.ts';
import { hurry } from './clients.ts';
import { hasSoundMajority, leaderOf, recordHarm, slotsOf } from './members.ts';
import { type Choice, type Run, Violation } from './run.ts';
import { type Block, holdsData } from './sites.ts';
import { slowDown } from './slowness.ts';

/** A member may return a changed value until a hash check finds it, so no client reads this key. */
export const canaryKey = 'canary';

export const faults = {
  'router crash': { weight: 4, run: crashRouter },
  'member crash': { weight: 4, run: crashMembers },
  eviction: { weight: 2, run: evict },
  'node outage': {
    weight: 4,
    when: (run) => run.hasNodes && run.fleet.routers.length > 1,
    run: nodeOutage,
  },
  'stale list of nodes': {
    weight: 4,
    when: (run) => run.isChangingNodes,
    run: (run) => run.fleet.withStaleList(run.anyRouter(), () => aWhile(run)),
  },
  partition: { weight: 3, run: partition },
  'unreachable group': {
    weight: 2,
    run: (run, name) => during(run, wholeGroup(run, anyGroup(run, name))),
  },
  'unreachable member': { weight: 3, run: cutOffMember },
  'lossy network': { weight: 2, run: (run) => during(run, () => run.chance(0.1)) },
  slowdown: {
    weight: 4,
    run: (run, name) => aWhile(run).then(slowDown(run, name, drawSlowdown(run.random, 4))),
  },
  'unreadable table': { weight: 2, when: mayDamage, run: damageTable },
  'failing bucket': { weight: 2, run: failBucket },
  'short deadlines': { weight: 1, run: (run, name) => hurry(run, name, run.anyRouter(), 20) },
} satisfies Record<string, Choice>;

const aWhile = ({ fleet, random }: Run) =>
  fleet.sleep(random.pick([300, 3_000, 3_000, 20_000, 20_000, 100_000]));

export function groupOf({ fleet, ledger }: Run, name: string): Cluster {
  return fleet.group(ledger.current(name).holder ?? ledger.idsOf(name).at(-1) ?? name);
}

/** The tenant's group, the registry, or the newest group, which an operation may be preparing. */
function anyGroup(run: Run, name: string): Cluster {
  const { fleet, random } = run;
  const own = groupOf(run, name);
  return random.pick([
    own,
    own,
    fleet.group(systemTenant),
    [...fleet.groups.values()].at(-1) ?? own,
  ]);
}

/** Blocks the selected calls until `work` is done. */
export async function during(
  run: Run,
  affects: Block['affects'],
  work: () => Promise<unknown> = () => aWhile(run),
): Promise<void> {
  const block = {
    how: run.random.pick([
      'refuse',
      'refuse',
      'refuse',
      'drop',
      'drop',
      'drop',
      'dropResponse',
    ] as const),
    affects,
  };
  const number = run.uniqueNumber();
  run.log(`block ${number} begins: ${block.how}`);
  run.fleet.blocks.add(block);
  await work();
  run.fleet.blocks.delete(block);
  run.log(`block ${number} ends`);
}

export function wholeGroup(run: Run, { tenant }: Cluster): Block['affects'] {
  run.log(`blocking all of ${tenant}`);
  return (id) => id === tenant;
}

export function members(
  run: Run,
  { tenant }: Cluster,
  slots: readonly number[],
  callers: 'peers' | 'everyone',
): Block['affects'] {
  run.log(`cutting off ${tenant}/${slots} from ${callers}`);
  return (id, from, to) =>
    id === tenant &&
    (callers === 'everyone' || from.slot !== 0) &&
    slots.includes(from.slot) !== slots.includes(to.slot);
}

function anySlot(run: Run, group: Cluster): number {
  return run.random.pick([leaderOf(group) ?? 1, ...slotsOf(group)]);
}

function cutOffMember(run: Run, name: string): Promise<void> {
  const group = anyGroup(run, name);
  return during(
    run,
    members(run, group, [anySlot(run, group)], run.random.pick(['peers', 'everyone'] as const)),
  );
}

function partition(run: Run): Promise<void> {
  const side = [run.random.pick(run.fleet.sites), run.random.pick(run.fleet.sites)];
  run.log(`cutting off sites ${side}`);
  return during(run, (_, from, to) => side.includes(from.site) !== side.includes(to.site));
}

async function crashRouter(run: Run): Promise<void> {
  const { fleet, random } = run;
  const sites = [run.anyRouter(), run.anyRouter()];
  for (const site of sites) fleet.crashRouterLater(site, random.integer(0, 25));
  await aWhile(run);
  for (const site of sites) fleet.crashRouterLater(site, Number.POSITIVE_INFINITY);
}

/** Crashes members right after a transaction or in place of a call, which also interrupts their jobs. */
async function crashMembers(run: Run): Promise<void> {
  let left = run.random.integer(1, 4);
  run.fleet.onCrashPoint = (crash) => {
    if (!run.chance(0.02) || left-- <= 0) return;
    run.log('a member crashes');
    crash();
  };
  await aWhile(run);
  left = 0;
}

async function evict({ fleet }: Run): Promise<void> {
  for (const group of fleet.groups.values()) group.evictIdle();
}

export function stopNode({ fleet }: Run, node: number): void {
  fleet.down.add(node);
  fleet.crashRouter(node);
  for (const [group, slot] of fleet.slotsAt(node)) restartProcess(group, slot);
}

async function nodeOutage(run: Run): Promise<void> {
  const node = run.anyRouter();
  run.log(`node ${node} stops`);
  stopNode(run, node);
  await aWhile(run);
  startNode(run, node);
}

export function startNode(run: Run, node: number): void {
  // Alarms and the simulation itself may have woken its members.
  stopNode(run, node);
  run.fleet.down.delete(node);
  run.log(`node ${node} starts`);
}

async function failBucket(run: Run): Promise<void> {
  const { bucket } = run.fleet;
  const share = run.random.pick([0.3, 1]);
  bucket.before = async () => {
    if (!run.chance(share)) return;
    await run.fleet.sleep(run.random.pick([10, 5_000]));
    throw new Error('the bucket is unavailable');
  };
  await aWhile(run);
  bucket.before = () => {};
}

/** A cluster cannot change its nodes without `default`. */
export function mayDamage(run: Run, name: string): boolean {
  return !(run.hasNodes && name === defaultTenant);
}

/** Usually leaves the tenant a majority. */
async function damageTable(run: Run, name: string): Promise<void> {
  const group = groupOf(run, name);
  const slot = anySlot(run, group);
  if (!slotsOf(group).includes(slot)) return;
  // A purge may have emptied the slot already, and the checks would take its unreadable table for data.
  if (!holdsData(group, slot) && group.status(slot).isDeleted) return;
  if (!hasSoundMajority(run, group, (other) => other === slot) && run.chance(0.8)) return;
  const table = run.random.pick(busyTables);
  run.log(`${table} of ${group.tenant}/${slot} becomes unreadable`);
  recordHarm(run, group, slot);
  makeUnreadable(group, slot, table);
}

const wrongValueIn = ({ tenant }: Cluster) => Buffer.from(`wrong in ${tenant}`);

/** Changes the canary's value in one member. It does so once for each group, so that no two faults agree. */
export function changeCanary(run: Run, group: Cluster, slot: number): boolean {
  const sql = group.sql(slot);
  if (sql.unreadable || run.falsified.has(group.tenant)) return false;
  const canary = storedVersions(sql).findLast(({ key }) => Buffer.from(canaryKey).equals(key));
  if (!canary) return false;
  run.log(`a value of ${group.tenant}/${slot} changes`);
  recordHarm(run, group, slot);
  run.falsified.add(group.tenant);
  restartProcess(group, slot);
  falsify(sql, canary.rev, { value: wrongValueIn(group) });
  return true;
}

/** A member that has stopped as damaged will be erased, so its data must really be wrong. */
export function checkDamageReport(run: Run, group: Cluster, slot: number): void {
  const { mark } = group.markHolder(slot);
  const sql = group.sql(slot);
  if (!mark || sql.unreadable) return;
  if (storedVersions(sql).some(({ value }) => value && wrongValueIn(group).equals(value))) {
    run.events.add('wrong member stopped');
    // It may have copied the wrong value from its leader, which no fault has recorded.
    for (const id of mark.members ? allMembers(mark.members) : [])
      if (slotOf(id) === slot) run.harmed.get(group.tenant)?.add(id);
  } else
    run.fail(
      new Violation(
        `a sound member was stopped as damaged: ${group.tenant}/${slot}: ${mark.reason}`,
      ),
    );
}
