/**
 * A hash of the logical state. It is equal on members that hold the same state at the same
 * revision, however far each has compacted.
 *
 * The hash covers the revision, the compact revision, and everything that a read or watch from the
 * compact revision on can see: every write above that revision, each key's current version at it,
 * and deletes exactly at it, because earlier deletes leave nothing behind. It also covers every
 * lease, the stored results of idempotent commands, and the records. The versions show which keys
 * are attached to a lease. A tenant that never used auth adds nothing for it.
 */

import type { Lease } from '../state/leases.ts';
import type { RecordPosition } from '../state/state-record.ts';
import type { Store } from '../state/store.ts';
import { addKeys } from './history.ts';

/**
 * Fixed leases change too often to be read in several steps, so only those that expire first are hashed. The
 * deadlines of all keys are covered anyway, because they are part of the lease IDs in their versions.
 */
const fixedLeasesMax = 1_000;

/**
 * Returns 16 hex digits for the revision at which the leases were read, which is usually the
 * revision at the start. Entries may be applied in the meantime. Hashing restarts if a compaction
 * runs between two pages, because it may delete unread versions, or if a lease changes between two
 * pages of leases.
 */
export function* logicalHash(store: Store): Generator<void, string> {
  for (;;) {
    const hash = yield* tryHash(store);
    if (hash !== null) return hash;
  }
}

/** A pass is void if what it reads has changed between two pages. */
type Pass = 'done' | 'changed';

function* tryHash(store: Store): Generator<void, string | null> {
  const { progress } = store;
  const hash = new Fnv64();
  if ((yield* addLeases(hash, store)) === 'changed') return null;
  for (const [id, ttlMs] of store.fixed.page('', fixedLeasesMax))
    hash.addText(`|fixed ${id} ${ttlMs} `);
  const { revision, compactRevision, onceFirst, onceLast } = progress;
  hash.addText(`${revision} ${compactRevision}`);
  if ((yield* addKeys(hash, store, revision, compactRevision)) === 'compacted') return null;
  if ((yield* addOnces(hash, store, onceFirst, onceLast)) === 'changed') return null;
  return (yield* addRecords(hash, store)) === 'done' ? hash.digest() : null;
}

function* addLeases(hash: Fnv64, { leases, limits }: Store): Generator<void, Pass> {
  const { changeCount } = leases;
  for (let after: bigint | null = null; ;) {
    const page: Lease[] = leases.page(after, limits.pages.rowsMax);
    for (const { id, grant, ttl } of page) hash.addText(`|lease ${id} ${grant} ${ttl} `);
    if (page.length < limits.pages.rowsMax) return 'done';
    after = (page[page.length - 1] as Lease).id;
    yield;
    if (leases.changeCount !== changeCount) return 'changed';
  }
}

/** The hash covers the order of the stored results, but not their sequence numbers. */
function* addOnces(
  hash: Fnv64,
  { responses, progress, limits }: Store,
  first: number,
  last: number,
): Generator<void, Pass> {
  for (let seq = first; seq <= last;) {
    if (progress.onceFirst > seq) return 'changed';
    const page = responses.page(seq, last, limits.pages.rowsMax);
    if (page[0]?.seq !== seq) throw new Error(`kv: answer ${seq} is missing`);
    for (const { key, request, time, result } of page) {
      hash.addText(`|once ${time} ${result.length} `);
      for (const bytes of [key, request, result]) hash.addBytes(bytes);
    }
    seq += page.length;
    yield;
  }
  return 'done';
}

function* addRecords(hash: Fnv64, { auth, records, limits }: Store): Generator<void, Pass> {
  const { revision, enabled } = auth;
  const { changeCount } = records;
  if (revision > 1) hash.addText(`|auth ${revision} ${enabled} `);
  for (let after: RecordPosition = { kind: -1, name: '', since: 0 }; ;) {
    const page = records.page(after, limits.pages.rowsMax);
    for (const { kind, name, since, data } of page) {
      const bytes = new TextEncoder().encode(name);
      hash.addText(`|record ${kind} ${since} ${bytes.length} ${data.length} `);
      for (const part of [bytes, data]) hash.addBytes(part);
    }
    const last = page[limits.pages.rowsMax - 1];
    if (!last) return 'done';
    after = last;
    yield;
    if (records.changeCount !== changeCount) return 'changed';
  }
}

/** The digest in 32 bits. Never 0, because etcd's JSON leaves out a 0. */
export function foldTo32Bits(digest: string): number {
  const half = (from: number) => Number.parseInt(digest.slice(from, from + 8), 16);
  return (half(0) ^ half(8)) >>> 0 || 1;
}

/**
 * This buffer is reused, because allocating one for each string would take longer than hashing it.
 */
const textBytes = new Uint8Array(256);

/**
 * FNV-1a, 64 bits, in two halves of 32. Its prime is 2^40 + 0x1b3. The product with the lower half is
 * made of two parts of 16 bits, because V8 is twice as fast with 32-bit integers.
 */
export class Fnv64 {
  private high = 0xcbf29ce4 | 0;
  private low = 0x84222325 | 0;

  addBytes(data: Uint8Array, length = data.length): void {
    let { high, low } = this;
    for (let at = 0; at < length; at += 1) {
      low ^= data[at] as number;
      const lower = (low & 0xffff) * 0x1b3;
      const upper = (low >>> 16) * 0x1b3 + (lower >>> 16);
      high = (Math.imul(high, 0x1b3) + (upper >>> 16) + (low << 8)) | 0;
      low = (upper << 16) | (lower & 0xffff);
    }
    this.high = high;
    this.low = low;
  }

  /** The string must be ASCII. */
  addText(text: string): void {
    const bytes = text.length <= textBytes.length ? textBytes : new Uint8Array(text.length);
    for (let at = 0; at < text.length; at += 1) bytes[at] = text.charCodeAt(at);
    this.addBytes(bytes, text.length);
  }

  digest(): string {
    const hex = (half: number) => (half >>> 0).toString(16).padStart(8, '0');
    return hex(this.high) + hex(this.low);
  }
}
