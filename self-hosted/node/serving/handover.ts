/**
 * Converts a standalone server to a cluster. The founder has the members of all tenants, and each
 * other node copies their databases before any node serves.
 *
 * A node runs only the members whose slots it hosts (self-hosted/common/node-list.ts), so each member
 * continues on exactly one node. The other copies are deleted once the cluster serves
 * (unused-copies.ts).
 */
import {
  createReadStream,
  createWriteStream,
  existsSync,
  readdirSync,
  renameSync,
  rmSync,
} from 'node:fs';
import { dirname, join } from 'node:path';
import type { Readable } from 'node:stream';
import { pipeline } from 'node:stream/promises';
import { syncDirectory } from './cluster-file.ts';
import { createDirectory } from './private-directory.ts';

const objects = 'objects';
/** A database's name is a directory and a file in it. */
const isDatabaseName = (name: string) => /^[\w-]+\/\w[\w.-]*$/.test(name);

/** Lists the database files, which must not be in use. */
export function databasesIn(dataDirectory: string): string[] {
  const directory = join(dataDirectory, objects);
  if (!existsSync(directory)) return [];
  return readdirSync(directory, { recursive: true }).map(String).filter(isDatabaseName);
}

export function readDatabase(dataDirectory: string, name: string): Readable | null {
  const path = join(dataDirectory, objects, name);
  return isDatabaseName(name) && existsSync(path) ? createReadStream(path) : null;
}

/** Copies all databases durably, or none if it fails. */
export async function copyDatabases(
  dataDirectory: string,
  names: readonly string[],
  read: (name: string) => Promise<Readable>,
): Promise<void> {
  const unfinished = join(dataDirectory, `${objects}.new`);
  rmSync(unfinished, { recursive: true, force: true });
  const directories = new Set([unfinished]);
  for (const name of names) {
    if (!isDatabaseName(name)) throw new Error(`Invalid database name: ${name}`);
    const path = join(unfinished, name);
    directories.add(dirname(path));
    createDirectory(dirname(path));
    await pipeline(await read(name), createWriteStream(path, { flush: true }));
  }
  for (const directory of directories) syncDirectory(directory);
  renameSync(unfinished, join(dataDirectory, objects));
  syncDirectory(dataDirectory);
}
