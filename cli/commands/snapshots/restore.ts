/** `quorate restore`: creates a tenant from a snapshot of Quorate or of etcd. */

import { ReadableStream } from 'node:stream/web';
import type { Command } from 'commander';
import { QuorateError } from '../../../client/index.ts';
import { limitYoungGeneration } from '../../system/young-generation.ts';
import { type Connection, selectedTenant } from '../connection.ts';
import { integer, warn } from '../flags.ts';
import { momentHelp } from '../history.ts';
import { print, table } from '../output.ts';
import { type Json, requestJson } from '../requests.ts';
import { reportRestored, warnOfHistory, warnOfTokens } from '../restore-all.ts';
import { defineAction } from '../run.ts';
import { noTimeout, warnOfTimeout } from '../snapshot.ts';
import type { EtcdFiles } from './etcd-files.ts';
import { ProgressLine } from './progress.ts';
import { openSource } from './source.ts';

export function defineRestore(program: Command, etcd: EtcdFiles): void {
  defineAction(
    program
      .command('restore <file>')
      .description('create a tenant from a Quorate or etcd snapshot file (- for stdin)')
      .option('--at <time>', `restore, then roll the keys back to an earlier point: ${momentHelp}`)
      .option(
        '--replace',
        'replace the tenant if it has data; its data is kept like that of a deleted tenant, and its API tokens stop working',
      )
      .option(
        '--bump-revision <n>',
        'raise the revision by this amount, and mark the history as compacted',
        integer,
      ),
    'quorate restore acme.snapshot --tenant copy',
    (connection: Connection, file: string, flags: Flags) => restore(connection, file, flags, etcd),
  );
}

interface Flags {
  readonly at?: string;
  readonly bumpRevision?: number;
  readonly replace?: true;
}

async function restore(
  connection: Connection,
  file: string,
  flags: Flags,
  etcd: EtcdFiles,
): Promise<number> {
  const { at, bumpRevision = 0, replace } = flags;
  if (at !== undefined && bumpRevision > 0)
    throw new Error('--at needs the history, which --bump-revision discards; use only one of them');
  if (at !== undefined && replace)
    throw new Error(
      '--at needs the history, which --replace discards; restore under a new name instead',
    );
  warnOfTimeout(connection);
  if (replace) {
    warnOfTokens();
    warnOfHistory();
  }
  limitYoungGeneration();
  const query = [bumpRevision > 0 && `bump_revision=${bumpRevision}`, replace && 'replace=1'];
  const path = ['/v1/restore', query.filter(Boolean).join('&')].filter(Boolean).join('?');
  const progress = new ProgressLine();
  let restored: Json;
  let isLossy = false;
  try {
    const source = await openSource(file, progress, etcd);
    if ('prepare' in source) {
      isLossy = source.losesData;
      restored = await Promise.try(() => upload(connection, path, source.prepare(at))).finally(() =>
        source.close(),
      );
    } else restored = await upload(connection, path, source);
  } finally {
    progress.clear();
  }
  if (at !== undefined) await revert(connection, at);
  print(connection.isJson, restored, table([restored], ['group', 'revision', 'voters', 'detail']));
  if (isLossy) console.error('The tenant is restored, but lacks what the warnings above describe.');
  return reportRestored(restored, selectedTenant(connection) ?? 'NAME') || (isLossy ? 4 : 0);
}

async function upload(
  { calls }: Connection,
  path: string,
  content: AsyncIterable<Uint8Array>,
): Promise<Json> {
  let readError: unknown;
  async function* chunks() {
    try {
      for await (const chunk of content) yield chunk;
    } catch (error) {
      readError = error;
      throw error;
    }
  }
  const body = ReadableStream.from(chunks()) as unknown as globalThis.ReadableStream;
  try {
    const response = await calls.open({ method: 'POST', path, kind: 'write', body }, noTimeout());
    return (await response.json()) as Json;
  } catch (error) {
    if (error instanceof QuorateError && error.status === 413)
      console.error(
        'the snapshot exceeds the upload limit of Cloudflare or of a proxy; to copy a running etcd without that limit, use `quorate migrate`',
      );
    // The service restores nothing from an interrupted upload, so the outcome is known.
    throw readError ?? error;
  }
}

/** The tenant exists by now, so the error must explain how to continue. */
async function revert(connection: Connection, at: string): Promise<void> {
  const send = (force?: true) =>
    requestJson(connection, 'POST', '/v1/revert', { at, start: '\0', force });
  try {
    const { warning } = await send().catch((error) => {
      if (error.code !== 'move-unfinished') throw error;
      // The file still has the later keys, so a warning is enough.
      warn('a move from Workers KV had not ended at that time, so some of its keys are missing');
      return send(true);
    });
    if (warning) warn(String(warning));
  } catch (error) {
    console.error(
      'the snapshot was restored, but reverting to --at failed; run `quorate revert --all --at TIME` with a token for the new tenant',
    );
    throw error;
  }
}
