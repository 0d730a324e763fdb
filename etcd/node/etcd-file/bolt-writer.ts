/**
 * Writes a bbolt database from entries that arrive in key order. Each tree is built from its leaves up, so only
 * one unfinished node per level is in memory. The meta pages are written last.
 */
import { writeSync } from 'node:fs';
import {
  branchElement,
  bucketBytes,
  bucketFlag,
  type Entry,
  elementBytes,
  formatVersion,
  header,
  leafElement,
  magic,
  meta,
  metaChecksum,
  pageKinds,
} from './bolt-format.ts';

const freelistPage = 2;
/** bbolt asserts that every branch has at least this many children. */
const entriesMin = 2;

export class BoltWriter {
  private readonly file: PageFile;
  private readonly buckets = new Map<string, BoltTree>();

  constructor(fd: number, pageBytes = 4096) {
    this.file = new PageFile(fd, pageBytes);
  }

  /** Creates the bucket if it does not exist yet. Its entries must be added in key order. */
  bucket(name: string): Pick<BoltTree, 'add'> {
    return this.buckets.getOrInsertComputed(name, () => new BoltTree(this.file, pageKinds.leaf, 0));
  }

  /** Returns the size of the database. */
  finish(): number {
    const top = new BoltTree(this.file, pageKinds.leaf, bucketFlag);
    for (const [name, tree] of [...this.buckets].sort(([a], [b]) => (a < b ? -1 : 1)))
      top.add([Buffer.from(name), pageReference(tree.finish(), bucketBytes)]);
    return this.file.finish(top.finish());
  }
}

/** One level of a tree. The value of an entry in a branch is the ID of its child. */
class BoltTree {
  private readonly file: PageFile;
  private readonly kind: number;
  private readonly flags: number;
  private readonly pending: Entry[] = [];
  private pendingBytes = 0;
  private parent: BoltTree | null = null;

  constructor(file: PageFile, kind: number, flags: number) {
    this.file = file;
    this.kind = kind;
    this.flags = flags;
  }

  add(entry: Entry): void {
    const isFull = header.bytes + this.pendingBytes > this.file.pageBytes;
    this.pending.push(entry);
    this.pendingBytes += this.entrySize(entry);
    // The last entries are held back, so that the final node has enough of them too.
    if (isFull && this.pending.length >= 2 * entriesMin)
      this.writeChild(this.pending.length - entriesMin);
  }

  /** Returns the ID of the root page. */
  finish(): number {
    if (this.parent === null) return this.writeNode(this.pending);
    this.writeChild(this.pending.length);
    return this.parent.finish();
  }

  private writeChild(count: number): void {
    const entries = this.pending.splice(0, count);
    for (const entry of entries) this.pendingBytes -= this.entrySize(entry);
    const [firstKey] = entries[0] as Entry;
    this.parent ??= new BoltTree(this.file, pageKinds.branch, 0);
    this.parent.add([firstKey, pageReference(this.writeNode(entries), 8)]);
  }

  private writeNode(entries: readonly Entry[]): number {
    const bytes = entries.reduce<number>((sum, entry) => sum + this.entrySize(entry), header.bytes);
    const node = this.file.newNode(this.kind, bytes);
    node.writeUInt16LE(entries.length, header.count);
    let dataAt = header.bytes + entries.length * elementBytes;
    for (const [index, [key, value]] of entries.entries()) {
      const at = header.bytes + index * elementBytes;
      if (this.kind === pageKinds.branch) {
        node.writeUInt32LE(dataAt - at, at + branchElement.data);
        node.writeUInt32LE(key.length, at + branchElement.keyBytes);
        value.copy(node, at + branchElement.child);
        dataAt += key.copy(node, dataAt);
      } else {
        node.writeUInt32LE(this.flags, at + leafElement.flags);
        node.writeUInt32LE(dataAt - at, at + leafElement.data);
        node.writeUInt32LE(key.length, at + leafElement.keyBytes);
        node.writeUInt32LE(value.length, at + leafElement.valueBytes);
        dataAt += key.copy(node, dataAt);
        dataAt += value.copy(node, dataAt);
      }
    }
    return this.file.append(node);
  }

  private entrySize([key, value]: Entry): number {
    return elementBytes + key.length + (this.kind === pageKinds.leaf ? value.length : 0);
  }
}

class PageFile {
  readonly pageBytes: number;
  private readonly fd: number;
  private pageCount = freelistPage + 1;

  constructor(fd: number, pageBytes: number) {
    this.fd = fd;
    this.pageBytes = pageBytes;
  }

  newNode(kind: number, bytes: number): Buffer {
    const pages = Math.ceil(bytes / this.pageBytes);
    const node = Buffer.alloc(pages * this.pageBytes);
    node.writeUInt16LE(kind, header.kind);
    node.writeUInt32LE(pages - 1, header.overflow);
    return node;
  }

  /** Returns the ID of the node's first page. */
  append(node: Buffer): number {
    const id = this.pageCount;
    this.pageCount += node.length / this.pageBytes;
    this.write(id, node);
    return id;
  }

  finish(root: number): number {
    this.write(freelistPage, this.newNode(pageKinds.freelist, header.bytes));
    for (const id of [0, 1]) {
      const page = this.newNode(pageKinds.meta, meta.bytes);
      page.writeUInt32LE(magic, meta.magic);
      page.writeUInt32LE(formatVersion, meta.version);
      page.writeUInt32LE(this.pageBytes, meta.pageBytes);
      page.writeBigUInt64LE(BigInt(root), meta.root);
      page.writeBigUInt64LE(BigInt(freelistPage), meta.freelist);
      page.writeBigUInt64LE(BigInt(this.pageCount), meta.pageCount);
      // bbolt writes the meta page of a transaction to page `transaction % 2`.
      page.writeBigUInt64LE(BigInt(id), meta.transaction);
      page.writeBigUInt64LE(metaChecksum(page), meta.checksum);
      this.write(id, page);
    }
    return this.pageCount * this.pageBytes;
  }

  private write(id: number, node: Buffer): void {
    node.writeBigUInt64LE(BigInt(id), header.id);
    for (let done = 0; done < node.length;)
      done += writeSync(this.fd, node, done, node.length - done, id * this.pageBytes + done);
  }
}

function pageReference(id: number, length: number): Buffer {
  const bytes = Buffer.alloc(length);
  bytes.writeBigUInt64LE(BigInt(id));
  return bytes;
}
