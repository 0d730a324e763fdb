/** Looks inside a group's members, as no client or operator can. These functions wake the members. */
import { AlarmType } from '../../../src/common/gen/maintenance_pb.js';
import { StateMachine } from '../../../src/kv/state-machine.ts';
import { slotOf } from '../../../src/node-do/ids.ts';
import { allMembers, hasQuorum } from '../../../src/raft/configuration.ts';
import type { Cluster } from '../cluster.ts';
import type { Run } from './run.ts';
import { sourceOf } from './safety.ts';
import { runningMemberOf } from './sites.ts';

/** The running members, with the most advanced one first. Those of a group that a recovery gave up do not count. */
export function membersOf(group: Cluster) {
  const all = group.slots
    .filter((slot) => !group.sql(slot).unreadable && StateMachine.exists(group.sql(slot)))
    .flatMap((slot) => {
      const running = runningMemberOf(group.instance(slot));
      return running ? { ...group.status(slot), running } : [];
    });
  const givenUp = all.flatMap(({ running }) => running.birth.givenUp);
  return all
    .filter(({ running }) => !givenUp.includes(running.birth.groupId))
    .sort((a, b) => b.commitIndex - a.commitIndex || b.lastIndex - a.lastIndex);
}

/** The slots of the voters and learners. */
export function slotsOf(group: Cluster): number[] {
  const [newest] = membersOf(group);
  return newest ? allMembers(newest.running.core.configuration).map(slotOf) : [];
}

export function leaderOf(group: Cluster): number | undefined {
  return membersOf(group).find(({ role }) => role === 'leader')?.place;
}

/** Each group's most advanced member at the last harm. Once it has stopped, only removed members may be running. */
const newestAtHarm = new WeakMap<Cluster, ReturnType<typeof viewOf>>();

function viewOf(group: Cluster) {
  const [newest] = membersOf(group);
  if (!newest) return undefined;
  const { groupId, commitIndex, running } = newest;
  return { groupId, commitIndex, configuration: running.core.configuration };
}

function newestViewOf(group: Cluster) {
  const [running, earlier] = [viewOf(group), newestAtHarm.get(group)];
  const isOutdated =
    running && earlier?.groupId === running.groupId && earlier.commitIndex > running.commitIndex;
  return isOutdated ? earlier : running;
}

/** Call this before damaging or destroying the data in a slot. */
export function recordHarm({ harmed }: Pick<Run, 'harmed'>, group: Cluster, slot: number): void {
  newestAtHarm.set(group, newestViewOf(group));
  const member = membersOf(group).find(({ place }) => place === slot);
  if (member)
    harmed.set(
      group.tenant,
      (harmed.get(group.tenant) ?? new Set<string>()).add(member.running.self),
    );
}

/** Whether a majority of the voters is unharmed, not counting those in the slots that `isExcluded` selects. */
export function hasSoundMajority(
  run: Pick<Run, 'harmed'>,
  group: Cluster,
  isExcluded = (_slot: number) => false,
): boolean {
  const harmed = run.harmed.get(group.tenant);
  const newest = newestViewOf(group);
  // A purged group has no member to harm, but it can refuse requests only while its tombstones are readable.
  if (!newest)
    return harmed === undefined && !group.slots.some((slot) => group.sql(slot).unreadable);
  return hasQuorum(newest.configuration, (id) => !harmed?.has(id) && !isExcluded(slotOf(id)));
}

/** Only an operator can repair a tenant without a sound majority, or one whose members cannot tell who is right. */
export function needsOperator(run: Run, id: string): boolean {
  const group = run.fleet.group(id);
  const hasAlarm = () =>
    membersOf(group).some(({ running }) => running.machine.alarms.isRaised(AlarmType.CORRUPT));
  return !hasSoundMajority(run, group) || (wasFalsified(run, id) && hasAlarm());
}

/** A clone or a restored tenant inherits the alarms of its source. */
function wasFalsified(run: Run, id: string | undefined): boolean {
  return (
    id !== undefined && (run.falsified.has(id) || wasFalsified(run, sourceOf(run.ledger, id)?.id))
  );
}
