/** `quorate snapshot`: saves a tenant as a file in Quorate's format or in etcd's. */

import { createWriteStream } from 'node:fs';
import { stat } from 'node:fs/promises';
import { dirname } from 'node:path';
import { Readable } from 'node:stream';
import { buffer } from 'node:stream/consumers';
import { pipeline } from 'node:stream/promises';
import { type Command, Option } from 'commander';
import { BadSnapshot } from '../../../src/backup/format.ts';
import { decodeText } from '../../../src/common/util/text.ts';
import { limitYoungGeneration } from '../../system/young-generation.ts';
import type { Connection } from '../connection.ts';
import { warn } from '../flags.ts';
import { momentHelp } from '../history.ts';
import { allowIncompleteHelp, requireAllKeys } from '../requests.ts';
import { defineAction } from '../run.ts';
import {
  interruptedDownload,
  openSnapshot,
  type Snapshot,
  saveSnapshot,
  warnOfTimeout,
} from '../snapshot.ts';
import type { EtcdFiles } from './etcd-files.ts';

/** This is etcd's default. */
const bcryptCost = 10;

export function defineSnapshot(program: Command, etcd: EtcdFiles): void {
  defineAction(
    program
      .command('snapshot <file>')
      .description('save a snapshot of the tenant to a file (- for stdout)')
      .option('--at <time>', `save the keys as of ${momentHelp}`)
      .addOption(
        new Option('--format <format>', 'file format; choose etcd to restore it with etcdutl')
          .choices(['quorate', 'etcd'])
          .default('quorate'),
      )
      .option(
        '--root-password <password>',
        'with --format etcd, the password that root will have in etcd (- for stdin)',
      )
      .option('--allow-incomplete', allowIncompleteHelp),
    'quorate snapshot acme.snapshot --tenant acme',
    (connection: Connection, file: string, flags: Flags) => snapshot(connection, file, flags, etcd),
  );
}

interface Flags {
  readonly at?: string;
  readonly format: 'quorate' | 'etcd';
  readonly rootPassword?: string;
  readonly allowIncomplete?: true;
}

async function snapshot(
  connection: Connection,
  file: string,
  flags: Flags,
  etcd: EtcdFiles,
): Promise<void> {
  const { at, format, rootPassword } = flags;
  if (rootPassword !== undefined && format !== 'etcd')
    throw new Error('--root-password requires --format etcd');
  warnOfTimeout(connection);
  const rootPasswordHash = rootPassword === undefined ? undefined : await hashOf(rootPassword);
  // Renaming a new file into place would replace a device or a pipe.
  const isRegular = file !== '-' && (await stat(file).catch(() => null))?.isFile() !== false;
  const write = async (source: Snapshot) => {
    await (isRegular
      ? saveSnapshot(source, file)
      : pipeline(source.content, file === '-' ? process.stdout : createWriteStream(file)));
  };
  await requireAllKeys(connection, flags);
  const taken = await openSnapshot(connection, at);
  if (format === 'quorate') {
    await write(taken);
    return;
  }
  limitYoungGeneration();
  // The temporary directory may be small, or in memory.
  const directory = isRegular ? dirname(file) : undefined;
  const converted = await etcd
    .convert(taken.content, { directory, rootPasswordHash })
    .catch((error: unknown) => {
      throw error instanceof BadSnapshot || error instanceof TypeError
        ? interruptedDownload(error)
        : error;
    })
    .finally(() => taken.content.destroy());
  const content = Readable.from(converted.content(), { objectMode: false });
  await write({ ...taken, content }).finally(() => converted.close());
  for (const warning of converted.warnings()) warn(warning);
}

async function hashOf(given: string): Promise<string> {
  const password =
    given === '-' ? decodeText(await buffer(process.stdin))?.replace(/\r?\n$/, '') : given;
  if (!password) throw new Error('--root-password must be UTF-8 text, and must not be empty');
  const { hash } = await import('bcryptjs');
  return hash(password, bcryptCost);
}
