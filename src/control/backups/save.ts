/**
 * Saves a tenant where the deployment keeps its backups, part by part. Whoever does it may stop after any
 * part, and go on elsewhere. A large tenant is saved as a whole, and then only what has changed since
 * (src/backup/chain.ts).
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';
import { dateMs } from '../../api/clock.ts';
import {
  SnapshotChunkSchema,
  type SnapshotVersion,
  SnapshotVersionSchema,
} from '../../api/gen/snapshot_pb.js';
import type { TenantId } from '../../api/member.ts';
import type { Files } from '../../backup/files.ts';
import { nothingYet, type Progress, removeParts, savePart } from '../../backup/parts.ts';
import { folderOf, nameOf } from '../../backup/saved.ts';
import { operator } from '../../group/credentials.ts';
import { within } from '../../group/deadline.ts';
import { BackupLost, closeSnapshot, openSnapshot, readPart } from '../../group/snapshot/read.ts';
import type { ControlContext } from '../registry.ts';

export interface Named {
  readonly name: string;
  readonly id: TenantId;
}

/** What the next backup has to know of this one if it is to have only what changes from now on. */
export interface Link {
  readonly atMs: number;
  readonly revision: number;
  /** Of the backup; base64. */
  readonly checksum: string;
  /** Tells this history from another one that has the same revision; empty: nothing does. */
  readonly mark: string;
}

/** A backup that has begun. */
export interface Begun {
  readonly tenant: Named;
  /** Of the backup. */
  readonly name: string;
  readonly atMs: number;
  readonly revision: number;
  /** When the backup before was begun, if this one has only what changed since; null: it has all. */
  readonly since: number | null;
  readonly mark: string;
  /** The snapshot that is saved, and where it is open. */
  readonly snapshot: string;
  readonly place: number;
  /** Of the next part; null: all is saved. */
  readonly cursor: string | null;
  /** An encoded chunk that comes before that part; empty: none does. */
  readonly head: string;
  readonly progress: Progress;
}

/** The tenant does not give its data. */
export class NotGiven extends Error {
  override readonly name = 'NotGiven';
}

/** To read a part, to save it, and to read it back. */
const partMs = 20_000;
/** Several parts may be in memory at a time, and each is there more than once. */
const partBytes = 2 * 1024 * 1024;
/** A smaller tenant is saved as a whole each time. */
const largeBytes = 16 * 1024 * 1024;
/** Who restores a backup of changes keeps some of it in memory. More changes are saved with all the rest. */
export const changesBytesMax = 32 * 1024 * 1024;
/** No revision has more writes (src/kv/position.ts). */
const lastSub = 2 ** 17 - 1;

type Source = ReturnType<typeof sourceOf>;
type Opened = Pick<Begun, 'snapshot' | 'place'>;

/** `before`: the last backup, if another one may follow it. Throws NotGiven. */
export async function beginBackup(
  context: ControlContext,
  tenant: Named,
  before: Link | null = null,
): Promise<Begun> {
  const atMs = dateMs();
  const source = sourceOf(context, tenant);
  const answer = await openSnapshot(source, 0);
  if (!answer.ok) {
    const isBusy = answer.error === 'TooManyRequests';
    throw new NotGiven(
      isBusy ? 'too many of its snapshots are open' : answer.detail || answer.error,
    );
  }
  const revision = Number(answer.revision);
  const opened = { snapshot: answer.id, place: answer.place };
  const all = { ...{ since: null, cursor: '', head: '', progress: nothingYet }, mark: '' };
  const begun = {
    ...{ tenant, atMs, revision, name: nameOf(folderOf(tenant), atMs, revision) },
    ...opened,
    ...all,
  };
  if (answer.aboutBytes < largeBytes) return begun;
  try {
    const mark = await markOf(source, opened, revision);
    const head = before && (await headOfChanges(source, opened, before));
    if (!before || !head) return { ...begun, mark };
    const { atMs: since, checksum } = before;
    return {
      ...{ ...begun, mark, since, head, cursor: endOf(before.revision) },
      name: nameOf(folderOf(tenant), atMs, revision, since),
      progress: { ...nothingYet, checksum },
    };
  } catch (error) {
    throw error instanceof BackupLost ? new NotGiven(error.message) : error;
  }
}

const endOf = (revision: number) => `${revision}.${lastSub}`;

/** The beginning of a backup of what has changed. Null: it would lack something. */
async function headOfChanges(
  source: Source,
  opened: Opened,
  { revision, mark }: Link,
): Promise<string | null> {
  const { header } = await chunkAt(source, opened, '');
  // What was compacted after the last backup is in neither.
  const isThere = header && header.revision >= revision && header.compactRevision <= revision;
  if (!isThere || mark === '' || (await markOf(source, opened, revision)) !== mark) return null;
  return base64Encode(toBinary(SnapshotChunkSchema, create(SnapshotChunkSchema, { header })));
}

/** Of the first write of that revision, with its time. Empty: it is not there. */
async function markOf(source: Source, opened: Opened, revision: number): Promise<string> {
  const { versions } = await chunkAt(source, opened, endOf(revision - 1));
  const [first] = versions;
  return first?.rev === BigInt(revision) ? digestOf(first) : '';
}

async function digestOf({ sub, key, value, timeMs, who }: SnapshotVersion): Promise<string> {
  const written = create(SnapshotVersionSchema, { sub, key, timeMs, who, ...(value && { value }) });
  const data = toBinary(SnapshotVersionSchema, written) as Uint8Array<ArrayBuffer>;
  return base64Encode(new Uint8Array(await crypto.subtle.digest('SHA-256', data)));
}

async function chunkAt(source: Source, { snapshot: id, place }: Opened, cursor: string) {
  const { chunks } = await readPart(source, place, { id, cursor, bytes: 0 });
  return fromBinary(SnapshotChunkSchema, chunks[0] ?? new Uint8Array());
}

/**
 * Saves the next part. Throws NotGiven if the backup has to begin anew, and errors of the storage, after
 * which the same part may be saved again.
 */
export async function goOn(context: ControlContext, files: Files, begun: Begun): Promise<Begun> {
  const { tenant, name, snapshot: id, place, cursor, head, progress } = begun;
  const source = sourceOf(context, tenant);
  try {
    return await within(partMs, async () => {
      const part = await readPart(source, place, { id, cursor: cursor ?? '', bytes: partBytes });
      const isLast = part.next === undefined;
      const frames = head === '' ? part.chunks : [base64Decode(head), ...part.chunks];
      const saved = await savePart(files, name, frames, isLast, progress);
      if (begun.since !== null && saved.bytes > changesBytesMax) return allOf(files, begun, saved);
      if (isLast) await closeSnapshot(source, place, id);
      return { ...begun, cursor: part.next ?? null, head: '', progress: saved };
    });
  } catch (error) {
    if (!(error instanceof BackupLost)) throw error;
    await removeParts(files, name, progress);
    throw new NotGiven(error.message);
  }
}

/** The same snapshot from its beginning. */
async function allOf(files: Files, begun: Begun, saved: Progress): Promise<Begun> {
  const { tenant, name, atMs, revision } = begun;
  await files.remove(name);
  await removeParts(files, name, saved);
  const all = { since: null, cursor: '', head: '', progress: nothingYet };
  return { ...begun, ...all, name: nameOf(folderOf(tenant), atMs, revision) };
}

function sourceOf({ env, deadline }: ControlContext, { id }: Named) {
  return { env, tenant: id, deadline, credentials: operator };
}
