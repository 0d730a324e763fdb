/**
 * The present versions of keys that were read lately, so that the next read of such a key reads no
 * row.
 *
 * All members of an isolate share this memory, because thousands of tenants may live there. It has two
 * generations of bounded size: a version goes into the younger one, and the older one goes as a whole.
 */

export interface NewestVersion {
  readonly rev: number;
  readonly created: number;
  readonly version: number;
  readonly lease: string;
  readonly value: Uint8Array;
}

/** Larger values are read each time. */
export const keptValueBytesMax = 4_096;
/** A generation that holds so many bytes is full. */
const bytesMax = 4 * 1024 * 1024;
/** Each version takes so much beside its key and its value, for an entry of a Map and four objects. */
const versionBytes = 512;
const memberBytes = 512;

interface Generation {
  readonly of: Map<RecentReads, Map<string, NewestVersion>>;
  /** Versions that were dropped count until the generation goes. */
  bytes: number;
}

const empty = (): Generation => ({ of: new Map(), bytes: 0 });
let young = empty();
let old = empty();

/** Those of one member, in one life. Keys are named by binary strings. */
export class RecentReads {
  find(name: string): NewestVersion | undefined {
    return young.of.get(this)?.get(name) ?? old.of.get(this)?.get(name);
  }

  /** `version`: just read or written, with a value that shares its memory with nothing else. */
  keep(name: string, version: NewestVersion): void {
    if (version.value.length > keptValueBytesMax) return;
    let versions = young.of.get(this);
    if (!versions) {
      versions = new Map();
      young.of.set(this, versions);
      young.bytes += memberBytes;
    }
    versions.set(name, version);
    young.bytes += versionBytes + name.length + version.value.length;
    if (young.bytes < bytesMax) return;
    old = young;
    young = empty();
  }

  forget(name: string): void {
    young.of.get(this)?.delete(name);
    old.of.get(this)?.delete(name);
  }

  clear(): void {
    young.of.delete(this);
    old.of.delete(this);
  }
}
