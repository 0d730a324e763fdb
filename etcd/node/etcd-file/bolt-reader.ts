/**
 * Reads the buckets of a bbolt database in key order, with one path from the root to a leaf in memory.
 *
 * The file may be corrupt, so every offset is checked. A scan reads no more pages than the file has, and
 * allocates no more for a node than the limits below. Every defect is reported as BadSnapshot.
 */
import { readSync } from 'node:fs';
import { BadSnapshot } from '../../../src/backup/format.ts';
import {
  branchElement,
  bucketBytes,
  bucketFlag,
  type Entry,
  elementBytes,
  formatVersion,
  header,
  isBoltFile,
  leafElement,
  meta,
  metaChecksum,
  pageKinds,
} from './bolt-format.ts';

/** bbolt uses the page size of the machine that created the file. */
const pageSizes = [4096, 8192, 16_384, 32_768, 65_536, 2048, 1024, 512];
/** bbolt leaves up to four values in a leaf however large they are, and etcd advises against more than 10 MiB. */
const leafBytesMax = 64 * 1024 * 1024;
/** The limit for a branch, which likewise holds up to four keys of at most 32 KiB. */
const branchBytesMax = 256 * 1024;
/** A branch has at least two children, so a deeper tree would have billions of leaves. */
const depthMax = 32;
const firstDataPage = 2;

export function corrupt(what: string): BadSnapshot {
  return new BadSnapshot(`the etcd snapshot is corrupt: ${what}`);
}

export function truncated(bytes: number): BadSnapshot {
  return new BadSnapshot(
    `the etcd snapshot is truncated after byte ${bytes}; download or copy it again`,
  );
}

/** The state of one scan. */
interface Scan {
  pagesLeft: number;
  lastKey: Buffer | null;
  /** The flags that every leaf element must have. */
  readonly flags: number;
}

export class BoltReader {
  /** One meta page is invalid, so the database may lack its last transaction. */
  readonly hasInvalidMeta: boolean;
  private readonly fd: number;
  private readonly fileBytes: number;
  private readonly pageBytes: number;
  private readonly pageCount: number;
  private readonly root: number;

  /** `fileBytes` excludes etcd's checksum. */
  constructor(fd: number, fileBytes: number) {
    this.fd = fd;
    this.fileBytes = fileBytes;
    const first = this.metaAt(0);
    const sizes = first ? [first.readUInt32LE(meta.pageBytes)] : pageSizes;
    const second = sizes.map((size) => this.metaAt(size)).find((page) => page !== null) ?? null;
    const isSecondNewer =
      first && second && uint64(second, meta.transaction) > uint64(first, meta.transaction);
    const newest = isSecondNewer ? second : (first ?? second);
    if (!newest)
      throw fileBytes < meta.bytes ? truncated(fileBytes) : corrupt('it has no valid meta page');
    this.hasInvalidMeta = !first || !second;
    this.pageBytes = newest.readUInt32LE(meta.pageBytes);
    this.pageCount = uint64(newest, meta.pageCount);
    this.root = uint64(newest, meta.root);
    if (this.pageCount * this.pageBytes > fileBytes) throw truncated(fileBytes);
  }

  hasBucket(name: string): boolean {
    return this.bucket(name) !== null;
  }

  /** A missing bucket has no entries. */
  *entries(name: string): Generator<Entry, void> {
    const bucket = this.bucket(name);
    if (bucket === null) return;
    const scan = this.startScan(0);
    const root = uint64(bucket, 0);
    if (root === 0) yield* leafEntries(bucket.subarray(bucketBytes), `bucket ${name}`, scan);
    else yield* this.subtree(root, scan, 0);
  }

  private bucket(name: string): Buffer | null {
    const wanted = Buffer.from(name);
    let found: Buffer | null = null;
    for (const [key, value] of this.subtree(this.root, this.startScan(bucketFlag), 0))
      if (key.equals(wanted)) found = value;
    if (found && found.length < bucketBytes) throw corrupt(`bucket ${name} is invalid`);
    return found;
  }

  private startScan(flags: number): Scan {
    return { pagesLeft: this.pageCount, lastKey: null, flags };
  }

  private *subtree(id: number, scan: Scan, depth: number): Generator<Entry, void> {
    const node = this.node(id, scan);
    const where = `page ${id}`;
    if (node.readUInt16LE(header.kind) !== pageKinds.branch) {
      yield* leafEntries(node, where, scan);
      return;
    }
    const end = elementsEnd(node, where);
    const isValid =
      end > header.bytes &&
      node.length <= branchBytesMax &&
      header.bytes + node.readUInt32LE(header.bytes + branchElement.data) === end;
    if (!isValid || depth === depthMax) throw corrupt(`${where} is not a valid branch`);
    for (let at: number = header.bytes; at < end; at += elementBytes)
      yield* this.subtree(uint64(node, at + branchElement.child), scan, depth + 1);
  }

  private node(id: number, scan: Scan): Buffer {
    if (id < firstDataPage || id >= this.pageCount) throw corrupt(`page ${id} does not exist`);
    const offset = id * this.pageBytes;
    const first = this.read(offset, this.pageBytes);
    const pages = 1 + first.readUInt32LE(header.overflow);
    if (uint64(first, header.id) !== id || id + pages > this.pageCount)
      throw corrupt(`page ${id} has an invalid header`);
    scan.pagesLeft -= pages;
    if (scan.pagesLeft < 0) throw corrupt('its pages form a cycle');
    const bytes = pages * this.pageBytes;
    if (bytes > leafBytesMax)
      throw new BadSnapshot(
        `page ${id} of the etcd snapshot has ${bytes} bytes: the file is corrupt, or its values are too large for Quorate`,
      );
    return pages === 1 ? first : this.read(offset, bytes);
  }

  /** Returns null if there is no valid meta page at this offset. */
  private metaAt(offset: number): Buffer | null {
    if (offset + meta.bytes > this.fileBytes) return null;
    const page = this.read(offset, meta.bytes);
    const isValid =
      isBoltFile(page) &&
      page.readUInt32LE(meta.version) === formatVersion &&
      page.readBigUInt64LE(meta.checksum) === metaChecksum(page) &&
      pageSizes.includes(page.readUInt32LE(meta.pageBytes));
    return isValid ? page : null;
  }

  private read(offset: number, length: number): Buffer {
    const bytes = Buffer.allocUnsafe(length);
    for (let done = 0; done < length;) {
      const count = readSync(this.fd, bytes, done, length - done, offset + done);
      if (count === 0) throw truncated(offset + done);
      done += count;
    }
    return bytes;
  }
}

function* leafEntries(node: Buffer, where: string, scan: Scan): Generator<Entry, void> {
  const end = elementsEnd(node, where);
  if (node.readUInt16LE(header.kind) !== pageKinds.leaf) throw corrupt(`${where} is not a leaf`);
  // Requiring the data to be contiguous also detects a wrong count or length.
  let keyAt = end;
  for (let at: number = header.bytes; at < end; at += elementBytes) {
    const valueAt = keyAt + node.readUInt32LE(at + leafElement.keyBytes);
    const valueEnd = valueAt + node.readUInt32LE(at + leafElement.valueBytes);
    const isValid =
      node.readUInt32LE(at + leafElement.flags) === scan.flags &&
      at + node.readUInt32LE(at + leafElement.data) === keyAt &&
      valueEnd <= node.length;
    if (!isValid) throw corrupt(`${where} has an invalid element`);
    const key = node.subarray(keyAt, valueAt);
    if (scan.lastKey && key.compare(scan.lastKey) <= 0)
      throw corrupt(`the keys of ${where} are out of order`);
    scan.lastKey = key;
    yield [key, node.subarray(valueAt, valueEnd)];
    keyAt = valueEnd;
  }
}

function elementsEnd(node: Buffer, where: string): number {
  const count = node.length < header.bytes ? 0 : node.readUInt16LE(header.count);
  const end = header.bytes + count * elementBytes;
  if (end > node.length) throw corrupt(`${where} has an invalid header`);
  return end;
}

function uint64(bytes: Buffer, at: number): number {
  return Number(bytes.readBigUInt64LE(at));
}
