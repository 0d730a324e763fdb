/**
 * After the faults end, a quorum is repaired and has to serve. Then all members are repaired and
 * have to converge.
 *
 * The bounds are in virtual time. A healthy quorum acknowledges a write within 30 seconds, whatever
 * the other members do. All members become idle. Every member catches up within three hours through
 * the repair alarm alone, without client requests.
 */

import { range } from '../../../cli/linearizability/history.ts';
import { drain } from '../../../src/kv/reads/range.ts';
import { slotOf } from '../../../src/node-do/ids.ts';
import { allMembers } from '../../../src/raft/configuration.ts';
import type { MemberId } from '../../../src/raft/types.ts';
import { Random } from '../../support/random.ts';
import { idlesWithBrokenLink } from './broken-link.ts';
import { Client } from './clients.ts';
import { survivesFullDisks } from './full-disks.ts';
import { groupIdOf } from './groups.ts';
import { oddsOf } from './odds.ts';
import { groupOf } from './oracle.ts';
import { type ClientOp, slotsMax } from './plan.ts';
import { preferredLeads } from './preference.ts';
import { isQuietWhileRefusing } from './refusing-storage.ts';
import { checkCommittedLog } from './replay.ts';
import { outcomeOf, requestOf } from './requests.ts';
import { becomesIdle, passCatchingUp, writeSomething, writeWithinMs } from './requirements.ts';
import type { Simulation } from './simulation.ts';
import type { Instance } from './slot.ts';
import { catchesUpOverSlowLink } from './slow-link.ts';
import { failsOverAfterStall, progressesWhileSlow } from './slowness.ts';
import { checkHistories } from './verdict.ts';
import { watchFailsOver } from './watch-failover.ts';

const idleWithinMs = 30_000;
/** A client that has waited for a lock still sends a handful of requests, of a few seconds each. */
const unlockWithinMs = 120_000;
/**
 * Postponed operations run while some members stay down, and take a few seconds each if no member
 * is found.
 */
const postponedWithinMs = 600_000;
const repairWithinMs = 3 * 3_600_000;
/** An alarm after a minute, and its six retries. */
const alarmsDroppedAfterMs = 600_000;
const recoverWithinMs = 60_000;
/** An attempt may fail until the newcomers are up to date. */
const growWithinMs = 120_000;
const survivor = 91;

/** Returns false if it found a violation. */
export function recover(simulation: Simulation): boolean {
  const { world } = simulation;
  const postponed = simulation.clients.map((client) => ({ client, ops: client.takeQueued() }));
  for (const locker of simulation.lockers) locker.takeQueued();
  const areIdle = () => simulation.clients.every(({ isIdle }) => isIdle) && simulation.admin.isIdle;
  simulation.pass(idleWithinMs, areIdle);
  if (!areIdle()) simulation.fail('a client waits longer than its deadline');
  const areLockersIdle = () => simulation.lockers.every(({ isIdle }) => isIdle);
  simulation.pass(unlockWithinMs, areLockersIdle);
  if (!areLockersIdle()) simulation.fail('a client waits for a lock longer than it wanted to');
  if (simulation.violation) return false;

  if (!recoversLostQuorum(simulation)) return false;
  const down = healQuorum(simulation);
  simulation.trace(() => `*** a quorum is healed; down: ${[...down].join() || 'nobody'}`);
  const begunAt = world.now;
  const client = new Client(simulation, survivor);
  // A cold router calls only the founding slots, so this one is given the others.
  client.cacheSlots(members(simulation).map(slotOf));
  if (!writeSomething(simulation, client)) return false;
  simulation.count('milliseconds to the first write', Math.round(world.now - begunAt));
  if (!runPostponed(simulation, postponed)) return false;
  const known = [...simulation.everyClient, client].map(({ newestRevision }) => newestRevision);
  const slots = members(simulation).map(slotOf);
  if (!simulation.watcher.finish(Math.max(...known), slots)) return false;
  if (!becomesIdle(simulation, 'a quorum')) return false;
  if (!losesAlarms(simulation)) return false;

  healAll(simulation, down);
  simulation.trace(() => '*** all are healed');
  // A member that crashed while busy has no alarm, so the group gets one more request, through any
  // member.
  if (!writeSomething(simulation, client)) return false;
  if (simulation.groups.isRecovered && !grows(simulation)) return false;
  simulation.pass(repairWithinMs, () => areEqual(simulation) && simulation.isIdle);
  if (simulation.violation) return false;
  if (!expiresAllLeases(simulation)) return false;
  if (!becomesIdle(simulation, 'everybody')) return false;
  checkEquality(simulation);
  if (simulation.violation) return false;
  if (!idlesWithBrokenLink(simulation, client)) return false;
  if (!preferredLeads(simulation, client)) return false;
  if (!refusesRecovery(simulation)) return false;
  if (!watchFailsOver(simulation, client, members(simulation))) return false;
  if (!isQuietWhileRefusing(simulation, client, members(simulation))) return false;
  if (!catchesUpOverSlowLink(simulation, client, members(simulation))) return false;
  const haveCaughtUp = () => areEqual(simulation);
  if (!survivesFullDisks(simulation, client, haveCaughtUp)) return false;
  if (!progressesWhileSlow(simulation, client, members(simulation))) return false;
  if (!failsOverAfterStall(simulation, client, members(simulation))) return false;
  finalRead(simulation, client);
  const { groups, leases, locks, watcher, writes } = simulation;
  // A recovery loses whatever the survivor lacked, so a lease's grant or expiry may have been
  // repeated.
  if (!groups.isRecovered) {
    leases.checkExpiries();
    checkCommittedLog(simulation, [locks, writes, watcher]);
  }
  if (simulation.violation) return false;
  checkHistories(simulation);
  return simulation.violation === null;
}

/** Runs the client operations that the faults had held up. */
function runPostponed(
  simulation: Simulation,
  postponed: readonly { readonly client: Client; readonly ops: readonly ClientOp[] }[],
): boolean {
  for (const { client, ops } of postponed) for (const op of ops) client.enqueue(op);
  const areDone = () => simulation.clients.every(({ isIdle }) => isIdle);
  simulation.pass(postponedWithinMs, areDone);
  if (!areDone()) simulation.fail('liveness: clients do not get done with what they had put off');
  return simulation.violation === null;
}

/** A healthy survivor has to recover from a permanently lost quorum. */
function recoversLostQuorum(simulation: Simulation): boolean {
  const { groups, recovery, supersededInstances: zombies } = simulation;
  simulation.isOver = true;
  recovery.replaceDead();
  if (!recovery.isPending) return true;
  simulation.network.healAll();
  for (const instance of zombies) if (!instance.isStopped) instance.stop('superseded, and gone');
  zombies.clear();
  for (const slot of simulation.slots.values()) {
    slot.armedCrash = null;
    slot.unfreezeClock();
    slot.refusals = 0;
    slot.downUntil = 0;
  }
  simulation.pass(recoverWithinMs, () => groups.isRecovered);
  if (!groups.isRecovered)
    simulation.fail('liveness: a quorum is lost for good, and its survivor is not recovered');
  return simulation.violation === null;
}

/**
 * The remaining leases have to expire through their deadlines and watchdogs, without any request.
 */
function expiresAllLeases(simulation: Simulation): boolean {
  const areGone = () =>
    members(simulation).every((id) => {
      const { instance } = simulation.slot(slotOf(id));
      const group = instance && groupOf(instance);
      return group?.machine.hasLeases === false;
    });
  simulation.pass(repairWithinMs, areGone);
  if (!areGone()) simulation.fail('liveness: a lease is left, and nobody ends it');
  return simulation.violation === null;
}

/** After a recovery, unused slots become voters of the new group. */
function grows(simulation: Simulation): boolean {
  const { admin, oracle, recovery } = simulation;
  const { voters = [], learners = [] } = oracle.newestCommitted?.configuration ?? {};
  const newcomers = recovery.unusedSlots().slice(0, Math.max(0, 3 - voters.length));
  if (newcomers.length === 0 || !recovery.mayGrow) return true;
  const wanted = {
    voters: [...voters.map(slotOf), ...newcomers],
    learners: learners.map(slotOf),
  };
  let done = false;
  const attempt = async () => {
    for (let pauseMs = 1_000; !done && simulation.violation === null; pauseMs *= 2) {
      done = await admin.change('grow after recovery', wanted);
      // Each attempt writes, and a few writes may be enough to outgrow a snapshot that is being
      // sent.
      if (!done) await new Promise<void>((next) => simulation.world.schedule(pauseMs, next));
    }
  };
  admin.cacheSlots(voters.map(slotOf));
  void attempt();
  passCatchingUp(simulation, growWithinMs, () => done);
  if (!done) simulation.fail('liveness: the new group does not grow');
  return simulation.violation === null;
}

/** A recovery must be refused while a quorum responds. */
function refusesRecovery(simulation: Simulation): boolean {
  const random = new Random(simulation.plan.shape.seed * 23);
  const slot = simulation.slot(slotOf(random.pick(members(simulation))));
  let response: string | null | undefined;
  void simulation.recovery.requestRecovery(slot, groupIdOf(slot.wake()) ?? '').then((result) => {
    response = result;
  });
  simulation.pass(recoverWithinMs, () => response !== undefined);
  if (response !== null)
    simulation.fail(`${slot.number} gave up a group of which a quorum answers`);
  return simulation.violation === null;
}

/** Returns the slots that stay down. */
function healQuorum(simulation: Simulation): Set<number> {
  const { network, plan, supersededInstances: zombies } = simulation;
  const random = new Random(plan.shape.seed * 17);
  network.healAll();
  simulation.lateAlarmsMs = 0;
  for (const instance of zombies) if (!instance.isStopped) instance.stop('superseded, and gone');
  zombies.clear();
  const down = new Set<number>();
  const isDown = (id: MemberId) => down.has(slotOf(id));
  if (random.next() < oddsOf(plan.shape.seed).staysDown)
    for (let slot = 1; slot <= slotsMax; slot += 1) {
      if (random.next() < 0.4) continue;
      down.add(slot);
      if (!isGroupKnown(simulation, isDown) || !simulation.hasQuorumWithout(isDown))
        down.delete(slot);
    }
  for (let number = 1; number <= slotsMax; number += 1) {
    const slot = simulation.slot(number);
    slot.armedCrash = null;
    slot.repairAlarm();
    slot.unfreezeClock();
    slot.refusals = 0;
    slot.commitMsMax = plan.shape.commitMsMax;
    slot.downUntil = 0;
    if (down.has(number)) {
      const keeps = random.next() < 0.5;
      slot.crash('stays down', { keeps, downMs: Number.POSITIVE_INFINITY });
    }
  }
  upgrade(simulation);
  return down;
}

/**
 * Whether an available member knows that the group was created, so that the others can learn of it.
 * Otherwise the first slot, which may not have notified anybody yet, and all slots that it queries
 * have to be available.
 */
function isGroupKnown(simulation: Simulation, isDown: (id: MemberId) => boolean): boolean {
  const { oracle } = simulation;
  return [...oracle.shadows.keys()].some(
    (id) => !isDown(id) && !oracle.isGone(id) && simulation.slot(slotOf(id)).disk.knowsGroup,
  );
}

/** Deploys the newest code that ever ran, so that every member can apply the entries of any log. */
function upgrade({ newestCode, slots }: Simulation): void {
  for (const slot of slots.values()) {
    if (slot.code === newestCode) continue;
    slot.code = newestCode;
    slot.crash('deploy', { keeps: true, downMs: 0 });
  }
}

/**
 * In some seeds, all alarms are dropped, so that nothing reminds the members of those that are
 * down.
 */
function losesAlarms(simulation: Simulation): boolean {
  const { seed } = simulation.plan.shape;
  const random = new Random(seed * 19);
  if (random.next() >= oddsOf(seed).alarmsLost) return true;
  for (const slot of simulation.slots.values()) slot.failAlarm();
  simulation.pass(alarmsDroppedAfterMs);
  for (const slot of simulation.slots.values()) {
    slot.repairAlarm();
    slot.evict();
  }
  return simulation.violation === null;
}

function healAll(simulation: Simulation, down: ReadonlySet<number>): void {
  for (const number of down) simulation.slot(number).downUntil = 0;
}

/** The members of the newest committed configuration whose storage is intact. */
function members(simulation: Simulation): MemberId[] {
  const { newestCommitted } = simulation.oracle;
  if (!newestCommitted) return [];
  return allMembers(newestCommitted.configuration).filter((id) => !simulation.oracle.isGone(id));
}

function instanceOf(simulation: Simulation, id: MemberId): Instance {
  return simulation.slot(slotOf(id)).wake();
}

/** Wakes no member, because a hibernating one has to be woken by its alarm or by the others. */
function areEqual(simulation: Simulation): boolean {
  const target = simulation.oracle.committedIndex;
  return members(simulation).every((id) => {
    const instance = simulation.slot(slotOf(id)).instance;
    const group = instance && groupOf(instance);
    return group?.self === id && group.machine.appliedIndex >= target;
  });
}

function checkEquality(simulation: Simulation): void {
  const target = simulation.oracle.committedIndex;
  let expected: string | null = null;
  for (const id of members(simulation)) {
    const instance = instanceOf(simulation, id);
    const group = groupOf(instance);
    const applied = group?.machine.appliedIndex ?? -1;
    if (group?.self !== id || applied < target) {
      simulation.fail(`liveness: ${id} has applied ${applied} of ${target} after three hours`);
      return;
    }
    const hash = drain(group.machine.logicalHash());
    expected ??= hash;
    if (hash !== expected) simulation.fail(`${id} holds another state than the others`);
  }
}

function finalRead(simulation: Simulation, client: Client): void {
  const call = range('a', 'zz');
  let done = false;
  const pending = simulation.history.begin(client.number, call);
  void client.send('read', requestOf(call), 20_000).then((outcome) => {
    if (typeof outcome === 'string') simulation.fail('liveness: the last read failed');
    else pending.complete(outcomeOf(call, outcome, (...ids) => simulation.serverOf(...ids)));
    done = true;
  });
  simulation.pass(writeWithinMs, () => done);
  if (!done) simulation.fail('liveness: the last read has no answer');
}
