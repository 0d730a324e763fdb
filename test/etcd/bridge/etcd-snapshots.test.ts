/** `--snapshot-format etcd`: the Snapshot call returns etcd's file. */
import { readFileSync } from 'node:fs';
import { gunzipSync } from 'node:zlib';
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { afterEach, expect, it, vi } from 'vitest';
import { noLeader } from '../../../etcd/node/bridge/common/status.ts';
import { EtcdSnapshots } from '../../../etcd/node/bridge/handlers/etcd-snapshots.ts';
import { readOptions } from '../../../etcd/node/bridge/options.ts';
import { quorateFileOf } from '../../../etcd/node/etcd-file/to-quorate.ts';
import { SnapshotResponseSchema } from '../../../src/common/gen/maintenance_pb.js';
import { openBytes } from '../etcd-file/support.ts';

afterEach(() => vi.useRealTimers());

/** Yields the service's snapshot messages. After `count` messages it throws `error`, or ends. */
async function* responses(count = Number.POSITIVE_INFINITY, error?: Error) {
  const snapshot = await openBytes(gunzipSync(readFileSync('test/etcd/etcd-file/etcd-3.4.db.gz')));
  const blobs: Uint8Array[] = [];
  for await (const blob of quorateFileOf(snapshot)) blobs.push(blob);
  await snapshot.close();
  for (const blob of blobs.slice(0, count))
    yield toBinary(SnapshotResponseSchema, create(SnapshotResponseSchema, { blob }));
  if (error) throw error;
}

it("streams etcd's file, with the checksum in a last message", async () => {
  const received = [];
  for await (const message of new EtcdSnapshots().convert(responses()))
    received.push(fromBinary(SnapshotResponseSchema, message));
  expect(received.at(-1)).toMatchObject({ remainingBytes: 0n, blob: { length: 32 } });
  const snapshot = await openBytes(Buffer.concat(received.map(({ blob }) => blob)));
  await snapshot.close();
  expect(snapshot).toMatchObject({ revision: 7, hasChecksum: true, authEnabled: true });
});

it('sends nothing if the download fails, and does not count it as an open file', async () => {
  const snapshots = new EtcdSnapshots();
  for (let round = 0; round < 3; round += 1) {
    await expect(snapshots.convert(responses(2, noLeader())).next()).rejects.toThrow('no leader');
    await expect(snapshots.convert(responses(2)).next()).rejects.toThrow('truncated');
  }
});

it('limits the open files, and closes those of clients that stop reading', async () => {
  vi.useFakeTimers({ toFake: ['setTimeout', 'clearTimeout'] });
  const snapshots = new EtcdSnapshots();
  const stalled = Array.from({ length: 4 }, () => snapshots.convert(responses()));
  for (const download of stalled) await download.next();
  await expect(snapshots.convert(responses()).next()).rejects.toThrow('already sending 4');
  vi.advanceTimersByTime(60_000);
  const later = snapshots.convert(responses());
  expect((await later.next()).done).toBe(false);
  await later.return();
  for (const download of stalled) await expect(download.next()).rejects.toThrow('too slowly');
});

it('takes the format from the command line', () => {
  const options = (format: string) =>
    readOptions(['--snapshot-format', format], {} as NodeJS.ProcessEnv);
  expect(options('etcd')).toMatchObject({ target: { snapshotFormat: 'etcd' } });
  expect(() => options('bolt')).toThrow('expected quorate or etcd');
});
