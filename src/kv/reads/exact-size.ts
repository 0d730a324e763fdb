/** Counts the bytes that versions take at least. Unlike `LiveSize`, it can prove that a write cannot fit. */
import { boundsOf } from '../common/bounds.ts';
import { endOf, type Position } from '../common/position.ts';
import type { Store } from '../state/store.ts';
import { KeyScan } from '../storage/scan.ts';
import { comparePositions, type Version } from '../storage/version.ts';

/** One step reads at most this much history. */
const readMax = { versions: 2_048, bytes: 4 * 1_024 * 1_024 };
/** The rest of a longer history is sampled in this many places, which takes one more step. */
const samples = 32;
const allKeys = boundsOf(Uint8Array.of(0), Uint8Array.of(0));

/** A version's lengths, position and flags take at least 8 bytes. */
const versionSize = ({ key, lease }: Pick<Version, 'key' | 'lease'>, valueBytes: number) =>
  key.length + valueBytes + lease.length + 8;

export class ExactSize {
  private readonly store: Store;
  private live: { scan: KeyScan; at: Position; bytes: number } | null = null;
  /** A full tenant refuses many writes at one revision. */
  private sampled = { from: 0, to: 0, size: { atLeast: 0, estimate: 0, isSampled: false } };

  constructor(store: Store) {
    this.store = store;
  }

  /** Returns null until enough calls have read all keys. Later calls read only the changes since. */
  countLive(): number | null {
    const { store } = this;
    const { revision, compactRevision } = store.progress;
    if (!this.live || comparePositions(this.live.at, endOf(compactRevision)) < 0)
      this.live = { scan: new KeyScan(store, allKeys, revision), at: endOf(revision), bytes: 0 };
    const { live } = this;
    if (!live.scan.done)
      for (const found of live.scan.indexPage()) live.bytes += versionSize(found, found.valueBytes);
    if (!live.scan.done) return null;
    const { written, obsolete, stoppedAt } = this.changes(live.at, revision);
    live.bytes += written - obsolete;
    live.at = stoppedAt ?? endOf(revision);
    return stoppedAt ? null : live.bytes;
  }

  /** Returns the bytes that compacting this range would free. The two sizes differ only for a long history. */
  history(from: number, to: number): { atLeast: number; estimate: number; isSampled: boolean } {
    if (this.sampled.from === from && this.sampled.to === to) return this.sampled.size;
    const { obsolete, stoppedAt } = this.changes(endOf(from), to);
    const size = { atLeast: obsolete, estimate: obsolete, isSampled: stoppedAt !== null };
    if (!stoppedAt) return size;
    const stride = Math.ceil((to - stoppedAt.rev) / samples);
    for (let start = stoppedAt.rev; start < to; start += stride) {
      const end = Math.min(to, start + stride);
      const part = this.changes(endOf(start), end, 1 / samples);
      size.estimate += (part.obsolete * (end - start)) / ((part.stoppedAt?.rev ?? end) - start);
    }
    this.sampled = { from, to, size };
    return size;
  }

  private changes(after: Position, to: number, share = 1) {
    const { versions } = this.store;
    let [written, obsolete, count] = [0, 0, 0];
    for (const version of versions.after(after, to)) {
      const { rev, sub, value, before, isReplaced } = version;
      const bytes = versionSize(version, value?.length ?? 0);
      const previous = before && !isReplaced ? versions.find(before) : undefined;
      written += bytes;
      if (isReplaced || !value) obsolete += bytes;
      if (previous?.value) obsolete += versionSize(previous, previous.value.length);
      if (++count >= share * readMax.versions || written + obsolete >= share * readMax.bytes)
        return { written, obsolete, stoppedAt: { rev, sub } };
    }
    return { written, obsolete, stoppedAt: null };
  }
}
