/**
 * The job that restores a whole deployment (docs/operate/disaster-recovery.md). It has three phases:
 *
 * 1. `importing` copies the registry's backup (import.ts). Meanwhile no new tenant is founded, however long
 *    the destination fails. Only the operator can end that early (start.ts).
 * 2. `claiming` removes the empty groups that clients have founded, so that nobody reads an empty tenant.
 * 3. `loading` restores the tenants (tenant.ts), in further passes while some of them are worth a retry.
 *
 * Scheduled backups pause until it is done, so a second disaster finds the same backups as the first.
 */

import { reasonOf, StorageError } from '../../backup/files.ts';
import { dateMs, steadyMs } from '../../common/runtime/clock.ts';
import { isExpired, remainingMs, TimeIsUp, withTimeout } from '../../group/deadline.ts';
import { startRoundNow } from '../backups/round.ts';
import { callMs, hasTime, withMoreTime, withOwnDeadline } from '../jobs/budget.ts';
import { backoffMs, type JobOutcome, type Reconciler } from '../jobs/job.ts';
import { continuePass, type PassItem, type TaskResult } from '../jobs/pass.ts';
import type { Seat } from '../jobs/width.ts';
import {
  type ControlContext,
  keyAfter,
  prefixEnd,
  RegistryConflict,
  type Row,
  readRow,
  scanRows,
} from '../registry.ts';
import { parseRestore, type Restore, restoreKey } from '../rows/restore.ts';
import { parseOrFailed, resultOf, tenantRestoreKey } from '../rows/tenant-restore.ts';
import { envAtReportedHome, unlessDown } from '../tenants/home.ts';
import { batchesOf } from './batches.ts';
import { importBatch, importPurgedNames, importSecrets } from './import.ts';
import { namesPurgedLater, purgesSince } from './purges.ts';
import { withSearchFailure } from './source.ts';
import { type RestoreStepResult, TenantRestorer } from './tenant.ts';
import { UnlistedTenants } from './unlisted.ts';

const concurrency = 8;
/** About twice what a small tenant on the farthest continent takes. */
const quickMs = 15_000;
const pageSize = 250;
const searchFailuresMax = 8;
/** A download that hangs is abandoned this long after the step's deadline. */
const graceMs = 25_000;
/** A step of the import may also have to read the whole list of tenants. The runner allows it 200 seconds in all. */
const readingMsMax = 140_000;

export const restoreReconciler: Reconciler = {
  isExclusive: true,
  ownerKeys: () => [restoreKey],
  reconcile(context, { state }) {
    const restore = parseRestore(state);
    return restore.phase === 'importing'
      ? importStep(context, restore)
      : passStep(context, restore);
  },
};

const limitMs = ({ deadline }: ControlContext) => remainingMs(deadline) + graceMs;

function proceed(restore: Restore, keepsError = false): JobOutcome {
  return { status: 'continue', atMs: dateMs(), state: JSON.stringify(restore), keepsError };
}

async function importStep(context: ControlContext, from: Restore): Promise<JobOutcome> {
  const { source } = from;
  let restore = from;
  const work = async () => {
    if (source.hasTokens && !restore.hasSecrets) {
      await importSecrets(withOwnDeadline(context), restore);
      restore = { ...restore, hasSecrets: true };
    }
    const unlisted = new UnlistedTenants(context.env, source, restore.revives);
    const wasPurged = purgesSince(context.env, source);
    let before = from.reading?.before ?? 0;
    for await (const batch of batchesOf(context.env, source, 'all', from.reading?.from)) {
      if (!from.reading) unlisted.exclude(batch);
      if (batch.next) restore = { ...restore, reading: { from: batch.next, before } };
      else if (++before <= restore.imported) continue;
      else {
        await importBatch(context, restore, batch, wasPurged);
        restore = { ...restore, imported: before };
      }
      // After a pause within a part, the next step has to read that part again.
      if (batch.next ? !hasTime(context) : isExpired(context.deadline)) return proceed(restore);
    }
    const readFromMs = steadyMs();
    if (from.reading) await unlisted.excludeAll();
    const searching = withMoreTime(context, steadyMs() - readFromMs);
    try {
      for await (const { entries, purgedNames, position } of unlisted.search(restore.searched)) {
        await importBatch(context, restore, { entries }, wasPurged);
        await importPurgedNames(context, restore, purgedNames);
        restore = { ...restore, searched: position, searchFailures: undefined };
        if (!hasTime(searching)) return proceed(restore);
      }
    } catch (error) {
      if (!(error instanceof StorageError) || source.deployment === undefined) throw error;
      // The registry's backup has just been read, so this is not an outage. A folder that cannot be
      // listed must not block the tenants that the backup lists.
      const searchFailures = (restore.searchFailures ?? 0) + 1;
      restore = { ...restore, searchFailures };
      if (error.isTransient && searchFailures < searchFailuresMax) throw error;
      restore = { ...restore, source: withSearchFailure(source, error.message) };
    }
    const later = await namesPurgedLater(context.env, source);
    await importPurgedNames(context, restore, unlisted.unknownAmong(later.names));
    const warnings = [...new Set([...restore.source.warnings, ...later.warnings])];
    return proceed({ ...restore, source: { ...restore.source, warnings }, phase: 'claiming' });
  };
  const furtherParts = source.files.flatMap(({ parts }) => parts.slice(1)).length;
  const readingMs = Math.min(readingMsMax, furtherParts * callMs);
  try {
    return await withTimeout(limitMs(context) + readingMs, work);
  } catch (error) {
    const state = JSON.stringify(restore);
    return { status: 'retry', error: reasonOf(error), state, pauseMs: backoffMs(1) };
  }
}

/** One step of a pass over the waiting tenants. */
async function passStep(context: ControlContext, restore: Restore): Promise<JobOutcome> {
  const paused = await Promise.all((restore.unfinished ?? []).map((key) => readRow(context, key)));
  const ifUp = unlessDown(context.env);
  const pass = await continuePass<Row>(
    context,
    { ...restore, paused: paused.filter((row) => row !== null).filter(isWaiting) },
    {
      concurrency,
      quickMs,
      itemsAfter: (position) => itemsAfter(context, position, restore.unfinished),
      run: (row, seat) => restoreTenant(context, seat, restore, row, ifUp),
    },
  );
  const { after, width, isFinished } = pass;
  const unfinished = pass.paused.map(({ key }) => key);
  const error = pass.errors.at(-1) ?? restore.error;
  if (!isFinished) return proceed({ ...restore, after, width, error, unfinished }, true);
  const next: Restore = {
    ...restore,
    phase: 'loading',
    after: '',
    width,
    error: undefined,
    unfinished,
  };
  if (restore.phase === 'claiming') return proceed(next);
  if (error !== undefined) return { status: 'retry', error, state: JSON.stringify(next) };
  // A tenant may have added a row behind this pass's cursor, or may never have been resumed.
  for await (const { task } of itemsAfter(context, '')) if (task) return proceed(next);
  await startRoundNow(withOwnDeadline(context));
  const done: Restore = { ...next, phase: 'done', due: null, finishedMs: dateMs() };
  return { status: 'done', writes: { put: [[restoreKey, JSON.stringify(done)]], drop: [] } };
}

async function restoreTenant(
  context: ControlContext,
  seat: Seat,
  restore: Restore,
  row: Row,
  ifUp: ReturnType<typeof unlessDown>,
): Promise<TaskResult<Row>> {
  const { id, state } = parseOrFailed(row);
  const usage = 'entry' in state ? state.entry.usage : undefined;
  const env = await ifUp(envAtReportedHome(seat.context.env, usage), id);
  const restorer = new TenantRestorer({ ...seat.context, env }, seat, restore, row);
  const result: RestoreStepResult = await withTimeout(limitMs(context), () => restorer.run())
    .catch((error) =>
      error instanceof TimeIsUp ? restorer.countFailure(error) : Promise.reject(error),
    )
    // A request has changed the tenant's record meanwhile, so the next step starts from the new one.
    .catch((error) => (error instanceof RegistryConflict ? 'paused' : Promise.reject(error)));
  return result === 'paused' ? { paused: row } : result;
}

async function* itemsAfter(
  base: ControlContext,
  position: string,
  paused: readonly string[] = [],
): AsyncGenerator<PassItem<Row>> {
  const prefix = tenantRestoreKey('');
  const context = withMoreTime(base, graceMs);
  for await (const rows of scanRows(
    context,
    keyAfter(position || prefix),
    prefixEnd(prefix),
    pageSize,
  ))
    for (const row of rows) {
      const { state } = parseOrFailed(row);
      const isDue = resultOf(state) === 'waiting' && !paused.includes(row.key);
      // A tenant without a report counts as small until the listing shows its backup's size.
      const { bytes = 0 } = ('entry' in state && state.entry.usage) || {};
      yield { position: row.key, task: isDue ? row : undefined, bytes };
    }
}

const isWaiting = (row: Row) => resultOf(parseOrFailed(row).state) === 'waiting';
