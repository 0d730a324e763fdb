/**
 * The keys of a page, in their order. Each is stored as a number of bytes that it shares with the key before it, and
 * the bytes after these. It may share more than that.
 *
 * So a key can be added between two others, which stay as they are: it shares with the later one all that the
 * earlier one did.
 */
import { keepShape } from '../../api/keep-shape.ts';
import { ByteReader, type ByteWriter } from './bytes.ts';

/** Begins an entry, which the caller completes. `shared`: as many bytes as in the key before it, or fewer. */
export function writeKey(writer: ByteWriter, key: Uint8Array, shared: number): void {
  writer.number(shared);
  writer.blob(key.subarray(shared));
}

export function sharedLength(a: Uint8Array, b: Uint8Array): number {
  const most = Math.min(a.length, b.length);
  let shared = 0;
  while (shared < most && a[shared] === b[shared]) shared += 1;
  return shared;
}

/** Goes from entry to entry, and knows each key. */
export class KeyReader {
  /** At what follows the key: a blob. */
  readonly rest: ByteReader;
  private bytes = new Uint8Array(256);
  private length = 0;
  /** Where the next entry begins. */
  end = 0;

  constructor(page: Uint8Array) {
    this.rest = new ByteReader(page);
  }

  get isAtEnd(): boolean {
    return this.end >= this.rest.bytes.length;
  }

  /** Advances to the next entry, and returns whether there is one. */
  next(): boolean {
    const { rest } = this;
    if (this.isAtEnd) return false;
    rest.at = this.end;
    const shared = rest.number();
    const own = rest.number();
    this.length = shared + own;
    this.reserve();
    for (let at = 0; at < own; at += 1)
      this.bytes[shared + at] = rest.bytes[rest.at + at] as number;
    rest.at += own;
    this.end = endOfBlob(rest);
    return true;
  }

  /** A copy. */
  get key(): Uint8Array {
    return this.bytes.slice(0, this.length);
  }

  private reserve(): void {
    if (this.length <= this.bytes.length) return;
    const larger = new Uint8Array(2 * this.length);
    larger.set(this.bytes);
    this.bytes = larger;
  }
}

/** Finds keys that are asked for in their order. */
export class KeySeeker {
  /** At what follows the key that was found: a blob. */
  readonly rest: ByteReader;
  private key: Uint8Array = new Uint8Array();
  /** The key that was asked for last begins with so many bytes of the one before `end`. */
  private same = 0;
  /** Where the entry of the key begins, or would begin. */
  start = 0;
  /** Where the first later entry begins. */
  end = 0;
  /** The key shares so many bytes with the one before it in the page, or more. */
  shared = 0;

  constructor(page: Uint8Array) {
    this.rest = new ByteReader(page);
  }

  find(key: Uint8Array): boolean {
    const { rest } = this;
    const { bytes } = rest;
    this.same = Math.min(this.same, sharedLength(this.key, key));
    this.key = key;
    for (this.start = this.end; this.start < bytes.length; this.start = this.end) {
      rest.at = this.start;
      this.shared = rest.number();
      const length = this.shared + rest.number();
      const from = rest.at - this.shared;
      rest.at = from + length;
      const order = this.shared > this.same ? -1 : this.compare(bytes, from, length);
      if (order > 0) break;
      this.end = endOfBlob(rest);
      if (order === 0) return true;
    }
    this.shared = this.same;
    return false;
  }

  /**
   * An entry that shares more bytes with the one before it than the key does is before the key, too. Of all
   * others the first bytes are those of the key.
   */
  private compare(bytes: Uint8Array, from: number, length: number): number {
    const { key } = this;
    const most = Math.min(length, key.length);
    let equal = this.shared;
    while (equal < most && bytes[from + equal] === key[equal]) equal += 1;
    const order =
      equal === most
        ? length - key.length
        : (bytes[from + equal] as number) - (key[equal] as number);
    if (order <= 0) this.same = equal;
    return order;
  }
}

/** Leaves the reader before the blob. */
function endOfBlob(reader: ByteReader): number {
  const { at } = reader;
  const end = reader.number() + reader.at;
  reader.at = at;
  return end;
}

keepShape(new KeySeeker(new Uint8Array()));
