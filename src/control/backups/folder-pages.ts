/**
 * Lists the folders of an R2 bucket by the page, because a listing costs as much as a write. A page begins at the
 * folder that needs it, and also serves the folders that follow.
 */

import type { File, Files } from '../../backup/files.ts';
import { withTimeout } from '../../group/deadline.ts';

interface Listing {
  readonly files: readonly File[];
  /** The page was read for another folder, so it may be outdated. Nothing may be deleted on its evidence. */
  readonly isShared: boolean;
}

/** It has every file whose name is between `after` and `last`. */
interface Page {
  readonly after: string;
  readonly last: string;
  readonly files: readonly File[];
}

/** A stalled listing delays other folders only this long. */
const waitMsMax = 2_000;

export class FolderPages {
  private page: Page = { after: '', last: '', files: [] };
  private reading: Promise<Page> | null = null;

  async list(source: Files, folder: string): Promise<Listing> {
    // The character 0 follows the slash.
    const [after, end] = [`${folder}/`, `${folder}0`];
    const isCovered = () => this.page.after <= after && end <= this.page.last;
    const { reading } = this;
    if (reading && !isCovered()) await withTimeout(waitMsMax, () => reading).catch(() => {});
    const isShared = isCovered();
    const { files } = isShared ? this.page : await this.replacePage(readPage(source, after, end));
    return { files: files.filter(({ name }) => name.startsWith(after)), isShared };
  }

  private async replacePage(reading: Promise<Page>): Promise<Page> {
    this.reading = reading;
    try {
      this.page = await reading;
      return this.page;
    } finally {
      if (this.reading === reading) this.reading = null;
    }
  }
}

async function readPage(source: Files, after: string, end: string): Promise<Page> {
  // This sorts after every folder, and stays if the listing reaches the end of the bucket.
  let last = '~';
  const isEnough = (found: readonly File[]) => {
    const name = found.at(-1)?.name ?? '';
    if (name >= end) last = name;
    return name >= end;
  };
  const files = await source.list('', '', { after, isEnough });
  return { after, last, files };
}
