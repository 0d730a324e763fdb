/**
 * A hold exempts a backup from retention for a week, because someone is likely to need it. It is a mark beside the
 * backup (saved.ts), so it binds everyone who prunes the destination, and survives the loss of the registry.
 */
import { dayMs } from '../common/util/parse-time.ts';
import type { Files } from './files.ts';
import { type Backup, holdOf } from './saved.ts';

export interface Hold {
  readonly backup: Backup;
  readonly untilMs: number;
}

const holdMs = 7 * dayMs;
/** The holds that begin within one hour end together, so that repeated requests write no further marks. */
const hourMs = 3_600_000;

/** Returns the hold that keeps the backup for a week from `fromMs`, or none if it has that already. */
export function missingHold(backup: Backup, fromMs: number): Hold[] {
  const untilMs = Math.ceil((fromMs + holdMs) / hourMs) * hourMs;
  return untilMs > (backup.keepUntilMs ?? 0) ? [{ backup, untilMs }] : [];
}

/** Replaces the backup's shorter hold, if it has one. Throws StorageError. */
export async function writeHold(files: Files, { backup, untilMs }: Hold): Promise<void> {
  const { name, keepUntilMs } = backup;
  await writeMark(files, holdOf(name, untilMs));
  // A bucket may forbid deletes, and the shorter hold does no harm.
  if (keepUntilMs) await files.remove([holdOf(name, keepUntilMs)]).catch(() => {});
}

/** Only a mark's name has a meaning. Throws StorageError. */
export async function writeMark(files: Pick<Files, 'write'>, name: string): Promise<void> {
  await files.write(name, new TextEncoder().encode('mark\n'));
}
