/** A tenant's directory in its backup destination, as a round lists and prunes it. */

import type { File, Files } from '../../backup/files.ts';
import { correctDates } from '../../backup/order.ts';
import { R2Files } from '../../backup/r2.ts';
import { assertListed, folderOf } from '../../backup/saved.ts';
import { withTimeout } from '../../group/deadline.ts';
import type { ControlContext } from '../registry.ts';
import type { FolderPages } from './folder-pages.ts';
import type { Retention } from './retention.ts';
import type { BackupProgress, TenantRef } from './save.ts';
import { listWithin } from './storage.ts';

export const listMs = 15_000;
/** A batch holds the listings of all its directories in memory. */
const sharedFilesMax = 250;

export class TenantFolder {
  readonly files: Files;
  /** Whether `listAndPrune` has found a directory that one page of an R2 bucket lists along with others. */
  isSmall = false;
  private readonly tenant: TenantRef;
  private readonly retention: Retention;

  constructor(files: Files, tenant: TenantRef, retention: Retention) {
    this.files = files;
    this.tenant = tenant;
    this.retention = retention;
  }

  list(): Promise<File[]> {
    return listWithin(listMs, () => this.files.list(folderOf(this.tenant)));
  }

  /** Returns the listing from before the pruning. A shared page suffices only if it shows nothing to delete. */
  async listAndPrune(context: ControlContext, pages: FolderPages | null): Promise<readonly File[]> {
    const { files, retention, tenant } = this;
    const paged =
      pages && files instanceof R2Files
        ? await listWithin(listMs, () => pages.list(files, folderOf(tenant)))
        : null;
    const isEnough = paged && !(paged.isShared && retention.wouldDelete(paged.files));
    const listing = isEnough ? paged.files : await this.list();
    this.isSmall = paged !== null && listing.length <= sharedFilesMax;
    await this.prune(context, listing);
    return listing;
  }

  /** Throws StorageError unless a restore would find the new backup in this listing. */
  async accept(listing: readonly File[], { name, progress }: BackupProgress): Promise<void> {
    assertListed(listing, name, progress.bytes);
    await withTimeout(listMs, () => correctDates(this.files, listing, name));
  }

  prune(context: ControlContext, listing: readonly File[]): Promise<void> {
    return this.retention.apply(context, this.files, listing, this.tenant.name);
  }
}
