/**
 * The change history of a key, a folder or the whole store, with the newest change last. Older
 * changes load on demand, and new ones load when the store reports them.
 */

import { isMetadataKey } from '../../../../client/adapters/metadata.ts';
import type { V1 } from '../../../../src/common/protocol/responses/v1.ts';
import { baseOf, call, type RequestError } from '../../../core/service.ts';
import { ownerOf } from './metadata.ts';
import { nameIn } from './wire.ts';

export interface KeyEvent {
  readonly name: string;
  readonly isPut: boolean;
  /** Whether this event created the key. */
  readonly isNew: boolean;
}

export interface HistoryEntry {
  readonly revision: number;
  /** Null if the change was made before timestamps were recorded. */
  readonly timeMs: number | null;
  /**
   * The actor, such as `operator`, `user:ann`, `token:shop` or `lease`. It is empty for an
   * anonymous client.
   */
  readonly who: string | null;
  readonly events: readonly KeyEvent[];
}

type WireChanges = V1['changes'];

const pageEvents = 1_000;
/**
 * An empty page means only that the server found no match in the part of the history that it
 * scanned.
 */
const emptyPagesMax = 20;
/** The initial load continues until it has this many changes, or has read `firstPagesMax` pages. */
const entriesMin = 100;
const firstPagesMax = 5;

export class Feed {
  entries: readonly HistoryEntry[] = [];
  /** The revision up to which all changes have been loaded. */
  head = 0;
  /** Whether all of the readable history has been loaded. */
  isComplete = false;
  /** The oldest revision that can still be read, or 0 if nothing has been compacted. */
  compacted = 0;
  fault: RequestError | null = null;
  /** The oldest revision that has been read. It joins `entries` once the next page has completed it. */
  private unfinished: HistoryEntry | undefined;
  private cursor: string | null = null;
  private pendingRead: Promise<void> | null = null;
  private readonly url: string;
  private readonly changed: () => void;

  /** `range` is the key range, as query parameters. */
  constructor(tenant: string, range: string, changed: () => void) {
    this.url = `${baseOf(tenant)}/v1/changes?${range}&keys_only=1&limit=${pageEvents}`;
    this.changed = changed;
  }

  /** The oldest revision whose state can be derived from these changes. */
  get first(): number {
    if (this.isComplete) return Math.max(1, this.compacted);
    return (this.unfinished ?? this.entries[0])?.revision ?? this.head;
  }

  /**
   * The first call reads the newest changes. Later calls read the changes since the previous call.
   */
  refresh(): Promise<void> {
    return this.runExclusive(async () => {
      if (this.head === 0) {
        for (let pages = 0; pages < firstPagesMax; pages++) {
          await this.readOlder();
          this.changed();
          if (this.isComplete || this.entries.length >= entriesMin) return;
        }
        return;
      }
      const newer: HistoryEntry[] = [];
      const from = this.head + 1;
      let cursor: string | null = null;
      do {
        const page = await this.page(`&from=${from}&order=asc`, cursor);
        newer.push(...page.changes.flatMap(entryOf));
        cursor = page.next_cursor;
        this.head = Math.max(this.head, page.revision);
      } while (cursor !== null);
      this.entries = mergeSplitRevisions([...this.entries, ...newer]);
    });
  }

  loadOlder(): Promise<void> {
    return this.runExclusive(() => (this.isComplete ? Promise.resolve() : this.readOlder()));
  }

  /** Reads at least one more revision, however many pages it fills. */
  private async readOlder(): Promise<void> {
    for (let emptyPages = 0; emptyPages < emptyPagesMax;) {
      const page = await this.page('', this.cursor);
      this.head ||= page.revision;
      this.cursor = page.next_cursor;
      this.isComplete = page.next_cursor === null;
      this.compacted = page.compact_revision ?? this.compacted;
      const read = page.changes.flatMap(entryOf).reverse();
      const older = mergeSplitRevisions(read.concat(this.unfinished ?? []));
      const mayContinue = !this.isComplete && page.changes.length > 0;
      this.unfinished = mayContinue ? older.shift() : undefined;
      this.entries = mergeSplitRevisions([...older, ...this.entries]);
      if (older.length > 0 || this.isComplete) return;
      if (page.changes.length === 0) emptyPages++;
    }
  }

  private page(order: string, cursor: string | null): Promise<WireChanges> {
    return call(`${this.url}${order}${cursor ? `&cursor=${cursor}` : ''}`);
  }

  /** Runs one read at a time. */
  private runExclusive(read: () => Promise<void>): Promise<void> {
    const before = this.pendingRead ?? Promise.resolve();
    const own = before.then(async () => {
      try {
        await read();
        this.fault = null;
      } catch (fault) {
        this.fault = fault as RequestError;
      }
      if (this.pendingRead === own) this.pendingRead = null;
      this.changed();
    });
    this.pendingRead = own;
    return own;
  }
}

/** A put of a companion counts as a change of its key. Its deletion, which follows the key's, is omitted. */
function entryOf({ revision, time, who, events }: WireChanges['changes'][number]): HistoryEntry[] {
  const names = new Set(events.map(nameIn));
  const shown = events.flatMap((event) => {
    const [name, isPut] = [nameIn(event), event.type === 'put'];
    if (!isMetadataKey(name))
      return { name, isPut, isNew: event.type === 'put' && event.version === 1 };
    return isPut && !names.has(ownerOf(name)) ? { name: ownerOf(name), isPut, isNew: false } : [];
  });
  const timeMs = time === null ? null : Date.parse(time);
  return shown.length > 0 ? [{ revision, timeMs, who, events: shown }] : [];
}

/** Merges the parts of a large revision that was split across pages. */
function mergeSplitRevisions(entries: readonly HistoryEntry[]): HistoryEntry[] {
  const found: HistoryEntry[] = [];
  for (const entry of entries) {
    const last = found.at(-1);
    if (last?.revision === entry.revision)
      found[found.length - 1] = { ...last, events: [...last.events, ...entry.events] };
    else found.push(entry);
  }
  return found;
}
