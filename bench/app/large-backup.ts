/** Builds the registry backup of many customers from that of one real tenant. */
import { noSavedParts, savePart } from '../../src/backup/parts.ts';
import { R2Files } from '../../src/backup/r2.ts';
import type { Backup } from '../../src/backup/saved.ts';
import {
  encodeFrame,
  listRegistryBackups,
  readBatches,
  readHeader,
} from '../../src/control/backups/registry-file.ts';
import type { BackupEntry } from '../../src/control/rows/backup-entry.ts';
import type { UsageHistory } from '../../src/control/rows/used.ts';
import type { Bucket } from '../../test/sim/disaster.ts';

/** As long as a UUID. */
export const nameOf = (index: number) => String(index).padStart(36, '0');

/** The bucket must have a backup of the tenant `nameOf(0)`. Returns the size of the registry's new backup. */
export async function inflateBackup(
  bucket: Bucket,
  count: number,
  dayCount: number,
  partBytes = 2 * 1024 * 1024,
): Promise<number> {
  const files = new R2Files(bucket.binding());
  const [backup] = (await listRegistryBackups(files)) as [Backup];
  const header = await readHeader(files, backup);
  let model: BackupEntry | undefined;
  for await (const { entries } of readBatches(files, backup, 'tenants'))
    model ??= entries?.find(({ id }) => id === nameOf(0));
  const file = model?.newest ?? '';
  const entryOf = (name: string) => {
    bucket.objects.set(file.replace(nameOf(0), name), bucket.objects.get(file) as Uint8Array);
    return JSON.parse(JSON.stringify(model).replaceAll(nameOf(0), name));
  };
  const days: UsageHistory['days'] = Array.from({ length: dayCount }, (_, at) => ({
    day: Math.floor(backup.atMs / 86_400_000) - dayCount + at,
    bytes: 120_000,
    lives: { '0123456789abcdef': [24, 240, 2_400] },
  }));
  function* names(size: number) {
    for (let from = 0; from < count; from += size)
      yield Array.from({ length: Math.min(size, count - from) }, (_, at) => nameOf(from + at));
  }
  function* frames() {
    for (const some of names(100)) yield encodeFrame({ entries: some.map(entryOf) });
    for (const some of names(dayCount > 100 ? 25 : 100))
      yield encodeFrame({ used: some.map((name) => [name, { name, days }]) });
  }
  let [part, saved] = [[encodeFrame({ ...header, tenants: count })], noSavedParts];
  for (const frame of frames()) {
    if (part.reduce((sum, { length }) => sum + length, 0) >= partBytes)
      [part, saved] = [[], await savePart(files, backup.name, part, false, saved)];
    part.push(frame);
  }
  return (await savePart(files, backup.name, part, true, saved)).bytes;
}
