/**
 * Pages that were used lately, so that neither a put nor the next update of its page reads a row.
 *
 * All members of an isolate share this memory. When it is full, it is dropped as a whole, because nobody is told
 * when the life of an object ends.
 */

import { lowerBound } from '../../api/lower-bound.ts';
import { compareBytes } from '../common/bounds.ts';
import type { Page } from './pages.ts';

/** Three members with 100,000 keys each fit. */
const bytesMax = 12 * 1_024 * 1_024;
/** A page takes so much beside its data and its first and last key. */
const pageBytes = 600;

/** The pages of each member, in the order of keys. */
let cached = new WeakMap<PageCache, Page[]>();
let bytes = 0;

export class PageCache {
  /** The page that the key belongs to. Returns undefined on a cache miss. */
  holding(key: Uint8Array): Page | undefined {
    const pages = cached.get(this) ?? [];
    const page = pages[countUpTo(pages, key) - 1];
    return page && (!page.end || compareBytes(key, page.end) < 0) ? page : undefined;
  }

  /** Keeps the page as the table has it now. */
  keep(page: Page): void {
    if (bytes >= bytesMax) [cached, bytes] = [new WeakMap(), 0];
    const pages = cached.get(this) ?? [];
    cached.set(this, pages);
    const at = countUpTo(pages, page.first);
    const before = pages[at - 1];
    if (before?.id === page.id) {
      bytes -= sizeOf(before);
      pages[at - 1] = page;
    } else pages.splice(at, 0, page);
    bytes += sizeOf(page);
  }

  /** The page has been split, or joined to the one before it. */
  forget({ id, first }: Page): void {
    const pages = cached.get(this) ?? [];
    const at = countUpTo(pages, first) - 1;
    if (pages[at]?.id === id) bytes -= sizeOf(pages.splice(at, 1)[0] as Page);
  }

  clear(): void {
    for (const page of cached.get(this) ?? []) bytes -= sizeOf(page);
    cached.delete(this);
  }
}

/** How many of the pages begin at or before the key. */
function countUpTo(pages: readonly Page[], key: Uint8Array): number {
  return lowerBound(pages.length, (at) => compareBytes((pages[at] as Page).first, key) <= 0);
}

function sizeOf({ first, end, data }: Page): number {
  return pageBytes + first.length + (end?.length ?? 0) + data.length;
}
