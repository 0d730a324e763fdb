/**
 * The names of backups. A name holds everything that is needed to choose among them:
 *
 *   acme/2026-12-22T010000Z.g5f0c1a2b3c4d5e6f.r181.snapshot
 *
 * is the tenant acme, as the Raft group 5f0c… had it at revision 181. The group is absent if unknown. An
 * incremental backup also names its predecessor: `….r190.since-2026-12-22T010000Z.snapshot`.
 *
 * A large backup starts with parts that have a number after this name, from `.0001` on. The last part has
 * no number and is written last, so a backup without it is unfinished.
 *
 * A name never changes, so later facts are in marks: small files that have the backup's name and a suffix.
 *
 *   .before-2026-12-22T020000Z      It is misdated, and was taken before this time (order.ts).
 *   .keep-until-2026-12-29T020000Z  Retention keeps it until this time (holds.ts).
 *   .final                          It was taken after its tenant was deleted or replaced.
 *
 * Version 0.13.0 ignores the last two, and leaves them behind when it deletes their backup.
 */
import { type File, type Files, StorageError } from './files.ts';

export interface BackupId {
  readonly atMs: number;
  /** The Raft group. A tenant that starts empty after a data loss has the same name but a new group. */
  readonly group?: string | undefined;
  readonly revision: number;
  /** The `atMs` of an incremental backup's predecessor, or null for a full backup. */
  readonly since: number | null;
}

export interface Backup extends BackupId {
  /** The name of the last part. */
  readonly name: string;
  readonly bytes: number;
  /** The files that exist, in order. */
  readonly parts: readonly string[];
  /** The files that mark it, if there are any. The other fields say what they mean. */
  readonly marks?: readonly string[];
  readonly beforeMs?: number;
  readonly keepUntilMs?: number;
  readonly isFinal?: true;
}

const numberDigits = 4;

/** A tenant that reuses a deleted tenant's name has another id, and so another folder. */
export function folderOf({ name, id }: { readonly name: string; readonly id: string }): string {
  return id === name ? name : `${name}.${id}`;
}

/**
 * Returns the tenant whose folder contains this file, or undefined for a registry file or an
 * unrelated file.
 */
export function ownerOf(file: string): { readonly name: string; readonly id: string } | undefined {
  const [, name, id = name] = /^([a-z0-9-]{1,63})(?:\.(_[a-z0-9_]+))?\/[^/]+$/.exec(file) ?? [];
  return name && id ? { name, id } : undefined;
}

/** The files of each tenant that has or had this name. */
export async function listForName(files: Files, name: string): Promise<File[]> {
  const listings = await Promise.all([files.list(name), files.list('', `${name}.`)]);
  return listings.flat().filter((file) => ownerOf(file.name)?.name === name);
}

export function nameOf(folder: string, { atMs, group, revision, since }: BackupId): string {
  const groupSuffix = group === undefined ? '' : `.g${group}`;
  const predecessor = since === null ? '' : `.since-${stampOf(since)}`;
  return `${folder}/${stampOf(atMs)}${groupSuffix}.r${revision}${predecessor}.snapshot`;
}

const stampOf = (ms: number) => `${new Date(ms).toISOString().slice(0, 19).replaceAll(':', '')}Z`;

function parseStamp(stamp: string): number {
  const [day, time = ''] = stamp.split('T');
  return Date.parse(`${day}T${time.slice(0, 2)}:${time.slice(2, 4)}:${time.slice(4)}`);
}

export const correctionOf = (name: string, beforeMs: number) =>
  `${name}.before-${stampOf(beforeMs)}`;

export const holdOf = (name: string, untilMs: number) => `${name}.keep-until-${stampOf(untilMs)}`;

export const finalMarkOf = (name: string) => `${name}.final`;

/** Parts are numbered from 1. */
export function partOf(name: string, number: number): string {
  return `${name}.${String(number).padStart(numberDigits, '0')}`;
}

const stamp = String.raw`[\d-]{10}T\d{6}Z`;
const pattern = new RegExp(
  String.raw`^((?:.*/)?(${stamp})(?:\.g([\da-f]+))?\.r(\d+)(?:\.since-(${stamp}))?\.snapshot(?:\.partial)?)(\.\d{4,})?$`,
);

const markPattern = new RegExp(
  String.raw`^(.*\.snapshot)\.(?:before-(${stamp})|keep-until-(${stamp})|final)$`,
);

type Found = { -readonly [Field in keyof Backup]: Backup[Field] } & { parts: string[] };

/**
 * Finished and unfinished backups, newest first. Files with other names are not ours. A mark without its backup
 * counts as an unfinished backup, so that retention and erasure delete it.
 */
export function parseListing(files: readonly File[]): Backup[] {
  const found = new Map<string, Found>();
  for (const file of files) {
    const [, marked, before, until] = markPattern.exec(file.name) ?? [];
    const [, name, at = '', group, revision, since] = pattern.exec(marked ?? file.name) ?? [];
    if (name === undefined || Number.isNaN(parseStamp(at))) continue;
    if (marked && Number.isNaN(parseStamp(before ?? until ?? at))) continue;
    const backup: Found = found.get(name) ?? {
      name,
      atMs: parseStamp(at),
      group,
      revision: Number(revision),
      since: since ? parseStamp(since) : null,
      bytes: 0,
      parts: [],
    };
    found.set(name, backup);
    if (marked === undefined) {
      backup.parts.push(file.name);
      backup.bytes += file.bytes;
      continue;
    }
    backup.marks = [...(backup.marks ?? []), file.name];
    if (before) backup.beforeMs = Math.min(backup.beforeMs ?? Infinity, parseStamp(before));
    else if (until) backup.keepUntilMs = Math.max(backup.keepUntilMs ?? 0, parseStamp(until));
    else backup.isFinal = true;
  }
  for (const { name, parts } of found.values()) {
    const numberOf = (part: string) => Number(part.slice(name.length + 1) || Infinity);
    parts.sort((a, b) => numberOf(a) - numberOf(b));
  }
  return [...found.values()].sort((a, b) => b.atMs - a.atMs || b.revision - a.revision);
}

/** The CLI writes a local file as `.partial` and renames it when it is complete. */
export function isFinished({ name, parts }: Backup): boolean {
  return !name.endsWith('.partial') && parts.at(-1) === name;
}

/** The finished backups, newest first. */
export function backupsIn(files: readonly File[]): Backup[] {
  return parseListing(files).filter(isFinished);
}

/** The parts of a file that may have any name. Empty if the file does not exist. */
export function partsNamed(files: readonly File[], name: string): string[] {
  const isPart = (file: string) =>
    file.startsWith(`${name}.`) && /^\.\d{4,}$/.test(file.slice(name.length));
  if (!files.some((file) => file.name === name)) return [];
  const numbered = files.filter((file) => isPart(file.name));
  return [...numbered.map((_, at) => partOf(name, at + 1)), name];
}

/**
 * The backups that a restore of `backup` reads, oldest first: a full one and the incremental ones after
 * it. `all` is newest first.
 */
export function chainOf(all: readonly Backup[], backup: Backup): Backup[] | 'broken' {
  const chain = [backup];
  for (let { since } = backup, at = all.indexOf(backup) + 1; since !== null; at += 1) {
    const before = all[at];
    if (before === undefined) return 'broken';
    if (before.atMs !== since || before.group !== backup.group) continue;
    chain.unshift(before);
    since = before.since;
  }
  return chain.some(hasGap) ? 'broken' : chain;
}

const hasGap = ({ name, parts }: Backup) =>
  parts.slice(0, -1).some((part, at) => part !== partOf(name, at + 1));

export const brokenChain = 'one of its parts, or an earlier backup that it builds on, is missing';

/** Whether the listing shows this backup at its full size, with everything that a restore needs. */
export function isRestorable(files: readonly File[], name: string, bytes: number): boolean {
  const all = backupsIn(files);
  const backup = all.find((candidate) => candidate.name === name);
  return backup?.bytes === bytes && chainOf(all, backup) !== 'broken';
}

/** A restore finds a backup through the listing, so a new backup only counts once it is listed. */
export function assertListed(files: readonly File[], name: string, bytes: number): void {
  if (isRestorable(files, name, bytes)) return;
  throw new StorageError(
    `${name} was written, but it is missing or incomplete in the destination's listing, so it cannot be restored`,
  );
}
