/** `quorate import`: reads the file, and reports the plan, the progress and the result. */
import { readFile } from 'node:fs/promises';
import { buffer } from 'node:stream/consumers';
import { quoted } from '../../../src/transfer/entry.ts';
import { type Action, Import } from '../../../src/transfer/import.ts';
import {
  type KeyFile,
  largeAdvice,
  type ReadOptions,
  readKeyFile,
} from '../../../src/transfer/read-file.ts';
import { limitYoungGeneration } from '../../system/young-generation.ts';
import { textOf } from '../arguments.ts';
import type { Connection } from '../connection.ts';
import { warn } from '../flags.ts';
import { printLine } from '../output.ts';
import { ProgressLine } from '../snapshots/progress.ts';

export interface ImportFlags extends ReadOptions {
  readonly dryRun?: true;
  readonly overwrite?: true;
  readonly skipExisting?: true;
}

export async function importKeys(
  { db, isJson }: Connection,
  path: string,
  flags: ImportFlags,
): Promise<number> {
  limitYoungGeneration();
  // A dry run names all large values, where an error would stop after a few.
  const options = { ...flags, skipLarge: flags.skipLarge || flags.dryRun };
  const file =
    path === '-'
      ? readKeyFile(await buffer(process.stdin), 'stdin', options)
      : readKeyFile(await readFile(path), path, options);
  for (const warning of file.warnings) warn(warning);
  for (const key of file.largeKeys) warn(`${quoted(key)} is too large to import`);
  if (file.largeKeys.length > 0 && !flags.skipLarge) throw new Error(largeAdvice);
  const job = new Import(
    db,
    file,
    flags.overwrite ? 'overwrite' : flags.skipExisting ? 'skip' : 'conflict',
  );
  if (!flags.dryRun)
    await job.useServiceTime().catch((error) => {
      if (error?.code !== 'permission-denied') throw error;
      warn("no permission to compare clocks, so deadlines depend on this machine's clock");
    });
  const progress = new ProgressLine();
  let checked = 0;
  await job
    .check(() => progress.show('comparing', ++checked, file.count))
    .finally(() => progress.clear());

  const { conflicts } = countsOf(job);
  const isWriting = !flags.dryRun && conflicts === 0;
  if (isWriting) await write(job, progress);
  if (isJson) console.log(JSON.stringify({ applied: isWriting, ...countsOf(job) }));
  else if (isWriting) console.log(summaryOf(job));
  else if (flags.dryRun) {
    printKeys(file, job, (action) => action !== 'unchanged');
    console.log(`dry run: ${summaryOf(job)}`);
  } else printKeys(file, job, (action) => action === 'conflict');
  if (conflicts === 0) return 0;
  console.error(
    `nothing was written, because ${conflicts} existing ${conflicts === 1 ? 'key differs' : 'keys differ'} from the file; use --overwrite or --skip-existing`,
  );
  return 1;
}

async function write(job: Import, progress: ProgressLine): Promise<void> {
  const { created, overwritten } = countsOf(job);
  const total = created + overwritten;
  if (total === 0) return;
  try {
    await job
      .write(() => progress.show('writing', job.written, total))
      .finally(() => progress.clear());
  } catch (error) {
    console.error(
      `the import stopped with ${job.written} of ${total} writes confirmed; run it again to continue`,
    );
    throw error;
  }
  if (job.late > 0) warn(`slow requests have postponed the expiry of ${job.late} of the keys`);
}

function countsOf({ actions, file }: Import) {
  const count = (wanted: Action) =>
    actions.reduce((sum, action) => sum + Number(action === wanted), 0);
  return {
    created: count('create'),
    overwritten: count('overwrite'),
    unchanged: count('unchanged'),
    skipped: count('skip') + file.largeKeys.length,
    expired: count('expired'),
    conflicts: count('conflict'),
  };
}

function summaryOf(job: Import): string {
  return Object.entries(countsOf(job))
    .filter(([name, count]) => count > 0 || name === 'created')
    .map(([name, count]) => `${count} ${name === 'conflicts' ? 'in conflict' : name}`)
    .join(', ');
}

function printKeys(file: KeyFile, { actions }: Import, isShown: (action: Action) => boolean): void {
  let index = 0;
  for (const { key } of file.entries()) {
    const action = actions[index++];
    if (action && isShown(action)) printLine(action, textOf(key));
  }
}
