/**
 * Backups on a schedule (BACKUP_EVERY). Each round looks at all tenants and saves those that have changed.
 * The registry says which those are, so the others stay asleep.
 *
 * A round is a job (jobs/runner.ts). It
 * takes as many calls as it needs, and may end anywhere, because the registry has how far it is.
 */
import { dateMs, steadyMs } from '../../api/clock.ts';
import { defaultTenant } from '../../api/member.ts';
import { dayMs } from '../../api/usage.ts';
import { isSame } from '../../backup/rule.ts';
import { backupsIn, chainOf, folderOf, removable } from '../../backup/saved.ts';
import { remainingMs, startDeadline } from '../../group/deadline.ts';
import { perIsolate } from '../../group/isolate.ts';
import { groupStatus } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import {
  backoffMs,
  dueKey,
  failureKey,
  jobIds,
  type Outcome,
  type Reconciler,
} from '../jobs/job.ts';
import {
  type ControlContext,
  commit,
  ignoreConflict,
  RegistryError,
  type Row,
  readRow,
  readRows,
  tenantKey,
} from '../registry.ts';
import { parseRecord } from '../tenants/record.ts';
import { reportsOf } from '../usage/reports.ts';
import { type Last, nameOfLast, noteFault, noteSaved, notesOf, readNote } from './notes.ts';
import { type Begun, beginBackup, goOn, type Link, type Named, NotGiven } from './save.ts';
import { type Schedule, scheduleOf } from './storage.ts';

const roundKey = 'backups';

/** Tenants that are saved at a time. Each may take 6 MB, of 128 MB. */
const lanes = 4;
const pageMax = 250;
/** What is left of a call's time then is for the registry. */
const reserveMs = 5_000;
const commitMs = 10_000;
/** For so long, backups may have only what has changed. */
const changesMs = dayMs;

/** How far a round is. */
interface Round {
  /** The key of its step. */
  readonly due: string;
  readonly startedMs: number;
  /** The last tenant that was looked at; empty: none yet. */
  readonly after: string;
  /** Backups that are not finished. */
  readonly begun: readonly Begun[];
  /** Tenants that could not be saved since the round has looked at the first one. */
  readonly failures: number;
  /** Version 0.1.0 needs it to retry the round. */
  readonly pauseMs: number;
}

const cache = perIsolate(() => ({
  isScheduled: false,
}));

/** Called when a member's life begins (src/member-node.ts). The first round begins at once. */
export async function scheduleBackups(env: ControlEnv): Promise<void> {
  if (cache().isScheduled || !env.BACKUP_EVERY) return;
  cache().isScheduled = true;
  try {
    const schedule = scheduleOf(env);
    if (schedule === null) return;
    const context = { env, deadline: startDeadline(commitMs, steadyMs()) };
    const row = await readRow(context, roundKey);
    const now = dateMs();
    const known = row && roundOf(row);
    // Code that knows no backups takes the step for one that nobody needs, and deletes it.
    if (known === null || (await readRow(context, known.due)) === null)
      await write(context, row, newRound(now));
    // BACKUP_EVERY was longer before.
    else if (timeOf(known) > now + schedule.everyMs)
      await write(context, row, newRound(now + schedule.everyMs));
  } catch (error) {
    cache().isScheduled = false;
    console.error('BACKUP_EVERY:', error);
  }
}

const roundOf = ({ text }: Row) => JSON.parse(text) as Round;
const timeOf = ({ due }: Round) => Number(due.split('/')[1]);

function newRound(startedMs: number): Round {
  const due = dueKey(startedMs, jobIds.backups);
  return { due, startedMs, after: '', begun: [], failures: 0, pauseMs: backoffMs(1) };
}

/** Replaces the round and its job, unless another member has done so meanwhile. */
async function write(context: ControlContext, before: Row | null, round: Round): Promise<void> {
  const former = before && roundOf(before).due;
  await commit(context, {
    unchanged: [[roundKey, before?.modRevision ?? 0n]],
    put: [
      [roundKey, JSON.stringify(round)],
      [round.due, ''],
    ],
    drop: former === null || former === round.due ? [] : [former, failureKey(former)],
  }).catch(ignoreConflict);
}

export const backupReconciler: Reconciler = {
  isExclusive: true,
  ownerKeys: () => [roundKey],
  async reconcile(context, job) {
    const schedule = scheduleOf(context.env);
    if (schedule === null) return { status: 'done', writes: { put: [], drop: [roundKey] } };
    return new Work(context, schedule, roundOf(job.state)).run(job.failures);
  },
};

/** What has been saved is written down even if the call's time is over. */
function inTime(context: ControlContext): ControlContext {
  return { ...context, deadline: startDeadline(commitMs, steadyMs()) };
}

/** What one call does of a round. */
class Work {
  private readonly context: ControlContext;
  private readonly schedule: Schedule;
  private readonly round: Round;
  private readonly changed: AsyncGenerator<Named>;
  /** Backups that an earlier call has begun. */
  private readonly waiting: Begun[];
  private readonly unfinished: Begun[] = [];
  private after: string;
  private failures: number;
  /** The storage does not do what it should. */
  private isAway = false;
  private isAtEnd = false;

  constructor(context: ControlContext, schedule: Schedule, round: Round) {
    this.context = context;
    this.schedule = schedule;
    this.round = round;
    this.changed = this.lookForChanged();
    this.waiting = [...round.begun];
    this.after = round.after;
    this.failures = round.failures;
  }

  async run(retries: number): Promise<Outcome> {
    await Promise.all(Array.from({ length: lanes }, () => this.saveTenants()));
    const { round, after, failures, isAway, schedule } = this;
    const begun = [...this.unfinished, ...this.waiting];
    const now = dateMs();
    if (!isAway && (begun.length > 0 || !this.isAtEnd)) {
      const state = JSON.stringify({ ...round, after, begun, failures });
      return { status: 'continue', atMs: now + reserveMs, state, keepsError: true };
    }
    const { everyMs } = schedule;
    const next = newRound(Math.max(now, (Math.floor(round.startedMs / everyMs) + 1) * everyMs));
    if (failures === 0 || now + backoffMs(retries + 1) >= next.startedMs)
      return {
        status: 'continue',
        atMs: next.startedMs,
        state: JSON.stringify({ ...next, begun }),
      };
    // What was saved in this round is not saved again, so only the others are left.
    const state = JSON.stringify({ ...round, after: '', begun, failures: 0 });
    return { status: 'retry', error: `${failures} tenants could not be backed up`, state };
  }

  private get mayGoOn(): boolean {
    return !this.isAway && remainingMs(this.context.deadline) > reserveMs;
  }

  private async saveTenants(): Promise<void> {
    while (this.mayGoOn) {
      const begun = this.waiting.shift();
      const tenant = begun?.tenant ?? (await this.changed.next()).value;
      if (!tenant) return;
      await this.save(tenant, begun);
    }
  }

  private async save(tenant: Named, from: Begun | undefined): Promise<void> {
    const { context } = this;
    const { files } = this.schedule;
    let begun = from;
    try {
      begun ??= await beginBackup(context, tenant, await this.linkTo(tenant));
      while (begun.cursor !== null) {
        if (!this.mayGoOn) {
          this.unfinished.push(begun);
          return;
        }
        begun = await goOn(context, files, begun);
      }
      await noteSaved(inTime(context), begun);
    } catch (error) {
      if (error instanceof RegistryError) throw error;
      this.failures += 1;
      const detail = error instanceof Error ? error.message : String(error);
      console.error(`backup of ${tenant.name}: ${detail}`);
      await noteFault(inTime(context), tenant, detail);
      if (error instanceof NotGiven) return;
      this.isAway = true;
      if (begun !== undefined && begun.cursor !== null) this.unfinished.push(begun);
      return;
    }
    // Some buckets keep what they have, whoever asks.
    await this.prune(folderOf(tenant)).catch((error) => console.error('BACKUP_KEEP:', error));
  }

  /** The last backup, if the next one may have only what changed since. */
  private async linkTo(tenant: Named): Promise<Link | null> {
    const { last } = (await readNote(this.context, tenant)) ?? {};
    const { next } = last ?? {};
    if (!last || !next || next.leftBytes <= 0 || dateMs() - next.sinceMs > changesMs) return null;
    const name = nameOfLast(tenant, last);
    const backups = backupsIn(await this.schedule.files.list(folderOf(tenant)));
    const found = backups.find((backup) => backup.name === name);
    return found && chainOf(backups, found) ? next : null;
  }

  private async prune(folder: string): Promise<void> {
    const { files, keep } = this.schedule;
    for (const name of removable(await files.list(folder), keep, dateMs()))
      await files.remove(name);
  }

  /** Tenants that may have changed since their last backup. */
  private async *lookForChanged(): AsyncGenerator<Named, undefined> {
    const { context } = this;
    if (this.after === '' && (await this.hasDefaultChanged()))
      yield { name: defaultTenant, id: defaultTenant };
    for (;;) {
      const from = this.after === '' ? tenantKey('') : `${tenantKey(this.after)} `;
      const rows = await readRows(context, from, tenantKey('').replace('/', '0'), pageMax);
      const records = rows.map(parseRecord);
      const reports = await reportsOf(context, records);
      const notes = await notesOf(context, records);
      for (const { tenant } of records) {
        const { name, id, state } = tenant;
        this.after = name;
        const isDue = this.isDue(id, reports.get(id), notes.get(id)?.last);
        if (state !== 'creating' && isDue) yield { name, id };
      }
      if (rows.length < pageMax) {
        this.isAtEnd = true;
        return undefined;
      }
    }
  }

  private isDue(
    id: string,
    reported: Parameters<typeof isSame>[0],
    last: Last | undefined,
  ): boolean {
    const isBegun = this.round.begun.some(({ tenant }) => tenant.id === id);
    const isSaved = last !== undefined && last.atMs >= this.round.startedMs;
    return !isBegun && !isSaved && !isSame(reported, last);
  }

  /** Nobody reports to the registry what the default tenant has, so its members are asked. */
  private async hasDefaultChanged(): Promise<boolean> {
    const { context } = this;
    const { members } = await groupStatus(context.env, defaultTenant);
    const revisions = members.flatMap((one) => ('born' in one && one.born ? [one.revision] : []));
    if (revisions.length === 0) return false;
    const known = await readNote(context, { name: defaultTenant, id: defaultTenant });
    return this.isDue(defaultTenant, { atMs: 0, revision: Math.max(...revisions) }, known?.last);
  }
}
