/** Reads the registry's backup that a restore has chosen (source.ts). */
import { type Files, StorageError } from '../../backup/files.ts';
import { type RegistryBatch, readBatches } from '../backups/registry-file.ts';
import { configuredDestination } from '../backups/storage.ts';
import type { ControlEnv } from '../env.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import type { ReadPosition, RestoreSource } from '../rows/restore.ts';

/** Throws StorageError. */
export function openFile(env: ControlEnv, { jurisdiction }: RestoreSource['files'][number]): Files {
  const destination = configuredDestination(env, jurisdiction);
  if (destination === 'none')
    throw new StorageError('the backup destination is no longer configured');
  return destination.open();
}

/**
 * The registry's backup, always as the same batches in the same order. Each selector has both its times. An item
 * with `next` is no batch, but a place from which reading can continue.
 */
export async function* batchesOf(
  env: ControlEnv,
  source: RestoreSource,
  extent: 'tenants' | 'all',
  [first, ...start]: ReadPosition = [0, 0, ''],
): AsyncGenerator<RegistryBatch & { readonly next?: ReadPosition }> {
  const bound = (entry: BackupEntry): BackupEntry => ({
    ...entry,
    selectors: entry.selectors.map(({ group, fromMs, untilMs }) => {
      const openMs = group === 'any' ? source.sharedFromMs - 1 : source.untilMs;
      return { group, fromMs, untilMs: Math.min(untilMs ?? openMs, source.untilMs) };
    }),
  });
  for (const [at, file] of [...source.files.entries()].slice(first)) {
    if (at > first) yield { next: [at, 0, ''] };
    const from = at === first ? start : undefined;
    for await (const { next, ...batch } of readBatches(openFile(env, file), file, extent, from))
      if (next) yield { next: [at, ...next] };
      else yield batch.entries ? { entries: batch.entries.map(bound) } : batch;
  }
}
