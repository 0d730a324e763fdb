/** What the registry knows of each tenant's backups. */
import { dateMs } from '../../api/clock.ts';
import { folderOf, nameOf } from '../../backup/saved.ts';
import { alertsOf } from '../alerts.ts';
import type { ControlEnv } from '../env.ts';
import { type ControlContext, commit, type Row, readRow, tenantKey } from '../registry.ts';
import type { TenantRecord } from '../tenants/record.ts';
import { readRecord, rowsBeside } from '../tenants/records.ts';
import { type Begun, changesBytesMax, type Link, type Named } from './save.ts';
import { placeOf } from './storage.ts';

interface Note {
  readonly id: string;
  /** The newest backup, which was read back. Absent: there is none. */
  readonly last?: Last;
  /** Why the tenant could not be saved. Absent: it was saved. */
  readonly fault?: Fault;
}

export interface Last {
  /** Where it is. */
  readonly place: string;
  readonly atMs: number;
  readonly revision: number;
  /** As the name of the backup has it. */
  readonly since: number | null;
  readonly bytes: number;
  /** Absent: the next backup has all. */
  readonly next?: Changes;
}

/** The next backups may have only what changes. */
export interface Changes extends Link {
  /** When a backup had all, and how many bytes may follow it until another one has to. */
  readonly sinceMs: number;
  readonly leftBytes: number;
}

interface Fault {
  readonly sinceMs: number;
  readonly times: number;
  readonly detail: string;
}

export const nameOfLast = (
  tenant: { readonly name: string; readonly id: string },
  { atMs, revision, since }: Last,
) => nameOf(folderOf(tenant), atMs, revision, since);

export const noteKey = (name: string) => `backups/${name}`;

/** A backup that is somewhere else than the next one will be is as good as none. */
export function noteIn({ text }: Row, env: ControlEnv): Note {
  const { last, ...note } = JSON.parse(text) as Note;
  return last?.place === placeOf(env) ? { ...note, last } : note;
}

/** Null: nothing is known. Another tenant may have had the name before. */
export async function readNote(context: ControlContext, { name, id }: Named): Promise<Note | null> {
  const row = await readRow(context, noteKey(name));
  const note = row && noteIn(row, context.env);
  return note?.id === id ? note : null;
}

/** By the ids of tenants, whose records are in the order of their names. */
export async function notesOf(
  context: ControlContext,
  records: readonly TenantRecord[],
): Promise<ReadonlyMap<string, Note>> {
  const notes = (await rowsBeside(context, noteKey, records)).map((row) =>
    noteIn(row, context.env),
  );
  return new Map(notes.map((note) => [note.id, note]));
}

/** One failure may be over at the next attempt. */
export const isUnsaved = (note: Note | null | undefined) => (note?.fault?.times ?? 0) > 1;

export function noteSaved(context: ControlContext, begun: Begun): Promise<void> {
  const { tenant, atMs, revision, since, mark, progress } = begun;
  const { bytes, checksum } = progress;
  return write(context, tenant, (known) => {
    const { sinceMs = atMs, leftBytes = 0 } = (since !== null && known?.last?.next) || {};
    const left = since === null ? Math.min(changesBytesMax, bytes / 2) : leftBytes - bytes;
    const next = { atMs, revision, checksum, mark, sinceMs, leftBytes: left };
    const last = { place: placeOf(context.env), atMs, revision, since, bytes };
    return { id: tenant.id, last: { ...last, ...(mark && { next }) } };
  });
}

export function noteFault(context: ControlContext, tenant: Named, detail: string): Promise<void> {
  return write(context, tenant, (known) => {
    const { sinceMs = dateMs(), times = 0 } = known?.fault ?? {};
    return { ...known, id: tenant.id, fault: { sinceMs, times: times + 1, detail } };
  });
}

async function write(
  context: ControlContext,
  tenant: Named,
  change: (known: Note | null) => Note,
): Promise<void> {
  const known = await readNote(context, tenant);
  const note = change(known);
  const [before, after] = [known, note].map((one) => (isUnsaved(one) ? ['unsaved' as const] : []));
  const record =
    before?.join() === after?.join() ? null : await readRecord(context, tenantKey(tenant.name));
  const alerts = record ? alertsOf(context.env, record, before ?? [], after ?? []) : [];
  const put = [[noteKey(tenant.name), JSON.stringify(note)] as const, ...alerts];
  await commit(context, { unchanged: [], put, drop: [] });
}
