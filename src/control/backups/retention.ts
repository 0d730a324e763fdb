/**
 * Applies BACKUP_KEEP for a round, and holds the backups that an operator has requested or restored (src/backup/holds.ts).
 *
 * The registry has the last request, so a folder gets its holds before anything is deleted from it, even if the
 * requested round could not reach it.
 */
import * as v from 'valibot';
import { type File, type Files, reasonOf } from '../../backup/files.ts';
import { type Hold, missingHold, writeHold } from '../../backup/holds.ts';
import { expiredChains, prune } from '../../backup/prune.ts';
import { isFromFuture } from '../../backup/rule.ts';
import { type Backup, backupsIn, chainOf, holdOf, ownerOf } from '../../backup/saved.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import type { Rule } from '../../common/settings/settings.ts';
import { withTimeout } from '../../group/deadline.ts';
import type { ControlEnv } from '../env.ts';
import { callMs, hasTime, withOwnDeadline } from '../jobs/budget.ts';
import { parseOrLog, parseRow } from '../parse-row.ts';
import { type ControlContext, readRow, withPrefetched } from '../registry.ts';
import { type Destination, destinationFor, scheduleOf } from './storage.ts';

export const requestKey = 'backup-request';

const requestSchema = v.object({
  atMs: v.number(),
  /** The start of the round that was in progress, whose backups the operator may not have seen, or else `atMs`. */
  sinceMs: v.number(),
  /** Another round was in progress, and the requested one has not begun. */
  isQueued: v.boolean(),
  /** No round that began after the request has ended yet. */
  isPending: v.optional(v.boolean()),
});

type BackupRequest = v.InferOutput<typeof requestSchema>;

export const requestRow = (request: BackupRequest) =>
  [requestKey, JSON.stringify(request)] as const;

/** Returns the last `POST /admin/backups`. */
export async function readRequest(context: ControlContext): Promise<BackupRequest | null> {
  const row = await readRow(context, requestKey);
  return parseOrLog(row, (stored) => parseRow(requestSchema, stored)) ?? null;
}

/** Reads the last request once, for the folders that are pruned right now. */
export const withLastRequest = (context: ControlContext) => withPrefetched(context, [requestKey]);

/** The retention of one step of a round. */
export class Retention {
  private readonly rule: Rule | null;
  private readonly request: BackupRequest | null;
  private readonly isRequested: boolean;

  constructor(rule: Rule | null, request: BackupRequest | null, isRequested = false) {
    this.rule = rule;
    this.request = request;
    this.isRequested = isRequested;
  }

  wouldDelete(listing: readonly File[]): boolean {
    const holds = this.holdsIn(listing, this.request);
    return expiredChains(withHolds(listing, holds), this.rule, dateMs()).length > 0;
  }

  /** Prunes one folder, and writes its missing holds. A refused delete is logged, but a refused write throws. */
  async apply(context: ControlContext, files: Files, listing: readonly File[], owner: string) {
    // A request may have arrived during this step.
    const request = this.wouldDelete(listing)
      ? await readRequest(withOwnDeadline(context))
      : this.request;
    const holds = this.holdsIn(listing, request);
    // Pruning comes first, because a full destination has no room for the marks.
    const work = () =>
      prune(files, withHolds(listing, holds), this.rule, dateMs(), () => hasTime(context));
    const [error] = await withTimeout(callMs, work).catch(() => []);
    if (error) console.error(`old backups of ${owner} were not deleted: ${error}`);
    for (const hold of holds) await withTimeout(callMs, () => writeHold(files, hold));
  }

  /** A request holds the newest backup before it, and all later ones until its round has ended. */
  private holdsIn(listing: readonly File[], request: BackupRequest | null): Hold[] {
    if (request === null) return [];
    const nowMs = dateMs();
    const all = backupsIn(listing);
    const usable = all.filter(
      (backup) => !isFromFuture(backup, nowMs) && chainOf(all, backup) !== 'broken',
    );
    // Names have a resolution of one second, so a backup of the request's own second may follow it.
    const before = usable.find(({ atMs }) => atMs + 1_000 <= request.sinceMs);
    const lastMs = this.isRequested || request.isQueued ? Infinity : request.atMs;
    return usable
      .filter(({ atMs }) => atMs >= (before?.atMs ?? 0) && atMs <= lastMs)
      .flatMap((backup) => missingHold(backup, Math.max(request.atMs, backup.atMs)))
      .filter(({ untilMs }) => untilMs > nowMs);
  }
}

const withHolds = (listing: readonly File[], holds: readonly Hold[]) => [
  ...listing,
  ...holds.map(({ backup, untilMs }) => ({ name: holdOf(backup.name, untilMs), bytes: 0 })),
];

/**
 * Holds a backup that is being restored, but only where this deployment writes its own, because a rehearsal must not
 * change the destination. Returns a warning if that fails, which must not prevent the restore.
 */
export async function holdRestored(
  env: ControlEnv,
  source: Destination,
  backup: Backup,
): Promise<string | undefined> {
  const owner = ownerOf(backup.name);
  // Each destination has its own backups of the registry.
  const own = owner ? destinationFor(env, owner.id as TenantId) : source;
  if (scheduleOf(env) === 'off' || own === 'none' || own.id !== source.id) return undefined;
  try {
    for (const hold of missingHold(backup, dateMs()))
      await withTimeout(callMs, () => writeHold(source.open(), hold));
    return undefined;
  } catch (error) {
    return `retention may delete ${backup.name}, because it could not be marked to be kept: ${reasonOf(error)}`;
  }
}
