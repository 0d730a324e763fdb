/** Reads the registry's backup that a restore has chosen (source.ts). */
import { type Files, StorageError } from '../../backup/files.ts';
import { type RegistryBatch, readBatches } from '../backups/registry-file.ts';
import { configuredDestination } from '../backups/storage.ts';
import type { ControlEnv } from '../env.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import type { RestoreSource } from '../rows/restore.ts';

/** Throws StorageError. */
export function openFile(env: ControlEnv, { jurisdiction }: RestoreSource['files'][number]): Files {
  const destination = configuredDestination(env, jurisdiction);
  if (destination === 'none')
    throw new StorageError('the backup destination is no longer configured');
  return destination.open();
}

/** The registry's backup, always as the same batches in the same order. Each selector has both its times. */
export async function* batchesOf(
  env: ControlEnv,
  source: RestoreSource,
): AsyncGenerator<RegistryBatch> {
  const bound = (entry: BackupEntry): BackupEntry => ({
    ...entry,
    selectors: entry.selectors.map(({ group, fromMs, untilMs }) => {
      const openMs = group === 'any' ? source.sharedFromMs - 1 : source.untilMs;
      return { group, fromMs, untilMs: Math.min(untilMs ?? openMs, source.untilMs) };
    }),
  });
  for (const file of source.files)
    for await (const batch of readBatches(openFile(env, file), file))
      yield batch.entries ? { entries: batch.entries.map(bound) } : batch;
}
