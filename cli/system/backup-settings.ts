/** Reads the backup settings from the environment. An invalid value is an error that names its variable. */
import { resolve } from 'node:path';
import { kindOf } from '../../src/backup/destination.ts';
import { reasonOf } from '../../src/backup/files.ts';
import { S3Files, type S3Variables, s3Variables } from '../../src/backup/s3.ts';
import { authoritiesIn, extraAuthorities } from './certificates.ts';
import { givenName } from './environment.ts';

type Environment = Readonly<Record<string, string | undefined>>;

/** Backups of tenants (src/control/backups/storage.ts). */
export interface BackupSettings {
  /** BACKUP_EVERY, BACKUP_KEEP and BACKUP_TO. */
  readonly variables: Readonly<Record<string, string>>;
  /**
   * The names of the secret variables, such as the S3 credentials, which are passed in the
   * environment.
   */
  readonly secrets: readonly string[];
  /** The absolute path of the backup directory, or null if backups go to S3. */
  readonly directory: string | null;
  /** Private CAs that the S3 endpoint may use, in PEM. */
  readonly authorities?: readonly string[];
}

export function backupSettings(env: Environment): BackupSettings | null {
  const [every = '', to = '', keep = ''] = [env.BACKUP_EVERY, env.BACKUP_TO, env.BACKUP_KEEP].map(
    (value) => value?.trim(),
  );
  if (!to) {
    if (!every && !keep) return null;
    throw new Error(
      'QUORATE_BACKUP_EVERY and QUORATE_BACKUP_KEEP require QUORATE_BACKUP_TO: a directory, or s3://bucket/prefix',
    );
  }
  const variables = { BACKUP_EVERY: every, BACKUP_KEEP: keep, BACKUP_TO: to };
  const ownSecrets = ['BACKUP_SECRET', 'QUORATE_BACKUP_KEYS'].filter((name) => env[name]?.trim());
  try {
    if (kindOf(to) === 'directory') {
      const directory = resolve(to);
      return {
        variables: { ...variables, BACKUP_TO: directory },
        secrets: ownSecrets,
        directory,
      };
    }
    new S3Files(to, env as S3Variables); // Throws if a variable is missing.
  } catch (error) {
    throw new Error(`${givenName(env, 'BACKUP_TO')}: ${reasonOf(error)}`);
  }
  const secrets = [...ownSecrets, ...s3Variables.filter((name) => env[name])];
  return { variables, secrets, directory: null, authorities: bucketAuthorities(env) };
}

/** The private CAs that may have signed the S3 endpoint's certificate, in PEM. */
export function bucketAuthorities(env: Environment): string[] {
  return [...authoritiesIn(env, 'AWS_CA_BUNDLE'), ...extraAuthorities(env)];
}
