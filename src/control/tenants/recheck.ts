/**
 * The job that compares every record with its group after a recovery of the registry. It records the replacements
 * and the tenants that the registry has lost, and reports lost deletions and undeletions until an operator has repeated them.
 *
 * Operations still make their own comparison (rows/outdated.ts), because they do not wait for this job.
 *
 * See src/control/tenants/README.md#terms for the terms holder, successor and fence.
 */

import * as v from 'valibot';
import { reasonOf } from '../../backup/files.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { jobTimeMs } from '../agreed-time.ts';
import { withOwnDeadline } from '../jobs/budget.ts';
import { dueKey, jobIds, type Reconciler, Unfinished } from '../jobs/job.ts';
import { continuePass } from '../jobs/pass.ts';
import { nodeControlOf } from '../node-control.ts';
import { parseRow } from '../parse-row.ts';
import {
  type ControlContext,
  commit,
  keyAfter,
  prefixEnd,
  retryOnConflict,
  scanRows,
  tenantKey,
} from '../registry.ts';
import { requireStillDeleted } from '../rows/outdated.ts';
import { deletedKey } from '../rows/record.ts';
import { readRecord } from '../rows/records.ts';
import { hasLostDeletion, lostDeletionReason, recordMissedCreation } from './missed.ts';
import { needsRecord, recordIfLost } from './unrecorded.ts';

const checksAtOnce = 4;
/** With more failures than this, the next pass checks all tenants again. */
const keptFailuresMax = 100;
/**
 * The key prefixes of all records. The holders of names come first, because recording a replacement takes its
 * successor off the deleted tenants.
 */
const prefixes = [tenantKey(''), deletedKey('')];

/** The positions of the groups on the nodes. They come first, before a sign-up takes a lost tenant's name. */
const hostedPrefix = '-';

const progressSchema = v.object({
  after: v.string(),
  /** The keys of the records that have yet to be checked again. */
  paused: v.array(v.string()),
  /** The keys of the records whose check has failed in this pass. `error` is the last failure. */
  failed: v.array(v.string()),
  error: v.optional(v.string()),
});
const start: v.InferOutput<typeof progressSchema> = { after: '', paused: [], failed: [] };

/** The row that schedules the job. */
export const recheckJob = () =>
  [dueKey(jobTimeMs(), jobIds.recheck), JSON.stringify(start)] as const;

/** Schedules the job. Throws RegistryError. */
export async function requestRecheck(context: ControlContext): Promise<void> {
  await commit(context, { unchanged: [], put: [recheckJob()], drop: [] });
}

export const recheckReconciler: Reconciler = {
  isExclusive: true,
  async reconcile(context, { state }) {
    const before = parseRow(progressSchema, state);
    const failed = [...before.failed];
    const { after, paused, errors, isFinished } = await continuePass<string>(context, before, {
      concurrency: checksAtOnce,
      itemsAfter: (position) => recordsAfter(context, position),
      run: (key) =>
        retryOnConflict(() => recheck(withOwnDeadline(context), key)).then(
          () => 'done',
          (error) => {
            if (failed.length <= keptFailuresMax) failed.push(key);
            return { error: reasonOf(error) };
          },
        ),
    });
    const error = errors.at(-1) ?? before.error;
    if (!isFinished) {
      const state = JSON.stringify({ after, paused, failed, error });
      return { status: 'continue', atMs: dateMs(), state, keepsError: true };
    }
    if (error === undefined) return { status: 'done' };
    const next = failed.length > keptFailuresMax ? start : { ...start, after, paused: failed };
    const others = failed.length > 1 ? '; other tenants need to be checked again too' : '';
    return { status: 'retry', error: error + others, state: JSON.stringify(next) };
  },
};

/**
 * Yields the key of each record after `position`. A position is the index of a prefix, followed by a key. A group that
 * may lack a record is represented by the key that it would have as a deleted tenant.
 */
async function* recordsAfter(context: ControlContext, position: string) {
  const isSearching = position === '' || position.startsWith(hostedPrefix);
  const ids = (isSearching && (await nodeControlOf(context.env)?.hostedTenants(context.env))) || [];
  for (const id of ids.filter(needsRecord))
    if (hostedPrefix + id > position) yield { position: hostedPrefix + id, task: deletedKey(id) };
  for (const [index, prefix] of prefixes.entries()) {
    if (!isSearching && index < Number(position.slice(0, 1))) continue;
    const from = position.startsWith(`${index}`) ? keyAfter(position.slice(1)) : prefix;
    for await (const rows of scanRows(context, from, prefixEnd(prefix)))
      for (const { key } of rows) yield { position: `${index}${key}`, task: key };
  }
}

/**
 * Compares one record with its group. Throws Conflict after recording a replacement, whose successor may have
 * been replaced too.
 */
async function recheck(context: ControlContext, key: string): Promise<void> {
  const record = await readRecord(context, key);
  if (record === null) {
    const id = key.slice(deletedKey('').length) as TenantId;
    if (key === deletedKey(id) && needsRecord(id)) await recordIfLost(context, id);
    return;
  }
  const { name, state } = record.tenant;
  if (state === 'deleted') return requireStillDeleted(context, record);
  if (state === 'creating') return recordMissedCreation(context, record);
  if (state === 'purging') return;
  // The tenant's own job finishes a replacement whose fence is committed.
  if ((await hasLostDeletion(context, record)) && !record.replacement)
    throw new Unfinished(lostDeletionReason(name));
}
