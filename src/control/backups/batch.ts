/**
 * Finishes a step's small backups in batches, because a listing and a commit each cost as much as the backup itself.
 * A batch lists its directories by the page, and records its backups and their tenants' nightly reports in one commit.
 *
 * A backup has been read back before it gets here, and counts only once a listing that began after that shows it.
 * The round stores its position only after `finish`, so it repeats the backups of a batch that is cut off.
 */

import { type File, reasonOf } from '../../backup/files.ts';
import { folderOf } from '../../backup/saved.ts';
import { inParallel } from '../../common/util/in-parallel.ts';
import { withOwnDeadline } from '../jobs/budget.ts';
import {
  type ControlContext,
  commit,
  RegistryError,
  readRow,
  withPrefetched,
} from '../registry.ts';
import { purgedKey } from '../rows/record.ts';
import { confirmOffer, type Offer, requestOffer } from '../usage/collect.ts';
import { reportKeysOf, sharedWritesOf } from '../usage/reports.ts';
import { listMs, type TenantFolder } from './folder.ts';
import { FolderPages } from './folder-pages.ts';
import { withLastRequest } from './retention.ts';
import type { BackupProgress } from './save.ts';
import { backupStatusKey, backupWrites, reportFailure } from './status.ts';
import { listWithin } from './storage.ts';

export interface WrittenBackup {
  readonly backup: BackupProgress;
  readonly directory: TenantFolder;
  readonly destinationId: string;
}

interface ListedBackup extends WrittenBackup {
  readonly listing: readonly File[];
}

/** Each tenant takes up to five of the 128 operations that a transaction may have. */
const batchMax = 25;
/** A slow tenant delays the others only this long, which is less than an idle member stays in memory. */
const waitMsMax = 8_000;
/** The number of directories that are changed at once, which leaves connections for other tenants' backups. */
const concurrency = 4;

export class BackupBatches {
  private readonly context: ControlContext;
  private waiting: WrittenBackup[] = [];
  private timer: ReturnType<typeof setTimeout> | undefined;
  private readonly running: Promise<void>[] = [];
  private readonly thrown: unknown[] = [];
  private failures = 0;

  constructor(context: ControlContext) {
    this.context = context;
  }

  /** Waits if this fills a batch, so that batches cannot pile up. It never throws. */
  async add(written: WrittenBackup): Promise<void> {
    if (this.waiting.push(written) === batchMax) await this.start();
    else this.timer ??= setTimeout(() => void this.start(), waitMsMax);
  }

  /** Waits for all batches, and returns the number of tenants that have failed. Throws RegistryError. */
  async finish(): Promise<number> {
    await this.start();
    await Promise.all(this.running);
    if (this.thrown.length > 0) throw this.thrown[0];
    return this.failures;
  }

  private async start(): Promise<void> {
    clearTimeout(this.timer);
    this.timer = undefined;
    const batch = this.waiting.splice(0);
    if (batch.length === 0) return;
    const running = this.run(batch).catch((error) => void this.thrown.push(error));
    this.running.push(running);
    await running;
  }

  private async run(batch: readonly WrittenBackup[]): Promise<void> {
    const { env } = this.context;
    // The listing comes second, because it must be recent when it decides what is deleted.
    const offers = await Promise.all(
      batch.map(({ backup }) => requestOffer(env, backup.tenant.id, backup.place)),
    );
    // After an error, each directory is listed alone, so that only its own tenant fails.
    const shared = await listWithin(listMs, () => listTogether(batch)).catch(() => null);
    const listed: ListedBackup[] = [];
    await this.forEach(batch, batchMax, async (written) => {
      const listing = shared?.get(written) ?? (await written.directory.list());
      await written.directory.accept(listing, written.backup);
      listed.push({ ...written, listing });
    });
    const stored = await this.record(
      listed,
      offers.filter((offer) => offer !== null),
    );
    const pruning = await withLastRequest(withOwnDeadline(this.context));
    await Promise.all([
      ...stored.map((offer) => confirmOffer(env, offer)),
      this.forEach(listed, concurrency, ({ directory, listing }) =>
        directory.prune(pruning, listing),
      ),
    ]);
  }

  /** Returns the offers that it has stored. The members send the others themselves. */
  private async record(listed: readonly ListedBackup[], offers: readonly Offer[]) {
    const keys = [
      ...listed.map(({ backup }) => backupStatusKey(backup.tenant.name)),
      ...offers.flatMap(({ report }) => reportKeysOf(report)),
    ];
    const context = await withPrefetched(withOwnDeadline(this.context), keys);
    const statuses = await Promise.all(
      listed.map(({ backup, destinationId, listing }) =>
        backupWrites(context, backup, destinationId, listing),
      ),
    );
    const writes = await Promise.all(offers.map(({ report }) => sharedWritesOf(context, report)));
    const reports = writes.filter((each) => each !== null);
    const store = async (included: typeof reports) => {
      // A transaction cannot write a key twice, and two tenants may have had one name.
      const put = [...new Map([...statuses.flat(), ...included.flatMap((each) => each.put)])];
      const unchanged = [...new Map(included.flatMap((each) => each.unchanged))];
      if (put.length > 0) await commit(withOwnDeadline(this.context), { unchanged, put, drop: [] });
    };
    try {
      await store(reports);
      return offers.filter((_, at) => writes[at] !== null);
    } catch (error) {
      // A report may conflict with a newer one, which must not hold back the backups.
      if (!(error instanceof RegistryError) || reports.length === 0) throw error;
      await store([]);
      return [];
    }
  }

  /** Records each tenant's error as its failure. */
  private forEach<Item extends WrittenBackup>(
    items: readonly Item[],
    atOnce: number,
    work: (item: Item) => Promise<void>,
  ): Promise<void> {
    return inParallel(items, atOnce, (item) =>
      work(item).catch(async (error) => {
        if (error instanceof RegistryError) throw error;
        const { tenant } = item.backup;
        // An erasure has deleted the backup while it waited for its batch.
        if (await readRow(withOwnDeadline(this.context), purgedKey(tenant.name, tenant.id))) return;
        this.failures += 1;
        await reportFailure(this.context, tenant, reasonOf(error), 'retried');
      }),
    );
  }
}

async function listTogether(batch: readonly WrittenBackup[]) {
  const prefixOf = ({ backup }: WrittenBackup) => `${folderOf(backup.tenant)}/`;
  const listings = new Map<WrittenBackup, readonly File[]>();
  for (const group of Map.groupBy(batch, ({ destinationId }) => destinationId).values()) {
    const pages = new FolderPages();
    for (const written of group.sort((a, b) => (prefixOf(a) < prefixOf(b) ? -1 : 1))) {
      const { files } = await pages.list(written.directory.files, folderOf(written.backup.tenant));
      listings.set(written, files);
    }
  }
  return listings;
}
