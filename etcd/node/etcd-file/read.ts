/**
 * Reads a snapshot of etcd 3.4 to 3.7: a bbolt database, followed by its SHA-256 unless the file was copied from
 * a data directory.
 *
 * Opening the file checks all of it, so a file that is corrupt or exceeds Quorate's limits is refused before
 * anything is uploaded. Leases, users and roles are kept in memory. Keys are not.
 */
import { isUtf8 } from 'node:buffer';
import { createHash } from 'node:crypto';
import type { Stats } from 'node:fs';
import { type FileHandle, open } from 'node:fs/promises';
import { setImmediate } from 'node:timers/promises';
import { type DescMessage, fromBinary, type MessageShape } from '@bufbuild/protobuf';
import { BadSnapshot, checksumBytes } from '../../../src/backup/format.ts';
import type { Permission } from '../../../src/common/gen/auth_pb.js';
import {
  EtcdLeaseSchema,
  EtcdRoleSchema,
  EtcdUserSchema,
} from '../../../src/common/gen/etcd_file_pb.js';
import { AlarmMemberSchema, type AlarmType } from '../../../src/common/gen/maintenance_pb.js';
import { type KeyValue, KeyValueSchema } from '../../../src/common/gen/mvcc_pb.js';
import { leasesMax, maxQuotaBytes, maxRequestBytes } from '../../../src/common/protocol/limits.ts';
import { binaryString } from '../../../src/common/util/intervals.ts';
import type { Entry } from './bolt-format.ts';
import { BoltReader, corrupt, truncated } from './bolt-reader.ts';
import { piecesOf } from './files.ts';
import { authKeys, buckets, decodeRowKey, metaKeys, type RowKey } from './schema.ts';

/** The most changes per revision that a history position can number (src/kv/common/position.ts). */
export const changesPerRevisionMax = 2 ** 17;
/** The highest revision that a restore accepts (src/kv/snapshot/format.ts). */
export const revisionMax = 2n ** 45n - 1n;
const ttlMin = 2;
const ttlMax = 9_000_000_000n;
/** A file has a checksum if its size is not a multiple of this. */
const blockBytes = 512;
/** Reading is synchronous, so it yields to the event loop after this many rows. */
const rowsPerYield = 2_000;
/** Stands in for a missing hash. No password matches it, but unlike '' it can be replaced by one. */
const noHash = '!';

export interface Progress {
  readonly doneBytes: number;
  readonly totalBytes: number;
}

export type OnProgress = (progress: Progress) => void;

export interface Lease {
  readonly id: bigint;
  /** The TTL in seconds. */
  readonly ttl: number;
}

export interface User {
  readonly name: string;
  /**
   * The hash as Quorate stores it: etcd's bcrypt hash, or '' for a user who was added with
   * `--no-password`.
   */
  readonly passwordHash: string;
  readonly roles: string[];
}

export interface Role {
  readonly name: string;
  readonly permissions: Permission[];
}

/** One write of a key. */
export interface Row extends RowKey {
  /** A tombstone has only the key. */
  readonly kv: KeyValue;
  readonly bytes: number;
}

export class EtcdSnapshot {
  /** False for a `db` file from a data directory. */
  readonly hasChecksum: boolean;
  /** The database may lack its last transaction. */
  readonly hasInvalidMeta: boolean;
  /** -1 before the first compaction. A compaction that is still running counts, as it does for clients. */
  readonly compactRevision: number;
  readonly leases: readonly Lease[];
  readonly users: readonly User[];
  readonly roles: readonly Role[];
  readonly authEnabled: boolean;
  readonly authRevision: number;
  readonly alarms: readonly AlarmType[];
  private readonly file: FileHandle;
  private readonly stats: Stats;
  private readonly bolt: BoltReader;
  private readonly history = { revision: 1, bytes: 0, hasRepeatedKeys: false };

  /** Throws BadSnapshot. The snapshot takes over a file handle, and closes it also if this fails. */
  static async open(
    source: string | FileHandle,
    onProgress: OnProgress = () => {},
  ): Promise<EtcdSnapshot> {
    const file = typeof source === 'string' ? await open(source) : source;
    try {
      const stats = await file.stat();
      const extraBytes = stats.size % blockBytes;
      if (extraBytes !== 0 && extraBytes !== checksumBytes) throw invalidSize(file, stats.size);
      const databaseBytes = stats.size - extraBytes;
      const bolt = new BoltReader(file.fd, databaseBytes);
      const hashedBytes = extraBytes === 0 ? 0 : databaseBytes;
      const totalBytes = hashedBytes + databaseBytes;
      const report = (doneBytes: number) => onProgress({ doneBytes, totalBytes });
      if (hashedBytes > 0) await verifyChecksum(file, hashedBytes, report);
      const snapshot = new EtcdSnapshot(file, stats, bolt);
      await snapshot.checkRows((bytes) => report(hashedBytes + bytes));
      return snapshot;
    } catch (error) {
      await file.close();
      throw error;
    }
  }

  private constructor(file: FileHandle, stats: Stats, bolt: BoltReader) {
    if (!bolt.hasBucket(buckets.key) || !bolt.hasBucket(buckets.meta))
      throw new BadSnapshot(
        'the file is a bbolt database, but it is corrupt or is not an etcd snapshot',
      );
    this.file = file;
    this.stats = stats;
    this.bolt = bolt;
    this.hasChecksum = stats.size % blockBytes !== 0;
    this.hasInvalidMeta = bolt.hasInvalidMeta;
    this.compactRevision = Math.max(
      ...Object.values(metaKeys).map((key) => compactionOf(entryValue(bolt, buckets.meta, key))),
    );
    this.leases = leasesOf(bolt);
    this.users = Array.from(bolt.entries(buckets.users), userOf);
    this.roles = Array.from(bolt.entries(buckets.roles), roleOf);
    this.authEnabled = isAuthEnabled(entryValue(bolt, buckets.auth, authKeys.enabled));
    this.authRevision = authRevisionOf(entryValue(bolt, buckets.auth, authKeys.revision));
    this.alarms = Array.from(
      bolt.entries(buckets.alarm),
      ([key]) => decode(AlarmMemberSchema, key, 'an alarm').alarm,
    );
  }

  get revision(): number {
    return Math.max(this.history.revision, this.compactRevision);
  }

  /** The size of all rows. The file may be much larger, because it has free pages. */
  get historyBytes(): number {
    return this.history.bytes;
  }

  /** Whether any revision writes a key more than once, as nested transactions can. */
  get hasRepeatedKeys(): boolean {
    return this.history.hasRepeatedKeys;
  }

  /** All writes, in the order of the history. Rows that a running compaction would have deleted may remain. */
  *rows(): Generator<Row, void> {
    for (const row of this.allRows()) if (!isBump(row)) yield row;
  }

  /** Throws BadSnapshot if the file was written to since it was opened, as the `db` of a running etcd is. */
  async assertUnchanged(): Promise<void> {
    const { mtimeMs, size } = await this.file.stat();
    if (mtimeMs !== this.stats.mtimeMs || size !== this.stats.size)
      throw new BadSnapshot(
        'the etcd snapshot changed while it was being read; to copy a running etcd, use `etcdctl snapshot save`',
      );
  }

  close(): Promise<void> {
    return this.file.close();
  }

  private *allRows(): Generator<Row, void> {
    for (const entry of this.bolt.entries(buckets.key)) yield rowOf(entry);
  }

  private async checkRows(report: (bytes: number) => void): Promise<void> {
    const { history } = this;
    let [rows, rowsOfRevision] = [0, 0];
    const keysOfRevision = new Set<string>();
    try {
      for (const row of this.allRows()) {
        const revision = Number(row.revision);
        rowsOfRevision = revision === history.revision ? rowsOfRevision + 1 : 1;
        if (rowsOfRevision === 1) keysOfRevision.clear();
        keysOfRevision.add(shortNameOf(row.kv.key));
        history.hasRepeatedKeys ||= keysOfRevision.size < rowsOfRevision;
        history.revision = revision;
        history.bytes += row.bytes;
        checkLimits(row, rowsOfRevision, history.bytes);
        rows += 1;
        if (rows % rowsPerYield !== 0) continue;
        report(history.bytes);
        await setImmediate();
      }
    } finally {
      // If the file has changed, that is the cause of any error above.
      await this.assertUnchanged();
    }
  }
}

/** Throws if the database itself is incomplete. */
function invalidSize(file: FileHandle, size: number): BadSnapshot {
  new BoltReader(file.fd, size);
  if (size % blockBytes < checksumBytes) return truncated(size);
  return corrupt(`it has ${size} bytes, so it is truncated or has extra data at its end`);
}

async function verifyChecksum(
  file: FileHandle,
  databaseBytes: number,
  report: (bytes: number) => void,
): Promise<void> {
  const hash = createHash('sha256');
  let bytes = 0;
  for await (const piece of piecesOf(file, databaseBytes)) {
    hash.update(piece);
    bytes += piece.length;
    report(bytes);
  }
  const { buffer } = await file.read(Buffer.alloc(checksumBytes), 0, checksumBytes, databaseBytes);
  if (!hash.digest().equals(buffer))
    throw corrupt(
      'its checksum does not match. The file is damaged, or a tool such as `etcdutl hashkv` has modified it',
    );
}

function rowOf([key, value]: Entry): Row {
  const rowKey = decodeRowKey(key);
  if (rowKey === null) throw corrupt('a row has an invalid revision');
  const { revision, sub, isTombstone } = rowKey;
  const kv = decode(KeyValueSchema, value, 'a key');
  const row = { revision, sub, isTombstone, kv, bytes: key.length + value.length };
  const isValidPut =
    kv.modRevision === revision &&
    kv.createRevision >= 1n &&
    kv.createRevision <= revision &&
    kv.version >= 1n &&
    kv.version <= revisionMax;
  const isValid = kv.key.length > 0 ? isTombstone || isValidPut : value.length === 0;
  if (!isValid || revision < 1n) throw corrupt(`a row of revision ${revision} is invalid`);
  checkRevision(revision);
  return row;
}

/** Identifies a key in little memory, however long the key is. */
function shortNameOf(key: Uint8Array): string {
  return key.length < 64 ? binaryString(key) : createHash('sha256').update(key).digest('hex');
}

/** `etcdutl snapshot restore --bump-revision` adds an empty row, which only raises the revision. */
function isBump({ kv }: Row): boolean {
  return kv.key.length === 0;
}

function checkRevision(revision: bigint): void {
  if (revision > revisionMax)
    throw new BadSnapshot(
      `the etcd snapshot has revision ${revision}, but Quorate can restore only revisions up to ${revisionMax}`,
    );
}

function checkLimits({ revision, kv }: Row, rowsOfRevision: number, historyBytes: number): void {
  const bytes = kv.key.length + kv.value.length;
  if (bytes > maxRequestBytes)
    throw new BadSnapshot(
      `key ${quoted(kv.key)} has ${bytes} bytes at revision ${revision}, but Quorate's limit is ${maxRequestBytes}; in etcd, delete or shrink the key, compact the history, and take a new snapshot`,
    );
  if (rowsOfRevision > changesPerRevisionMax)
    throw new BadSnapshot(
      `revision ${revision} changes more than ${changesPerRevisionMax} keys, which is Quorate's limit; compact etcd at a later revision with \`etcdctl compaction --physical\`, and take a new snapshot`,
    );
  if (historyBytes > maxQuotaBytes)
    throw new BadSnapshot(
      `the etcd snapshot has more than ${maxQuotaBytes} bytes of keys and history, which is the largest quota of a tenant; compact etcd, and take a new snapshot`,
    );
}

function entryValue(bolt: BoltReader, bucket: string, name: string): Buffer | null {
  const wanted = Buffer.from(name);
  let found: Buffer | null = null;
  for (const [key, value] of bolt.entries(bucket)) if (key.equals(wanted)) found = value;
  return found;
}

function compactionOf(value: Buffer | null): number {
  if (value === null) return -1;
  const rowKey = decodeRowKey(value);
  if (rowKey === null) throw corrupt('its compaction revision is invalid');
  checkRevision(rowKey.revision);
  return Number(rowKey.revision);
}

function leasesOf(bolt: BoltReader): Lease[] {
  const leases: Lease[] = [];
  for (const [key, value] of bolt.entries(buckets.lease)) {
    const { id, ttl } = decode(EtcdLeaseSchema, value, 'a lease');
    if (key.length !== 8 || key.readBigInt64BE() !== id || id === 0n || ttl > ttlMax)
      throw corrupt('a lease is invalid');
    if (leases.length === leasesMax)
      throw new BadSnapshot(
        `the etcd snapshot has more than ${leasesMax} leases, which is Quorate's limit`,
      );
    leases.push({ id, ttl: Math.max(ttlMin, Number(ttl)) });
  }
  return leases;
}

function userOf(entry: Entry): User {
  const { name, password, roles, options } = decode(EtcdUserSchema, entry[1], 'a user');
  const passwordHash = options?.noPassword ? '' : Buffer.from(password).toString() || noHash;
  return { name: checkedName('user', name, entry), passwordHash, roles };
}

function roleOf(entry: Entry): Role {
  const { name, permissions } = decode(EtcdRoleSchema, entry[1], 'a role');
  return { name: checkedName('role', name, entry), permissions };
}

function checkedName(kind: 'user' | 'role', name: Uint8Array, [key, value]: Entry): string {
  if (key.length === 0 || !key.equals(name)) throw corrupt(`a ${kind} is invalid`);
  const advice = 'delete it in etcd, and take a new snapshot';
  if (!isUtf8(key))
    throw new BadSnapshot(`the name of ${kind} ${quoted(key)} is not UTF-8; ${advice}`);
  if (value.length > maxRequestBytes)
    throw new BadSnapshot(
      `${kind} ${quoted(key)} has more than ${maxRequestBytes} bytes; ${advice}`,
    );
  return key.toString();
}

function isAuthEnabled(value: Buffer | null): boolean {
  if (value === null) return false;
  if (value.length !== 1 || value.readUInt8() > 1) throw corrupt('its auth state is invalid');
  return value.readUInt8() === 1;
}

function authRevisionOf(value: Buffer | null): number {
  if (value === null) return 1;
  if (value.length !== 8 || value.readBigUInt64BE() > revisionMax)
    throw corrupt('its auth revision is invalid');
  return Math.max(1, Number(value.readBigUInt64BE()));
}

function decode<Schema extends DescMessage>(
  schema: Schema,
  data: Uint8Array,
  what: string,
): MessageShape<Schema> {
  try {
    return fromBinary(schema, data, { readUnknownFields: false });
  } catch {
    throw corrupt(`${what} cannot be decoded`);
  }
}

function quoted(name: Uint8Array): string {
  return JSON.stringify(Buffer.from(name.subarray(0, 200)).toString());
}
