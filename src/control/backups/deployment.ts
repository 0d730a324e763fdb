/**
 * Identifies this deployment, and the others that have left backups in its destination. A
 * deployment is one registry. It gets a random id, which is lost with its data and is never
 * restored, so a deployment that starts empty cannot be mistaken for the one that it replaces.
 */
import * as v from 'valibot';
import { type Files, StorageError } from '../../backup/files.ts';
import { BadSnapshot } from '../../backup/format.ts';
import { KeyError } from '../../backup/keys.ts';
import { type Backup, backupsIn, ownerOf } from '../../backup/saved.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { randomId } from '../../group/snapshot/write.ts';
import { parseEach, parseRow } from '../parse-row.ts';
import {
  type ControlContext,
  commit,
  prefixEnd,
  type Row,
  readRow,
  readRows,
  retryOnConflict,
  tenantKey,
} from '../registry.ts';
import { parseRecord } from '../rows/record.ts';
import {
  listRegistryBackups,
  type RegistryHeader,
  readHeader,
  verifiedHeader,
} from './registry-file.ts';
import { backupStatusKey } from './status.ts';
import { configuredDestination, listWithin } from './storage.ts';

export const deploymentKey = 'deployment';
const listMs = 15_000;

export interface Deployment {
  /** 16 hex digits. The first 8 are its start in seconds, so that a listing shows it. */
  readonly id: string;
  /**
   * The time of the newest backup that the deployment found when it started empty. Null if there
   * was none, or the operator has dealt with it. Absent until the destination has been listed.
   */
  readonly foundMs?: number | null;
  readonly restoredFrom?: string | undefined;
}

export const startOf = (id: string) => Number.parseInt(id.slice(0, 8), 16) * 1_000;

export function newDeployment(): Deployment {
  const seconds = Math.floor(dateMs() / 1_000);
  return { id: seconds.toString(16).padStart(8, '0') + randomId().slice(0, 8) };
}

const deploymentSchema = v.object({ id: v.string(), foundMs: v.nullish(v.number()) });

/** Throws InvalidRow. */
export const parseDeployment = (row: Row) => parseRow(deploymentSchema, row) as Deployment;

export async function readDeployment(context: ControlContext): Promise<Deployment | null> {
  const row = await readRow(context, deploymentKey);
  return row && parseDeployment(row);
}

/** Creates the deployment's row if there is none. */
export function updateDeployment(
  context: ControlContext,
  change = (current: Deployment) => current,
): Promise<Deployment> {
  return retryOnConflict(async () => {
    const row = await readRow(context, deploymentKey);
    const next = change(row ? parseDeployment(row) : await firstDeployment(context));
    const put = [[deploymentKey, JSON.stringify(next)]] as const;
    if (put[0][1] !== row?.text)
      await commit(context, {
        unchanged: [[deploymentKey, row?.modRevision ?? 0n]],
        put,
        drop: [],
      });
    return next;
  });
}

/** A deployment that already has backups did not start empty. */
async function firstDeployment(context: ControlContext): Promise<Deployment> {
  const backupStatuses = await readRows(
    context,
    backupStatusKey(''),
    prefixEnd(backupStatusKey('')),
    1,
  );
  return { ...newDeployment(), ...(backupStatuses.length > 0 && { foundMs: null }) };
}

export interface OtherDeployment {
  readonly id: string;
  /** The deployment's registry backups, newest first. */
  readonly backups: readonly [Backup, ...Backup[]];
  /** The header of its newest backup, if that backup is readable. */
  readonly header?: RegistryHeader;
  /** Why the configured keys cannot open that backup. */
  readonly keyProblem?: string;
}

/** The deployments that existed at `untilMs`, newest first. `all` is the listing of `_registry`. */
export async function deploymentsIn(
  files: Files,
  all: readonly Backup[],
  untilMs = Number.POSITIVE_INFINITY,
): Promise<OtherDeployment[]> {
  const found: OtherDeployment[] = [];
  const early = all.filter(({ atMs }) => atMs <= untilMs);
  for (const [id, group] of Map.groupBy(early, ({ group }) => group ?? '')) {
    const backups = group as [Backup];
    found.push({ id, backups, ...(await headerOf(files, backups[0])) });
  }
  return found;
}

/**
 * A deployment whose newest backup is unreadable may have had tenants, even if its older backups
 * have none.
 */
export const wasEmpty = ({ header }: OtherDeployment) => header?.tenants === 0;

/**
 * Whether the file is damaged or the destination refuses to serve it. A retry would not help in
 * either case. A file whose key is missing does not count, so that no older one takes its place.
 */
export const isUnreadable = (error: unknown): error is Error =>
  error instanceof BadSnapshot ||
  (error instanceof StorageError && !error.isTransient && !(error instanceof KeyError));

async function headerOf(files: Files, backup: Backup): Promise<Partial<OtherDeployment>> {
  try {
    const header = await readHeader(files, backup);
    return { header: header.tenants === 0 ? await verifiedHeader(files, backup) : header };
  } catch (error) {
    if (error instanceof KeyError) return { keyProblem: error.message };
    if (!isUnreadable(error)) throw error;
    return {};
  }
}

/**
 * Checks once whether this deployment started empty although its destination has backups, and logs
 * that. Throws StorageError.
 */
export async function checkForLostData(context: ControlContext): Promise<Deployment> {
  const current = await updateDeployment(context);
  const destination = configuredDestination(context.env, null);
  if (current.foundMs !== undefined || destination === 'none') return current;
  const foundMs = await newestForeignBackup(context, destination.open(), current.id);
  const checked = await updateDeployment(context, (latest) => ({ foundMs, ...latest }));
  logLostData(checked);
  return checked;
}

export function logLostData({ foundMs }: Deployment): void {
  if (typeof foundMs !== 'number') return;
  console.error(
    `This deployment started empty, but its backup destination has backups from ${new Date(foundMs).toISOString()}. ` +
      'To restore them, run `quorate tenants restore --all` before clients write to it.',
  );
}

/** The tenants' backups among the destination's first files, newest first. Throws StorageError. */
export async function sampleOfTenantBackups(files: Files): Promise<Backup[]> {
  const page = { after: '', isEnough: ({ length }: readonly unknown[]) => length >= 1_000 };
  const listing = await listWithin(listMs, () => files.list('', '', page));
  return backupsIn(listing).filter(({ name }) => ownerOf(name));
}

async function newestForeignBackup(
  context: ControlContext,
  files: Files,
  ownId: string,
): Promise<number | null> {
  const all = (await listRegistryBackups(files)).filter(({ group }) => group !== ownId);
  const newest = (await deploymentsIn(files, all)).find((other) => !wasEmpty(other));
  if (newest) return newest.backups[0].atMs;
  // Some backups, such as the CLI's, come without a registry. A sample of those is enough.
  const backup = (await sampleOfTenantBackups(files)).find(
    ({ atMs, revision }) => revision > 1 && atMs < startOf(ownId),
  );
  if (backup === undefined) return null;
  const rows = await readRows(context, tenantKey(''), prefixEnd(tenantKey('')), 1_000);
  const isOlder = parseEach(rows, parseRecord).valid.some(
    ({ tenant }) => Date.parse(tenant.created_at) <= backup.atMs,
  );
  return isOlder ? null : backup.atMs;
}
