/**
 * Converts an etcd snapshot to Quorate's format, as a stream. Both formats list the writes in the order of the
 * history, so memory use does not depend on the number of keys.
 *
 * Alarms and members are left out, because they describe the old cluster.
 */
import { create, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { fileOf } from '../../../src/backup/chain.ts';
import { RoleRecordSchema, UserRecordSchema } from '../../../src/common/gen/auth_records_pb.js';
import {
  SnapshotChunkSchema,
  type SnapshotRecord,
  SnapshotRecordSchema,
  type SnapshotVersion,
  SnapshotVersionSchema,
} from '../../../src/common/gen/snapshot_pb.js';
import { binaryString } from '../../../src/common/util/intervals.ts';
import { changesPerRevisionMax, type EtcdSnapshot, type OnProgress, type Row } from './read.ts';
import { recordKinds } from './schema.ts';

/** The oldest snapshot format and rules that can hold the data. */
const versions = {
  usual: { format: 3, rulesVersion: 3 },
  repeatedKeys: { format: 5, rulesVersion: 15 },
} as const;
/** The new group's log starts after `appliedIndex`. Leases and records count as written before that. */
const appliedIndex = 2n;
const writtenAt = 1n;
/** A member writes each chunk in one turn. */
const chunkItemsMax = 200;
const chunkBytesMax = 256 * 1024;

/** Returns the body for `POST /v1/restore`. Throws BadSnapshot. */
export function quorateFileOf(
  snapshot: EtcdSnapshot,
  onProgress: OnProgress = () => {},
): AsyncGenerator<Uint8Array> {
  return fileOf(chunksOf(snapshot, onProgress));
}

async function* chunksOf(
  snapshot: EtcdSnapshot,
  onProgress: OnProgress,
): AsyncGenerator<Uint8Array> {
  // No revision is marked as purged, so the store deletes whatever etcd's compaction had not reached yet.
  yield encode({
    header: {
      ...(snapshot.hasRepeatedKeys ? versions.repeatedKeys : versions.usual),
      appliedIndex,
      revision: BigInt(snapshot.revision),
      compactRevision: BigInt(snapshot.compactRevision),
      authRevision: BigInt(snapshot.authRevision),
      authEnabled: snapshot.authEnabled,
    },
  });
  let doneBytes = 0;
  for (const batch of batches(versionsOf(snapshot), ({ bytes }) => bytes)) {
    yield encode({ versions: batch.map(({ version }) => version) });
    for (const { bytes } of batch) doneBytes += bytes;
    onProgress({ doneBytes, totalBytes: snapshot.historyBytes });
  }
  for (const batch of batches(snapshot.leases, () => 0))
    yield encode({
      leases: batch.map(({ id, ttl }) => ({ id, grant: writtenAt, ttl: BigInt(ttl) })),
    });
  for (const batch of batches(
    authRecordsOf(snapshot),
    ({ name, data }) => name.length + data.length,
  ))
    yield encode({ records: batch });
  await snapshot.assertUnchanged();
}

/**
 * Nested transactions can write a key twice in one revision, and the earlier write must then be marked as
 * replaced. A second scan therefore runs one revision ahead.
 */
function* versionsOf(snapshot: EtcdSnapshot) {
  const rows = snapshot.rows();
  for (const { count, lastSub, lastWrites } of revisionsOf(snapshot.rows())) {
    // A write may be all that compaction has left of a revision that was too large for the store.
    const isRenumbered = lastSub >= changesPerRevisionMax;
    for (let index = 0; index < count; index += 1) {
      const row = rows.next().value as Row;
      const version = versionOf(row);
      version.sub = isRenumbered ? index : Number(row.sub);
      version.replaced = (lastWrites.get(binaryString(row.kv.key)) ?? row.sub) > row.sub;
      version.sibling = version.replaced;
      // Finding each key's newest write would take memory. The store ignores attachments of older ones.
      version.attached = version.lease !== '' && !version.replaced;
      yield { version, bytes: row.bytes };
    }
  }
}

interface Revision {
  readonly revision: bigint;
  count: number;
  lastSub: bigint;
  /**
   * The last write of each key that the revision puts. Keys that it only deletes are left out, because they are
   * written once and there may be very many.
   */
  readonly lastWrites: Map<string, bigint>;
}

function* revisionsOf(rows: Iterable<Row>): Generator<Revision, void> {
  let current: Revision | undefined;
  for (const { revision, sub, isTombstone, kv } of rows) {
    if (current?.revision !== revision) {
      if (current) yield current;
      current = { revision, count: 0, lastSub: sub, lastWrites: new Map() };
    }
    current.count += 1;
    current.lastSub = sub;
    const key = binaryString(kv.key);
    if (!isTombstone || current.lastWrites.has(key)) current.lastWrites.set(key, sub);
  }
  if (current) yield current;
}

function versionOf({ revision, isTombstone, kv }: Row): SnapshotVersion {
  const version = create(SnapshotVersionSchema);
  version.rev = revision;
  version.key = kv.key;
  if (isTombstone) return version;
  version.value = kv.value;
  version.created = kv.createRevision;
  version.version = kv.version;
  version.lease = kv.lease === 0n ? '' : kv.lease.toString();
  return version;
}

function authRecordsOf({ users, roles, authRevision }: EtcdSnapshot): SnapshotRecord[] {
  const record = (kind: number, name: string, data: Uint8Array) =>
    create(SnapshotRecordSchema, { kind, name, since: writtenAt, data });
  const version = BigInt(authRevision);
  return [
    ...users.map(({ name, passwordHash, roles }) => {
      const user = create(UserRecordSchema, { password: passwordHash, roles, version });
      return record(recordKinds.user, name, toBinary(UserRecordSchema, user));
    }),
    ...roles.map(({ name, permissions }) => {
      const role = create(RoleRecordSchema, { permissions });
      return record(recordKinds.role, name, toBinary(RoleRecordSchema, role));
    }),
  ];
}

/** An item that is larger than a chunk gets a batch of its own. */
function* batches<Item>(items: Iterable<Item>, sizeOf: (item: Item) => number): Generator<Item[]> {
  let batch: Item[] = [];
  let bytes = 0;
  for (const item of items) {
    bytes += sizeOf(item);
    if (batch.length === chunkItemsMax || (batch.length > 0 && bytes > chunkBytesMax)) {
      yield batch;
      batch = [];
      bytes = sizeOf(item);
    }
    batch.push(item);
  }
  if (batch.length > 0) yield batch;
}

function encode(chunk: MessageInitShape<typeof SnapshotChunkSchema>): Uint8Array {
  return toBinary(SnapshotChunkSchema, create(SnapshotChunkSchema, chunk));
}
