/**
 * Finds tenants by the directories of their backups. These are all tenants if there is no backup of
 * the registry. Otherwise they are the tenants that were created after the backup in use, because a
 * newer one is damaged, missing, or was never finished.
 */

import type { File, Files } from '../../backup/files.ts';
import { type Backup, backupsIn, ownerOf } from '../../backup/saved.ts';
import { jurisdictionNames } from '../../common/placement/jurisdiction.ts';
import { isScratchId } from '../../common/protocol/drill.ts';
import { defaultTenant } from '../../common/protocol/member.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { dayMs } from '../../common/util/parse-time.ts';
import type { RegistryBatch } from '../backups/registry-file.ts';
import { configuredDestination, listWithin } from '../backups/storage.ts';
import type { ControlEnv } from '../env.ts';
import type { BackupEntry } from '../rows/backup-entry.ts';
import type { Tenant } from '../rows/record.ts';
import type { RestoreSource, Search, SearchPosition } from '../rows/restore.ts';
import { batchesOf } from './batches.ts';
import { type Purges, readPurges, withoutLiving } from './purges.ts';
import { defaultRecord, isDeletedEntry } from './records.ts';

const listMs = 20_000;
const pageFiles = 2_000;

const timestamp = (ms: number) => new Date(ms).toISOString();
const nameIn = ({ name }: Pick<File, 'name'>) => ownerOf(name)?.name ?? '';
/**
 * The backups of a drill's scratch tenant are skipped. If restored, it would accept faults, and no job would
 * purge it.
 */
const isOfDrill = ({ name }: File) => isScratchId(ownerOf(name)?.id ?? '');

/** The finished backups of some tenant names, newest first. `next` is null at the end. Throws StorageError. */
export async function pageOfBackups(files: Files, after: string) {
  const relevant = (all: readonly File[]) =>
    all.filter((file) => file.name > after && nameIn(file) && !isOfDrill(file));
  const isEnough = (all: readonly File[]) =>
    all.length >= pageFiles && new Set(relevant(all).map(nameIn)).size > 1;
  const all = await listWithin(listMs, () => files.list('', '', { after, isEnough }));
  if (!isEnough(all)) return { backups: backupsIn(relevant(all)), next: null };
  // The listing may have ended within the last name's files.
  const ends = [...new Set(relevant(all).map((file) => `${nameIn(file)}/~`))].sort();
  const next = ends.at(-2) as string;
  return { backups: backupsIn(relevant(all).filter(({ name }) => name < next)), next };
}

export class UnlistedTenants {
  private readonly env: ControlEnv;
  private readonly source: RestoreSource;
  private readonly revives: readonly string[];
  private readonly ids = new Set<string>();
  /** The names that have a tenant in the registry's backup. All their entries would not fit in memory. */
  private readonly namesWithHolder = new Set<string>();
  /** The tenant that has each name, for the names that the search has met. */
  private readonly holders = new Map<string, BackupEntry>();

  constructor(env: ControlEnv, source: RestoreSource, revives: readonly string[] = []) {
    this.revives = revives;
    this.env = env;
    this.source = source;
  }

  /** Excludes a batch's tenants from the search. Call it first for each batch of the registry's backup. */
  exclude({ entries = [], retired = [] }: RegistryBatch): void {
    for (const entry of entries) {
      this.ids.add(entry.id);
      if (!isDeletedEntry(entry)) this.namesWithHolder.add(entry.name);
    }
    for (const firstId of retired) this.ids.add(firstId);
  }

  /** Excludes all listed tenants, for a caller that has not read the registry's backup from its start. */
  async excludeAll(): Promise<void> {
    for await (const batch of batchesOf(this.env, this.source, 'tenants')) this.exclude(batch);
  }

  /** Returns the names for which this restore has seen no tenant whose ID is the name itself. */
  unknownAmong(names: readonly string[]): string[] {
    return names.filter((name) => name !== defaultTenant && !this.ids.has(name));
  }

  /**
   * Yields the unlisted tenants, page by page. An entry may override an earlier one with the same ID. Throws
   * StorageError.
   */
  async *search(from: SearchPosition = [0, '']) {
    for (const [index, { jurisdiction, fromMs }] of searchesOf(this.source).entries()) {
      const destination = configuredDestination(this.env, jurisdiction);
      if (index < from[0] || destination === 'none') continue;
      const purges = await readPurges(destination.open(), jurisdiction, this.source);
      const unlisted = this.unknownAmong(purges.markers.purgedNames(this.source.sharedFromMs));
      for (let after: string | null = index === from[0] ? from[1] : ''; after !== null;) {
        const page = await pageOfBackups(destination.open(), after);
        after = page.next;
        const position: SearchPosition = after === null ? [index + 1, ''] : [index, after];
        const entries = await this.entriesOf(page.backups, fromMs, purges);
        const purgedNames = after === null ? await withoutLiving(unlisted, purges) : [];
        yield { entries, purgedNames, position };
      }
    }
  }

  private async entriesOf(
    backups: readonly Backup[],
    fromMs: number,
    { markers, hasLivingSuccessor }: Purges,
  ): Promise<BackupEntry[]> {
    const { source } = this;
    const hasRegistry = source.deployment !== undefined;
    const untilMs = Math.min(source.untilMs, source.sharedFromMs - 1);
    const found = new Map<string, BackupEntry>();
    const names = new Set<string>();
    const candidates = backups.filter(({ atMs }) => atMs >= fromMs && atMs <= untilMs);
    await this.loadHolders(candidates);
    for (const backup of candidates) {
      const { name: file, atMs } = backup;
      const { name, id } = ownerOf(file) as Pick<Tenant, 'name' | 'id'>;
      if (this.ids.has(id)) continue;
      this.ids.add(id);
      const selectors = [{ group: 'any', fromMs, untilMs }];
      const entry = this.newEntry(name, id, atMs, selectors);
      const marked = hasRegistry ? asUnlisted(entry) : entry;
      const fate = markers.fateAfter(backup);
      const wasServing =
        !names.has(name) && markers.fateAfter(backup, source.untilMs) === 'unknown';
      const staysPurged =
        fate === 'purged' &&
        !this.revives.includes(name) &&
        !(wasServing && (await hasLivingSuccessor(entry)));
      if (fate === 'deleted' || staysPurged) {
        // A deleted `default` would have to name its successor, which is unknown.
        if (fate === 'deleted' && name !== defaultTenant) found.set(id, this.asDeleted(marked));
        continue;
      }
      // Among the tenants that have had a name, the last one has the newest backup.
      const predecessor = names.has(name) ? marked : this.holders.get(name);
      if (predecessor && hasRegistry)
        found.set(predecessor.id, { ...this.asDeleted(predecessor), isSuperseded: true });
      if (names.has(name)) continue;
      names.add(name);
      if (hasRegistry) this.holders.set(name, marked);
      found.set(id, marked);
    }
    return [...found.values()].sort((a, b) => (a.name < b.name ? -1 : 1));
  }

  /** The tenant's settings are unknown, so it gets a default record. `default` needs none. */
  private newEntry(
    name: string,
    id: Tenant['id'],
    atMs: number,
    selectors: BackupEntry['selectors'],
  ): BackupEntry {
    if (id === defaultTenant) return { name, id, selectors };
    return { name, id, record: defaultRecord(this.env, name, id, atMs), selectors };
  }

  /** Reads the registry's backup again if a name that it lists has passed to a tenant that it does not. */
  private async loadHolders(backups: readonly Backup[]): Promise<void> {
    const names = new Set<string>();
    for (const { name, id } of backups.flatMap((backup) => ownerOf(backup.name) ?? []))
      if (!this.ids.has(id) && this.namesWithHolder.has(name) && !this.holders.has(name))
        names.add(name);
    if (names.size === 0) return;
    for await (const { entries = [] } of batchesOf(this.env, this.source, 'tenants'))
      for (const entry of entries)
        if (names.has(entry.name) && !isDeletedEntry(entry)) this.holders.set(entry.name, entry);
  }

  /** The tenant has been deleted, but the time is unknown. So it is kept as if that happened now. */
  private asDeleted(entry: BackupEntry): BackupEntry {
    const now = dateMs();
    const record = entry.record ?? defaultRecord(this.env, entry.name, entry.id, now);
    const tenant: Tenant = {
      ...record.tenant,
      state: 'deleted',
      revision: record.tenant.revision + 1,
      deleted_at: timestamp(now),
      purge_at: timestamp(now + Math.max(1, configOf(this.env).keepDeletedDays) * dayMs),
    };
    const stateBefore = record.tenant.state;
    return { ...entry, record: { ...record, tenant, stateBefore } };
  }
}

const asUnlisted = (entry: BackupEntry): BackupEntry =>
  entry.record ? { ...entry, isUnlisted: true } : entry;

/** A restore without a registry searches every destination from the beginning. */
function searchesOf({ deployment, searches = [] }: RestoreSource): readonly Search[] {
  if (deployment !== undefined) return searches;
  return [null, ...jurisdictionNames].map((jurisdiction) => ({ jurisdiction, fromMs: 0 }));
}
