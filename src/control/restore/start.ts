/**
 * Handles the operator's requests to start a restore of the whole deployment, and to dismiss one.
 */

import { dateMs } from '../../common/runtime/clock.ts';
import { randomId } from '../../group/snapshot/write.ts';
import { jobTimeMs } from '../agreed-time.ts';
import {
  type Deployment,
  deploymentKey,
  newDeployment,
  parseDeployment,
} from '../backups/deployment.ts';
import { holdRestored } from '../backups/retention.ts';
import { startRoundNow } from '../backups/round.ts';
import { configuredDestination } from '../backups/storage.ts';
import { dueKey, failureKey, jobIds } from '../jobs/job.ts';
import { restoreLostJob } from '../legacy/repairs.ts';
import { parseEach } from '../parse-row.ts';
import {
  type ControlContext,
  commit,
  prefixEnd,
  type Row,
  readRow,
  retryOnConflict,
  scanRows,
  tenantKey,
} from '../registry.ts';
import { dropRecord, readRecord } from '../rows/records.ts';
import {
  isRunning,
  parseRestore,
  type Restore,
  type RestoreSource,
  restoreKey,
} from '../rows/restore.ts';
import {
  isPlaceholderFor,
  parseOrFailed,
  resultOf,
  rewrite,
  tenantRestoreKey,
} from '../rows/tenant-restore.ts';
import { unsupportedTenantReason } from '../tenants/errors.ts';
import { takeName } from '../tenants/take-name.ts';
import { parseBackupName } from './choice.ts';
import { isDeletedEntry, restoredRecord } from './records.ts';
import { lossNote } from './report.ts';
import { chooseSource, RestoreError, type RestoreOptions } from './source.ts';

const stillRunning = () =>
  new RestoreError(
    'running',
    'a restore is running; follow it with `quorate tenants restore --all`, without other options',
  );

/** The import retries indefinitely, so the operator may restart or dismiss it while it fails. */
async function isStuck(context: ControlContext, { phase, due }: Restore): Promise<boolean> {
  return (
    phase === 'importing' && due !== null && (await readRow(context, failureKey(due))) !== null
  );
}

/** An invalid row keeps new tenants from being created, so both requests have to remove it. */
const validRestore = (row: Row | null) =>
  parseEach(row ? [row] : [], parseRestore).valid[0] ?? null;

const jobKeysOf = (restore: Restore | null) =>
  restore?.due ? [restore.due, failureKey(restore.due)] : [];

/** Repeating the request while the restore runs returns that restore. Throws RestoreError or StorageError. */
export async function startRestore(
  context: ControlContext,
  requested: RestoreOptions,
): Promise<Restore> {
  const existing = validRestore(await readRow(context, restoreKey));
  let options = requested;
  if (existing?.due) {
    const isSame = isSameRequest(existing, requested);
    if (!(await isStuck(context, existing))) {
      if (!isSame) throw stillRunning();
      await restoreLostJob(context, existing.due);
      return existing;
    }
    // The source is chosen again, because the file that the import cannot read may be lost for good.
    if (isSame) options = requestOf(existing);
  }
  const found = await chooseSource(context, options);
  // Without a time, these are the lost deployment's last backups, which retention never deletes.
  const source = options.atMs === undefined ? found : await holdRegistryFiles(context, found);
  return retryOnConflict(async () => {
    const [row, own] = await Promise.all(
      [restoreKey, deploymentKey].map((key) => readRow(context, key)),
    );
    const before = validRestore(row ?? null);
    if (before && isRunning(before) && !(await isStuck(context, before))) {
      if (isSameRequest(before, requested)) return before;
      throw stillRunning();
    }
    const due = dueKey(jobTimeMs(), jobIds.restore);
    const earlier = before?.source.deployment === source.deployment ? before : null;
    const restore: Restore = {
      run: randomId(),
      due,
      source,
      phase: 'importing',
      imported: 0,
      after: '',
      replaces: options.replace || undefined,
      revives: options.revive,
      runsTasks: requested.runTasks ?? earlier?.runsTasks,
      hasSecrets: earlier?.hasSecrets === true,
      startedMs: dateMs(),
    };
    const deployment: Deployment = {
      ...(own ? parseDeployment(own) : newDeployment()),
      foundMs: null,
      restoredFrom: source.deployment,
    };
    await commit(context, {
      unchanged: [
        [restoreKey, row?.modRevision ?? 0n],
        [deploymentKey, own?.modRevision ?? 0n],
      ],
      put: [
        [restoreKey, JSON.stringify(restore)],
        [deploymentKey, JSON.stringify(deployment)],
        [due, ''],
      ],
      drop: jobKeysOf(before).filter((key) => key !== due),
      audit: ['deployment-restore', source.deployment ?? '', { ...options }],
    });
    return restore;
  });
}

async function holdRegistryFiles({ env }: ControlContext, source: RestoreSource) {
  const warnings = [...source.warnings];
  for (const { jurisdiction, parts } of source.files) {
    const destination = configuredDestination(env, jurisdiction);
    if (destination === 'none') continue;
    const warning = await holdRestored(env, destination, parseBackupName(parts.at(-1) as string));
    if (warning) warnings.push(warning);
  }
  return { ...source, warnings };
}

function requestOf({
  source: { deployment, untilMs },
  replaces,
  revives,
  runsTasks,
}: Restore): RestoreOptions {
  const atMs = untilMs === Number.MAX_SAFE_INTEGER ? undefined : untilMs;
  return {
    deployment,
    atMs,
    withoutRegistry: deployment === undefined,
    replace: replaces,
    revive: revives,
    runTasks: runsTasks,
  };
}

/** An option that is left out matches any value. */
function isSameRequest(restore: Restore, requested: RestoreOptions): boolean {
  const running = requestOf(restore);
  // Here, false is a choice too.
  if (requested.runTasks !== undefined && requested.runTasks !== (running.runTasks ?? false))
    return false;
  const matches = (option: keyof RestoreOptions) =>
    !requested[option] || String(requested[option]) === String(running[option]);
  return (['deployment', 'atMs', 'withoutRegistry', 'replace', 'revive'] as const).every(matches);
}

/** Abandons the tenants that could not be restored. They start empty, with their settings. */
export async function dismissRestore(context: ControlContext): Promise<void> {
  const row = await readRow(context, restoreKey);
  const restore = validRestore(row);
  if (row && !restore)
    await commit(context, {
      unchanged: [[restoreKey, row.modRevision]],
      put: [],
      drop: [restoreKey],
    });
  if (row && restore && isRunning(restore)) {
    if (!(await isStuck(context, restore))) throw stillRunning();
    const warning = "The restore was dismissed before it had read the registry's backup.";
    const warnings = [...restore.source.warnings, warning];
    const source = { ...restore.source, isIncomplete: true, warnings };
    const done: Restore = { ...restore, source, phase: 'done', due: null, finishedMs: dateMs() };
    await commit(context, {
      unchanged: [[restoreKey, row.modRevision]],
      put: [[restoreKey, JSON.stringify(done)]],
      drop: jobKeysOf(restore),
    });
    await startRoundNow(context);
  }
  const prefix = tenantRestoreKey('');
  for await (const rows of scanRows(context, prefix, prefixEnd(prefix)))
    for (const tenantRow of rows) await dismissTenant(context, tenantRow);
}

async function dismissTenant(context: ControlContext, row: Row): Promise<void> {
  const existing = parseOrFailed(row);
  const { state, note = lossNote('the restore was dismissed') } = existing;
  if (state.step !== 'held' && resultOf(state) !== 'waiting') return;
  if (!('entry' in state))
    return void (await commit(context, { unchanged: [], put: [], drop: [row.key] }));
  const { entry } = state;
  const next = { ...existing, state: { step: 'ended', result: 'failed' }, note } as const;
  const dismissed = { ...rewrite(row, next), drop: [] };
  const holder = await readRecord(context, tenantKey(entry.name));
  if (!holder || !isPlaceholderFor(holder, entry.id) || !entry.record || isDeletedEntry(entry))
    await commit(context, dismissed);
  else if (unsupportedTenantReason(context.env, entry))
    await dropRecord(context, holder, dismissed);
  else {
    const { tenant, ...flags } = restoredRecord(context.env, entry.record);
    // The group may have the settings of a deletion that was undone.
    const revision = holder.tenant.revision + Number(holder.tenant.revision > tenant.revision);
    const record = {
      ...flags,
      tenant: { ...tenant, revision },
      due: dueKey(jobTimeMs(), entry.id),
    };
    await takeName(context, holder, record, { ...dismissed, holder });
  }
}
