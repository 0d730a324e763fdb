/**
 * Recently used pages, so that neither a put nor the next update of its page reads a row. The isolate's
 * memory budget may empty the cache at any time.
 */

import { CacheAccount } from '../../common/memory/account.ts';
import { compareBytes } from '../../common/util/bytes.ts';
import { lowerBound } from '../../common/util/lower-bound.ts';
import type { Page } from './page-types.ts';

/** The memory of a page, apart from its data and its first and last key. */
const pageBytes = 600;

export class PageCache {
  /** The cached pages, in key order. */
  private pages: Page[] = [];
  private readonly account = new CacheAccount(this);

  /** The page that the key belongs to. Returns undefined on a cache miss. */
  pageFor(key: Uint8Array): Page | undefined {
    this.account.isUsed = true;
    const page = this.pages[countUpTo(this.pages, key) - 1];
    return page && (!page.end || compareBytes(key, page.end) < 0) ? page : undefined;
  }

  /** Caches the page's current contents. */
  keep(page: Page): void {
    const { pages } = this;
    const at = countUpTo(pages, page.first);
    const before = pages[at - 1];
    const isUpdate = before?.id === page.id;
    if (isUpdate) pages[at - 1] = page;
    else pages.splice(at, 0, page);
    this.account.add(sizeOf(page) - (isUpdate ? sizeOf(before) : 0));
  }

  /** Evicts a page that was split, or merged into the previous page. */
  forget({ id, first }: Page): void {
    const { pages } = this;
    const at = countUpTo(pages, first) - 1;
    if (pages[at]?.id === id) this.account.add(-sizeOf(pages.splice(at, 1)[0] as Page));
  }

  clear(): void {
    this.account.set(this.shrink());
  }

  shrink(): number {
    this.pages = [];
    return 0;
  }
}

/** How many of the pages begin at or before the key. */
function countUpTo(pages: readonly Page[], key: Uint8Array): number {
  return lowerBound(pages.length, (at) => compareBytes((pages[at] as Page).first, key) <= 0);
}

function sizeOf({ first, end, data }: Page): number {
  return pageBytes + first.length + (end?.length ?? 0) + data.length;
}
