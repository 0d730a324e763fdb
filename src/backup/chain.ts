/**
 * Incremental backups, which contain only the changes since the previous backup. A chain is a full
 * backup followed by its incremental backups, and together they form a snapshot. Each checksum
 * covers the previous one, so no backup can be missing or out of order.
 *
 * The history never changes, and an incremental backup is created only if nothing after its
 * predecessor has been compacted. So the versions of all backups in a chain, concatenated, are the
 * history. Leases and all other state come from the last backup. The full backup may have versions
 * that were compacted since, so the new tenant compacts them again.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  SnapshotChunkSchema,
  type SnapshotHeader,
  type SnapshotVersion,
} from '../common/gen/snapshot_pb.js';
import { joinBytes } from '../common/util/bytes.ts';
import { binaryString } from '../common/util/intervals.ts';
import type { Files } from './files.ts';
import { BadSnapshot, checksumBytes, framesOf, SnapshotWriter } from './format.ts';
import { contentOf } from './parts.ts';
import type { Backup } from './saved.ts';

type Parts = Pick<Backup, 'parts'>;
type Readable = Pick<Files, 'read'>;

/** Lets a reader continue in the middle of a large backup. */
interface Resumption {
  /** The index of the full backup's part at which the frames begin. */
  readonly part: number;
  /** Called before a part of the full backup is read, after all frames of the parts before it. */
  onPart(part: number): void;
}

const fromStart: Resumption = { part: 0, onPart: () => {} };

/** Yields the frames of the snapshot that a chain from `chainOf` forms. Throws BadSnapshot. */
export async function* framesOfChain(
  files: Readable,
  chain: readonly Parts[],
  { part, onPart } = fromStart,
): AsyncGenerator<Uint8Array, void> {
  const [first, ...incrementals] = chain;
  if (first === undefined) throw new BadSnapshot('no backup file was given');
  const { parts } = first;
  async function* full() {
    for (let at = part; at < parts.length; at += 1) {
      onPart(at);
      yield* files.read(parts[at] as string);
    }
  }
  let previousChecksum =
    part > 0 ? await checksumOf(files, { parts: parts.slice(0, part) }) : undefined;
  if (incrementals.length === 0) {
    yield* framesOf(full(), previousChecksum);
    return;
  }
  const { newest, attached } = await scanIncrementals(files, first, incrementals);
  const { purgedRevision, scanRevision } = await headerOf(files, first);
  const header = { ...newest, purgedRevision, scanRevision, scanSub: 0 };
  if (part === 0) yield toBinary(SnapshotChunkSchema, create(SnapshotChunkSchema, { header }));
  for (const [at, backup] of chain.entries())
    previousChecksum = yield* mapFrames(
      framesOf(at === 0 ? full() : contentOf(files, backup), previousChecksum),
      (frame) => {
        const chunk = decode(frame);
        for (const version of chunk.versions)
          if (version.attached)
            version.attached = at === (attached.get(attachmentOf(version)) ?? 0);
        const { versions } = chunk;
        const { leases, onces, records } = backup === incrementals.at(-1) ? chunk : noState;
        const isEmpty = versions.length + leases.length + onces.length + records.length === 0;
        const remainder = create(SnapshotChunkSchema, { versions, leases, onces, records });
        return isEmpty ? null : toBinary(SnapshotChunkSchema, remainder);
      },
    );
}

/** A frame is decoded before the checksum that covers it has been read. */
function decode(frame: Uint8Array) {
  try {
    return fromBinary(SnapshotChunkSchema, frame);
  } catch {
    throw new BadSnapshot('the backup is corrupt: one of its chunks cannot be decoded');
  }
}

const noState = { leases: [], onces: [], records: [] };

/**
 * Yields the result of `transform` for each frame, skipping nulls. Returns the return value of
 * `frames`.
 */
async function* mapFrames(
  frames: AsyncGenerator<Uint8Array, Uint8Array>,
  transform: (frame: Uint8Array) => Uint8Array | null,
): AsyncGenerator<Uint8Array, Uint8Array> {
  for (;;) {
    const { done, value } = await frames.next();
    if (done) return value;
    const changed = transform(value);
    if (changed !== null) yield changed;
  }
}

/**
 * Returns the header of the last backup, and the position in the chain at which each key was last
 * attached to each lease. A rewritten key may have the same lease in several backups, but may be
 * attached only once.
 */
async function scanIncrementals(files: Readable, first: Parts, incrementals: readonly Parts[]) {
  const attached = new Map<string, number>();
  let newest: SnapshotHeader | undefined;
  let previousChecksum = await checksumOf(files, first);
  for (const [at, backup] of incrementals.entries()) {
    const frames = mapFrames(framesOf(contentOf(files, backup), previousChecksum), (frame) => {
      const { header, versions } = decode(frame);
      newest = header ?? newest;
      for (const version of versions)
        if (version.attached) attached.set(attachmentOf(version), at + 1);
      return null;
    });
    previousChecksum = (await frames.next()).value as Uint8Array;
  }
  if (newest === undefined) throw new BadSnapshot('the backup is corrupt: its header is missing');
  return { newest, attached };
}

const attachmentOf = ({ lease, key }: SnapshotVersion) => `${lease} ${binaryString(key)}`;

/** Returns a backup's checksum, which is at the end of its last part. That part is small. */
async function checksumOf(files: Readable, { parts }: Parts): Promise<Uint8Array> {
  const pieces: Uint8Array[] = [];
  for await (const piece of contentOf(files, { parts: parts.slice(-1) })) pieces.push(piece);
  return joinBytes(pieces).slice(-checksumBytes);
}

async function headerOf(files: Readable, backup: Parts): Promise<SnapshotHeader> {
  const content = contentOf(files, backup);
  try {
    const { done, value } = await framesOf(content).next();
    const header = done ? undefined : decode(value).header;
    if (header) return header;
    throw new BadSnapshot('the backup is corrupt: its header is missing');
  } finally {
    await content.return(undefined);
  }
}

/** Encodes frames as the file that `GET /v1/snapshot` would have returned. */
export async function* fileOf(frames: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  const writer = new SnapshotWriter();
  yield writer.begin();
  for await (const frame of frames) yield writer.frame(frame);
  yield writer.end();
  yield writer.checksum();
}
