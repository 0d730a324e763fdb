/**
 * Shrinks the database files whose defragmentation was requested. workerd permits no VACUUM, and the file must not
 * change while workerd may have it open, so this runs before workerd starts.
 *
 * The compact copy replaces the original in one rename, so an interruption loses nothing.
 */

import {
  chmodSync,
  closeSync,
  existsSync,
  fsyncSync,
  openSync,
  renameSync,
  rmSync,
  statfsSync,
  statSync,
} from 'node:fs';
import { join } from 'node:path';
import { DatabaseSync } from 'node:sqlite';
import { ownersIn } from './check-databases.ts';
import { syncDirectory } from './cluster-file.ts';
import {
  databaseOf,
  databasesDirectory,
  defragmentDirectory,
  fileSize,
  namesIn,
} from './database-files.ts';
import { oldLocksOf } from './legacy.ts';

const mebibytes = (bytes: number) => `${(bytes / 2 ** 20).toFixed(1)} MiB`;

export function defragmentDatabases(dataDirectory: string, log: (line: string) => void): void {
  const ids = namesIn(defragmentDirectory(dataDirectory));
  if (ids.length === 0) return;
  const owners = ownersIn(dataDirectory);
  for (const id of ids) {
    const file = databaseOf(dataDirectory, id);
    const owner = owners.get(id) ?? 'Unknown tenant';
    const before = fileSize(file) + fileSize(`${file}-wal`);
    try {
      if (fileSize(file) > 0) {
        log(`${owner}: defragmenting ${file}`);
        vacuum(file);
        syncDirectory(databasesDirectory(dataDirectory));
        log(`${owner}: defragmented from ${mebibytes(before)} to ${mebibytes(fileSize(file))}`);
      }
      rmSync(join(defragmentDirectory(dataDirectory), id));
    } catch (error) {
      const reason = (error as Error).message;
      log(`${owner}: cannot defragment ${file}: ${reason}. The next start tries again`);
    }
  }
}

function vacuum(file: string): void {
  const copy = `${file}.defragmented`;
  const removeLeftovers = () => {
    for (const path of [copy, `${copy}-journal`, ...oldLocksOf(file, copy)])
      rmSync(path, { recursive: true, force: true });
  };
  removeLeftovers();
  // The `-shm` file would describe a write-ahead log that no longer exists (sqlite-file.ts).
  rmSync(`${file}-shm`, { force: true });
  try {
    writeCopy(file, copy);
    // Closing has checkpointed the log. If it had failed, the log would be applied to the copy.
    if (existsSync(`${file}-wal`)) throw new Error('its write-ahead log cannot be checkpointed');
    checkCopy(copy);
    chmodSync(copy, statSync(file).mode);
    const descriptor = openSync(copy, 'r+');
    fsyncSync(descriptor);
    closeSync(descriptor);
    renameSync(copy, file);
  } finally {
    removeLeftovers();
  }
}

function writeCopy(file: string, copy: string): void {
  using database = new DatabaseSync(file);
  // In this mode, SQLite reads the write-ahead log without creating a `-shm` file.
  database.exec('PRAGMA locking_mode = EXCLUSIVE');
  requireRoom(file, database);
  database.prepare('VACUUM INTO ?').run(copy);
}

function checkCopy(copy: string): void {
  using database = new DatabaseSync(copy, { readOnly: true });
  const result = database.prepare('PRAGMA quick_check(1)').get()?.quick_check;
  if (result !== 'ok') throw new Error(`the copy is damaged (${result})`);
}

function requireRoom(file: string, database: DatabaseSync): void {
  const pragma = (name: string) => Number(database.prepare(`PRAGMA ${name}`).get()?.[name]);
  const needed = (pragma('page_count') - pragma('freelist_count')) * pragma('page_size');
  const { bavail, bsize, blocks } = statfsSync(file);
  if (blocks > 0 && bavail * bsize < needed)
    throw new Error(`the copy needs ${mebibytes(needed)} of free space`);
}
