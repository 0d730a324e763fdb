/**
 * Deletion markers. Each is a file whose name records that a tenant was deleted or purged:
 *
 *   _deleted/acme.g5f0c1a2b3c4d5e6f.1797901200000.purged
 *
 * A restore that knows a tenant only by its backups would otherwise bring it back as active. A marker names
 * the Raft group, because a later deployment may use the same directory for other data.
 */
import type { File, Files } from './files.ts';
import type { Backup, BackupId } from './saved.ts';

export const markerFolder = '_deleted';

type Fate = 'deleted' | 'purged';
type Moment = Pick<BackupId, 'group' | 'atMs'>;

export function writeMarker(
  files: Files,
  folder: string,
  { group = '', atMs }: Moment,
  fate: Fate,
) {
  const name = `${markerFolder}/${folder}.g${group}.${Math.floor(atMs)}.${fate}`;
  return files.write(name, new TextEncoder().encode(`${fate}\n`));
}

const pattern = /^[^/]+\/(.+)\.g([\da-f]*)\.(\d+)\.(deleted|purged)$/;

/** The markers that had been written at a given time. */
export class Markers {
  private readonly byFolder = new Map<string, (Moment & { readonly fate: Fate })[]>();

  constructor(listing: readonly File[], untilMs: number) {
    for (const { name } of listing) {
      const [, folder, group, at, fate] = pattern.exec(name) ?? [];
      if (folder === undefined || Number(at) > untilMs) continue;
      const marker = { group, atMs: Number(at), fate: fate as Fate };
      this.byFolder.set(folder, [...(this.byFolder.get(folder) ?? []), marker]);
    }
  }

  /** A tenant's fate after its newest backup. A backup after a deletion means that it was undeleted. */
  fateAfter({ name, group, atMs }: Backup): Fate | 'unknown' {
    const all = this.byFolder.get(name.slice(0, name.indexOf('/'))) ?? [];
    const own = all.filter((marker) => group === undefined || marker.group === group);
    if (own.some(({ fate }) => fate === 'purged')) return 'purged';
    return own.some((marker) => marker.atMs >= atMs) ? 'deleted' : 'unknown';
  }
}
