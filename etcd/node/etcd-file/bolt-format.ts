/**
 * The layout of a bbolt database, which is what etcd's snapshot file contains. Integers are little-endian.
 *
 * The file is an array of pages. Pages 0 and 1 are meta pages, which point to the root of a B+tree that maps
 * bucket names to buckets. Each bucket is another B+tree. A tree node is a header, an array of elements, and
 * then the elements' keys and values without gaps. A node may overflow into the pages that follow it.
 */

export type Entry = readonly [key: Buffer, value: Buffer];

export const pageKinds = { branch: 1, leaf: 2, meta: 4, freelist: 16 } as const;

/** Offsets in the header of a page. */
export const header = { id: 0, kind: 8, count: 10, overflow: 12, bytes: 16 } as const;

/** Offsets in a meta page. */
export const meta = {
  magic: 16,
  version: 20,
  pageBytes: 24,
  root: 32,
  freelist: 48,
  pageCount: 56,
  transaction: 64,
  checksum: 72,
  bytes: 80,
} as const;

/** Offsets in an element. `data` holds the distance from the element to its key, which the value follows. */
export const branchElement = { data: 0, keyBytes: 4, child: 8 } as const;
export const leafElement = { flags: 0, data: 4, keyBytes: 8, valueBytes: 12 } as const;
export const elementBytes = 16;

/** The flag of a leaf element whose value is a bucket. */
export const bucketFlag = 1;
/** A bucket is its root page and a sequence number. If the root is 0, the bucket's only leaf follows. */
export const bucketBytes = 16;

export const magic = 0xed0cdaed;
export const formatVersion = 2;

/** Whether a file that starts with these bytes is a bbolt database. */
export function isBoltFile(start: Buffer): boolean {
  return start.length >= meta.version && start.readUInt32LE(meta.magic) === magic;
}

/** The 64-bit FNV-1a hash of a meta page's fields. */
export function metaChecksum(page: Buffer): bigint {
  let hash = 0xcbf29ce484222325n;
  for (const byte of page.subarray(meta.magic, meta.checksum))
    hash = BigInt.asUintN(64, (hash ^ BigInt(byte)) * 0x100000001b3n);
  return hash;
}
