/**
 * Caches the newest versions of recently written keys, without their values, so that the next write
 * of such a key reads nothing.
 *
 * Every write of a key is reported here, and evicts the version that recent-reads.ts caches for
 * gets.
 */
import { binaryString } from '../../common/util/intervals.ts';
import type { Position } from '../common/position.ts';
import { KeyCache } from './key-cache.ts';
import { RecentReads } from './recent-reads.ts';

/** The fields from which a key's next version is derived, and which compares read. */
export interface Newest extends Position {
  readonly created: number;
  readonly version: number;
  /** The lease ID as a decimal string, or '' for no lease. */
  readonly lease: string;
  /** The length of the value, if it is known. */
  readonly valueBytes: number | null;
}

/** The version of a key that does not exist. */
export const noVersion: Newest = {
  rev: 0,
  sub: 0,
  created: 0,
  version: 0,
  lease: '',
  valueBytes: 0,
};

const keysPerGeneration = 16_384;
/** The memory of an entry, apart from its key. */
const entryBytes = 160;
/** Longer keys are read each time. */
export const cachedKeyBytesMax = 256;
/** Invalidating more keys than this clears the whole cache instead. */
export const invalidatedKeysMax = 64;

export class RecentVersions {
  readonly reads = new RecentReads();
  private readonly written = new KeyCache<Newest>(keysPerGeneration, () => entryBytes);

  /** Returns undefined on a cache miss. `name` is the key as a binary string. */
  find(name: string): Newest | undefined {
    return this.written.find(name);
  }

  set(name: string, newest: Newest): void {
    if (name.length <= cachedKeyBytesMax) this.written.keep(name, newest);
  }

  /** Invalidates keys that are about to be written outside of a run (run.ts). */
  forget(keys: readonly Uint8Array[]): void {
    if (keys.length > invalidatedKeysMax) {
      this.clear();
      return;
    }
    for (const key of keys) {
      if (key.length > cachedKeyBytesMax) continue;
      const name = binaryString(key);
      this.written.forget(name);
      this.reads.forget(name);
    }
  }

  /** Empties both caches, for example after a snapshot has replaced the state. */
  clear(): void {
    this.written.clear();
    this.reads.clear();
  }
}
