/**
 * Converts a Quorate snapshot to a file that `etcdutl snapshot restore` accepts, in etcd 3.4 to 3.7. Each row has
 * the bytes that etcd would have written, so etcd computes the same hash for the same history.
 *
 * The file has no `storageVersion`, because an older etcd refuses the version of a newer one. Alarms and members
 * are left out, because they describe the old cluster.
 */

import { createHash } from 'node:crypto';
import type { FileHandle } from 'node:fs/promises';
import {
  create,
  type DescMessage,
  fromBinary,
  type MessageInitShape,
  toBinary,
} from '@bufbuild/protobuf';
import { BadSnapshot, framesOf } from '../../../src/backup/format.ts';
import { bcryptCostOf } from '../../../src/common/auth/bcrypt.ts';
import { RoleRecordSchema, UserRecordSchema } from '../../../src/common/gen/auth_records_pb.js';
import {
  EtcdLeaseSchema,
  EtcdRoleSchema,
  EtcdUserSchema,
} from '../../../src/common/gen/etcd_file_pb.js';
import { KeyValueSchema } from '../../../src/common/gen/mvcc_pb.js';
import {
  SnapshotChunkSchema,
  type SnapshotHeader,
  type SnapshotLease,
  type SnapshotRecord,
  type SnapshotVersion,
} from '../../../src/common/gen/snapshot_pb.js';
import { deadlineOf } from '../../../src/common/keys/fixed-leases.ts';
import { dateMs } from '../../../src/common/runtime/clock.ts';
import type { Entry } from './bolt-format.ts';
import { BoltWriter } from './bolt-writer.ts';
import { openScratchFile, piecesOf } from './files.ts';
import { authKeys, buckets, encodeRowKey, metaKeys, recordKinds } from './schema.ts';

const root = 'root';

export interface Options {
  /** Where the file is built. Default: the system's temporary directory. */
  readonly directory?: string | undefined;
  /** A bcrypt hash to store as the password of the user `root`. */
  readonly rootPasswordHash?: string | undefined;
}

export interface Passwords {
  /** Users whose password was set in Quorate. etcd cannot verify its hash, so the file does not have it. */
  readonly needNewPassword: readonly string[];
  /** Authentication is enabled, and no user with the root role has a password that could be used to set those. */
  readonly isLockedOut: boolean;
}

interface Losses extends Passwords {
  /** The number of scheduled calls, which etcd cannot store. */
  readonly omittedCalls: number;
}

export interface EtcdFile extends Losses {
  /** The size without the checksum. */
  readonly databaseBytes: number;
  /** The database and then, as a piece of its own, its checksum. */
  content(): AsyncGenerator<Buffer, void>;
  close(): Promise<void>;
}

/** Reads the whole Quorate snapshot and verifies its checksum. Throws BadSnapshot. */
export async function etcdFileOf(
  quorateFile: AsyncIterable<Uint8Array>,
  { directory, rootPasswordHash }: Options = {},
): Promise<EtcdFile> {
  const file = await openScratchFile(directory);
  try {
    const bolt = new BoltWriter(file.fd);
    const losses = await writeBuckets(bolt, framesOf(quorateFile), rootPasswordHash);
    const databaseBytes = bolt.finish();
    return {
      ...losses,
      databaseBytes,
      content: () => withChecksum(file, databaseBytes),
      close: () => file.close(),
    };
  } catch (error) {
    await file.close();
    throw error;
  }
}

/** Describes what the file lacks, for whoever restores it. */
export function warningsOf(file: Losses): string[] {
  const { omittedCalls } = file;
  const calls = `the file leaves out the tenant's scheduled calls (${omittedCalls}), because etcd cannot store them; \`quorate scheduled list\` shows them`;
  return [passwordWarningOf(file) ?? [], omittedCalls > 0 ? calls : []].flat();
}

export function passwordWarningOf({ needNewPassword, isLockedOut }: Passwords): string | null {
  if (needNewPassword.length === 0) return null;
  const names = needNewPassword.map((name) => JSON.stringify(name)).join(', ');
  const advice = isLockedOut
    ? 'No user with the root role will be able to log in with a password: use `quorate snapshot --format etcd --root-password`, or log in to etcd with a client certificate for root'
    : 'Set it with `etcdctl user passwd`';
  return `these users will need a new password in etcd, which cannot verify Quorate's hashes: ${names}. ${advice}`;
}

async function* withChecksum(file: FileHandle, bytes: number): AsyncGenerator<Buffer, void> {
  const hash = createHash('sha256');
  for await (const piece of piecesOf(file, bytes)) {
    hash.update(piece);
    yield piece;
  }
  yield hash.digest();
}

async function writeBuckets(
  bolt: BoltWriter,
  frames: AsyncIterable<Uint8Array>,
  rootPasswordHash: string | undefined,
): Promise<Losses> {
  for (const name of Object.values(buckets)) bolt.bucket(name);
  const keys = bolt.bucket(buckets.key);
  let header: SnapshotHeader | undefined;
  let lastRevision = 1n;
  const leases: Entry[] = [];
  const records: SnapshotRecord[] = [];
  let omittedCalls = 0;
  for await (const frame of frames) {
    const chunk = fromBinary(SnapshotChunkSchema, frame);
    header ??= chunk.header;
    for (const version of chunk.versions.filter(isComplete)) {
      keys.add(rowOf(version));
      lastRevision = version.rev;
    }
    const nowMs = Number(header?.openedMs) || dateMs();
    leases.push(...chunk.leases.map((lease) => leaseEntry(lease, nowMs)));
    for (const record of chunk.records)
      if (record.kind === recordKinds.call) omittedCalls += 1;
      else if (record.kind === recordKinds.user || record.kind === recordKinds.role)
        records.push(record);
  }
  if (header === undefined) throw new BadSnapshot('the snapshot is corrupt: its header is missing');
  // etcd derives its revision from the last row and the compaction. `etcdutl` raises it with an empty row, too.
  if (header.revision > lastRevision && header.revision > header.compactRevision)
    keys.add([revisionKey(header.revision), Buffer.alloc(0)]);
  addSorted(bolt, buckets.meta, compactionEntries(header, lastRevision));
  addSorted(bolt, buckets.lease, leases);
  return { ...writeAuth(bolt, header, records, rootPasswordHash), omittedCalls };
}

/**
 * Older rules kept no version number for a put that was replaced within its revision. Watches omit such a put, and
 * so does the file.
 */
function isComplete({ value, version }: SnapshotVersion): boolean {
  return value === undefined || version > 0n;
}

function rowOf({ rev, sub, key, value, created, version, lease }: SnapshotVersion): Entry {
  const isTombstone = value === undefined;
  const kv = isTombstone
    ? { key }
    : { key, value, createRevision: created, modRevision: rev, version, lease: BigInt(lease) };
  return [
    encodeRowKey({ revision: rev, sub: BigInt(sub), isTombstone }),
    encode(KeyValueSchema, kv),
  ];
}

function compactionEntries(header: SnapshotHeader, lastRevision: bigint): Entry[] {
  const { compactRevision, purgedRevision } = header;
  if (compactRevision < 0n) return [];
  // etcd resumes an unfinished compaction. But 3.4 takes its revision only from a finished one.
  const isFinished = purgedRevision >= compactRevision || lastRevision < compactRevision;
  const names = isFinished ? Object.values(metaKeys) : [metaKeys.scheduledCompaction];
  return names.map((name) => [Buffer.from(name), revisionKey(compactRevision)]);
}

function revisionKey(revision: bigint): Buffer {
  return encodeRowKey({ revision, sub: 0n, isTombstone: false });
}

/**
 * etcd has no deadlines, so a fixed lease gets the time that it has left. An expired lease may still have keys,
 * which etcd deletes within seconds.
 */
function leaseEntry({ id, ttl: granted, fixedTtlMs }: SnapshotLease, nowMs: number): Entry {
  const ttl =
    fixedTtlMs > 0n ? BigInt(Math.ceil((deadlineOf(String(id)) - nowMs) / 1_000)) : granted;
  return [int64(id), encode(EtcdLeaseSchema, { id, ttl: ttl < 1n ? 1n : ttl })];
}

function writeAuth(
  bolt: BoltWriter,
  { authEnabled, authRevision }: SnapshotHeader,
  records: readonly SnapshotRecord[],
  rootPasswordHash: string | undefined,
): Passwords {
  const users = records
    .filter(({ kind }) => kind === recordKinds.user)
    .map(({ name, data }) => {
      const { password, roles } = fromBinary(UserRecordSchema, data);
      const hash = (name === root ? rootPasswordHash : undefined) ?? password;
      return {
        name,
        roles,
        hash: bcryptCostOf(hash) === null ? '' : hash,
        noPassword: hash === '',
      };
    });
  const userEntries = users.map(({ name: text, roles, hash, noPassword }): Entry => {
    const [name, password] = [Buffer.from(text), Buffer.from(hash)];
    return [name, encode(EtcdUserSchema, { name, password, roles, options: { noPassword } })];
  });
  const roleEntries = records
    .filter(({ kind }) => kind === recordKinds.role)
    .map((record): Entry => {
      const name = Buffer.from(record.name);
      const { permissions } = fromBinary(RoleRecordSchema, record.data);
      return [name, encode(EtcdRoleSchema, { name, permissions })];
    });
  addSorted(bolt, buckets.users, userEntries);
  addSorted(bolt, buckets.roles, roleEntries);
  addSorted(bolt, buckets.auth, [
    [Buffer.from(authKeys.enabled), Buffer.of(authEnabled ? 1 : 0)],
    [Buffer.from(authKeys.revision), int64(authRevision === 0n ? 1n : authRevision)],
  ]);
  const lost = users.filter(({ hash, noPassword }) => hash === '' && !noPassword);
  const canAdminLogIn = users.some(({ hash, roles }) => hash !== '' && roles.includes(root));
  return {
    needNewPassword: lost.map(({ name }) => name),
    isLockedOut: authEnabled && lost.length > 0 && !canAdminLogIn,
  };
}

function addSorted(bolt: BoltWriter, bucket: string, entries: readonly Entry[]): void {
  for (const entry of entries.toSorted(([a], [b]) => a.compare(b))) bolt.bucket(bucket).add(entry);
}

function int64(value: bigint): Buffer {
  const bytes = Buffer.alloc(8);
  bytes.writeBigInt64BE(value);
  return bytes;
}

function encode<Schema extends DescMessage>(schema: Schema, fields: MessageInitShape<Schema>) {
  const bytes = toBinary(schema, create(schema, fields));
  return Buffer.from(bytes.buffer, bytes.byteOffset, bytes.length);
}
