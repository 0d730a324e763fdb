/**
 * The positions of a key's older versions, newest first. A page stores this list for each key, so
 * that a read at an old revision finds its version without a search.
 */
import { keepShape } from '../../common/util/keep-shape.ts';
import type { Position } from '../common/position.ts';
import { ByteReader, ByteWriter } from './bytes.ts';

export interface OlderVersions {
  readonly positions: Uint8Array;
  /** Whether the key has older versions that are not in this list. */
  readonly isTruncated: boolean;
}

/** Iterates over the positions of a key's versions, from newest to oldest. */
export class OlderReader implements Position {
  private readonly reader: ByteReader;
  rev: number;
  sub: number;

  /** Begins at the last version of the key. */
  constructor({ positions, rev, sub }: OlderVersions & Position) {
    this.reader = new ByteReader(positions);
    this.rev = rev;
    this.sub = sub;
  }

  /** Advances to the previous version, and returns whether the list has one. */
  next(): boolean {
    const { reader } = this;
    if (reader.isAtEnd) return false;
    const step = reader.number();
    const hasSub = step % 2;
    this.rev -= (step - hasSub) / 2;
    this.sub = hasSub === 0 ? 0 : reader.number();
    return true;
  }
}

/** Writes the list that OlderReader reads. */
export class OlderWriter {
  private readonly writer: ByteWriter;
  private rev: number;

  constructor(writer: ByteWriter, rev: number) {
    this.writer = writer;
    this.rev = rev;
  }

  add({ rev, sub }: Position): void {
    this.writer.number(2 * (this.rev - rev) + (sub === 0 ? 0 : 1));
    if (sub > 0) this.writer.number(sub);
    this.rev = rev;
  }
}

keepShape(new OlderReader({ positions: new Uint8Array(), isTruncated: false, rev: 0, sub: 0 }));
keepShape(new OlderWriter(new ByteWriter(), 0));
