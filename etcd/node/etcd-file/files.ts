/** File helpers. bbolt's pages are in no particular order, so neither direction can work on a stream. */
import { randomUUID } from 'node:crypto';
import { type FileHandle, open, unlink } from 'node:fs/promises';
import { tmpdir } from 'node:os';
import { join } from 'node:path';

const pieceBytes = 256 * 1024;

/** Opens a file that has no name, so it disappears when it is closed or the process is killed. */
export async function openScratchFile(directory = tmpdir()): Promise<FileHandle> {
  const path = join(directory, `quorate-${randomUUID()}.tmp`);
  const file = await open(path, 'wx+', 0o600);
  await unlink(path);
  return file;
}

/** Reads the first `bytes` of a file, or all of it if it is shorter. */
export async function* piecesOf(file: FileHandle, bytes: number): AsyncGenerator<Buffer, void> {
  for (let at = 0; at < bytes;) {
    const piece = Buffer.allocUnsafe(Math.min(pieceBytes, bytes - at));
    const { bytesRead } = await file.read(piece, 0, piece.length, at);
    if (bytesRead === 0) return;
    at += bytesRead;
    yield piece.subarray(0, bytesRead);
  }
}
