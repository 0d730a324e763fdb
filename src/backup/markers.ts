/**
 * Deletion markers. Each is a file whose name records that a tenant was deleted or purged:
 *
 *   _deleted/acme.g5f0c1a2b3c4d5e6f.1797901200000.purged
 *
 * A restore would otherwise bring back a tenant that was purged after the registry's backup, or one that it
 * knows only by its own backups. A marker names the Raft group, because a later deployment may use the same directory for other data.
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

/** The deletions that had been recorded at a given time, and all purges, because an erasure applies to older backups too. */
export class Markers {
  private readonly byFolder = new Map<string, (Moment & { readonly fate: Fate })[]>();

  constructor(listing: readonly File[], untilMs: number) {
    for (const { name } of listing) {
      const [, folder, group, at, fate] = pattern.exec(name) ?? [];
      if (folder === undefined || (fate === 'deleted' && Number(at) > untilMs)) continue;
      const marker = { group, atMs: Number(at), fate: fate as Fate };
      this.byFolder.set(folder, [...(this.byFolder.get(folder) ?? []), marker]);
    }
  }

  purgesIn(folder: string): Moment[] {
    return (this.byFolder.get(folder) ?? []).filter(({ fate }) => fate === 'purged');
  }

  /** A tenant's fate after its newest backup. A backup after a deletion means that it was undeleted. */
  fateAfter({ name, group, atMs }: Backup): Fate | 'unknown' {
    const all = this.byFolder.get(name.slice(0, name.indexOf('/'))) ?? [];
    const own = all.filter((marker) => group === undefined || marker.group === group);
    if (own.some(({ fate }) => fate === 'purged')) return 'purged';
    return own.some((marker) => marker.atMs >= atMs) ? 'deleted' : 'unknown';
  }
}
