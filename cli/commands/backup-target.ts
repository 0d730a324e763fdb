/** The destinations of `quorate tenants backup`: a directory or an S3 bucket. */

import { createReadStream } from 'node:fs';
import { mkdir, readdir, rename, rm, stat, writeFile } from 'node:fs/promises';
import { basename, dirname, join, posix, resolve } from 'node:path';
import { Readable } from 'node:stream';
import { rootCertificates } from 'node:tls';
import { Agent, fetch, type RequestInit } from 'undici';
import { fileOf, framesOfChain } from '../../src/backup/chain.ts';
import { type DestinationVariables, kindOf, s3VariablesFor } from '../../src/backup/destination.ts';
import { withKeys } from '../../src/backup/encryption.ts';
import type { File, Files } from '../../src/backup/files.ts';
import { BadSnapshot, framesOf } from '../../src/backup/format.ts';
import { keyIdOf, keysName, noKey } from '../../src/backup/keys.ts';
import { contentOf, partBytes, saveAll } from '../../src/backup/parts.ts';
import { isS3, S3Files } from '../../src/backup/s3.ts';
import { backupsIn, brokenChain, chainOf, partsNamed } from '../../src/backup/saved.ts';
import type { Jurisdiction } from '../../src/common/placement/jurisdiction.ts';
import { bucketAuthorities } from '../system/backup-settings.ts';
import { prefixedVariables } from '../system/environment.ts';
import { interruptedDownload, type Snapshot, saveSnapshot } from './snapshot.ts';

export const backupKeys = () => process.env[keysName]?.trim() ?? '';

/** Returns the environment with each destination's variable under its short name. Throws if two spellings differ. */
export function destinationVariables(): NodeJS.ProcessEnv & DestinationVariables {
  const names = Object.keys(process.env).flatMap(
    (name) => /^QUORATE_((?:AWS|BACKUP_TO|BACKUP_OUTSIDE)_.+)/.exec(name)?.[1] ?? [],
  );
  return { ...process.env, ...prefixedVariables(process.env, names) };
}

export const hasBackupName = (name: string) => backupsIn([{ name, bytes: 0 }]).length > 0;

export interface Target extends Files {
  /** Like `list`, but may return the files as they were when the command started. */
  listCached(directory: string): Promise<File[]>;
  /** Writes the snapshot, reads it back, and returns its size. */
  save(snapshot: Snapshot, name: string): Promise<number>;
  /** The path or URL that `quorate restore` accepts. */
  pathOf(name: string): string;
}

/** Throws if the address is invalid or a variable is missing. */
export function targetAt(address: string, jurisdiction: Jurisdiction | null = null): Target {
  return kindOf(address) === 's3' ? new Bucket(address, jurisdiction) : new Directory(address);
}

/** Streams a backup with all its parts as one file. A missing backup is reported before any upload. */
export async function openBackup(path: string): Promise<Readable> {
  // An encrypted file is bound to the name of its directory.
  const directory = dirname(resolve(path));
  const [, root = '', name = posix.join(basename(directory), basename(path))] =
    /^(s3:\/\/[^/]+)\/(.+)$/.exec(path) ?? [];
  const stored = isS3(path) ? new Bucket(root, null) : new OneDirectory(dirname(path));
  // A downloaded snapshot is never encrypted, and can have any name.
  const files = withKeys(stored, hasBackupName(name) ? backupKeys() : `${backupKeys()},${noKey}`);
  const found = await files.list(dirname(name) === '.' ? '' : dirname(name));
  const parts = partsNamed(found, name);
  if (parts.length === 0) throw new Error(`${path} does not exist`);
  const all = backupsIn(found);
  const backup = all.find((candidate) => candidate.name === name);
  const chain = backup ? chainOf(all, backup) : [];
  if (chain === 'broken') throw new Error(`${path} cannot be restored: ${brokenChain}`);
  const content =
    chain.length > 1 ? fileOf(framesOfChain(files, chain)) : contentOf(files, { parts });
  return Readable.from(content, { objectMode: false });
}

async function saveInParts(target: Target, { content }: Snapshot, name: string): Promise<number> {
  // A server that restores an encrypted part has to hold all of it.
  const bytesMin = keyIdOf(backupKeys()) ? partBytes : undefined;
  try {
    const files = withKeys(target, backupKeys());
    return (await saveAll(files, name, framesOf(content), bytesMin)).bytes;
  } catch (error) {
    const isTruncated = error instanceof BadSnapshot || error instanceof TypeError;
    throw isTruncated ? interruptedDownload(error) : error;
  }
}

/** Stores each snapshot as a single file, unless it is encrypted. */
class Directory implements Target {
  private readonly root: string;

  constructor(root: string) {
    this.root = root;
  }

  async list(directory: string): Promise<File[]> {
    const names = await readdir(this.pathOf(directory)).catch((error: NodeJS.ErrnoException) => {
      if (error.code === 'ENOENT') return [];
      throw error;
    });
    const sized = async (name: string) => {
      // The names of backups use slashes on Windows too.
      const path = posix.join(directory, name);
      // Another run may have deleted it.
      const found = await stat(this.pathOf(path)).catch(() => null);
      return found ? [{ name: path, bytes: found.size }] : [];
    };
    return (await Promise.all(names.map(sized))).flat();
  }

  listCached(directory: string): Promise<File[]> {
    return this.list(directory);
  }

  read(name: string): AsyncIterable<Uint8Array> {
    return createReadStream(this.pathOf(name));
  }

  async save(snapshot: Snapshot, name: string): Promise<number> {
    const path = this.pathOf(name);
    await mkdir(dirname(path), { recursive: true, mode: 0o700 });
    return keyIdOf(backupKeys()) ? saveInParts(this, snapshot, name) : saveSnapshot(snapshot, path);
  }

  async write(name: string, data: Uint8Array): Promise<void> {
    // Pruning recognizes this name, and deletes the file if a crash leaves it behind.
    const partial = `${this.pathOf(name).replace(/\.\d+$/, '')}.partial`;
    try {
      await writeFile(partial, data, { mode: 0o600, flush: true });
      await rename(partial, this.pathOf(name));
    } finally {
      await rm(partial, { force: true });
    }
  }

  async remove(names: readonly string[]): Promise<void> {
    for (const name of names) await rm(this.pathOf(name), { force: true });
  }

  pathOf(name: string): string {
    return join(this.root, name);
  }
}

/** Uses the path as it was given, because the directories above the working directory may be unreadable. */
class OneDirectory extends Directory {
  override async list(directory: string): Promise<File[]> {
    const files = await super.list('');
    return files.map(({ name, bytes }) => ({ name: posix.join(directory, name), bytes }));
  }

  override pathOf(name: string): string {
    return super.pathOf(basename(name));
  }
}

class Bucket extends S3Files implements Target {
  private readonly url: string;
  private directories: Promise<Map<string, File[]>> | undefined;

  constructor(url: string, jurisdiction: Jurisdiction | null) {
    const env = destinationVariables();
    super(url, s3VariablesFor(jurisdiction, env), networkTrusting(bucketAuthorities(env)));
    this.url = url.replace(/\/+$/, '');
  }

  /** One listing of the whole bucket costs less than one for each tenant. */
  async listCached(directory: string): Promise<File[]> {
    this.directories ??= this.list('').then((files) =>
      Map.groupBy(files, ({ name }) => dirname(name)),
    );
    return (await this.directories).get(directory) ?? [];
  }

  save(snapshot: Snapshot, name: string): Promise<number> {
    return saveInParts(this, snapshot, name);
  }

  pathOf(name: string): string {
    return `${this.url}/${name}`;
  }
}

/** Node's built-in `fetch` has no option for certificate authorities. */
function networkTrusting(authorities: readonly string[]) {
  if (authorities.length === 0) return globalThis;
  const dispatcher = new Agent({ connect: { ca: [...rootCertificates, ...authorities] } });
  return {
    async fetch(request: Request): Promise<Response> {
      const { url, method, headers, signal, redirect } = request;
      const body = request.body && (await request.arrayBuffer());
      const init = { method, headers: [...headers], signal, redirect, body, dispatcher };
      return (await fetch(url, init as RequestInit)) as unknown as Response;
    },
  };
}
