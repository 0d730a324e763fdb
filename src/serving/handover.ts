/**
 * The way from one process to a cluster: the founder has the members of all tenants, and each other node
 * gets a copy of their databases before anybody serves.
 *
 * A node uses only the members whose places live there (nodeOf in src/api/nodes.ts), so each member
 * goes on at one node. The databases of the others lie idle, because their files do not tell whose
 * they are.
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
import { syncFolder } from './cluster-file.ts';
import { makeFolder } from './private-folder.ts';

const objects = 'objects';
/** A folder and a file in it. */
const isName = (name: string) => /^[\w-]+\/\w[\w.-]*$/.test(name);

/** Nobody may use them meanwhile. */
export function databasesIn(dataDirectory: string): string[] {
  const folder = join(dataDirectory, objects);
  if (!existsSync(folder)) return [];
  return readdirSync(folder, { recursive: true }).map(String).filter(isName);
}

export function readDatabase(dataDirectory: string, name: string): Readable | null {
  const path = join(dataDirectory, objects, name);
  return isName(name) && existsSync(path) ? createReadStream(path) : null;
}

/** All of them are on the disk when this resolves; after a failure there are none. */
export async function copyDatabases(
  dataDirectory: string,
  names: readonly string[],
  read: (name: string) => Promise<Readable>,
): Promise<void> {
  const unfinished = join(dataDirectory, `${objects}.new`);
  rmSync(unfinished, { recursive: true, force: true });
  const folders = new Set([unfinished]);
  for (const name of names) {
    if (!isName(name)) throw new Error(`Invalid database name: ${name}`);
    const path = join(unfinished, name);
    folders.add(dirname(path));
    makeFolder(dirname(path));
    await pipeline(await read(name), createWriteStream(path, { flush: true }));
  }
  for (const folder of folders) syncFolder(folder);
  renameSync(unfinished, join(dataDirectory, objects));
  syncFolder(dataDirectory);
}
