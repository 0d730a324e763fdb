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
import type { Database } from 'node-sqlite3-wasm';
import { ownersIn } from './check-databases.ts';
import { syncDirectory } from './cluster-file.ts';
import {
  databaseOf,
  databasesDirectory,
  defragmentDirectory,
  fileSize,
  namesIn,
} from './database-files.ts';

const mebibytes = (bytes: number) => `${(bytes / 2 ** 20).toFixed(1)} MiB`;

export async function defragmentDatabases(
  dataDirectory: string,
  log: (line: string) => void,
): Promise<void> {
  const ids = namesIn(defragmentDirectory(dataDirectory));
  if (ids.length === 0) return;
  // Node 20 has no SQLite of its own.
  const { default: sqlite } = await import('node-sqlite3-wasm');
  const owners = ownersIn(dataDirectory);
  for (const id of ids) {
    const file = databaseOf(dataDirectory, id);
    const owner = owners.get(id) ?? 'Unknown tenant';
    const before = fileSize(file) + fileSize(`${file}-wal`);
    try {
      if (fileSize(file) > 0) {
        log(`${owner}: defragmenting ${file}`);
        vacuum(file, (path) => new sqlite.Database(path, { fileMustExist: true }));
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

function vacuum(file: string, open: (path: string) => Database): void {
  const copy = `${file}.defragmented`;
  // The library locks a file by creating a directory, which an interrupted run leaves behind.
  const removeLeftovers = () => {
    for (const path of [copy, `${copy}-journal`, `${copy}.lock`, `${file}.lock`])
      rmSync(path, { recursive: true, force: true });
  };
  const using = (path: string, work: (database: Database) => void) => {
    const database = open(path);
    try {
      // Without shared memory, SQLite reads a write-ahead log only in this mode.
      database.exec('PRAGMA locking_mode = EXCLUSIVE');
      work(database);
    } finally {
      database.close();
    }
  };
  removeLeftovers();
  // The `-shm` file would describe a write-ahead log that no longer exists (sqlite-file.ts).
  rmSync(`${file}-shm`, { force: true });
  try {
    using(file, (database) => {
      requireRoom(file, database);
      database.run('VACUUM INTO ?', copy);
    });
    // Closing has checkpointed the log. If it had failed, the log would be applied to the copy.
    if (existsSync(`${file}-wal`)) throw new Error('its write-ahead log cannot be checkpointed');
    using(copy, (database) => {
      const result = database.get('PRAGMA quick_check(1)')?.quick_check;
      if (result !== 'ok') throw new Error(`the copy is damaged (${result})`);
    });
    chmodSync(copy, statSync(file).mode);
    const descriptor = openSync(copy, 'r+');
    fsyncSync(descriptor);
    closeSync(descriptor);
    renameSync(copy, file);
  } finally {
    removeLeftovers();
  }
}

function requireRoom(file: string, database: Database): void {
  const pragma = (name: string) => Number(database.get(`PRAGMA ${name}`)?.[name]);
  const needed = (pragma('page_count') - pragma('freelist_count')) * pragma('page_size');
  const { bavail, bsize, blocks } = statfsSync(file);
  if (blocks > 0 && bavail * bsize < needed)
    throw new Error(`the copy needs ${mebibytes(needed)} of free space`);
}
