/**
 * Caches the number of keys in recently counted intervals.
 *
 * Each page of a list reports how many keys the rest of the list has, and all pages are read at one
 * revision. So a count is cached with its revision.
 */
import { binaryString } from '../../common/util/intervals.ts';
import { RecentMap } from '../../common/util/recent-map.ts';
import type { Bounds } from '../common/bounds.ts';

const countsMax = 256;
/** Intervals with longer names are counted each time. */
const nameLengthMax = 1_024;

export class Counts {
  private readonly known = new RecentMap<string, { rev: number; count: number }>(countsMax);

  find(rev: number, bounds: Bounds): number | undefined {
    const last = this.known.get(nameOf(bounds));
    return last?.rev === rev ? last.count : undefined;
  }

  remember(rev: number, bounds: Bounds, count: number): void {
    const name = nameOf(bounds);
    if (name.length > nameLengthMax) return;
    this.known.set(name, { rev, count });
  }

  /** Called when a snapshot has replaced the state. */
  clear(): void {
    this.known.clear();
  }
}

function nameOf({ start, end }: Bounds): string {
  return `${start.length} ${binaryString(start)}${end ? ` ${binaryString(end)}` : ''}`;
}
