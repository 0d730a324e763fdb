/** Generates etcd's files from random histories, and moves them through a state machine. */
import { createHash } from 'node:crypto';
import { writeFile } from 'node:fs/promises';
import { buffer } from 'node:stream/consumers';
import { create, toBinary } from '@bufbuild/protobuf';
import type { Entry } from '../../../etcd/node/etcd-file/bolt-format.ts';
import { BoltReader } from '../../../etcd/node/etcd-file/bolt-reader.ts';
import { BoltWriter } from '../../../etcd/node/etcd-file/bolt-writer.ts';
import { openScratchFile } from '../../../etcd/node/etcd-file/files.ts';
import { etcdFileOf, type Options } from '../../../etcd/node/etcd-file/from-quorate.ts';
import { EtcdSnapshot } from '../../../etcd/node/etcd-file/read.ts';
import { encodeRowKey } from '../../../etcd/node/etcd-file/schema.ts';
import { quorateFileOf } from '../../../etcd/node/etcd-file/to-quorate.ts';
import { fileOf } from '../../../src/backup/chain.ts';
import { framesOf } from '../../../src/backup/format.ts';
import {
  EtcdLeaseSchema,
  EtcdRoleSchema,
  EtcdUserSchema,
} from '../../../src/common/gen/etcd_file_pb.js';
import { KeyValueSchema } from '../../../src/common/gen/mvcc_pb.js';
import { currentRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { installable } from '../../../src/kv/snapshot/format.ts';
import { Machine } from '../../kv/support.ts';
import type { Random } from '../../support/random.ts';

export interface Write {
  readonly revision: number;
  readonly sub: number;
  readonly key: string;
  /** A tombstone has no `put`. */
  readonly put?: { value: Buffer; created: number; version: number; lease: bigint };
}

export type Buckets = Record<string, Entry[]>;

export interface History {
  readonly revision: number;
  readonly compactRevision: number;
  /** All writes, including those that were compacted. */
  readonly writes: readonly Write[];
  readonly buckets: Buckets;
}

export const leaseIds = [7n, 2n ** 63n - 1n, -5n];
/** The hash of the password `sesame`, created by etcd 3.4 with `--bcrypt-cost 4`. */
export const bcryptHash = '$2a$04$jWlvwoB.RUmMTxgN/Vnp4ua8vD1ooDHXXhe7YWT3JlgpRvgBq0D3u';

export function randomHistory(random: Random): History {
  const revision = random.integer(1, 120);
  const writes: Write[] = [];
  const live = new Map<string, NonNullable<Write['put']>>();
  for (let at = 2; at <= revision; at += 1) {
    const putKeys = new Set<string>();
    for (let sub = 0, count = random.pick([1, 1, 1, 2, 5]); sub < count; sub += 1) {
      const key = `k\xff${random.integer(0, 12)}`;
      const old = live.get(key);
      // etcd allows one put of a key in a revision, and deletes before and after it.
      if (old && (putKeys.has(key) || random.next() < 0.3)) {
        live.delete(key);
        writes.push({ revision: at, sub, key });
      } else if (putKeys.has(key)) break;
      else {
        const put = {
          value: Buffer.alloc(random.pick([0, 1, 20, 20, 700, 9_000]), random.integer(0, 255)),
          created: old?.created ?? at,
          version: (old?.version ?? 0) + 1,
          lease: random.pick([0n, 0n, ...leaseIds]),
        };
        live.set(key, put);
        putKeys.add(key);
        writes.push({ revision: at, sub, key, put });
      }
    }
  }
  const compactRevision = random.pick([-1, revision, random.integer(1, revision)]);
  // The snapshot may have been taken while the compaction was deleting rows.
  const purged = random.pick([compactRevision, random.integer(0, Math.max(0, compactRevision))]);
  const keepsTombstones = random.next() < 0.5;
  const newest = new Set(newestAt(writes, compactRevision));
  const isKept = (write: Write) =>
    write.revision > purged ||
    (newest.has(write) && (write.put || (keepsTombstones && write.revision === compactRevision)));
  const marks = [
    ...(purged === compactRevision ? ['finishedCompactRev'] : []),
    'scheduledCompactRev',
  ];
  const buckets = {
    key: writes.filter(isKept).map(rowOf),
    meta: compactRevision < 0 ? [] : marks.map((name) => compactionMark(name, compactRevision)),
    lease: leaseIds.map((id) => leaseOf(id, 60n)),
    auth: [
      [Buffer.from('authEnabled'), Buffer.of(1)],
      [Buffer.from('authRevision'), int64(9n)],
    ] satisfies Entry[],
    authUsers: [userOf('certified', null, ['reader']), userOf('root', bcryptHash, ['root'])],
    authRoles: [roleOf('reader', 'k')],
  };
  return { revision, compactRevision, writes, buckets };
}

/** The last write of each key up to this revision. */
export function newestAt(writes: readonly Write[], revision: number): Write[] {
  const past = writes.filter((write) => write.revision <= revision);
  return [...new Map(past.map((write) => [write.key, write])).values()];
}

export function rowOf({ revision, sub, key, put }: Write): Entry {
  const kv = create(KeyValueSchema, {
    key: Buffer.from(key, 'latin1'),
    ...(put && {
      value: put.value,
      lease: put.lease,
      createRevision: BigInt(put.created),
      modRevision: BigInt(revision),
      version: BigInt(put.version),
    }),
  });
  return [rowKey(revision, sub, !put), Buffer.from(toBinary(KeyValueSchema, kv))];
}

export function rowKey(revision: number, sub = 0, isTombstone = false): Buffer {
  return encodeRowKey({ revision: BigInt(revision), sub: BigInt(sub), isTombstone });
}

export function compactionMark(name: string, revision: number): Entry {
  return [Buffer.from(name), rowKey(revision)];
}

export function leaseOf(id: bigint, ttl: bigint): Entry {
  return [int64(id), Buffer.from(toBinary(EtcdLeaseSchema, create(EtcdLeaseSchema, { id, ttl })))];
}

/** `hash` is null for a user who was added with `--no-password`. */
export function userOf(text: string, hash: string | null, roles: string[]): Entry {
  const [name, password] = [Buffer.from(text, 'latin1'), Buffer.from(hash ?? '')];
  const options = { noPassword: hash === null };
  const user = create(EtcdUserSchema, { name, password, roles, options });
  return [name, Buffer.from(toBinary(EtcdUserSchema, user))];
}

function roleOf(text: string, key: string): Entry {
  const name = Buffer.from(text);
  const role = create(EtcdRoleSchema, { name, permissions: [{ key: Buffer.from(key) }] });
  return [name, Buffer.from(toBinary(EtcdRoleSchema, role))];
}

function int64(value: bigint): Buffer {
  const bytes = Buffer.alloc(8);
  bytes.writeBigInt64BE(value);
  return bytes;
}

/** A database without a checksum. */
export async function databaseOf(buckets: Buckets, pageBytes?: number): Promise<Buffer> {
  await using file = await openScratchFile();
  const bolt = new BoltWriter(file.fd, pageBytes);
  for (const [name, entries] of Object.entries(buckets)) {
    const bucket = bolt.bucket(name);
    for (const entry of entries) bucket.add(entry);
  }
  bolt.finish();
  return await file.readFile();
}

export function withChecksum(database: Buffer): Buffer {
  return Buffer.concat([database, createHash('sha256').update(database).digest()]);
}

export async function bucketsOf(bytes: Buffer, names: readonly string[]): Promise<Buckets> {
  await using file = await scratchFileWith(bytes);
  const bolt = new BoltReader(file.fd, bytes.length);
  return Object.fromEntries(names.map((name) => [name, [...bolt.entries(name)]]));
}

export async function openBytes(bytes: Buffer): Promise<EtcdSnapshot> {
  return EtcdSnapshot.open(await scratchFileWith(bytes));
}

async function scratchFileWith(bytes: Buffer) {
  const file = await openScratchFile();
  await writeFile(file, bytes);
  return file;
}

/** The chunks of Quorate's snapshot. */
export async function convert(bytes: Buffer): Promise<Uint8Array[]> {
  const snapshot = await openBytes(bytes);
  const chunks: Uint8Array[] = [];
  try {
    for await (const chunk of framesOf(quorateFileOf(snapshot))) chunks.push(chunk);
    return chunks;
  } finally {
    await snapshot.close();
  }
}

/** Installs the file as a member does for `POST /v1/restore`. */
export async function restore(bytes: Buffer): Promise<Machine> {
  const store = new Machine();
  const { machine } = store;
  machine.beginReceive('etcd');
  for (const [at, data] of (await convert(bytes)).entries()) {
    const chunk = installable(data, currentRulesVersion);
    const receipt = chunk && machine.receiveChunk('etcd', `${at || ''}`, chunk, `${at + 1}`);
    if (receipt !== 'received') throw new Error(`chunk ${at} was refused: ${receipt}`);
  }
  machine.completeReceive();
  machine.install();
  return store;
}

/** Returns the file that `quorate snapshot --format etcd` writes. */
export async function save({ machine }: Machine, options?: Options) {
  async function* chunks() {
    machine.openSnapshot('save');
    for (let cursor: string | null | undefined = ''; typeof cursor === 'string';) {
      const chunk = machine.readChunk('save', cursor, 256 * 1024);
      if (chunk?.data.length) yield chunk.data;
      cursor = chunk?.next;
    }
    machine.closeSnapshot();
  }
  const file = await etcdFileOf(fileOf(chunks()), options);
  return { ...file, bytes: await buffer(file.content()).finally(() => file.close()) };
}
