/**
 * Decides whether a tenant can be restored under its id and its name. The dry run and the restore
 * both use this rule. Nothing here writes, and no group is created.
 */
import { defaultTenant, type TenantId } from '../../common/protocol/member.ts';
import { followSuccessors } from '../../group/successor.ts';
import {
  type ControlContext,
  prefixEnd,
  type Row,
  readRow,
  scanRows,
  tenantKey,
} from '../registry.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import { isReachedByName } from '../rows/implicit.ts';
import { deletedKey, purgedKey } from '../rows/record.ts';
import { readRecord } from '../rows/records.ts';
import type { RestoreSource } from '../rows/restore.ts';
import {
  isPlaceholder,
  parseOrFailed,
  type RestoreNote,
  type RestoreOrigin,
  tenantRestoreKey,
} from '../rows/tenant-restore.ts';
import { unsupportedTenantReason } from '../tenants/errors.ts';
import { isAtFloor } from '../tenants/floor.ts';
import { firstIdOf } from '../tenants/names.ts';
import { votersIn } from '../tenants/voters.ts';
import type { TenantBackups } from './choice.ts';
import type { WasPurged } from './purges.ts';
import { envOfEntry, isDeletedEntry } from './records.ts';
import { infoNote, joinNotes, lossNote } from './report.ts';
import { contentOf, hasData } from './vacate.ts';

export type Eligibility =
  /** At most empty tenants are in the way. */
  | { readonly kind: 'free' }
  | { readonly kind: 'unsupported'; readonly note: RestoreNote }
  /** Only a replacement can restore it. */
  | { readonly kind: 'occupied'; readonly note: RestoreNote }
  /**
   * Like `occupied`, but the operator has emptied the tenant that has the name, so a replacement
   * loses nothing.
   */
  | { readonly kind: 'emptied' }
  | Restored;

/** An earlier run has restored the tenant. */
interface Restored {
  readonly kind: 'restored';
  readonly origin: RestoreOrigin;
  /**
   * Its state since then:
   *
   * - `current`: it is still there, in the state of its backup.
   * - `changed`: it was deleted, undeleted or replaced, or another tenant has its name.
   * - `purged`: nothing is left of it, and its name is free.
   */
  readonly fate: 'current' | 'changed' | 'purged';
}

/** How to get another backup of a tenant that was restored as a deleted one. */
export const reviveAdvice = ({ name }: BackupEntry) =>
  `purge it and restore again with --revive ${name}`;

const replaceAdvice = 'run the restore again with --replace';

export const occupiedNotes = {
  written: lossNote(
    `it has been written to in this deployment; to get the backup, ${replaceAdvice}`,
  ),
  name: lossNote(
    `another tenant with this name has been written to in this deployment; to get the backup, ${replaceAdvice}`,
  ),
  deleted: lossNote(
    `a deleted tenant in this deployment has the same ID; purge it and restore again with --revive, or ${replaceAdvice}`,
  ),
} as const;

/**
 * `origin` is from the tenant's row. A tenant that was restored and then purged returns only if `revives` has
 * its name. Throws Unfinished, MemberUnreachableError or RegistryError.
 */
export async function eligibilityOf(
  context: ControlContext,
  source: RestoreSource,
  entry: BackupEntry,
  origin: RestoreOrigin | undefined,
  revives: readonly string[] = [],
): Promise<Eligibility> {
  const unsupportedReason = unsupportedTenantReason(context.env, entry);
  if (unsupportedReason !== undefined)
    return { kind: 'unsupported', note: lossNote(unsupportedReason) };
  const obstacle = await obstacleTo(context, entry);
  if (origin !== undefined && origin.deployment === source.deployment) {
    const fate = await fateOf(context, entry, origin.id ?? entry.id, obstacle);
    if (fate !== 'purged' || !revives.includes(entry.name))
      return { kind: 'restored', origin, fate };
  }
  if (obstacle === undefined) return { kind: 'free' };
  if (obstacle !== 'written' && (await isEmptied(context, entry))) return { kind: 'emptied' };
  return { kind: 'occupied', note: occupiedNotes[obstacle] };
}

/**
 * Returns a note if the operator purged the tenant before a run had restored it, in this deployment or in the lost
 * one, and has not asked for it back. `wasPurged` is needed only until the tenant is imported.
 */
export async function purgedUnrestoredNote(
  context: ControlContext,
  { source, revives = [] }: { source: RestoreSource; revives?: readonly string[] | undefined },
  entry: BackupEntry,
  row: Row | null,
  wasPurged?: WasPurged,
): Promise<RestoreNote | undefined> {
  const { name, id } = entry;
  const { state, origin } = row ? parseOrFailed(row) : {};
  const isPurged = async () => {
    if (state?.step === 'deleted' || (state?.step === 'retiring' && state.deletedEntry))
      return (await readRecord(context, deletedKey(id)))?.tenant.state !== 'deleted';
    // `default` never passes to another customer, and `fateOf` judges a tenant that was restored.
    if (name === defaultTenant || (origin && origin.deployment === source.deployment)) return false;
    if (await readRow(context, purgedKey(name, origin?.id ?? id))) return true;
    // A tenant that an earlier run has begun to restore was revived by that run.
    const isRevived = state && 'entry' in state && !entry.isSuperseded;
    const isMarked = !isRevived && (await wasPurged?.(entry));
    // If a successor still runs here, only its predecessor was purged.
    if (isMarked && [null, id].includes(await survivorOf(context, id))) return true;
    if (!row || state?.step !== 'ended' || state.result !== 'skipped') return false;
    // The tenant that was in its way may have had another ID.
    const prefix = purgedKey(name, '');
    for await (const purges of scanRows(context, prefix, prefixEnd(prefix)))
      if (purges.some(({ modRevision }) => modRevision > row.modRevision))
        return (await readRecord(context, tenantKey(name)))?.tenant.id !== id;
    return false;
  };
  if (revives.includes(name) || !(await isPurged())) return undefined;
  return infoNote(
    `it was purged before it had been restored; to bring it back, add --revive ${name}`,
  );
}

/** `id` is the tenant's ID in this deployment. */
async function fateOf(
  context: ControlContext,
  entry: BackupEntry,
  id: TenantId,
  obstacle: keyof typeof occupiedNotes | undefined,
): Promise<Restored['fate']> {
  if (await isDeletedHere(context, id)) return isDeletedEntry(entry) ? 'current' : 'changed';
  const holder = isDeletedEntry(entry) ? null : await readRecord(context, tenantKey(entry.name));
  // A name that was reused after the tenant had been restored belongs to a new customer.
  if (holder !== null && !isPlaceholder(holder))
    return holder.tenant.id === id ? 'current' : 'changed';
  if (id === entry.id && obstacle === 'written')
    return isDeletedEntry(entry) ? 'changed' : 'current';
  return obstacle === 'name' ? 'changed' : 'purged';
}

async function isEmptied(context: ControlContext, entry: BackupEntry): Promise<boolean> {
  if (isDeletedEntry(entry)) return false;
  const holder = (await readRecord(context, tenantKey(entry.name)))?.tenant;
  if (holder?.replaced === undefined || holder.state === 'creating') return false;
  return !(await hasData(context, holder.id)) || isAtFloor(context, holder);
}

/**
 * No other customer can have been given the name `default`, so its backup may replace it at any
 * time.
 */
export const isReplaceable = (entry: BackupEntry, eligibility: Eligibility) =>
  eligibility.kind === 'occupied' ||
  (eligibility.kind === 'restored' &&
    eligibility.fate !== 'current' &&
    entry.name === defaultTenant &&
    !isDeletedEntry(entry));

/**
 * Returns the note for a tenant that is no longer current. It reports a loss if the earlier run did
 * not restore the best backup.
 */
export function changedSinceNote(
  { name }: BackupEntry,
  { origin, fate }: Restored,
  backups: TenantBackups,
): RestoreNote | undefined {
  if (fate === 'purged')
    return infoNote(
      `it was restored earlier and has been purged since; to bring it back, add --revive ${name}`,
    );
  const best = backups.newest()?.backup.name;
  const advice = best ? `; to try ${best}, run \`quorate tenants restore NAME BACKUP\`` : '';
  return joinNotes(
    infoNote(
      'it was restored earlier and has been deleted, undeleted or replaced since, so it will not be changed',
    ),
    backups.isSatisfiedBy(origin)
      ? backups.noteFor(origin.backup)
      : lossNote(`it was restored from ${origin.backup}${advice}`),
  );
}

async function obstacleTo(context: ControlContext, entry: BackupEntry) {
  const { name, id, record } = entry;
  if (await isDeletedHere(context, id)) return 'deleted';
  const content = await contentOf({ ...context, env: envOfEntry(context.env, entry) }, id);
  if (content === 'data') return 'written';
  if (isDeletedEntry(entry)) return undefined;
  const holder = await readRecord(context, tenantKey(name));
  if (holder?.copy) return 'name';
  // Loading the backup would erase the tombstones, which are the only trace of an unregistered successor.
  if (content === 'empty' && (holder === null || isPlaceholder(holder))) {
    const survivor = await survivorOf(context, id);
    if (survivor !== null && survivor !== id) return 'name';
  }
  // An implicit tenant can take over the record of an empty one, but only with the same id.
  if (holder && holder.tenant.id !== id && (!record || (await hasData(context, holder.tenant.id))))
    return 'name';
  return (await isHiddenByFirstId(context, entry)) ? 'name' : undefined;
}

/** The open group that `id` leads to, unless it is deleted. Throws if a successor is unreachable, because it may be open. */
export async function survivorOf(context: ControlContext, id: TenantId): Promise<TenantId | null> {
  const found = await followSuccessors(context.env, id, votersIn);
  return found === null || (await isDeletedHere(context, found)) ? null : found;
}

/** Clients reach a name's first id without the registry, so data at that id would hide any other tenant. */
export const isHiddenByFirstId = async (context: ControlContext, { name, id }: BackupEntry) =>
  id !== firstIdOf(name) && (await isFirstIdInUse(context, name));

export async function isFirstIdInUse(context: ControlContext, name: string): Promise<boolean> {
  const first = firstIdOf(name);
  if (!(await isReachedByName(context, name)) || !(await hasData(context, first))) return false;
  // The data may be that of a predecessor, which is being restored as a deleted tenant.
  const row = await readRow(context, tenantRestoreKey(first));
  const state = row && parseOrFailed(row).state;
  const isLoaded = state?.step === 'loading' && state.transfer && !state.successor;
  return !isLoaded && !(await isDeletedHere(context, first));
}

export const isDeletedHere = async (context: ControlContext, id: TenantId) =>
  (await readRow(context, deletedKey(id))) !== null;

/** Explains how a tenant that an earlier run has restored differs from what this run requests. */
export function staleNote(
  entry: BackupEntry,
  origin: RestoreOrigin,
  backups: TenantBackups,
  rejected?: Readonly<Record<string, string>>,
): RestoreNote | undefined {
  const best = backups.newest(rejected)?.backup.name;
  const revision = settingsRevisionOf(entry);
  const isOtherRecord =
    origin.settingsRevision !== undefined && origin.settingsRevision !== revision;
  const advice = isDeletedEntry(entry) ? reviveAdvice(entry) : replaceAdvice;
  return joinNotes(
    !backups.isSatisfiedBy(origin, rejected) &&
      lossNote(
        best === undefined
          ? `it was restored from ${origin.backup}, and has no earlier backup`
          : `it was restored from ${origin.backup}; to try ${best} instead, ${advice}`,
      ),
    isOtherRecord &&
      !entry.isUnlisted &&
      lossNote(
        `its settings came from another backup of the registry; to get those of this one, ${advice}`,
      ),
  );
}

/** Whether `--replace` has anything better to offer a tenant that an earlier run has restored. */
export function isWorthReplacing(
  entry: BackupEntry,
  origin: RestoreOrigin,
  backups: TenantBackups,
  rejected?: Readonly<Record<string, string>>,
): boolean {
  const best = backups.newest(rejected)?.backup.name;
  if (best === undefined || isDeletedEntry(entry)) return false;
  if (!backups.isSatisfiedBy(origin, rejected)) return true;
  // Different settings are no reason to revert to older keys.
  return best === origin.backup && staleNote(entry, origin, backups, rejected) !== undefined;
}

/** Returns 0 if the registry's backup has no settings for the tenant. */
export const settingsRevisionOf = ({ record, isUnlisted }: BackupEntry) =>
  record && !isUnlisted ? record.tenant.revision : 0;
