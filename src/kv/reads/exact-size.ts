/** Counts the bytes that versions take at least. Unlike `LiveSize`, it can prove that a write cannot fit. */
import { boundsOf } from '../common/bounds.ts';
import { endOf, type Position } from '../common/position.ts';
import type { Store } from '../state/store.ts';
import { KeyScan } from '../storage/scan.ts';
import { comparePositions, type Version } from '../storage/version.ts';

/** One call reads at most this much history. */
const readMax = { versions: 2_048, bytes: 4 * 1_024 * 1_024 };
const allKeys = boundsOf(Uint8Array.of(0), Uint8Array.of(0));

/** A version's lengths, position and flags take at least 8 bytes. */
const bytesOf = ({ key, lease }: Pick<Version, 'key' | 'lease'>, valueBytes: number) =>
  key.length + valueBytes + lease.length + 8;

export class ExactSize {
  private readonly store: Store;
  private live: { scan: KeyScan; at: Position; bytes: number } | null = null;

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
      for (const found of live.scan.indexPage()) live.bytes += bytesOf(found, found.valueBytes);
    if (!live.scan.done) return null;
    const { written, obsolete, stoppedAt } = this.changes(live.at, revision);
    live.bytes += written - obsolete;
    live.at = stoppedAt ?? endOf(revision);
    return stoppedAt ? null : live.bytes;
  }

  /** What a compaction from `from` to `to` would free. The two results differ only for a long history. */
  history(from: number, to: number): { atLeast: number; estimate: number } {
    const { obsolete, stoppedAt } = this.changes(endOf(from), to);
    const weight = stoppedAt ? (to - from) / (stoppedAt.rev - from) : 1;
    return { atLeast: obsolete, estimate: weight * obsolete };
  }

  private changes(after: Position, to: number) {
    const { versions } = this.store;
    let [written, obsolete, count] = [0, 0, 0];
    for (const version of versions.after(after, to)) {
      const { rev, sub, value, before, isReplaced } = version;
      const bytes = bytesOf(version, value?.length ?? 0);
      const previous = before && !isReplaced ? versions.find(before) : undefined;
      written += bytes;
      if (isReplaced || !value) obsolete += bytes;
      if (previous?.value) obsolete += bytesOf(previous, previous.value.length);
      if (++count >= readMax.versions || written + obsolete >= readMax.bytes)
        return { written, obsolete, stoppedAt: { rev, sub } };
    }
    return { written, obsolete, stoppedAt: null };
  }
}
