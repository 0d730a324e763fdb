/** What the deployment says about its backups: where they are kept, how often one is made, and for how long. */
import { limited } from '../../api/subrequests.ts';
import { DiskFiles } from '../../backup/disk.ts';
import type { Files } from '../../backup/files.ts';
import { R2Files } from '../../backup/r2.ts';
import { everyIn, type Rule, ruleIn } from '../../backup/rule.ts';
import { isS3, S3Files } from '../../backup/s3.ts';
import type { ControlEnv } from '../env.ts';

export interface Schedule {
  readonly files: Files;
  readonly everyMs: number;
  /** Null: all are kept. */
  readonly keep: Rule | null;
}

/** Null: there are no backups. Throws an error that says which variable is missing. */
export function backupFiles(env: ControlEnv): Files | null {
  const { BACKUP_TO: place = '', BACKUP_DIRECTORY: directory, BACKUPS: bucket } = env;
  const { BACKUP_NETWORK: network = globalThis } = env;
  if (isS3(place)) return new S3Files(place, env, limited(env, 'external', network));
  if (directory) return new DiskFiles(directory);
  return bucket ? new R2Files(limited(env, 'internal', bucket)) : null;
}

/** Tells the place of backups from another one. Nobody knows the name of a bucket of R2. */
export function placeOf(env: ControlEnv): string {
  const { BACKUP_TO = '', AWS_ENDPOINT_URL_S3, AWS_ENDPOINT_URL = '' } = env;
  return isS3(BACKUP_TO) ? `${BACKUP_TO} ${AWS_ENDPOINT_URL_S3 || AWS_ENDPOINT_URL}` : BACKUP_TO;
}

/** Null: the service makes none by itself. */
export function scheduleOf(env: ControlEnv): Schedule | null {
  const everyMs = everyIn(env.BACKUP_EVERY ?? '');
  const files = everyMs === null ? null : backupFiles(env);
  if (everyMs === null || files === null) return null;
  return { files, everyMs, keep: ruleIn(env.BACKUP_KEEP ?? '') };
}
