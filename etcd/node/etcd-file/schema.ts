/** How etcd 3.4 to 3.7 use bbolt's buckets. Integers in keys and values are big-endian. */

/** A snapshot has all of them. The last three describe the cluster, which a restore replaces. */
export const buckets = {
  /** One row for each write of a key, in the order of the history. */
  key: 'key',
  meta: 'meta',
  lease: 'lease',
  auth: 'auth',
  users: 'authUsers',
  roles: 'authRoles',
  alarm: 'alarm',
  cluster: 'cluster',
  members: 'members',
  removedMembers: 'members_removed',
} as const;

export const metaKeys = {
  finishedCompaction: 'finishedCompactRev',
  scheduledCompaction: 'scheduledCompactRev',
} as const;

export const authKeys = { enabled: 'authEnabled', revision: 'authRevision' } as const;

/** The kinds of Quorate's snapshot records that etcd has too (src/kv/state/records.ts). */
export const recordKinds = { user: 1, role: 2, call: 11 } as const;

/** The key of a row in the bucket `key`. */
export interface RowKey {
  readonly revision: bigint;
  /** The position of the write within its revision. */
  readonly sub: bigint;
  readonly isTombstone: boolean;
}

const rowKeyBytes = 17;
const separator = '_'.charCodeAt(0);
const tombstoneMark = 't'.charCodeAt(0);

export function encodeRowKey({ revision, sub, isTombstone }: RowKey): Buffer {
  const bytes = Buffer.alloc(rowKeyBytes + (isTombstone ? 1 : 0), tombstoneMark);
  bytes.writeBigUInt64BE(revision, 0);
  bytes[8] = separator;
  bytes.writeBigUInt64BE(sub, 9);
  return bytes;
}

/** Returns null if the bytes are not a row's key. */
export function decodeRowKey(bytes: Buffer): RowKey | null {
  const isTombstone = bytes.length === rowKeyBytes + 1 && bytes[rowKeyBytes] === tombstoneMark;
  if ((bytes.length !== rowKeyBytes && !isTombstone) || bytes[8] !== separator) return null;
  return { revision: bytes.readBigUInt64BE(0), sub: bytes.readBigUInt64BE(9), isTombstone };
}
