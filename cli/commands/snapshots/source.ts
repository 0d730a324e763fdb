/** Opens the input of `quorate restore`, and detects whether Quorate or etcd wrote it. */

import { open, realpath, stat } from 'node:fs/promises';
import { basename, join } from 'node:path';
import { pipeline, Readable } from 'node:stream';
import { createGunzip } from 'node:zlib';
import { QuorateError } from '../../../client/index.ts';
import { compressionOf, isQuorateFile } from '../../../src/backup/format.ts';
import { isEncrypted } from '../../../src/backup/jwe.ts';
import { isS3 } from '../../../src/backup/s3.ts';
import { partOf } from '../../../src/backup/saved.ts';
import { backupKeys, hasBackupName, openBackup } from '../backup-target.ts';
import type { Chunks, EtcdFiles, EtcdSource } from './etcd-files.ts';
import type { ProgressLine } from './progress.ts';

/**
 * A tar archive has `ustar` at this offset. The other formats can be recognized from earlier bytes.
 */
const tarMagic = { start: 257, end: 262 };

/** Returns anything but an etcd snapshot as a stream, which the service checks. */
export async function openSource(
  file: string,
  progress: ProgressLine,
  etcd: EtcdFiles,
): Promise<EtcdSource | Chunks> {
  const { stream, isSeekable } = await openStream(file);
  const given = await peek(stream);
  if (isSeekable && etcd.recognizes(given.start)) {
    stream.destroy();
    return etcd.open(file, progress);
  }
  if (isSeekable && isEncrypted(given.start)) {
    stream.destroy();
    return (await peek(await openBackup(await storedPath(file)))).all;
  }
  const isGzip = compressionOf(given.start) === 'gzip';
  const { start, all } = isGzip ? await peek(gunzip(given.all)) : given;
  if (start.toString('latin1', tarMagic.start, tarMagic.end) === 'ustar' && !isQuorateFile(start))
    throw new QuorateError({
      code: 'bad-snapshot',
      message: 'the file is a tar archive; extract the snapshot from it first',
      status: 400,
    });
  return etcd.recognizes(start) ? etcd.open(all, progress) : all;
}

async function openStream(file: string): Promise<{ stream: Readable; isSeekable: boolean }> {
  if (file === '-') return { stream: process.stdin, isSeekable: false };
  // With keys, the list decides whether a backup may be unencrypted, whatever its format.
  const path = await storedPath(file);
  if (backupKeys() !== '' && hasBackupName(basename(path)))
    return { stream: await openBackup(path), isSeekable: false };
  if (isS3(file) || /\.since-[^/]+\.snapshot$/.test(file) || (await exists(partOf(file, 1))))
    return { stream: await openBackup(file), isSeekable: false };
  const handle = await open(file);
  const stats = await handle.stat();
  if (!stats.isDirectory())
    return { stream: handle.createReadStream(), isSeekable: stats.isFile() };
  await handle.close();
  const database = join(file, 'member', 'snap', 'db');
  const advice = (await exists(database))
    ? `; use \`etcdctl snapshot save\`, or stop etcd and restore ${database}`
    : '';
  throw new Error(`${file} is a directory, not a snapshot file${advice}`);
}

/** A link such as `latest.snapshot` lacks the name that an encrypted file is bound to. */
const storedPath = async (file: string) =>
  hasBackupName(basename(file)) ? file : realpath(file).catch(() => file);

function exists(path: string): Promise<boolean> {
  return stat(path).then(Boolean, () => false);
}

/** `start` is long enough to show the format, unless the file is shorter. `all` includes it. */
async function peek(chunks: Chunks): Promise<{ start: Buffer; all: Chunks }> {
  const rest = chunks[Symbol.asyncIterator]();
  let start = Buffer.alloc(0);
  while (start.length < tarMagic.end) {
    const { done, value } = await rest.next();
    if (done) break;
    start = Buffer.concat([start, value]);
  }
  async function* all() {
    if (start.length > 0) yield start;
    yield* { [Symbol.asyncIterator]: () => rest };
  }
  return { start, all: all() };
}

async function* gunzip(chunks: Chunks): AsyncGenerator<Uint8Array> {
  try {
    // An error of either stream also ends the iteration.
    yield* pipeline(Readable.from(chunks, { objectMode: false }), createGunzip(), () => {});
  } catch (error) {
    const { code, message } = error as NodeJS.ErrnoException;
    if (!code?.startsWith('Z_')) throw error;
    throw new Error(`the gzip file is truncated or corrupt (${message}); copy it again`);
  }
}
