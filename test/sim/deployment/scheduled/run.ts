/**
 * A seed of `--scheduled`. Real clients schedule procedures and tasks while faults strike. Then the requests stop, and
 * everything must run by itself.
 */
import { ownerOf } from '../../../../src/backup/saved.ts';
import { slotOf } from '../../../../src/node-do/ids.ts';
import { hasQuorum } from '../../../../src/raft/configuration.ts';
import type { MemberId } from '../../../../src/raft/types.ts';
import { hour, minute } from '../../disaster.ts';
import { during, faults, groupOf, members } from '../faults.ts';
import { leaderOf, membersOf, slotsOf } from '../members.ts';
import { hasRecord, operations, patch, pathOf } from '../operations.ts';
import { type Choice, type Run, Violation } from '../run.ts';
import { expected } from '../transactions/attempts.ts';
import { Application, targetOf, type Work } from './application.ts';
import { Observer } from './observer.ts';

/** The faults that leave every member's data intact. */
const { 'unreadable table': _, 'failing bucket': __, 'short deadlines': ___, ...outages } = faults;

/** How late a call may start on a tenant that sleeps, if nothing else is wrong. */
const lateMsMax = {
  eviction: 1_000,
  'hanging tasks': 1_000,
  'alarms dropped before a request': 1_000,
  "leader's alarm dropped": 10_000,
  "leader's region lost": 15_000,
};

/** Returns the kinds of event that occurred. `copy` is the name for a clone. */
export async function runScheduled(run: Run, name: string, copy: string) {
  await new Scenario(run, name, copy).play();
  return run.events;
}

class Scenario {
  private readonly run: Run;
  private readonly name: string;
  private readonly copy: string;
  private readonly application: Application;
  private readonly observer: Observer;

  constructor(run: Run, name: string, copy: string) {
    this.run = run;
    this.name = name;
    this.copy = copy;
    this.application = new Application(run);
    this.observer = new Observer(run, this.application);
  }

  async play(): Promise<void> {
    const { run, name, copy, application, observer } = this;
    const { fleet, random } = run;
    if (run.hasNodes) await run.send('GET', '/v1/kv/a').then(() => fleet.sleep(10_000));
    const spec = { size: random.pick([1, 3, 3, 3, 3]), local_reads: run.chance(0.3) };
    await run.insist('PUT', pathOf(name), spec);
    await fleet.sleep(10_000);
    application.homes.add(name);

    await this.useDuringFaults();
    run.log('== the requests stop');
    // The members' checks have backed off for as long as the faults have lasted.
    const graceMs = 3 * minute + 2 * (Date.now() - run.startMs);
    const drain = () => this.drain(name, graceMs);
    await (run.chance(0.5) ? this.withoutRegion(random.pick([1, 2, 3]), drain) : drain());
    await this.finishOperations();
    await this.drain(name, graceMs);
    await this.cancelRepeating(name);
    await this.wakeFromSleep();

    const names = hasRecord(run, copy) ? [name, copy] : [name];
    if (names.includes(copy)) await this.resumeCopy();
    application.isRepaired = true;
    for (const each of names) await this.clearFailed(each);
    for (const each of names)
      for (const { holder } of run.ledger.statesOf(each)) if (holder) observer.modelOf(holder);
    observer.checkReports();
    await this.checkNothingIsLeft(names);
  }

  private async useDuringFaults(): Promise<void> {
    const { run, name, application } = this;
    const { fleet, random } = run;
    let isRunning = true;
    const repeat = async (pauseMs: number, table: Record<string, Choice>) => {
      for (await fleet.sleep(random.integer(0, pauseMs)); isRunning;) {
        await run.draw(table, name);
        await fleet.sleep(random.integer(0, pauseMs));
      }
    };
    const changeVersion = async () => this.changeVersion(random.integer(1, 3));
    const hasMixedVersions = run.chance(0.3);
    if (hasMixedVersions) await changeVersion();
    const background = [
      repeat(6_000, {
        ...outages,
        'leader cut off': { weight: 6, run: cutOffLeader },
        'task objects crash': { weight: 3, run: crashTaskObjects },
      }),
      run.chance(0.6) && repeat(20_000, this.changes),
      hasMixedVersions && repeat(15_000, { deployment: { weight: 1, run: changeVersion } }),
    ];
    const lossRate = random.pick([0, 0.03, 0.15]);
    application.mishapRate = random.pick([0, 0.05, 0.2]);
    const clients = Array.from({ length: random.integer(2, 3) }, async () => {
      for (let count = 0; count < 8; count++) {
        const db = application.clientOf(name, lossRate);
        const together = Array.from({ length: run.chance(0.15) ? 4 : 1 }, () =>
          application.commit(db, application.randomWork),
        );
        await Promise.all(together);
        // This may skip a pause, but must not make a call run early.
        if (run.chance(0.1))
          await db.scheduled.retry(random.pick(['procedure', 'task']), 'a').catch(expected);
        await fleet.sleep(random.pick([0, 50, 1_000, 5_000, 15_000]));
      }
    });
    await Promise.all(clients);
    [isRunning, application.isActive] = [false, false];
    application.mishapRate = 0;
    await Promise.all(background);
    await run.finishBackground();
    for (const slot of [...application.versions.keys()]) this.changeVersion(slot);
  }

  /** What an operator does meanwhile. */
  private get changes(): Record<string, Choice> {
    const { run, name, copy } = this;
    const { resize, move, 'change replicas': changeReplicas } = operations;
    const suspend = async () => {
      await patch(run, name, { state: 'suspended' });
      await run.fleet.sleep(run.random.pick([1_000, 20_000, 70_000]));
      await patch(run, name, { state: 'active' });
    };
    const restore = async () => {
      await run.send('POST', '/admin/backups');
      await run.fleet.sleep(run.random.pick([3_000, 15_000]));
      const isOwn = (file: string) => ownerOf(file)?.name === name && file.endsWith('.snapshot');
      const backup = run.fleet.bucket.names('').findLast(isOwn);
      if (backup) await run.send('POST', `${pathOf(name)}/restore`, { backup, replace: true });
    };
    return {
      resize,
      move,
      'change replicas': changeReplicas,
      suspend: { weight: 3, run: suspend },
      restore: { weight: 4, run: restore },
      clone: {
        weight: 4,
        when: () => !hasRecord(run, copy),
        run: () => run.send('POST', `${pathOf(name)}/clone`, { as: copy }),
      },
    };
  }

  /** Upgrades the slot's members, or gives them other code. */
  private changeVersion(slot: number): void {
    const { run, application } = this;
    const version = run.random.pick(['last release', 'without the functions'] as const);
    if (!application.versions.delete(slot)) application.versions.set(slot, version);
    run.log(`slot ${slot} runs: ${application.versions.get(slot) ?? 'this version'}`);
    for (const [id, group] of run.fleet.groups)
      if (id !== '_system' && group.slots.includes(slot)) {
        group.stop(slot, 'deployment');
        group.taskObjects.stop(slot);
      }
  }

  /** Cuts the site off until `work` is done, if the tenant keeps its quorum. */
  private async withoutRegion(site: number, work: () => Promise<void>): Promise<void> {
    const { run, name } = this;
    const { fleet } = run;
    const { tenant: id } = groupOf(run, name);
    const configuration = this.observer.configurationOf(id);
    const survives = (member: MemberId) => fleet.siteOf(id, slotOf(member)) !== site;
    if (this.hasJob(name) || !configuration || !hasQuorum(configuration, survives)) return work();
    // Only the registry can open a closed tenant, and it may not survive the site's loss.
    if (fleet.newestOf(id)?.settings.writeRefusal) return work();
    run.log(`site ${site} is lost`);
    run.events.add('region lost');
    const block = {
      how: run.random.pick(['refuse', 'drop'] as const),
      affects: (_: string, ...ends: { site: number }[]) => ends.some((end) => end.site === site),
    };
    fleet.blocks.add(block);
    for (const [group, slot] of fleet.slotsAt(site)) {
      group.stop(slot, 'crash');
      group.taskObjects.stop(slot);
    }
    await work();
    fleet.blocks.delete(block);
    run.log(`site ${site} is back`);
  }

  private hasJob(name: string): boolean {
    const { record } = this.run.ledger.current(name);
    return !!(record?.tenant.move || record?.replacement || record?.tenant.state === 'creating');
  }

  /** Waits without a request until only repeating and doomed calls are left. None may stay due for `graceMs`. */
  private async drain(name: string, graceMs: number): Promise<void> {
    const { run, observer } = this;
    let sinceMs = Date.now();
    for (let pauseMs = 5_000; ; pauseMs = Math.min(1.5 * pauseMs, 5 * minute)) {
      await run.fleet.sleep(pauseMs);
      const { tenant: id } = groupOf(run, name);
      if (run.fleet.newestOf(id)?.settings.writeRefusal) {
        // The operator's last request has failed, or a restore is still in progress.
        await patch(run, name, { state: 'active' });
        if (Date.now() > run.startMs + 12 * hour) throw new Violation(`${id} stays closed`);
        sinceMs = Date.now();
        continue;
      }
      const stored = observer.storedIn(id);
      const waiting = stored.filter(({ isSetAside }) => !isSetAside);
      const late = waiting.find(({ dueMs }) => Math.max(dueMs, sinceMs) + graceMs < Date.now());
      if (late) throw new Violation(run.log(`a call does not run: ${JSON.stringify(late)}`));
      const failed = stored.find((one) => one.isSetAside && !one.function.startsWith('doomed'));
      if (failed) throw new Violation(`a sound call was set aside: ${JSON.stringify(failed)}`);
      if (waiting.every(({ everyMs, dueMs }) => everyMs > 0 && dueMs > sinceMs))
        return observer.modelOf(id).checkStored(stored);
    }
  }

  private async finishOperations(): Promise<void> {
    const { run } = this;
    for (const until = Date.now() + 6 * hour; run.names.some((name) => this.hasJob(name));) {
      if (Date.now() > until) throw new Violation('an operation does not finish');
      await run.fleet.sleep(minute);
    }
    if (run.ledger.idsOf(this.name).length > 1) run.events.add('restored in place');
  }

  private async insist(name: string, work: Work): Promise<void> {
    const { application, run } = this;
    for (let count = 0; !(await application.commit(application.clientOf(name), work)); count++) {
      if (count === 10) throw new Violation(`a transaction in ${name} keeps failing`);
      await run.fleet.sleep(20_000);
    }
  }

  private async cancelRepeating(name: string): Promise<void> {
    const stored = this.observer.storedIn(groupOf(this.run, name).tenant);
    await this.insist(name, (tx, plan) => {
      for (const one of stored) if (one.everyMs > 0) this.application.cancel(tx, plan, one);
    });
  }

  /** A procedure and a task become due while all members sleep. */
  private async wakeFromSleep(): Promise<void> {
    const { run, name, application } = this;
    const { fleet } = run;
    // Consecutive seeds cover all kinds.
    const kinds = Object.keys(lateMsMax);
    const trouble = kinds[fleet.world.seed % kinds.length] as keyof typeof lateMsMax;
    run.log(`== ${trouble}`);
    const atMs = Date.now() + run.random.integer(15 * minute, 25 * minute);
    const sleepers = ['procedure', 'task'].map((kind) => targetOf(kind, 'sleeper'));
    await this.insist(name, (tx, plan) => {
      const afterMs = atMs - Date.now();
      for (const target of sleepers)
        application.schedule(tx, plan, target, 'succeeds', { afterMs, isExact: true });
      for (const id of trouble === 'hanging tasks' ? 'abcd' : '')
        application.schedule(tx, plan, targetOf('doomedTask', id), 'hangs', {
          afterMs: afterMs - 1_500,
          isExact: true,
        });
    });
    await fleet.sleep(atMs - 2 * minute - Date.now());
    const group = groupOf(run, name);
    const leader = leaderOf(group) ?? 1;
    const isAlone = slotsOf(group).length === 1 || this.votersOf(group.tenant) === 1;
    await fleet.sleep(minute);
    group.evictIdle();
    if (trouble === "leader's alarm dropped" && !isAlone) group.setAlarm(leader, null);
    if (trouble === 'alarms dropped before a request') {
      for (const slot of group.slots) group.setAlarm(slot, null);
      group.stopAll();
      await run.insist('GET', `/t/${name}/v1/kv/busy?via=leader`);
    }
    const wait = () => fleet.sleep(atMs + minute - Date.now());
    if (trouble !== "leader's region lost") await wait();
    else await this.withoutRegion(fleet.siteOf(group.tenant, leader), wait);
    for (const target of sleepers) {
      const isOwn = ({ id, function: name }: typeof target) =>
        id === target.id && name === target.function;
      const lateMs = (application.starts.find(isOwn)?.startMs ?? Infinity) - atMs;
      if (lateMs > lateMsMax[trouble])
        throw new Violation(`a ${target.function} has started ${lateMs} ms late (${trouble})`);
    }
    if (!isAlone) run.events.add(`woke despite: ${trouble}`);
    await this.drain(name, minute);
  }

  private votersOf(id: string): number {
    return this.observer.configurationOf(id)?.voters.length ?? 0;
  }

  /** The clone has run nothing so far. Once it is resumed, it must finish its source's work. */
  private async resumeCopy(): Promise<void> {
    const { run, copy, application } = this;
    await run.insist('PATCH', pathOf(copy), { state: 'active' });
    application.homes.add(copy);
    const db = application.clientOf(copy);
    if (await db.scheduled.resume({ timeout: '1m' })) run.events.add('clone resumed');
    await this.drain(copy, 5 * minute);
    await this.cancelRepeating(copy);
  }

  private async clearFailed(name: string): Promise<void> {
    const { run, application } = this;
    const db = application.clientOf(name);
    for await (const call of db.scheduled.list({ failed: true, timeout: '1m' })) {
      const target = targetOf(call.function, call.id);
      if (run.chance(0.5))
        await this.insist(name, (tx, plan) => application.cancel(tx, plan, target));
      else if (await db.scheduled.retry(call.function, call.id, { timeout: '1m' }))
        run.events.add('failed call retried');
    }
    await this.drain(name, minute);
  }

  private async checkNothingIsLeft(names: readonly string[]): Promise<void> {
    const { run } = this;
    // A member that has missed commits catches up at the leader's next repair.
    await run.fleet.sleep(2 * hour);
    for (const name of names) {
      const group = groupOf(run, name);
      const slots = slotsOf(group);
      if (group.taskObjects.resets.length > 0) run.events.add('task object reset');
      for (const { place, running } of membersOf(group)) {
        const { isEmpty, hasFailed, heads, runs } = running.machine.calls;
        const isClean = isEmpty && !hasFailed && heads.length + runs.size === 0;
        if (slots.includes(place) && (!isClean || running.scheduled.checkAt !== null))
          throw new Violation(`${group.tenant}/${place} still has records or an alarm for calls`);
      }
    }
  }
}

/** The tasks continue until their signals are aborted, but nobody reports them. */
async function crashTaskObjects(run: Run, name: string): Promise<void> {
  groupOf(run, name).taskObjects.stop();
}

/** The old leader's tasks continue, while the others elect a new one. */
function cutOffLeader(run: Run, name: string): Promise<void> {
  const group = groupOf(run, name);
  return during(run, members(run, group, [leaderOf(group) ?? 1], 'peers'));
}
