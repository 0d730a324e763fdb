/**
 * /v3/maintenance/snapshot: as in etcd, a stream of 32 KiB blobs that ends with their SHA-256. The
 * blobs contain Quorate's own format (docs/operate/backups.md), not a bbolt file.
 */

import { inBatches } from '../../src/backup/parts.ts';
import { etcdVersions } from '../../src/common/etcd/version.ts';
import {
  SnapshotRequestSchema,
  SnapshotResponseSchema,
} from '../../src/common/gen/maintenance_pb.js';
import { GrpcCode } from '../../src/common/protocol/errors.ts';
import { joinBytes } from '../../src/common/util/bytes.ts';
import { RegistryError } from '../../src/control/registry.ts';
import { TenantError } from '../../src/control/tenants/errors.ts';
import { BackupLost, type OpenBackup, openBackup } from '../../src/group/snapshot/read.ts';
import { streamBytes } from '../../src/router/http/byte-stream.ts';
import { gatewayError, streamRefusal } from '../../src/router/http/errors.ts';
import { requireTenant } from '../../src/router/require-tenant.ts';
import { type MessageFormat, toBytes } from './format.ts';
import { type GatewayCall, readRequest } from './request.ts';

const { storage: version } = etcdVersions;
const blobBytes = 32 * 1024;
/**
 * In workerd each chunk costs an iteration of the process's event loop, which takes 30 ms or more
 * under load.
 */
const chunkBytes = 256 * 1024;

export async function snapshot(call: GatewayCall): Promise<Response> {
  const request = readRequest(SnapshotRequestSchema, call);
  if (request instanceof Response) return request;
  try {
    await requireTenant(call);
  } catch (error) {
    if (!(error instanceof TenantError || error instanceof RegistryError)) throw error;
    const isUnknown = error instanceof TenantError && error.problem === 'not-found';
    return gatewayError(
      isUnknown ? GrpcCode.NotFound : GrpcCode.Unavailable,
      `quorate: ${error.message}`,
    );
  }
  const backup = await openBackup(call);
  if (!backup.ok) return streamRefusal(backup.error);
  const { format } = call.payload;
  const { response, done } = streamBytes(
    call.request,
    format.headers,
    inChunks(partsOf(backup, format)),
  );
  call.keepGoing(done.then(() => backup.close()));
  return response;
}

async function* partsOf(backup: OpenBackup, format: MessageFormat): AsyncGenerator<Uint8Array> {
  let sent = 0;
  try {
    for await (const { blob, isLast } of blobsOf(backup.content())) {
      sent += blob.length;
      // The exact size is unknown until the end, so at least 1 is reported before then.
      const remaining = isLast ? 0 : Math.max(1, backup.aboutBytes - sent);
      const response = { remainingBytes: BigInt(remaining), blob, version };
      yield toBytes(format.part(SnapshotResponseSchema, response));
    }
    const blob = await backup.checksum();
    yield toBytes(format.part(SnapshotResponseSchema, { blob, version }));
  } catch (error) {
    if (!(error instanceof BackupLost)) throw error;
    yield toBytes(format.lastPart('Stopped'));
  }
}

async function* inChunks(parts: AsyncIterable<Uint8Array>): AsyncGenerator<Uint8Array> {
  for await (const group of inBatches(parts, chunkBytes)) yield joinBytes(group);
}

/** All blobs but the last are full. */
async function* blobsOf(pieces: AsyncIterable<Uint8Array>) {
  let blob = new Uint8Array(blobBytes);
  let length = 0;
  for await (const piece of pieces) {
    for (let at = 0; at < piece.length;) {
      if (length === blobBytes) {
        yield { blob, isLast: false };
        blob = new Uint8Array(blobBytes);
        length = 0;
      }
      const part = piece.subarray(at, at + blobBytes - length);
      blob.set(part, length);
      length += part.length;
      at += part.length;
    }
  }
  yield { blob: blob.subarray(0, length), isLast: true };
}
