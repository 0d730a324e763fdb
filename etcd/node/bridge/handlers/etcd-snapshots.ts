/**
 * With `--snapshot-format etcd`, the Snapshot call returns etcd's file instead of Quorate's. The first pages of
 * that file depend on all the others, so it is built in a temporary file before its first byte is sent.
 */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import {
  type SnapshotResponse,
  SnapshotResponseSchema,
} from '../../../../src/common/gen/maintenance_pb.js';
import { GrpcCode } from '../../../../src/common/protocol/errors.ts';
import { type EtcdFile, etcdFileOf, warningsOf } from '../../etcd-file/from-quorate.ts';
import { CallFailed } from '../common/status.ts';

/** These two limits bound the disk space that clients can occupy. They equal the service's limits for downloads. */
const openFilesMax = 4;
const stalledMs = 60_000;

export class EtcdSnapshots {
  private openFiles = 0;

  /** Takes and returns encoded SnapshotResponse messages. Throws CallFailed. */
  async *convert(responses: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array, void> {
    if (this.openFiles === openFilesMax)
      throw new CallFailed(
        GrpcCode.ResourceExhausted,
        `the bridge is already sending ${openFilesMax} snapshots; try again later`,
      );
    this.openFiles += 1;
    let last = create(SnapshotResponseSchema);
    async function* blobs() {
      for await (const message of responses) {
        last = fromBinary(SnapshotResponseSchema, message);
        yield last.blob;
      }
    }
    const download = blobs();
    const file = await etcdFileOf(download).catch(async (error: unknown) => {
      this.openFiles -= 1;
      await download.return();
      if (error instanceof CallFailed) throw error;
      const reason = (error as Error).message;
      throw new CallFailed(GrpcCode.Internal, `cannot convert the snapshot for etcd: ${reason}`);
    });
    for (const warning of warningsOf(file)) console.warn(`quorate bridge: snapshot: ${warning}`);
    yield* this.send(file, last);
  }

  /** `template` has the fields that every response of the service had. */
  private async *send(file: EtcdFile, template: SnapshotResponse): AsyncGenerator<Uint8Array> {
    let isClosed = false;
    const close = async () => {
      if (isClosed) return;
      isClosed = true;
      this.openFiles -= 1;
      await file.close();
    };
    let sentBytes = 0;
    try {
      for await (const blob of file.content()) {
        sentBytes += blob.length;
        // As in etcd, the checksum does not count.
        const remainingBytes = BigInt(Math.max(0, file.databaseBytes - sentBytes));
        const stalled = setTimeout(() => close().catch(() => {}), stalledMs).unref();
        try {
          yield toBinary(SnapshotResponseSchema, { ...template, remainingBytes, blob });
        } finally {
          clearTimeout(stalled);
        }
        if (isClosed)
          throw new CallFailed(
            GrpcCode.DeadlineExceeded,
            'the client read the snapshot too slowly',
          );
      }
    } finally {
      await close();
    }
  }
}
