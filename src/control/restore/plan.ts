/** The dry run of a restore of the whole deployment. It writes nothing and creates no group. */

import { reasonOf, StorageError } from '../../backup/files.ts';
import { hasTime } from '../jobs/budget.ts';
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
import { batchesOf } from './batches.ts';
import { TenantBackups } from './choice.ts';
import {
  changedSinceNote,
  eligibilityOf,
  isReplaceable,
  isWorthReplacing,
  purgedUnrestoredNote,
  staleNote,
} from './eligibility.ts';
import { purgesSince, type WasPurged } from './purges.ts';
import { isDeletedEntry, isExpired } from './records.ts';
import { infoNote, joinNotes, lossNote } from './report.ts';
import { chooseSource, type RestoreOptions, withSearchFailure } from './source.ts';
import { UnlistedTenants } from './unlisted.ts';

/** A line of the report. */
export interface ReportItem extends Pick<TenantRestore, 'name' | 'id' | 'note'> {
  readonly result: RestoreResult;
  readonly backup?: string | undefined;
}

/** Each tenant takes a listing, and the free plan allows 50 external calls for a request. */
const plannedAtOnce = 32;

/**
 * Returns what a restore would do with the tenants from position `from` on. Throws RestoreError or
 * StorageError.
 */
export async function planRestore(context: ControlContext, options: RestoreOptions, from: number) {
  let source = await chooseSource(context, options);
  const unlisted = new UnlistedTenants(context.env, source, options.revive);
  const end = from + plannedAtOnce;
  const positions = new Map<string, number>();
  const page: BackupEntry[] = [];
  const add = (entries: readonly BackupEntry[] = []) => {
    for (const entry of entries.filter((candidate) => !isExpired(candidate))) {
      const at = positions.get(entry.id) ?? positions.size;
      positions.set(entry.id, at);
      if (at >= from && at < end) page[at - from] = entry;
    }
  };
  for await (const batch of batchesOf(context.env, source)) {
    unlisted.exclude(batch);
    add(batch.entries);
  }
  // The search lists the whole destination, so only the last pages do it.
  if (end >= positions.size)
    try {
      for await (const { entries, position } of unlisted.search()) {
        add(entries);
        if (position[1] !== '' && !hasTime(context))
          throw new StorageError('the destination is too large to list in a dry run');
      }
    } catch (error) {
      if (!(error instanceof StorageError) || positions.size === 0) throw error;
      source = withSearchFailure(source, error.message);
    }
  const wasPurged = purgesSince(context.env, source);
  const items = await Promise.all(
    page.map((entry) => planTenant(context, source, entry, options, wasPurged)),
  );
  return { source, total: positions.size, items, next: end < positions.size ? end : null };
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
    const stateNote = state !== 'active' && !entry.isSuperseded && infoNote(`it stays ${state}`);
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
