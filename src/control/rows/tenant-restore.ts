/**
 * The row `restores/{id}`, which holds one tenant's progress in a restore of the whole deployment, and
 * afterwards its result. The id is the one that the tenant had in the lost deployment.
 *
 * The code works with one explicit state. The row has separate fields instead, which `stateOf` combines.
 */

import * as v from 'valibot';
import type { TenantId } from '../../common/protocol/member.ts';
import { restoreResults } from '../../common/protocol/responses/admin.ts';
import { upgradeTenantRestore } from '../legacy/rows.ts';
import { InvalidRow, parseRow } from '../parse-row.ts';
import {
  type ControlContext,
  prefixEnd,
  type RegistryChange,
  type Row,
  readRow,
  scanRows,
} from '../registry.ts';
import type { BackupEntry, BackupSelector } from './backup-entry.ts';
import type { Tenant, TenantRecord } from './record.ts';

export const tenantRestoreKey = (id: string) => `restores/${id}`;

export type RestoreResult = (typeof restoreResults)[number];

export type RestoreState =
  /**
   * No backup is loaded under this ID, so it only needs its tombstones. With `deletedEntry`, `deleted` follows.
   * With `retiresName`, the import has not retired the name.
   */
  | {
      readonly step: 'retiring';
      readonly retiresName?: boolean;
      readonly deletedEntry?: BackupEntry | undefined;
    }
  /** The id and the name have yet to be freed. `transfer` is that of an earlier run which failed. */
  | {
      readonly step: 'claiming';
      readonly entry: BackupEntry;
      readonly transfer?: Transfer | undefined;
    }
  | Loading
  | Replacing
  /** The tenant has its data, but may lack members or still be closed. */
  | { readonly step: 'growing'; readonly entry: BackupEntry }
  /** The tenant stays unavailable until a later run restores it, or the operator dismisses it. */
  | { readonly step: 'held'; readonly entry: BackupEntry; readonly transfer?: Transfer | undefined }
  /** The operator deleted the tenant before it was restored. Undeleting it makes it `held` again. */
  | { readonly step: 'deleted'; readonly entry: BackupEntry }
  | { readonly step: 'ended'; readonly result: Exclude<RestoreResult, 'waiting'> };

export interface Loading {
  readonly step: 'loading';
  readonly entry: BackupEntry;
  /** Present if the backup is loaded under a new id, because the tenant's own id or name is in use. */
  readonly successor?: Successor | undefined;
  readonly transfer?: Transfer | undefined;
  /** The backups that turned out to be corrupt, each with the reason. */
  readonly rejected?: Readonly<Record<string, string>> | undefined;
}

/** The successor has the backup, and has yet to get the name. */
export interface Replacing {
  readonly step: 'replacing';
  readonly entry: BackupEntry;
  readonly successor: Successor;
  /** This becomes the tenant's `origin`. */
  readonly loaded: RestoreOrigin;
  /** The number of API tokens in the backup. */
  readonly tokens: number;
}

export interface Successor {
  readonly tenant: Tenant;
  /** The tenant that has the name now, if it has to be replaced. */
  readonly replaces: TenantId | null;
}

export interface TenantRestore {
  readonly run: string;
  readonly name: string;
  readonly id: TenantId;
  readonly state: RestoreState;
  /** The note about the tenant in the restore's report. */
  readonly note?: RestoreNote | undefined;
  /** The attempts in a row that have failed, and the last error. */
  readonly failures?: { readonly count: number; readonly error: string } | undefined;
  /** Present once any run has restored the tenant. */
  readonly origin?: RestoreOrigin | undefined;
  /** What the empty tenant with this ID had before it was vacated, in case the claim is undone. */
  readonly vacated?: { readonly hadRecord?: true; readonly members?: number } | undefined;
}

export interface RestoreNote {
  readonly detail: string;
  /** The tenant lacks something that was backed up, so the restore must not report success. */
  readonly isIncomplete: boolean;
}

/** A backup on its way to the tenant's first member. */
export interface Transfer {
  readonly backup: string;
  /** The id of the group that the transfer will create. */
  readonly group: string;
  /** The number of frames that the member has stored. */
  readonly sent: number;
  /** The part of the full backup at which reading resumes, and the number of frames before it. */
  readonly part: number;
  readonly before: number;
}

/** Where a restored tenant came from. Until it is backed up again, that is also its newest backup. */
export interface RestoreOrigin {
  readonly deployment: string | undefined;
  readonly backup: string;
  readonly selector: BackupSelector;
  readonly restoredMs: number;
  /** The tenant's id in this deployment, if it has a new one. */
  readonly id?: TenantId | undefined;
  /** The revision of the record that its settings came from. */
  readonly settingsRevision?: number | undefined;
  /** These two flags mark what a later run can still add without replacing the tenant. */
  readonly lacksTokens?: boolean | undefined;
  readonly lacksMembers?: boolean | undefined;
  /** Present if the backup had scheduled calls. True if its tasks were held when a run last checked. */
  readonly holdsTasks?: boolean | undefined;
}

type StoredRow = Pick<TenantRestore, 'run' | 'name' | 'id' | 'origin'> &
  Partial<Pick<Loading, 'entry' | 'successor' | 'transfer' | 'rejected'>> &
  Partial<Pick<Replacing, 'loaded' | 'tokens'>> & {
    readonly result: RestoreResult;
    readonly isRetired?: true;
    readonly stage?: 'claimed' | 'loaded';
    /** The entry of the state `deleted`. `stateOf` would take `entry` for that of a tenant that is held. */
    readonly deletedEntry?: BackupEntry;
    readonly hadRecord?: true;
    readonly shrunkFrom?: number;
    readonly failures?: number;
    /** The last error while there are failures, and otherwise the note. */
    readonly detail?: string;
    readonly note?: RestoreNote;
  };

const entrySchema = v.object({
  name: v.string(),
  id: v.string(),
  selectors: v.array(v.object({ group: v.string(), fromMs: v.number() })),
});
const storedSchema = v.object({
  run: v.string(),
  name: v.string(),
  id: v.string(),
  result: v.picklist(restoreResults),
  stage: v.optional(v.picklist(['claimed', 'loaded'])),
  entry: v.optional(entrySchema),
  deletedEntry: v.optional(entrySchema),
  transfer: v.optional(v.object({ backup: v.string(), group: v.string(), sent: v.number() })),
  origin: v.optional(v.object({ backup: v.string(), restoredMs: v.number() })),
});

/** Throws InvalidRow. */
export function parseTenantRestore(row: Row): TenantRestore {
  const stored = upgradeTenantRestore(parseRow(storedSchema, row) as unknown as StoredRow);
  const { run, name, id, origin, hadRecord, shrunkFrom, failures: count, detail, note } = stored;
  const failures = count ? { count, error: detail ?? '' } : undefined;
  const vacated = { ...(hadRecord && { hadRecord }), ...(shrunkFrom && { members: shrunkFrom }) };
  return { run, name, id, state: stateOf(stored), note, failures, origin, vacated };
}

function stateOf(stored: StoredRow): RestoreState {
  const { result, stage, entry, deletedEntry, successor, transfer, rejected } = stored;
  if (result === 'failed' && entry) return { step: 'held', entry, transfer };
  if (result === 'skipped' && stored.isRetired)
    return { step: 'retiring', retiresName: true, deletedEntry };
  if (result !== 'waiting')
    return deletedEntry ? { step: 'deleted', entry: deletedEntry } : { step: 'ended', result };
  if (entry === undefined) return { step: 'retiring', deletedEntry };
  const { loaded, tokens = 0 } = stored;
  if (successor && loaded) return { step: 'replacing', entry, successor, loaded, tokens };
  if (stage === 'loaded') return { step: 'growing', entry };
  if (stage === undefined && !successor) return { step: 'claiming', entry, transfer };
  return { step: 'loading', entry, successor, transfer, rejected };
}

export function serializeTenantRestore(restore: TenantRestore): string {
  const { run, name, id, state, note, failures, origin, vacated } = restore;
  const { step, ...fields } = state;
  const stepFields = {
    retiring: {
      isRetired: true,
      retiresName: undefined,
      ...('retiresName' in state && state.retiresName && { result: 'skipped' }),
    },
    loading: 'successor' in state && state.successor ? {} : { stage: 'claimed' },
    growing: { stage: 'loaded' },
    deleted: { entry: undefined, deletedEntry: 'entry' in state ? state.entry : undefined },
    claiming: {},
    replacing: {},
    held: {},
    ended: {},
  }[step];
  return JSON.stringify({
    run,
    name,
    id,
    result: resultOf(state),
    ...fields,
    ...stepFields,
    origin,
    hadRecord: vacated?.hadRecord,
    shrunkFrom: vacated?.members,
    failures: failures?.count,
    detail: failures?.error ?? note?.detail,
    note,
  });
}

export function resultOf(state: RestoreState): RestoreResult {
  if (state.step === 'ended') return state.result;
  return state.step === 'held' ? 'failed' : state.step === 'deleted' ? 'skipped' : 'waiting';
}

/** An invalid row counts as a tenant that has failed. The next run overwrites it. */
export function parseOrFailed(row: Row): TenantRestore {
  try {
    return parseTenantRestore(row);
  } catch (error) {
    if (!(error instanceof InvalidRow)) throw error;
    const id = row.key.slice(tenantRestoreKey('').length) as TenantId;
    const note = { detail: `${error.message}; run the restore again`, isIncomplete: true };
    return { run: '', name: id, id, state: { step: 'ended', result: 'failed' }, note };
  }
}

/** Returns all rows, sorted by id. */
export async function* scanTenantRestores(context: ControlContext): AsyncGenerator<TenantRestore> {
  const prefix = tenantRestoreKey('');
  for await (const rows of scanRows(context, prefix, prefixEnd(prefix)))
    yield* rows.map(parseOrFailed);
}

/** Whether the record only holds a name for a restore. Any other `creating` record has a job. */
export const isPlaceholder = (record: TenantRecord | null): boolean =>
  record?.tenant.state === 'creating' && record.due === null;

export const isPlaceholderFor = (record: TenantRecord, id: TenantId): boolean =>
  isPlaceholder(record) && record.tenant.id === id;

export async function readTenantRestore(context: ControlContext, id: TenantId) {
  const row = await readRow(context, tenantRestoreKey(id));
  return row && parseOrFailed(row);
}

/** Whether a restore has failed on the tenant. */
export async function isHeld(context: ControlContext, id: TenantId): Promise<boolean> {
  return (await readTenantRestore(context, id))?.state.step === 'held';
}

/** Why a tenant with a placeholder is unavailable. Clients see it, so it omits the destination's errors. */
export async function unrestoredReason(context: ControlContext, { name, id }: Tenant) {
  const row = await readRow(context, tenantRestoreKey(id));
  return row && resultOf(parseOrFailed(row).state) === 'failed'
    ? `${name} could not be restored from its backup. An operator can run \`quorate tenants restore --all\` to retry and see the cause, or add --dismiss to let the tenant start empty`
    : `${name} is being restored from its backup; retry later`;
}

type Writes = Pick<RegistryChange, 'unchanged' | 'put'>;

/** The writes that change the row, unless it has changed since it was read. */
export const rewrite = ({ key, modRevision }: Row, next: TenantRestore): Writes => ({
  unchanged: [[key, modRevision]],
  put: [[key, serializeTenantRestore(next)]],
});

export const deletedNote: RestoreNote = {
  detail: 'it was deleted before it had been restored',
  isIncomplete: true,
};

/**
 * The writes that go with a tenant's deletion. The registry's backups include the tenants that are `held`,
 * so the next restore would otherwise bring this one back.
 */
export async function writesForDeletion(
  context: ControlContext,
  record: TenantRecord,
): Promise<Writes> {
  const row = isPlaceholder(record) && (await readRow(context, tenantRestoreKey(record.tenant.id)));
  const restore = row && parseOrFailed(row);
  if (!row || !restore || restore.state.step !== 'held') return { unchanged: [], put: [] };
  const state = { step: 'deleted', entry: restore.state.entry } as const;
  return rewrite(row, { ...restore, state, note: deletedNote });
}

/**
 * The writes that go with undeleting a tenant that never got its data. Such a tenant has to wait for a
 * restore again. Returns null for any other tenant.
 */
export async function writesForUndeletion(
  context: ControlContext,
  { tenant, stateBefore }: TenantRecord,
): Promise<Writes | null> {
  const row = stateBefore === 'creating' && (await readRow(context, tenantRestoreKey(tenant.id)));
  const restore = row && parseOrFailed(row);
  if (!row || !restore || !('entry' in restore.state)) return null;
  const { step, entry } = restore.state;
  // The running restore has not noticed the deletion yet. It has to check the tenant's group again.
  if (step !== 'deleted' && step !== 'held') {
    const transfer = 'transfer' in restore.state ? restore.state.transfer : undefined;
    return rewrite(row, { ...restore, state: { step: 'claiming', entry, transfer } });
  }
  const detail = 'it was deleted and undeleted before it had been restored; run the restore again';
  const note = { detail, isIncomplete: true };
  return rewrite(row, { ...restore, state: { step: 'held', entry }, note });
}
