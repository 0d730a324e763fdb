/** `quorate export`: prints the keys, or saves them to a file that appears only when it is complete. */
import { createWriteStream } from 'node:fs';
import { lstat, open, realpath, rename, rm } from 'node:fs/promises';
import { pipeline } from 'node:stream/promises';
import { Export, type ExportOptions } from '../../../src/transfer/export.ts';
import { syntaxOfName } from '../../../src/transfer/formats.ts';
import { limitYoungGeneration } from '../../system/young-generation.ts';
import type { Connection } from '../connection.ts';
import { warn } from '../flags.ts';
import { writeOutput } from '../output.ts';
import { requireAllKeys } from '../requests.ts';
import { ProgressLine } from '../snapshots/progress.ts';

export type ExportFlags = Partial<ExportOptions> & { readonly allowIncomplete?: true };

export async function exportKeys(
  connection: Connection,
  path: string,
  flags: ExportFlags,
): Promise<void> {
  const { db, login, isJson } = connection;
  if (path.endsWith('/'))
    throw new Error(`${path} is not a file name; to select keys, use --prefix ${path}`);
  limitYoungGeneration();
  const syntax = syntaxOfName(path) ?? 'json';
  const { format = syntax === 'json' ? 'quorate' : syntax, prefix = new Uint8Array() } = flags;
  await requireAllKeys(connection, flags, prefix);
  const job = new Export(db, { ...flags, tenant: login.tenant, format, prefix });
  if (path === '-') for await (const chunk of job.chunks()) await writeOutput(chunk);
  else {
    const progress = new ProgressLine();
    await save(progress.counting('exporting', job.chunks()), path).finally(() => progress.clear());
  }
  const { count, revision, warnings } = job;
  for (const warning of warnings) warn(warning);
  if (isJson && path !== '-') console.log(JSON.stringify({ count, revision }));
  else console.error(`exported ${count} ${count === 1 ? 'key' : 'keys'} at revision ${revision}`);
}

async function save(chunks: AsyncIterable<Uint8Array>, given: string): Promise<void> {
  // Renaming a new file into place would replace a link, a device or a pipe.
  const path = await realpath(given).catch(() => given);
  if ((await lstat(path).catch(() => null))?.isFile() === false)
    return pipeline(chunks, createWriteStream(path, { mode: 0o600 }));
  const partial = `${path}.partial`;
  try {
    await pipeline(chunks, (await open(partial, 'w', 0o600)).createWriteStream({ flush: true }));
    await rename(partial, path);
  } finally {
    await rm(partial, { force: true });
  }
}
