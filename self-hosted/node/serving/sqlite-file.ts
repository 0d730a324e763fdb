/**
 * Finds damage in the headers of a SQLite database that is not open (https://sqlite.org/fileformat.html and
 * walformat.html). It reads a few bytes, and the write-ahead log if a crash has left one. So the server starts as fast
 * with large tenants as with small ones.
 */
import { closeSync, existsSync, openSync, readSync } from 'node:fs';
import { endianness } from 'node:os';
import { fileSize } from './database-files.ts';

const magic = 'SQLite format 3\0';
const headerBytes = 100;
const interiorPage = 0x05;
const leafPage = 0x0d;
const walHeaderBytes = 32;
const frameHeaderBytes = 24;
const walMagics = [0x377f0682, 0x377f0683];
const walIndexVersion = 3_007_000;
/** Each reset of a write-ahead log increments its first salt. */
const walResetsMax = 2 ** 20;

/** Completes the sentence "The file …". Returns null if the headers are intact, or the database is new. */
export function findDamage(file: string): string | null {
  const bytes = fileSize(file);
  const hasWal = fileSize(`${file}-wal`) > 0;
  // SQLite would delete the write-ahead log.
  if (bytes === 0) return hasWal ? `is ${existsSync(file) ? 'empty' : 'missing'}` : null;
  const header = headOf(file, headerBytes);
  if (header?.toString('latin1', 0, magic.length) !== magic) return 'is not a SQLite database';
  const pageSize = header.readUInt16BE(16);
  const pageBytes = pageSize === 1 ? 65_536 : pageSize;
  if (pageBytes < 512 || (pageBytes & (pageBytes - 1)) !== 0) return 'has an invalid header';
  // During a checkpoint, the header counts pages that are still only in the write-ahead log.
  if (!hasWal && bytes < header.readUInt32BE(28) * pageBytes) return 'is truncated';
  const badPages = badSchemaPages(file, pageBytes);
  if (badPages.length > 0 && !areInWal(badPages, `${file}-wal`, pageBytes))
    return 'has an unreadable schema';
  return findWalDamage(file, pageBytes);
}

/** workerd cannot start an object without the schema, which is a b-tree whose root is the first page. */
function badSchemaPages(file: string, pageBytes: number): number[] {
  const root = headOf(file, pageBytes);
  if (root?.[headerBytes] !== interiorPage) return root?.[headerBytes] === leafPage ? [] : [1];
  try {
    const children = Array.from({ length: root.readUInt16BE(headerBytes + 3) }, (_, cell) =>
      root.readUInt32BE(root.readUInt16BE(headerBytes + 12 + 2 * cell)),
    );
    return [...children, root.readUInt32BE(headerBytes + 8)].filter((page) => {
      const type = page > 1 && headOf(file, 1, (page - 1) * pageBytes)?.[0];
      return type !== interiorPage && type !== leafPage;
    });
  } catch (error) {
    // A cell points outside of the page.
    if (error instanceof RangeError) return [1];
    throw error;
  }
}

/** SQLite reads such pages from the log. The file may lack them, for example after an interrupted checkpoint. */
function areInWal(pages: readonly number[], wal: string, pageBytes: number): boolean {
  const salts = headOf(wal, walHeaderBytes)?.subarray(16, 24);
  const missing = new Set(pages);
  for (let offset = walHeaderBytes; missing.size > 0; offset += frameHeaderBytes + pageBytes) {
    const frame = headOf(wal, frameHeaderBytes, offset);
    // Frames with other salts are left over from before the log was reset.
    if (frame === null || !salts?.equals(frame.subarray(8, 16))) return false;
    missing.delete(frame.readUInt32BE(0));
  }
  return true;
}

/**
 * SQLite silently ignores the frames that it cannot read. After a crash, the `-shm` file still
 * records how many there were. After a power failure that file may be outdated, but it is never
 * ahead of the log.
 */
function findWalDamage(file: string, pageBytes: number): string | null {
  const index = headOf(`${file}-shm`, 100);
  if (index === null) return null;
  const numberAt = (offset: number) =>
    endianness() === 'LE' ? index.readUInt32LE(offset) : index.readUInt32BE(offset);
  const isValid =
    numberAt(0) === walIndexVersion && index.subarray(0, 48).equals(index.subarray(48, 96));
  const [frames, checkpointed] = [numberAt(16), numberAt(96)];
  if (!isValid || frames <= checkpointed) return null;
  const wal = `${file}-wal`;
  if (!existsSync(wal)) return 'has lost its write-ahead log';
  const header = headOf(wal, walHeaderBytes);
  if (header === null || !walMagics.includes(header.readUInt32BE(0)))
    return 'has an empty or overwritten write-ahead log';
  const resets = (header.readUInt32BE(16) - index.readUInt32BE(32)) >>> 0;
  if (resets > walResetsMax) return 'has an outdated write-ahead log';
  const isShort = fileSize(wal) < walHeaderBytes + frames * (frameHeaderBytes + pageBytes);
  // The index describes an earlier log.
  if (resets > 0) return null;
  if (isShort) return 'has a truncated write-ahead log';
  return hasValidFrames(wal, header, frames, pageBytes) ? null : 'has a damaged write-ahead log';
}

/** Each checksum continues the previous one, and SQLite ignores everything from the first mismatch on. */
function hasValidFrames(wal: string, header: Buffer, frames: number, pageBytes: number): boolean {
  const isLittleEndian = header.readUInt32BE(0) === walMagics[0];
  let [first, second] = [0, 0];
  const add = ({ buffer, byteOffset, length }: Buffer) => {
    const words = new DataView(buffer, byteOffset, length);
    for (let offset = 0; offset < length; offset += 8) {
      first = (first + words.getInt32(offset, isLittleEndian) + second) | 0;
      second = (second + words.getInt32(offset + 4, isLittleEndian) + first) | 0;
    }
  };
  const isStoredIn = (bytes: Buffer, offset: number) =>
    bytes.readInt32BE(offset) === first && bytes.readInt32BE(offset + 4) === second;
  add(header.subarray(0, 24));
  if (!isStoredIn(header, 24)) return false;
  const salts = header.subarray(16, 24);
  const frame = Buffer.alloc(frameHeaderBytes + pageBytes);
  const descriptor = openSync(wal, 'r');
  try {
    for (let done = 0; done < frames; done++) {
      readSync(descriptor, frame, 0, frame.length, walHeaderBytes + done * frame.length);
      add(frame.subarray(0, 8));
      add(frame.subarray(frameHeaderBytes));
      if (!isStoredIn(frame, 16) || !salts.equals(frame.subarray(8, 16))) return false;
    }
    return true;
  } finally {
    closeSync(descriptor);
  }
}

/** Returns null if the file is missing or shorter. */
function headOf(file: string, bytes: number, offset = 0): Buffer | null {
  if (fileSize(file) < offset + bytes) return null;
  const head = Buffer.alloc(bytes);
  const descriptor = openSync(file, 'r');
  try {
    readSync(descriptor, head, 0, bytes, offset);
  } finally {
    closeSync(descriptor);
  }
  return head;
}
