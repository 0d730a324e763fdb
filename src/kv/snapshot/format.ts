/**
 * The format of snapshot chunks: header, versions, leases, results and records as protobuf
 * (snapshot.proto).
 */

import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  type SnapshotChunk,
  SnapshotChunkSchema,
  type SnapshotHeader,
  SnapshotHeaderSchema,
  SnapshotLeaseSchema,
  SnapshotOnceSchema,
  SnapshotRecordSchema,
  type SnapshotVersion,
  SnapshotVersionSchema,
} from '../../common/gen/snapshot_pb.js';
import { maxRevision } from '../common/position.ts';
import {
  authRulesVersion,
  deadlineRulesVersion,
  historyRulesVersion,
  leaseRulesVersion,
  migrationRulesVersion,
} from '../common/rules-versions.ts';
import type { FixedLease } from '../state/fixed-leases.ts';
import type { Lease } from '../state/leases.ts';
import { kinds, notInBackups } from '../state/records.ts';
import type { StateRecord } from '../state/state-record.ts';
import type { LoadedVersion } from '../storage/loader.ts';
import type { OnceRecord } from '../storage/response-rows.ts';
import type { Progress } from '../storage/schema.ts';
import type { Version } from '../storage/version.ts';

/**
 * A new format is added when a receiver that skips unknown fields would install a wrong state. A
 * state created under older rules is sent in the format of those rules, so that older code can
 * receive it.
 */
export const formats = {
  keys: 1,
  leases: 2,
  records: 3,
  times: 4,
  siblings: 5,
  deadlines: 6,
} as const;

/** The maximum size of a version, apart from its key, value and author. */
export const versionOverheadBytes = 84;

/** The maximum size of a lease. */
export const leaseBytesMax = 32;

/** The maximum size of a header. */
export const headerBytesMax = 120;

/** The maximum size of a stored result apart from its data, including its hashes. */
export const onceOverheadBytes = 80;

/** The maximum size of a record, apart from its name and data. */
export const recordOverheadBytes = 32;

/** Returns the header of a snapshot with the keys at `revision`, or at the current one if it is 0. */
export function headerOf(progress: Progress, revision = 0): SnapshotHeader {
  const isPast = revision > 0 && revision < progress.revision;
  return create(SnapshotHeaderSchema, {
    isPast,
    format: formatOf(progress),
    rulesVersion: progress.rulesVersion,
    appliedIndex: BigInt(progress.appliedIndex),
    revision: BigInt(isPast ? revision : progress.revision),
    compactRevision: BigInt(progress.compactRevision),
    purgedRevision: BigInt(progress.purgedRevision),
    scanRevision: BigInt(progress.scanRevision),
    scanSub: progress.scanSub,
    onceFirst: BigInt(isPast ? progress.onceLast + 1 : progress.onceFirst),
    onceLast: BigInt(progress.onceLast),
    authRevision: BigInt(progress.authRevision === 1 ? 0 : progress.authRevision),
    authEnabled: progress.authEnabled,
    timeMs: BigInt(progress.timeMs),
  });
}

function formatOf({ rulesVersion }: Progress): number {
  if (rulesVersion >= deadlineRulesVersion) return formats.deadlines;
  if (rulesVersion >= migrationRulesVersion) return formats.siblings;
  if (rulesVersion >= historyRulesVersion) return formats.times;
  if (rulesVersion >= authRulesVersion) return formats.records;
  return rulesVersion >= leaseRulesVersion ? formats.leases : formats.keys;
}

export function progressOf(header: SnapshotHeader): Progress {
  return {
    rulesVersion: header.rulesVersion,
    appliedIndex: Number(header.appliedIndex),
    revision: Number(header.revision),
    compactRevision: Number(header.compactRevision),
    purgedRevision: Number(header.purgedRevision),
    scanRevision: Number(header.scanRevision),
    scanSub: header.scanSub,
    // A sender with the first rules leaves these fields out.
    onceFirst: Math.max(1, Number(header.onceFirst)),
    onceLast: Number(header.onceLast),
    authRevision: Math.max(1, Number(header.authRevision)),
    authEnabled: header.authEnabled,
    timeMs: Number(header.timeMs),
  };
}

export function encodeHeader(header: SnapshotHeader): Uint8Array {
  return toBinary(SnapshotHeaderSchema, header);
}

/** Reads a header that this member has written itself. */
export function decodeHeader(data: Uint8Array): SnapshotHeader {
  return fromBinary(SnapshotHeaderSchema, data);
}

/** `isAttached` is true if the key has this version's lease in the snapshot's state. */
export function toSnapshotVersion(found: Version, isAttached: boolean): SnapshotVersion {
  const message = create(SnapshotVersionSchema);
  message.rev = BigInt(found.rev);
  message.sub = found.sub;
  message.key = found.key;
  if (found.value !== null) message.value = found.value;
  if (found.isReplaced) {
    message.replaced = true;
    if (!found.hasSiblings) return message;
    message.sibling = true;
  }
  message.created = BigInt(found.created);
  message.version = BigInt(found.version);
  message.lease = found.lease;
  message.attached = isAttached;
  message.timeMs = BigInt(found.time ?? 0);
  message.who = found.who;
  return message;
}

export function fromSnapshotVersion(message: SnapshotVersion): LoadedVersion {
  const { sub, key, value = null, lease, timeMs, replaced } = message;
  return {
    rev: Number(message.rev),
    sub,
    key,
    value,
    created: Number(message.created),
    version: Number(message.version),
    lease,
    time: timeMs === 0n ? null : Number(timeMs),
    who: message.who,
    isReplaced: replaced,
    hasSiblings: message.sibling,
  };
}

export function encodeChunk(
  header: SnapshotHeader | null,
  versions: SnapshotVersion[],
  leases: readonly (Lease | FixedLease)[],
  onces: readonly OnceRecord[] = [],
): Uint8Array {
  const chunk = create(SnapshotChunkSchema);
  if (header) chunk.header = header;
  chunk.versions = versions;
  chunk.leases = leases.map((lease) =>
    create(
      SnapshotLeaseSchema,
      'id' in lease
        ? { id: lease.id, grant: BigInt(lease.grant), ttl: BigInt(lease.ttl) }
        : { id: BigInt(lease[0]), fixedTtlMs: BigInt(lease[1]) },
    ),
  );
  chunk.onces = onces.map(({ seq, time, ...rest }) =>
    create(SnapshotOnceSchema, { ...rest, seq: BigInt(seq), time: BigInt(time) }),
  );
  return toBinary(SnapshotChunkSchema, chunk);
}

/** Records travel in chunks of their own. */
export function encodeRecordChunk(rows: readonly StateRecord[]): Uint8Array {
  const records = rows.map(({ since, ...rest }) =>
    create(SnapshotRecordSchema, { ...rest, since: BigInt(since) }),
  );
  return toBinary(SnapshotChunkSchema, create(SnapshotChunkSchema, { records }));
}

/**
 * Prepares a chunk for restoring into a new group, by removing the old group's member records and
 * the records that no backup should have. Returns null if the data is not a chunk, or if code with
 * these rules cannot install it.
 */
export function installable(data: Uint8Array, newestRules: number): Uint8Array | null {
  const chunk = decodeChunk(data);
  if (!chunk || (chunk.header && !isValidHeader(chunk.header, newestRules))) return null;
  const isExcluded = (kind: number) => kind === kinds.member || notInBackups.has(kind);
  const records = chunk.records.filter(({ kind }) => !isExcluded(kind));
  if (records.length === chunk.records.length) return data;
  return toBinary(SnapshotChunkSchema, { ...chunk, records });
}

/** Twice this index is still an exact number. */
const validIndexMax = 2n ** 51n;
/** Twice this revision, or this revision with a bump, still fits into a position of the history. */
const validRevisionMax = BigInt(maxRevision) / 2n;

function isValidHeader(header: SnapshotHeader, newestRules: number): boolean {
  const { rulesVersion, appliedIndex, revision, compactRevision } = header;
  if (rulesVersion > newestRules || appliedIndex < 1n || appliedIndex > validIndexMax) return false;
  return revision >= 1n && revision <= validRevisionMax && compactRevision <= revision;
}

/** Returns null if the data is not a chunk, or has a format that this code does not know. */
export function decodeChunk(data: Uint8Array): SnapshotChunk | null {
  try {
    const chunk = fromBinary(SnapshotChunkSchema, data);
    const format = chunk.header?.format ?? formats.records;
    return format < formats.keys || format > formats.deadlines ? null : chunk;
  } catch {
    return null;
  }
}
