/** A tenant's job: finishes the creation, change, move or deletion that a request has left unfinished. */
import { dateMs } from '../../common/runtime/clock.ts';
import { missingFinalBackups } from '../backups/deleted.ts';
import { advanceRound } from '../backups/round.ts';
import { scheduleOf } from '../backups/storage.ts';
import { Paused, type Reconciler, Unfinished } from '../jobs/job.ts';
import { nextPollMs } from '../members/loop.ts';
import { type ControlContext, RegistryConflict, tenantKey } from '../registry.ts';
import { readAnyRecord } from '../rows/implicit.ts';
import { deletedKey, parseRecord, type TenantRecord } from '../rows/record.ts';
import { isClosed } from '../rows/records.ts';
import { TenantError } from './errors.ts';
import { hasLostDeletion, resumeCreation } from './missed.ts';
import { finishReplacement } from './replace.ts';
import { finishChange, finishPurge, maintainDeleted } from './steps.ts';

/** The longest that a purge waits for the final backup, so that the destination cannot prevent an erasure. */
export const finalBackupWaitMs = 6 * 3_600_000;
const finalBackupPollMs = 300_000;

export const tenantReconciler: Reconciler = {
  ownerKeys: ({ subject: id }, name) => [tenantKey(name), deletedKey(id)],
  // Requests run the same steps, so a step removes or reschedules the job when it writes the record.
  async reconcile(context, { state }) {
    const record = parseRecord(state);
    try {
      if (await awaitsFinalBackup(context, record)) {
        await advanceRound(context);
        return { status: 'continue', atMs: dateMs() + finalBackupPollMs };
      }
      await runStep(context, record).catch(async (error) => {
        // The step may have failed because the registry has lost the end of a replacement.
        if (
          error instanceof Unfinished &&
          (record.replacement || record.tenant.state === 'deleted')
        ) {
          const holder = await readAnyRecord(context, record.tenant.name);
          if (holder) await hasLostDeletion(context, holder);
        }
        throw error;
      });
      return { status: 'done' };
    } catch (error) {
      if (error instanceof TenantError) return { status: 'failed', error: error.message };
      if (error instanceof Unfinished && !(error instanceof Paused) && awaitsNodes(record)) {
        // The job polls for the missing nodes, because nothing announces their return, and the usual backoff
        // grows to an hour.
        const pauseMs = nextPollMs({ started_at: record.tenant.created_at }) - dateMs();
        return { status: 'retry', error: error.message, pauseMs };
      }
      if (!(error instanceof RegistryConflict)) throw error;
      // The record has changed meanwhile, so the next step starts from the new one. A move pauses first: two
      // steps that run at once would otherwise keep restarting each other by saving their progress.
      const { move } = record.tenant;
      return { status: 'continue', atMs: move ? nextPollMs(move) : dateMs(), keepsError: true };
    }
  },
};

/** Whether the purge is due, but rounds of backups are so rare that none has saved the deleted tenant. */
async function awaitsFinalBackup(context: ControlContext, record: TenantRecord): Promise<boolean> {
  const schedule = scheduleOf(context.env);
  const { purge_at, deleted_at } = record.tenant;
  if (schedule === 'off' || !purge_at || !deleted_at || record.replacement) return false;
  const lateMs = dateMs() - Date.parse(purge_at);
  const isRare = 2 * schedule.everyMs > Date.parse(purge_at) - Date.parse(deleted_at);
  if (!isRare || lateMs < 0 || lateMs >= finalBackupWaitMs || !isClosed(record)) return false;
  return (await missingFinalBackups(context, [record])).size > 0;
}

const awaitsNodes = ({ founders, tenant }: TenantRecord) =>
  founders !== undefined && tenant.state !== 'purging';

async function runStep(context: ControlContext, record: TenantRecord): Promise<unknown> {
  if (record.replacement) return finishReplacement(context, record);
  switch (record.tenant.state) {
    case 'purging':
      return finishPurge(context, record);
    case 'deleted':
      return maintainDeleted(context, record);
    case 'creating':
      return resumeCreation(context, record);
    default:
      return finishChange(context, record);
  }
}
