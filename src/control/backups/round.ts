/**
 * Scheduled backups (BACKUP_EVERY). Each round goes through all tenants and saves those that have changed.
 * The registry knows which those are, so the others stay asleep. Once a day, a round also verifies and
 * prunes the backups of the unchanged tenants.
 *
 * A round is a job (jobs/runner.ts). It takes as many steps as it needs and may be cut off anywhere,
 * because its progress is in the registry.
 */
import { dateMs, steadyMs } from '../../api/clock.ts';
import { defaultTenant } from '../../api/member.ts';
import { dayMs } from '../../api/usage.ts';
import { isUpToDate } from '../../backup/rule.ts';
import { startDeadline } from '../../group/deadline.ts';
import { perIsolate } from '../../group/isolate.ts';
import { groupStatus } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import {
  backoffMs,
  dueKey,
  failureKey,
  jobIds,
  type Outcome,
  parseJobKey,
  type Reconciler,
} from '../jobs/job.ts';
import {
  type ControlContext,
  commit,
  ignoreConflict,
  type Row,
  readRow,
  readRows,
  tenantKey,
} from '../registry.ts';
import { parseRecord } from '../tenants/record.ts';
import { reportsOf } from '../usage/reports.ts';
import { clearFailure, type Note, notesOf, readNote } from './notes.ts';
import type { BackupProgress, TenantRef } from './save.ts';
import { type Schedule, scheduleErrors, scheduleOf } from './storage.ts';
import { hasTime, reportFailure, reserveMs, runTask, type Task } from './tenant.ts';

const roundKey = 'backups';

/** The number of tenants saved at once. Each may use 6 MB of the isolate's 128 MB. */
const lanes = 4;
const pageMax = 250;
const commitMs = 10_000;

/** A round makes one pass over all tenants, and further passes while some of them fail. */
interface Round {
  /** The key of the job. */
  readonly due: string;
  readonly startedMs: number;
  /** The name of the last tenant that this pass has reached, or '' at its start. */
  readonly after: string;
  /** Unfinished backups. */
  readonly begun: readonly BackupProgress[];
  /** The number of tenants that have failed in this pass. */
  readonly failures: number;
  /** Version 0.1.0 needs it to retry the round. */
  readonly pauseMs: number;
  /** The last round that verified and pruned every tenant's folder, and its BACKUP_KEEP. */
  readonly audit?: { readonly startedMs: number; readonly keep: string };
}

const cache = perIsolate(() => ({ isScheduled: false }));

/** Called whenever a member starts (src/member-node.ts). The first round starts at once. */
export async function scheduleBackups(env: ControlEnv): Promise<void> {
  if (cache().isScheduled || !env.BACKUP_EVERY) return;
  cache().isScheduled = true;
  for (const error of scheduleErrors(env)) console.error(error);
  const schedule = scheduleOf(env);
  if (schedule === 'off') return;
  try {
    const context = { env, deadline: startDeadline(commitMs, steadyMs()) };
    const row = await readRow(context, roundKey);
    const now = dateMs();
    const known = row && parseRound(row);
    // A release without scheduled backups deletes the job, which it does not know.
    if (known === null || (await readRow(context, known.due)) === null)
      await replaceRound(context, row, newRound(now));
    // BACKUP_EVERY has been shortened.
    else if (parseJobKey(known.due).dueMs > now + schedule.everyMs)
      await replaceRound(context, row, newRound(now + schedule.everyMs));
  } catch (error) {
    cache().isScheduled = false;
    console.error('backups could not be scheduled:', error);
  }
}

const parseRound = ({ text }: Row) => JSON.parse(text) as Round;

function newRound(startedMs: number): Round {
  const due = dueKey(startedMs, jobIds.backups);
  return { due, startedMs, after: '', begun: [], failures: 0, pauseMs: backoffMs(1) };
}

/** Replaces the round and its job, unless another member has done so meanwhile. */
async function replaceRound(context: ControlContext, before: Row | null, round: Round) {
  const former = before && parseRound(before).due;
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
    if (schedule === 'off') return { status: 'done', writes: { put: [], drop: [roundKey] } };
    return new Step(context, schedule, parseRound(job.state)).run(job.failures);
  },
};

/** One bounded step of a round. */
class Step {
  private readonly context: ControlContext;
  private readonly schedule: Schedule;
  private readonly round: Round;
  private readonly isAudit: boolean;
  /** Backups from earlier steps that this one has not resumed yet. */
  private readonly waiting: BackupProgress[];
  private readonly unfinished: BackupProgress[] = [];
  private after: string;
  private failures: number;
  private isAtEnd = false;

  constructor(context: ControlContext, schedule: Schedule, round: Round) {
    const { audit, startedMs } = round;
    this.context = context;
    this.schedule = schedule;
    this.round = round;
    this.isAudit = audit?.keep !== String(schedule.keep) || startedMs - audit.startedMs >= dayMs;
    this.waiting = [...round.begun];
    this.after = round.after;
    this.failures = round.failures;
  }

  async run(retries: number): Promise<Outcome> {
    const tasks = this.tasks();
    const results = await Promise.allSettled(Array.from({ length: lanes }, () => this.work(tasks)));
    for (const result of results) if (result.status === 'rejected') throw result.reason;

    const { round, after, failures } = this;
    const { everyMs, keep } = this.schedule;
    const begun = [...this.waiting, ...this.unfinished];
    const now = dateMs();
    if (begun.length > 0 || !this.isAtEnd) {
      const state = JSON.stringify({ ...round, after, begun, failures });
      return { status: 'continue', atMs: now + reserveMs, state, keepsError: true };
    }
    const audit = this.isAudit ? { startedMs: round.startedMs, keep: String(keep) } : round.audit;
    const nextMs = Math.max(now, (Math.floor(round.startedMs / everyMs) + 1) * everyMs);
    if (failures === 0 || now + backoffMs(retries + 1) >= nextMs) {
      const state = JSON.stringify({ ...newRound(nextMs), audit });
      return { status: 'continue', atMs: nextMs, state };
    }
    // The next pass skips the tenants that this round has saved.
    const state = JSON.stringify({ ...round, after: '', begun, failures: 0, audit });
    const tenants = failures === 1 ? '1 tenant' : `${failures} tenants`;
    const error = `${tenants} could not be backed up; \`quorate tenants backups\` shows why`;
    return { status: 'retry', error, state };
  }

  private async work(tasks: AsyncGenerator<Task, undefined>): Promise<void> {
    while (hasTime(this.context)) {
      const { value: task } = await tasks.next();
      if (task === undefined) return;
      const result = await runTask(this.context, this.schedule.keep, task);
      if (result === 'failed') this.failures += 1;
      else if (typeof result === 'object') this.unfinished.push(result);
    }
  }

  private async *tasks(): AsyncGenerator<Task, undefined> {
    const { context } = this;
    for (let backup = this.waiting.shift(); backup; backup = this.waiting.shift())
      yield { tenant: backup.tenant, action: 'resume', backup };
    if (this.after === '') {
      this.after = beforeFirstName;
      yield* await this.tasksForDefault();
    }
    for (;;) {
      const from = `${tenantKey(this.after)} `;
      const rows = await readRows(context, from, tenantKey('').replace('/', '0'), pageMax);
      const records = rows.map(parseRecord);
      const reports = await reportsOf(context, records);
      const notes = await notesOf(context, records);
      for (const { tenant } of records) {
        const { name, id, state } = tenant;
        this.after = name;
        const note = notes.get(id);
        if (state !== 'creating')
          yield* this.tasksFor({ name, id }, note, isUpToDate(reports.get(id), note?.last));
      }
      if (rows.length < pageMax) {
        this.isAtEnd = true;
        return undefined;
      }
    }
  }

  private tasksFor(tenant: TenantRef, note: Note | undefined, isUnchanged: boolean): Task[] {
    const { begun, startedMs } = this.round;
    const isBegun = begun.some((backup) => backup.tenant.id === tenant.id);
    const isSaved = note?.last !== undefined && note.last.atMs >= startedMs && !note.fault;
    if (isBegun || isSaved) return [];
    if (!isUnchanged) return [{ tenant, action: 'save', note }];
    return this.isAudit || note?.fault ? [{ tenant, action: 'verify', note }] : [];
  }

  /** The default tenant does not report to the registry, so its members are queried. That founds no group. */
  private async tasksForDefault(): Promise<Task[]> {
    const { context } = this;
    const tenant = { name: defaultTenant, id: defaultTenant };
    const { members } = await groupStatus(context.env, defaultTenant);
    const note = await readNote(context, tenant);
    const born = members.flatMap((one) => ('born' in one && one.born ? [one] : []));
    if (born.length > 0) {
      const { last } = note;
      const isUnchanged =
        born.every(({ groupId }) => groupId === last?.group) &&
        Math.max(...born.map(({ revision }) => revision)) === last?.revision;
      return this.tasksFor(tenant, note, isUnchanged);
    }
    const unreachable = members.find((one) => 'error' in one);
    if (unreachable) {
      this.failures += 1;
      const reason = `member ${unreachable.place} is unreachable: ${unreachable.error}`;
      await reportFailure(context, tenant, reason, 'retried');
    } else if (note.fault) await clearFailure(context, tenant);
    return [];
  }
}

/** Sorts before every tenant name. As `after`, it says that the pass is done with the default tenant. */
const beforeFirstName = '-';
