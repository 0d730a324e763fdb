/** Watches read history in pages, at the pace of their clients. */
import { binaryString } from '../../common/util/intervals.ts';
import type { Bounds } from '../../kv/common/bounds.ts';
import type { Position } from '../../kv/common/position.ts';
import type { ChangePage, WatchChange } from '../../kv/reads/change-page.ts';
import { passesFilters, type Watch } from './watches.ts';

/** How much history a client is sent before it must request more. */
export const pageBytes = 256 * 1024;
/** Added to each event's key and value, because even a tiny event has a cost. */
const eventOverheadBytes = 32;

export interface History {
  changes(after: Position, to: number, bytesMax: number, bounds?: Bounds | null): ChangePage;
  event(change: WatchChange, withPrevious: boolean): Uint8Array;
}

/** A page's events, and the state of the watch and its stream after it. */
interface HistoryPage {
  readonly name: string;
  readonly events: Uint8Array[];
  readonly after: Position;
  readonly unackedBytes: number;
}

interface Encoded {
  readonly events: readonly Uint8Array[];
  readonly words: string;
  readonly message: Uint8Array;
}

/** Keeps the last page, because many watches of one key read the same pages one after another. */
export class SharedPages {
  private last: HistoryPage | null = null;
  private encoded: Encoded | null = null;

  take(source: History, watch: Watch, to: number): Uint8Array[] {
    const { stream } = watch;
    const name = pageKey(watch, to);
    if (this.last?.name !== name) {
      const events = takePage(source, watch, to);
      this.last = { name, events, after: watch.after, unackedBytes: stream.unackedBytes };
    }
    watch.after = this.last.after;
    stream.unackedBytes = this.last.unackedBytes;
    return this.last.events;
  }

  /** Encodes a page once for all watches whose messages have the same `variant`. */
  encode(events: readonly Uint8Array[], variant: string, encode: () => Uint8Array): Uint8Array {
    if (this.encoded?.events !== events || this.encoded.words !== variant)
      this.encoded = { events, words: variant, message: encode() };
    return this.encoded.message;
  }

  clear(): void {
    this.last = null;
    this.encoded = null;
  }
}

/** Pages with the same key are equal. */
function pageKey({ stream, options, bounds, after }: Watch, to: number): string {
  const { prevKv, noPut, noDelete } = options;
  const keys = [bounds.start, bounds.end].map((key) => key && binaryString(key));
  const { rev, sub } = after;
  return JSON.stringify([...keys, prevKv, noPut, noDelete, rev, sub, to, stream.unackedBytes]);
}

/**
 * Returns encoded events up to the revision `to`, as many as the client accepts before it requests
 * more. The last event may exceed that limit.
 */
function takePage(source: History, watch: Watch, to: number): Uint8Array[] {
  const { stream, options, bounds } = watch;
  const { changes, end } = source.changes(watch.after, to, pageBytes, bounds);
  const events: Uint8Array[] = [];
  for (const change of changes) {
    // Previous values may be many times as large as the changes, so the page may end early.
    if (stream.unackedBytes >= pageBytes) return events;
    watch.after = { rev: change.rev, sub: change.sub };
    if (!passesFilters(options, change)) continue;
    const event = source.event(change, options.prevKv);
    stream.unackedBytes += event.length + eventOverheadBytes;
    events.push(event);
  }
  watch.after = end;
  return events;
}
