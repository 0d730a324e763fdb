/** Measures the current keys and values. A large tenant's size is estimated from a sample of its pages. */
import { binaryString } from '../../common/util/intervals.ts';
import type { Latest } from './page-types.ts';
import { entriesFrom, KeyPages, valueBytesOf } from './pages.ts';
import type { VersionStore } from './version-store.ts';

const sampledPagesMax = 64;
/** An estimate is reused for this long per page, which bounds the cost of polling it. */
const keptMsPerPage = 20;
const firstKey = new Uint8Array();

/** The bytes that a key and its lease take in the database, apart from the key and the value. */
const overheadBytes = { key: 32, lease: 128 };
/** Pages are not completely filled. */
const storedPerByte = 1.1;

interface Size {
  /** The keys and values. */
  readonly bytes: number;
  /** An estimate of their size in the database. */
  readonly storedBytes: number;
}

export class LiveSize {
  private last = { revision: 0, untilMs: Number.NEGATIVE_INFINITY, bytes: 0, storedBytes: 0 };

  /** Returns null for a store that has not been converted to packed rows yet. */
  measure(versions: VersionStore, revision: number, nowMs: number): Size | null {
    const { pages } = versions;
    if (!(pages instanceof KeyPages)) return null;
    if (revision === this.last.revision || nowMs < this.last.untilMs) return this.last;
    const unpaged = versions.unpaged();
    let [bytes, overhead] = [0, 0];
    const add = (latest: Latest | undefined, weight: number) => {
      if (!latest?.version) return;
      bytes += weight * (latest.key.length + valueBytesOf(latest));
      overhead += weight * (overheadBytes.key + (latest.lease === '' ? 0 : overheadBytes.lease));
    };
    for (const ofKey of unpaged.within(firstKey, null)) add(ofKey.at(-1), 1);
    const { count } = pages;
    const stride = Math.ceil(count / sampledPagesMax);
    const weight = count / Math.ceil(count / stride);
    for (const page of pages.every(stride))
      for (const entry of entriesFrom(page, firstKey))
        if (unpaged.versionsOf(binaryString(entry.key)).length === 0) add(entry, weight);
    const untilMs = nowMs + (stride > 1 ? count * keptMsPerPage : 0);
    const storedBytes = storedPerByte * bytes + overhead;
    this.last = { revision, untilMs, bytes: Math.round(bytes), storedBytes };
    return this.last;
  }
}
