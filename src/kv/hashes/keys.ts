/**
 * Hashes that members compare. Physical compaction does not change either of them.
 *
 * `keysHash` is etcd's HashKV: it covers the keys at one revision, as a read of all of them sees
 * them. So it does not depend on compactions at or below that revision, nor on whether a member has
 * applied them yet. `historyHash` covers everything that a read or watch from the compact revision
 * on can see, up to a revision. Members can compare it if they have the same compact revision. A life
 * remembers how far it has read for the last one, and the next one goes on from there. After a
 * compaction it reads everything again.
 */

import { previousCompaction } from '../commands/compactions.ts';
import { boundsOf } from '../common/bounds.ts';
import { endOf } from '../common/position.ts';
import { WordHash } from '../common/word-hash.ts';
import { failure, type HashedPart, type Outcome, type Store } from '../state/store.ts';
import { KeyScan } from '../storage/scan.ts';
import { addKeys } from './history.ts';
import { Fnv64, folded } from './logical.ts';

export interface HashedKeys {
  /** 32 bits, never 0. */
  readonly hash: number;
  /**
   * The compact revision, as etcd reports it. At the revision of one of the last compactions, etcd
   * answers with the hash that it made then, and so with the compact revision before that. This
   * includes a request for revision 0.
   */
  readonly compactRevision: number;
  /** At which the keys were read. */
  readonly revision: number;
  /** The newest one when this began. Writes go on meanwhile. */
  readonly newestRevision: number;
}

export interface HashedHistory {
  /** 16 hex digits. */
  readonly digest: string;
  readonly compactRevision: number;
  /** How many rows had to be read for it. */
  readonly rowsRead: number;
}

/** Raised whenever `historyHash` gives another result for the same history. */
export const historyHashAlgorithm = 3;

const zero = new Uint8Array(1);
/** After this many compactions during one hash, the hash is given up. */
const beginningsMax = 16;

/** `asked`: the revision; 0 or less: the one at which this begins. */
export function* keysHash(store: Store, asked: bigint): Generator<void, Outcome<HashedKeys>> {
  const { progress, limits } = store;
  if (asked > progress.revision) return failure('FutureRev');
  const revision = asked > 0n ? Number(asked) : progress.revision;
  const newestRevision = progress.revision;
  const compactRevision = previousCompaction(store, asked) ?? progress.compactRevision;
  const hash = new Fnv64();
  hash.addText(String(revision));
  const scan = new KeyScan(store, boundsOf(zero, zero), revision);
  for (;;) {
    if (revision < progress.compactRevision) return failure('Compacted');
    for (const { key, value, rev, sub, created, version, lease } of scan.valuePage(
      limits.pages.rowsMax,
    )) {
      const lengths = `${key.length} ${value ? value.length : -1}`;
      hash.addText(`|${rev} ${sub} ${created} ${version} ${lease} ${lengths} `);
      hash.addBytes(key);
      if (value) hash.addBytes(value);
    }
    if (scan.done) break;
    yield;
  }
  const revisions = { compactRevision, revision, newestRevision };
  return { ok: true, response: { hash: folded(hash.digest()), ...revisions } };
}

/** Begins again when a compaction comes in between. */
export function* historyHash(
  store: Store,
  revision: number,
): Generator<void, Outcome<HashedHistory>> {
  const { progress } = store;
  if (revision > progress.revision) return failure('FutureRev');
  for (let beginning = 0; beginning < beginningsMax; beginning += 1) {
    const { compactRevision } = progress;
    if (revision < compactRevision) return failure('Compacted');
    const part = partBefore(store, revision);
    const hash = part.hash.copy();
    const from = endOf(part.revision);
    const rowsRead = yield* addKeys(hash, store, revision, compactRevision, from);
    if (rowsRead === 'compacted') continue;
    store.hashed.history = { compactRevision, revision, hash };
    const whole = hash.copy();
    whole.addBytes(new TextEncoder().encode(`${revision} ${compactRevision}`));
    return { ok: true, response: { digest: whole.digest(), compactRevision, rowsRead } };
  }
  return failure('TooManyRequests');
}

function partBefore({ hashed, progress }: Store, revision: number): HashedPart {
  const { compactRevision } = progress;
  const { history } = hashed;
  const isPart = history?.compactRevision === compactRevision && history.revision <= revision;
  return isPart ? history : { compactRevision, revision: 0, hash: new WordHash() };
}
