/**
 * Puts the keys of an interval back as they were at a revision. The command names only the interval and
 * the revision: each member finds the differences in its own history, and writes them as one revision.
 *
 * A key with a lease belongs to a client, which may live or not:
 * - A key whose lease has ended since then counts as one that did not exist, because nobody would ever
 *   delete it.
 * - A key that has a lease now stays, because its client relies on it: it may hold a lock. Only a key
 *   that had no lease then gets its value back.
 */

import { create } from '@bufbuild/protobuf';
import {
  type Revert,
  type Reverted,
  RevertedKeySchema,
  RevertedSchema,
} from '../../api/gen/history_pb.js';
import { maxVersionsPerEntry, valueBytesPerVersion } from '../../api/limits.ts';
import { boundsOf, compareBytes } from '../common/bounds.ts';
import { pastFault } from '../reads/revision-times.ts';
import { countValues, haveEqualValues } from '../state/lookup.ts';
import { header } from '../state/reply.ts';
import { failure, type Outcome, type Store } from '../state/store.ts';
import { KeyScan, type LiveVersion } from '../storage/scan.ts';
import { workOfChange } from '../storage/version-store.ts';
import type { Change, EntryBudget, Versions } from './write.ts';

/** Values that are compared and written at once have so many bytes; one may have more. */
const stepBytesMax = 1_024 * 1_024;
/** Work of a key that differs. */
const workPerKey = 2;

/** A look at a revert names so many of the keys that would change. */
const namedMax = 100;
const namedBytesMax = 64 * 1_024;

/** The keys of an interval at one revision, in pages. */
class Keys {
  readonly scan: KeyScan;
  private page: LiveVersion[] = [];
  private at = 0;

  constructor(scan: KeyScan) {
    this.scan = scan;
  }

  /** The next key of the page that has been read, if it has one. */
  get next(): LiveVersion | null {
    return this.page[this.at] ?? null;
  }

  /** Reads the next page if the last one is used up, and returns whether it did. */
  readPage(): boolean {
    if (this.next || this.scan.done) return false;
    this.page = this.scan.indexPage();
    this.at = 0;
    return true;
  }

  skip(): void {
    this.at += 1;
  }
}

/** Changes of some keys, perhaps of none. */
interface Step {
  readonly changed: readonly Versions[];
  /** The size of all values that are put back. */
  readonly valueBytes: number;
}

/** An interval then and now. */
class Comparison {
  private readonly store: Store;
  private readonly past: Keys;
  private readonly present: Keys;
  /** Keys that differ and stay as they are. */
  leased = 0;

  constructor(store: Store, { key, rangeEnd, revision }: Revert) {
    this.store = store;
    const { progress } = store;
    const bounds = boundsOf(key, rangeEnd);
    this.past = new Keys(new KeyScan(store, bounds, Number(revision)));
    this.present = new Keys(new KeyScan(store, bounds, progress.revision));
  }

  get rowsRead(): number {
    return Math.max(this.past.scan.rowsRead, this.present.scan.rowsRead);
  }

  /** In the order of keys, each of bounded work. */
  *steps(): Generator<Step, void> {
    let keys: Versions[] = [];
    for (const versions of this.pairs()) {
      const wanted = versions && this.wantedOf(versions);
      if (wanted) keys.push(wanted);
      if (versions) continue;
      yield* this.stepsFor(keys);
      keys = [];
    }
  }

  /** Null after the last key that can be told before another page is read, and at the end. */
  private *pairs(): Generator<Versions | null, void> {
    const { past, present } = this;
    for (;;) {
      while (past.readPage() || present.readPage()) yield null;
      const [old, now] = [past.next, present.next];
      if (!old && !now) return yield null;
      const order = old && now ? compareBytes(old.key, now.key) : old ? -1 : 1;
      if (order <= 0) past.skip();
      if (order >= 0) present.skip();
      yield { past: order <= 0 ? old : null, now: order >= 0 ? now : null };
    }
  }

  /** Returns null if the key stays as it is. */
  private wantedOf({ past, now }: Versions): Versions | null {
    if (past?.rev === now?.rev) return null;
    const back = past && this.isAlive(past.lease) ? past : null;
    const isHeld = now !== null && now.lease !== '' && back?.lease !== '';
    if (!isHeld && (back || now)) return { past: back, now };
    this.leased += 1;
    return null;
  }

  private isAlive(lease: string): boolean {
    return lease === '' || (this.store.leases.find(BigInt(lease))?.ttl ?? 0) > 0;
  }

  private *stepsFor(keys: readonly Versions[]): Generator<Step, void> {
    this.store.sql.work += workPerKey * keys.length;
    let step: Versions[] = [];
    let bytes = 0;
    for (const versions of keys) {
      step.push(versions);
      bytes += versions.past?.valueBytes ?? 0;
      if (bytes < stepBytesMax) continue;
      yield this.stepOf(step, bytes);
      step = [];
      bytes = 0;
    }
    yield this.stepOf(step, bytes);
  }

  /** Without keys that have their old value again. */
  private stepOf(keys: readonly Versions[], valueBytes: number): Step {
    const { store } = this;
    countValues(store, valueBytes);
    const isEqual = ({ past, now }: Versions) =>
      past && past.lease === now?.lease && haveEqualValues(store, past, now);
    return { changed: keys.filter((pair) => !isEqual(pair)), valueBytes };
  }
}

function haveChangedSince(
  { versions, progress }: Store,
  { changed }: Step,
  since: bigint,
): boolean {
  const newestOf = ({ past, now }: Versions) =>
    now?.rev ?? versions.at((past as LiveVersion).key, progress.revision)?.rev ?? 0;
  return since > 0n && changed.some((pair) => newestOf(pair) > since);
}

function count(reverted: Reverted, { changed }: Step, { leased }: Comparison): void {
  const restored = changed.filter(({ past }) => past).length;
  reverted.restored += BigInt(restored);
  reverted.deleted += BigInt(changed.length - restored);
  reverted.leased = BigInt(leased);
}

/** The changes that a revert would make, and their cost. */
export interface LookedAt {
  readonly reverted: Reverted;
  /** The size of all values that the revert would write. */
  readonly valueBytes: number;
  /** Versions that the revert would read. Large values count as several. */
  readonly versions: number;
}

/** Finds what the revert would change now, or refuses if that is too much. Yields between pages. */
export function* lookAtRevert(store: Store, request: Revert): Generator<void, Outcome<LookedAt>> {
  const fault = pastFault(store, Number(request.revision));
  if (fault) return failure(fault);
  const reverted = create(RevertedSchema, { header: header(store.progress.revision) });
  const comparison = new Comparison(store, request);
  let [changes, valueBytes, versions, namedBytes] = [0, 0, 0, 0];
  for (const step of comparison.steps()) {
    if (haveChangedSince(store, step, request.unchangedSince)) return failure('ChangedSince');
    count(reverted, step, comparison);
    changes += step.changed.length;
    valueBytes += step.valueBytes;
    versions = comparison.rowsRead + (workOfChange * valueBytes) / valueBytesPerVersion;
    if (changes > store.limits.changes || versions > maxVersionsPerEntry)
      return failure('TooMuchToRevert');
    for (const { past, now } of step.changed) {
      const { key } = (past ?? now) as LiveVersion;
      namedBytes += key.length;
      if (reverted.first.length >= namedMax || namedBytes > namedBytesMax) break;
      reverted.first.push(create(RevertedKeySchema, { key, isDeleted: !past }));
    }
    yield;
    // A compaction may have removed what the next page needs.
    if (pastFault(store, Number(request.revision))) return failure('Compacted');
  }
  return { ok: true, response: { reverted, valueBytes, versions } };
}

/** Makes it part of `change`. With an error the caller undoes the change. */
export function* revert(
  store: Store,
  request: Revert,
  change: Change,
  entry: EntryBudget,
): Generator<void, Outcome<Reverted>> {
  const fault = pastFault(store, Number(request.revision));
  if (fault) return failure(fault);
  const isAlone = entry.changesLeft === store.limits.changes;
  const reverted = create(RevertedSchema);
  const comparison = new Comparison(store, request);
  for (const step of comparison.steps()) {
    if (haveChangedSince(store, step, request.unchangedSince)) return failure('ChangedSince');
    if (step.changed.length > entry.changesLeft)
      return failure(isAlone ? 'TooMuchToRevert' : 'TooManyRequests');
    if (step.changed.length > 0) change.putBack(step.changed);
    count(reverted, step, comparison);
    yield;
  }
  reverted.header = header(change.revision);
  return { ok: true, response: reverted };
}
