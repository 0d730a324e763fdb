/** Downloads a tenant's snapshot to a file, which appears only when it is complete. */
import { createHash } from 'node:crypto';
import { open, rename, rm } from 'node:fs/promises';
import { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import type { ReadableStream as WebStream } from 'node:stream/web';
import { QuorateError } from '../../client/index.ts';
import type { Connection } from './connection.ts';
import { warn } from './flags.ts';

/** Transfers have no time limit, because a large tenant takes a long time. */
export const noTimeout = () => new AbortController().signal;

export function warnOfTimeout({ timeoutMs }: Connection): void {
  if (timeoutMs !== undefined) warn('--timeout does not apply to the transfer of a snapshot');
}

export interface Snapshot {
  readonly revision: number;
  readonly content: Readable;
}

/** With `at`, the snapshot has the keys as of that time. */
export async function openSnapshot(
  { calls }: Pick<Connection, 'calls'>,
  at?: string,
): Promise<Snapshot> {
  const path = `/v1/snapshot${at === undefined ? '' : `?at=${encodeURIComponent(at)}`}`;
  const { headers, body } = await calls.open({ method: 'GET', path, kind: 'read' }, noTimeout());
  const content = Readable.fromWeb(body as unknown as WebStream);
  return { revision: Number(headers.get('kv-revision')), content };
}

/** Verifies the file before renaming it into place. Returns its size. */
export async function saveSnapshot({ content }: Snapshot, file: string): Promise<number> {
  const partial = `${file}.partial`;
  try {
    const handle = await open(partial, 'w', 0o600);
    await pipeline(content, handle.createWriteStream({ flush: true })).catch((error) => {
      // fetch reports a lost connection as a TypeError. Disk errors have another class.
      throw error instanceof TypeError ? interruptedDownload(error) : error;
    });
    const bytes = await checkedSize(partial);
    await rename(partial, file);
    return bytes;
  } finally {
    // An unread response would keep the process alive.
    content.destroy();
    await rm(partial, { force: true });
  }
}

export function interruptedDownload(cause?: unknown): QuorateError {
  const message = 'the snapshot download was interrupted; try again';
  return new QuorateError({ code: 'unreachable', message, retryable: true, cause });
}

const checksumBytes = 32;

/** A snapshot file ends with the SHA-256 of everything before it. */
async function checkedSize(file: string): Promise<number> {
  const handle = await open(file);
  try {
    const { size } = await handle.stat();
    const length = Math.max(0, size - checksumBytes);
    const hash = createHash('sha256');
    const before = { start: 0, end: length - 1, autoClose: false };
    if (length > 0) for await (const part of handle.createReadStream(before)) hash.update(part);
    const stored = await handle.read(Buffer.alloc(checksumBytes), 0, checksumBytes, length);
    if (!hash.digest().equals(stored.buffer)) throw interruptedDownload();
    return size;
  } finally {
    await handle.close();
  }
}
