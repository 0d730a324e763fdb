/**
 * A version of a key, and the format in which a history row holds many versions.
 *
 * A row stores revisions and times as differences from its first revision and time. Versions can
 * therefore be added to a row or removed from it without rewriting the others.
 */

import { compareBytes } from '../../common/util/bytes.ts';
import { keepShape } from '../../common/util/keep-shape.ts';
import type { Position } from '../common/position.ts';
import { ByteReader, ByteWriter, DamagedRow } from './bytes.ts';

export interface Version extends Position {
  readonly key: Uint8Array;
  /** A tombstone has no value. */
  readonly value: Uint8Array | null;
  /** 0 in a tombstone, like `version`. */
  readonly created: number;
  readonly version: number;
  /** The lease ID as a decimal string, or '' for no lease. */
  readonly lease: string;
  /** Log entries of the earliest builds have no time. */
  readonly time: number | null;
  readonly who: string;
  /**
   * The version of the key that this one has replaced, if any, even a tombstone. It may have
   * been compacted since.
   */
  readonly before: Position | null;
  /** Whether the same revision wrote the key again. Such a version appears only in the history. */
  readonly isReplaced: boolean;
  /**
   * The revision has several events for the key, and this version is one of them. Before rules 15, only the last
   * write of a key in a revision was an event.
   */
  readonly hasSiblings: boolean;
}

/** Whether watches and the change log report the version. Compaction deletes replaced versions. */
export function isEvent(version: Version, compactRevision: number): boolean {
  return !version.isReplaced || (version.hasSiblings && version.rev > compactRevision);
}

/** A key and the ID of its lease, as a decimal string. */
export interface Attachment {
  readonly lease: string;
  readonly key: Uint8Array;
}

const flags = { tombstone: 1, replaced: 2, lease: 4, time: 8, before: 16, siblings: 32 } as const;

export function comparePositions(a: Position, b: Position): number {
  return a.rev - b.rev || a.sub - b.sub;
}

export function isSameKey(a: Uint8Array, b: Uint8Array): boolean {
  return a.length === b.length && compareBytes(a, b) === 0;
}

/** Builds a new row, or appends to an existing one. */
export class RowWriter {
  private readonly row = new ByteWriter();
  private readonly version = new ByteWriter();
  private baseRev = 0;
  private baseTime = 0;

  get length(): number {
    return this.row.length;
  }

  /** Continues an existing row. */
  resume(row: Uint8Array): void {
    const reader = new RowReader(row);
    this.baseRev = reader.baseRev;
    this.baseTime = reader.baseTime;
    this.row.raw(row);
  }

  /** Copies a version from the row that was given to `begin`. */
  copy(version: Uint8Array): void {
    this.row.raw(version);
  }

  /** Begins a row with the same first revision and time as this one. */
  begin({ baseRev, baseTime }: RowReader): void {
    this.baseRev = baseRev;
    this.baseTime = baseTime;
    this.row.number(baseRev);
    this.row.number(baseTime);
  }

  /** A row cannot hold a time before that of its first version. */
  accepts({ time }: Version): boolean {
    return time === null || time >= this.baseTime;
  }

  add(found: Version): void {
    const { row, version } = this;
    const { rev, sub, key, value, lease, time, before, isReplaced } = found;
    if (row.length === 0) this.begin({ baseRev: rev, baseTime: time ?? 0 } as RowReader);
    version.number(rev - this.baseRev);
    version.number(sub);
    version.number(
      (value ? 0 : flags.tombstone) |
        (isReplaced ? flags.replaced : 0) |
        (found.hasSiblings ? flags.siblings : 0) |
        (lease === '' ? 0 : flags.lease) |
        (time === null ? 0 : flags.time) |
        (before ? flags.before : 0),
    );
    version.blob(key);
    if (value) {
      version.blob(value);
      version.number(rev - found.created);
      version.number(found.version);
    }
    if (lease !== '') version.text(lease);
    if (time !== null) {
      version.number(time - this.baseTime);
      version.text(found.who);
    }
    if (before) {
      version.number(rev - before.rev);
      version.number(before.sub);
    }
    row.blobFrom(version);
  }

  /** The row as it is so far. */
  copyOfRow(): Uint8Array {
    return this.row.copy();
  }

  /** Returns a view of the row, which the next row overwrites. */
  view(): Uint8Array {
    return this.row.view();
  }
}

/** Iterates over the versions of a row, and decodes only those that the caller reads. */
export class RowReader implements Position {
  readonly baseRev: number;
  readonly baseTime: number;
  private readonly reader: ByteReader;
  /** The offsets of the current version. */
  start = 0;
  end: number;
  rev = 0;
  sub = 0;

  constructor(row: Uint8Array) {
    this.reader = new ByteReader(row);
    this.baseRev = this.reader.number();
    this.baseTime = this.reader.number();
    this.end = this.reader.at;
  }

  /** Advances to the next version, and returns whether there is one. */
  next(): boolean {
    const { reader } = this;
    if (this.end >= this.row.length) return false;
    this.start = this.end;
    reader.at = this.start;
    const length = reader.number();
    this.end = reader.at + length;
    this.rev = this.baseRev + reader.number();
    this.sub = reader.number();
    return true;
  }

  get row(): Uint8Array {
    return this.reader.bytes;
  }

  /** The encoded bytes of the current version. */
  get stored(): Uint8Array {
    return this.reader.bytes.subarray(this.start, this.end);
  }

  /** Decodes the current version, which is possible only once. Its key and value are views. */
  read(): Version {
    return readVersion(this.reader, this, this.baseTime);
  }
}

/**
 * Reads a version that was extracted from its row. Its time is unknown, because the row has the
 * base time. Returns undefined for a missing version.
 */
export function readExtractedVersion(
  reader: ByteReader,
  position: Position,
): Omit<Version, 'time'> | undefined {
  if (reader.number() === 0) return undefined;
  // Skips the relative revision, and checks `sub`.
  reader.number();
  if (reader.number() !== position.sub)
    throw new DamagedRow(`kv: another version at ${position.rev}`);
  return readVersion(reader, position, 0);
}

function readVersion(reader: ByteReader, { rev, sub }: Position, baseTime: number): Version {
  const bits = reader.number();
  const key = reader.blob();
  const value = bits & flags.tombstone ? null : reader.blob();
  const created = value ? rev - reader.number() : 0;
  const version = value ? reader.number() : 0;
  const lease = bits & flags.lease ? reader.text() : '';
  const time = bits & flags.time ? baseTime + reader.number() : null;
  const who = time === null ? '' : reader.text();
  const before = bits & flags.before ? { rev: rev - reader.number(), sub: reader.number() } : null;
  const isReplaced = (bits & flags.replaced) !== 0;
  const hasSiblings = (bits & flags.siblings) !== 0;
  return {
    rev,
    sub,
    key,
    value,
    created,
    version,
    lease,
    time,
    who,
    before,
    isReplaced,
    hasSiblings,
  };
}

export function* versionsIn(row: Uint8Array): Generator<Version, void> {
  for (const reader = new RowReader(row); reader.next();) yield reader.read();
}

const sample = new RowWriter();
// An empty row whose time is as large as a real one.
sample.resume(Uint8Array.of(0, 0xff, 0xff, 0xff, 0xff, 0x7f));
keepShape([sample, new RowReader(sample.view())]);

/** The version of a key that is live at the revision of the read. */
export interface LiveVersion {
  readonly key: Uint8Array;
  readonly rev: number;
  readonly sub: number;
  readonly created: number;
  readonly version: number;
  readonly lease: string;
  /** Null unless the values were requested. */
  readonly value: Uint8Array | null;
  readonly valueBytes: number;
}

export type NewVersion = Omit<Version, 'before' | 'isReplaced' | 'hasSiblings'>;

/** Whether reads of the key see this version. */
export function isVersionOf(key: Uint8Array, version: Version): boolean {
  return !version.isReplaced && isSameKey(version.key, key);
}

/** The time and author of the versions that are being written. */
export interface Stamp {
  /**
   * Milliseconds since the epoch. Null if the entry has no time, in which case no author is stored
   * either.
   */
  time: number | null;
  who: string;
}
