/**
 * Locates the databases in a data directory, and serves the Worker's requests about them
 * (self-hosted/common/slot-notes.ts).
 */
import { createHash, createHmac } from 'node:crypto';
import { existsSync, readdirSync, rmSync, statSync, writeFileSync } from 'node:fs';
import { join } from 'node:path';
import { filePaths } from '../../common/slot-notes.ts';
import { notesIn } from './cluster-file.ts';
import { createDirectory } from './private-directory.ts';
import { objectsUniqueKey } from './workerd-config.ts';

export const databasesDirectory = (dataDirectory: string) =>
  join(dataDirectory, 'objects', objectsUniqueKey);

export const databaseOf = (dataDirectory: string, id: string) =>
  join(databasesDirectory(dataDirectory), `${id}.sqlite`);

/** Holds the files that could not be opened. Each name starts with the object's ID. */
export const damagedDirectory = (dataDirectory: string) => join(dataDirectory, 'damaged');

/** Holds an empty file for each database to defragment, named by the object's ID. */
export const defragmentDirectory = (dataDirectory: string) =>
  join(notesIn(dataDirectory), 'defragment');

export const namesIn = (directory: string) => (existsSync(directory) ? readdirSync(directory) : []);

export const fileSize = (file: string) => statSync(file, { throwIfNoEntry: false })?.size ?? 0;

/** The ID that workerd's `idFromName` returns. Stored data depends on it, so it never changes. */
export function objectIdOf(name: string): string {
  const key = createHash('sha256').update(objectsUniqueKey).digest();
  const half = (data: string | Uint8Array) =>
    createHmac('sha256', key).update(data).digest().subarray(0, 16);
  const base = half(name);
  return Buffer.concat([base, half(base)]).toString('hex');
}

/** Returns the body of the response. It never opens a database, because workerd is running. */
export function serveFileRequest(dataDirectory: string, path: string): string {
  const [, action, id = ''] = /^(\/\w+\/)([0-9a-f]{64})$/.exec(path) ?? [];
  switch (action) {
    case filePaths.size:
      return String(fileSize(databaseOf(dataDirectory, id)));
    case filePaths.defragment:
      createDirectory(defragmentDirectory(dataDirectory));
      writeFileSync(join(defragmentDirectory(dataDirectory), id), '');
      return '';
    case filePaths.damaged: {
      const directory = damagedDirectory(dataDirectory);
      for (const name of namesIn(directory)) if (name.startsWith(id)) rmSync(join(directory, name));
      return '';
    }
    default:
      throw new Error(`unknown request ${path}`);
  }
}
