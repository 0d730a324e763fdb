/** The dry run of a restore of the whole deployment. It writes nothing and creates no group. */

import { reasonOf } from '../../backup/files.ts';
import { jurisdictionOf } from '../../common/placement/jurisdiction.ts';
import type { Subrequests } from '../../common/runtime/subrequests.ts';
import { destinationsToRead } from '../backups/storage.ts';
import { type ControlContext, readRow } from '../registry.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import type { RestoreSource } from '../rows/restore.ts';
import {
  parseOrFailed,
  type RestoreNote,
  type RestoreResult,
  type TenantRestore,
  tenantRestoreKey,
} from '../rows/tenant-restore.ts';
import { envAtReportedHome, unlessDown } from '../tenants/home.ts';
import { TenantBackups } from './choice.ts';
import {
  changedSinceNote,
  eligibilityOf,
  isReplaceable,
  isWorthReplacing,
  purgedUnrestoredNote,
  staleNote,
} from './eligibility.ts';
import { PlanPage } from './plan-pages.ts';
import { purgesSince, type WasPurged } from './purges.ts';
import { isDeletedEntry } from './records.ts';
import { infoNote, joinNotes, lossNote } from './report.ts';
import type { RestoreOptions } from './source.ts';

/** A line of the report. */
export interface ReportItem extends Pick<TenantRestore, 'name' | 'id' | 'note'> {
  readonly result: RestoreResult;
  readonly backup?: string | undefined;
}

/** The free plan allows 50 external and 1,000 internal calls. The rest is left for retries and long listings. */
const callsMax = { external: 45, internal: 900 };

/** Returns what a restore would do with the next page of tenants. Throws RestoreError or StorageError. */
export async function planRestore(
  context: ControlContext,
  options: RestoreOptions,
  cursor: string | undefined,
) {
  const left = { ...callsMax };
  const run: Subrequests['run'] = (kind, call) => {
    left[kind] -= 1;
    return call(1);
  };
  const env = { ...context.env, subrequests: { run } };
  const hasCalls = () =>
    left.external > callsMax.external / 2 && left.internal > callsMax.internal / 2;
  const page = await PlanPage.open({ ...context, env }, options, cursor);
  await page.read({ ...context, env }, options, hasCalls);
  const { source, total } = page;
  const wasPurged = purgesSince(env, source);
  await Promise.allSettled(page.entries.map(wasPurged));
  // A request that has exceeded the limit is not on the free plan.
  const isLimited = page.isLarge && left.external < callsMax.external && left.external > -5;
  const entries = page.entries.filter(({ id }, at) => {
    left.external -= destinationsToRead(env, [jurisdictionOf(id)]).length;
    return !isLimited || at === 0 || left.external >= 0;
  });
  const ifUp = unlessDown(context.env);
  const items = await Promise.all(
    entries.map(async (entry) => {
      const home = await ifUp(envAtReportedHome(context.env, entry.usage), entry.id);
      return planTenant({ ...context, env: home }, source, entry, options, wasPurged);
    }),
  );
  return { source, total, items, next: page.cursorAfter(entries.length) };
}

async function planTenant(
  context: ControlContext,
  source: RestoreSource,
  entry: BackupEntry,
  { replace: mayReplace = false, revive }: RestoreOptions,
  wasPurged: WasPurged,
): Promise<ReportItem> {
  const { name, id } = entry;
  const itemWith = (result: RestoreResult, note?: RestoreNote): ReportItem => ({
    name,
    id,
    result,
    note,
  });
  const unchanged = infoNote('it has already been restored, and will not be changed');
  try {
    const row = await readRow(context, tenantRestoreKey(id));
    const earlier = row && parseOrFailed(row);
    const purged = await purgedUnrestoredNote(
      context,
      { source, revives: revive },
      entry,
      row,
      wasPurged,
    );
    if (purged) return itemWith('skipped', purged);
    const eligibility = await eligibilityOf(context, source, entry, earlier?.origin, revive);
    if (eligibility.kind === 'unsupported') return itemWith('failed', eligibility.note);
    let replaces =
      eligibility.kind === 'emptied' || (mayReplace && isReplaceable(entry, eligibility));
    if (eligibility.kind === 'occupied' && !replaces) return itemWith('skipped', eligibility.note);
    const backups = await TenantBackups.list(context.env, source, entry);
    if (eligibility.kind === 'restored' && eligibility.fate !== 'current' && !replaces)
      return itemWith('restored', changedSinceNote(entry, eligibility, backups));
    if (eligibility.kind === 'restored')
      replaces ||= mayReplace && isWorthReplacing(entry, eligibility.origin, backups);
    if (eligibility.kind === 'restored' && !replaces) {
      const { origin } = eligibility;
      const stale = staleNote(entry, origin, backups) ?? backups.noteFor(origin.backup);
      return itemWith('restored', joinNotes(unchanged, stale));
    }
    const backup = backups.newest()?.backup.name;
    if (backup === undefined) {
      const note = backups.noteForNone();
      return itemWith(note.isIncomplete ? 'failed' : 'skipped', note);
    }
    const state = entry.record?.tenant.state ?? 'active';
    // A deleted tenant, such as the data from before a restore, can share its name with a live one.
    const subject = state === 'deleted' ? `the deleted copy with the ID ${entry.id}` : 'it';
    const stateNote =
      state !== 'active' && !entry.isSuperseded && infoNote(`${subject} stays ${state}`);
    const replacing =
      replaces &&
      !isDeletedEntry(entry) &&
      infoNote('it replaces the tenant that has its name now');
    return {
      ...itemWith('restored', joinNotes(stateNote, replacing, backups.noteFor(backup))),
      backup,
    };
  } catch (error) {
    return itemWith('failed', lossNote(reasonOf(error)));
  }
}
