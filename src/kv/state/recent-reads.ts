/** The current versions of recently read keys, so that the next read of such a key reads no row. */
import { binaryString } from '../../common/util/intervals.ts';
import { KeyCache } from './key-cache.ts';

export interface NewestVersion {
  readonly rev: number;
  readonly created: number;
  readonly version: number;
  readonly lease: string;
  readonly value: Uint8Array;
}

/** Larger values are read each time. */
export const keptValueBytesMax = 4_096;
/** Longer keys are read each time. */
export const cachedKeyBytesMax = 256;
/** Invalidating more keys than this clears the whole cache instead. */
export const invalidatedKeysMax = 64;
const keysPerGeneration = 8_192;
/** The memory of a version apart from its key and value: a Map entry and four objects. */
const versionBytes = 512;

export class RecentReads extends KeyCache<NewestVersion> {
  constructor() {
    super(keysPerGeneration, ({ value }) => versionBytes + value.length);
  }

  /** `version` was just read, and its value must not share memory with anything else. */
  override keep(name: string, version: NewestVersion): void {
    if (version.value.length <= keptValueBytesMax) super.keep(name, version);
  }

  /** Must be called for all keys that are about to be written. */
  invalidate(keys: readonly Uint8Array[]): void {
    if (this.isEmpty) return;
    if (keys.length > invalidatedKeysMax) this.clear();
    else
      for (const key of keys) if (key.length <= cachedKeyBytesMax) this.forget(binaryString(key));
  }
}
