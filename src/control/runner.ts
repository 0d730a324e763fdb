/**
 * Runs the jobs that are due. The registry's members call this from their alarm
 * (src/node-do/upkeep/due-jobs.ts), so work continues wherever a request or a member was cut off.
 *
 * The runner alone claims jobs, sets their deadline, retries them with backoff and records their errors.
 */

import * as v from 'valibot';
import { dateMs, steadyMs } from '../common/runtime/clock.ts';
import { dayMs } from '../common/util/parse-time.ts';
import { remainingMs, startDeadline, TimeIsUp, withTimeout } from '../group/deadline.ts';
import { isClockWrong } from './agreed-time.ts';
import { alertReconciler } from './alerts/job.ts';
import { backupReconciler } from './backups/round.ts';
import type { ControlEnv } from './env.ts';
import { erasureReconciler } from './erasure/erase.ts';
import { stepMsMin, withOwnDeadline } from './jobs/budget.ts';
import {
  backoffMs,
  dueKey,
  duePrefix,
  failureKey,
  type Job,
  type JobFailure,
  type JobKind,
  type JobOutcome,
  jobIds,
  Paused,
  parseFailure,
  parseJobKey,
  type Reconciler,
} from './jobs/job.ts';
import { groupMoveReconciler } from './members/group-move.ts';
import { replacementReconciler } from './members/replacement.ts';
import { nodeControlOf } from './node-control.ts';
import { type InvalidRow, parseEach, parseRow } from './parse-row.ts';
import {
  type ControlContext,
  commit,
  type RegistryChange,
  type Row,
  readRow,
  readRows,
  retryOnConflict,
} from './registry.ts';
import { restoreReconciler } from './restore/job.ts';
import { recheckReconciler } from './tenants/recheck.ts';
import { tenantReconciler } from './tenants/reconciler.ts';
import { drillReconciler } from './tenants/scratch.ts';

/** Well below the time after which the platform evicts an object that gets no requests. */
const workMs = 25_000;
/** If the member that runs a step disappears, another one repeats the step after this time. */
const claimMs = 60_000;
/** Work that has begun may outlast the step's deadline, so the claim is renewed while the step runs. */
const renewalMs = 40_000;
/** A step that takes longer is stuck, and counts as failed. */
const stepMsMax = 5 * renewalMs;
const jobsAtOnce = 8;
/** The delay for a job that has to wait for another job's step. */
const postponeMs = 1_000;
const finalErrorKeptMs = 7 * dayMs;
const errorLengthMax = 1_000;

const reconcilers: Readonly<Record<JobKind, Reconciler>> = {
  tenant: tenantReconciler,
  replacement: replacementReconciler,
  move: groupMoveReconciler,
  rebalance: {
    sharesSteps: true,
    reconcile: async (context, job) =>
      nodeControlOf(context.env)?.rebalance(context, job) ?? { status: 'done' },
  },
  recheck: recheckReconciler,
  backups: backupReconciler,
  restore: restoreReconciler,
  alert: alertReconciler,
  drill: drillReconciler,
  erasure: erasureReconciler,
  expiry: {
    reconcile: async (_, { subject }) => ({ status: 'done', writes: { put: [], drop: [subject] } }),
  },
  // A newer version may run beside this one, so its jobs are kept.
  unknown: {
    reconcile: async () => ({
      status: 'retry',
      error: 'this version does not support this kind of job',
    }),
  },
};

interface Step {
  readonly job: Job;
  readonly sinceMs: number;
  readonly outcome: Promise<JobOutcome>;
}

/**
 * The jobs that one instance of a member is running, by key, each with the step that it offers to share. Every
 * finished job starts another run, and runs that took the same jobs would keep multiplying.
 */
export type RunningJobs = Map<string, Step | null>;

/** Throws if the registry is unavailable, but only after all jobs that were started have ended. */
export async function runDueJobs(env: ControlEnv, running: RunningJobs): Promise<void> {
  const context = { env, deadline: startDeadline(workMs, steadyMs()) };
  const run = ({ key }: Row) => {
    running.set(key, null);
    return runJob(context, running, key).finally(() => running.delete(key));
  };
  // Any remaining jobs make the alarm fire again at once.
  while (remainingMs(context.deadline) >= stepMsMin) {
    // Running jobs count toward the limit. Otherwise each finished job would start a whole page of others.
    const rows = await readRows(context, duePrefix, dueKey(dateMs() + 1, ''), jobsAtOnce);
    const due = rows.filter(({ key }) => !running.has(key));
    // Jobs purge, prune and reschedule by this node's clock. If it is wrong, another member runs them.
    if (due.length === 0 || (await isClockWrong(env))) return;
    const results = await Promise.allSettled(due.map(run));
    for (const result of results) if (result.status === 'rejected') throw result.reason;
  }
}

async function runJob(context: ControlContext, running: RunningJobs, key: string): Promise<void> {
  const reconciler = reconcilers[parseJobKey(key).kind];
  const ownKey = reconciler.isExclusive ? await claim(context, key) : key;
  const stored = ownKey === undefined ? undefined : await load(context, ownKey);
  if (stored === undefined) return;
  const { job, isOrphan, unreadable } = stored;
  const skipped: JobOutcome = unreadable
    ? { status: 'retry', error: unreadable.message }
    : { status: 'done' };
  const start = () =>
    reconciler.sharesSteps ? shareStep(context, running, job) : runStep(context, job);
  const step = isOrphan || unreadable ? Promise.resolve(skipped) : start();
  const { outcome, key: lastKey } = await awaitStep(context, job, step);
  if ('error' in outcome) console.error(`job ${job.id} (${job.kind}): ${outcome.error}`);
  const finalContext = withOwnDeadline(context);
  await commitOutcome(finalContext, lastKey, outcome);
  if (outcome.status === 'failed') await recordFinalError(finalContext, stored, outcome.error);
}

const claim = (context: ControlContext, key: string) =>
  commitOutcome(context, key, { status: 'continue', atMs: dateMs() + claimMs, keepsError: true });

async function shareStep(
  context: ControlContext,
  running: RunningJobs,
  job: Job,
): Promise<JobOutcome> {
  const other = [...running.values()].find((step) => step?.job.id === job.id);
  if (other) {
    // A step that began before this job was due may have missed the change that the job is for.
    if (other.job.state.text === job.state.text && job.dueMs <= other.sinceMs) return other.outcome;
    return { status: 'continue', atMs: dateMs() + postponeMs, keepsError: true };
  }
  const step = { job, sinceMs: dateMs(), outcome: runStep(context, job) };
  running.set(job.key, step);
  return step.outcome;
}

async function runStep(context: ControlContext, job: Job): Promise<JobOutcome> {
  // A slow registry may have used up the time since the job was found due.
  const isShort = remainingMs(context.deadline) < stepMsMin;
  const deadline = isShort ? startDeadline(stepMsMin, steadyMs()) : context.deadline;
  try {
    return await reconcilers[job.kind].reconcile({ ...context, deadline }, job);
  } catch (error) {
    if (error instanceof Paused) return { status: 'continue', atMs: dateMs() };
    return { status: 'retry', error: error instanceof Error ? error.message : String(error) };
  }
}

/** Each renewal of the claim gives the job a new key, so this returns the last one. */
async function awaitStep(context: ControlContext, job: Job, step: Promise<JobOutcome>) {
  let { key } = job;
  for (let waitedMs = 0; waitedMs < stepMsMax; waitedMs += renewalMs) {
    try {
      return { outcome: await withTimeout(renewalMs, () => step), key };
    } catch (error) {
      if (!(error instanceof TimeIsUp)) throw error;
    }
    if (reconcilers[job.kind].isExclusive)
      key = (await claim(withOwnDeadline(context), key).catch(() => undefined)) ?? key;
  }
  const error = `a step did not finish within ${stepMsMax / 1_000} s`;
  const outcome: JobOutcome = { status: 'retry', error };
  return { outcome, key };
}

interface LoadedJob {
  readonly job: Job;
  readonly row: Row;
  readonly failure: JobFailure | undefined;
  /** The job needs an owner, and none names it. */
  readonly isOrphan: boolean;
  /** A row that may be the owner cannot be read, so the job can neither run nor be dropped. */
  readonly unreadable: InvalidRow | undefined;
}

const ownerSchema = v.looseObject({ due: v.nullable(v.string()) });

/** Returns undefined if the job has been finished or rescheduled meanwhile. */
async function load(context: ControlContext, key: string): Promise<LoadedJob | undefined> {
  const [row, failed] = await Promise.all([
    readRow(context, key),
    readRow(context, failureKey(key)),
  ]);
  if (row === null) return undefined;
  const name = parseJobKey(key);
  const ownerKeys = reconcilers[name.kind].ownerKeys?.(name, row.text);
  const owners = await Promise.all((ownerKeys ?? []).map((ownerKey) => readRow(context, ownerKey)));
  const { valid, invalid } = parseEach(
    owners.filter((ownerRow) => ownerRow !== null),
    (ownerRow) => ({ row: ownerRow, due: parseRow(ownerSchema, ownerRow).due }),
  );
  const owner = valid.find(({ due }) => due === key)?.row;
  const failure = failed === null ? undefined : parseFailure(failed);
  const job = { ...name, state: owner ?? row, failures: failure?.count ?? 0 };
  const unreadable = owner ? undefined : invalid[0];
  return {
    job,
    row,
    failure,
    unreadable,
    isOrphan: ownerKeys !== undefined && !owner && !unreadable,
  };
}

/**
 * Commits an outcome, unless the job has been finished or rescheduled meanwhile, by its own step or by a
 * request. Returns the job's new key, if this call gave it one.
 */
function commitOutcome(
  context: ControlContext,
  key: string,
  given: JobOutcome,
): Promise<string | undefined> {
  return retryOnConflict(async () => {
    const stored = await load(context, key);
    if (stored === undefined) return undefined;
    const outcome = await unlessOutdated(context, given);
    const { job, row, isOrphan } = stored;
    const next = isOrphan ? undefined : await reschedule(context, stored, outcome);
    const put = [...(next?.put ?? []), ...(outcome.writes?.put ?? [])];
    const drop = [key, failureKey(key), ...(outcome.writes?.drop ?? [])];
    await commit(context, {
      unchanged: [
        ...[row, job.state].map((entry) => [entry.key, entry.modRevision] as const),
        ...(next && next.key !== key ? [[next.key, 0n] as const] : []),
        ...(outcome.unchanged ?? []),
      ],
      put,
      drop: drop.filter((entry) => !put.some(([written]) => written === entry)),
    });
    return next?.key;
  });
}

async function unlessOutdated(context: ControlContext, outcome: JobOutcome): Promise<JobOutcome> {
  for (const [key, modRevision] of outcome.unchanged ?? [])
    if (((await readRow(context, key))?.modRevision ?? 0n) !== modRevision)
      return { status: 'continue', atMs: dateMs(), keepsError: true };
  return outcome;
}

/** The rows of the job's next step, if the outcome calls for one. */
async function reschedule(
  context: ControlContext,
  { job, row, failure: before }: LoadedJob,
  outcome: JobOutcome,
): Promise<{ readonly key: string; readonly put: RegistryChange['put'] } | undefined> {
  if (outcome.status === 'done' || outcome.status === 'failed') return undefined;
  const isRetry = outcome.status === 'retry';
  const failure = isRetry ? withError(before, outcome.error) : outcome.keepsError && before;
  const atMs = isRetry
    ? Math.max(
        dateMs() + (outcome.pauseMs ?? backoffMs(job.failures + 1)),
        outcome.notBeforeMs ?? 0,
      )
    : outcome.atMs;
  const key = await freeKey(context, Math.ceil(atMs), job);
  const state = outcome.state ?? job.state.text;
  const put: [string, string][] =
    job.state === row
      ? [[key, state]]
      : [
          [key, row.text],
          [
            job.state.key,
            JSON.stringify({
              ...parseRow(v.looseObject({}), { ...job.state, text: state }),
              due: key,
            }),
          ],
        ];
  if (failure) put.push([failureKey(key), JSON.stringify(failure)]);
  return { key, put };
}

/** Several jobs may have the same id, such as the alerts of one tenant. None may overwrite another. */
async function freeKey(context: ControlContext, fromMs: number, job: Job): Promise<string> {
  for (let atMs = fromMs; ; atMs += 1) {
    const key = dueKey(atMs, job.id);
    if (key === job.key || (await readRow(context, key)) === null) return key;
  }
}

function withError(before: JobFailure | undefined, error: string): JobFailure {
  const { count = 0, sinceMs = dateMs() } = before ?? {};
  return { error: error.slice(0, errorLengthMax), count: count + 1, sinceMs };
}

/** The step may have removed its job itself, so this does not depend on the job's key. */
async function recordFinalError(
  context: ControlContext,
  { job, failure: before }: LoadedJob,
  error: string,
): Promise<void> {
  const key = failureKey(dueKey(dateMs(), job.id));
  const failure: JobFailure = { ...withError(before, error), isFinal: true };
  const expiry = dueKey(dateMs() + finalErrorKeptMs, jobIds.expiry(key));
  const put = [
    [key, JSON.stringify(failure)],
    [expiry, ''],
  ] as const;
  await commit(context, { unchanged: [], put, drop: [] });
}
