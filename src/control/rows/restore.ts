/**
 * The row `restore`, which holds the latest restore of the whole deployment and names its job
 * (restore/job.ts). Each of its tenants has a row of its own (tenant-restore.ts).
 */
import * as v from 'valibot';
import type { Jurisdiction } from '../../common/placement/jurisdiction.ts';
import { parseRow } from '../parse-row.ts';
import { type ControlContext, type Row, readRow } from '../registry.ts';

export const restoreKey = 'restore';

/** The backups that a restore reads. */
export interface RestoreSource {
  /** The lost deployment and the time of its registry's backup. Both are absent if there is no such backup. */
  readonly deployment?: string;
  readonly backupMs?: number;
  /** The registry's files, the general one first. */
  readonly files: readonly {
    readonly jurisdiction: Jurisdiction | null;
    readonly parts: readonly string[];
  }[];
  /** The destinations to search for tenants that these files do not list (restore/unlisted.ts). */
  readonly searches?: readonly Search[];
  /** No later backup is used. */
  readonly untilMs: number;
  /** From this time on, another deployment may have written to the tenants' directories. */
  readonly sharedFromMs: number;
  /** The backup has secrets, and this deployment can decrypt them. */
  readonly hasTokens: boolean;
  /** One of the warnings is about something that was backed up and cannot be restored. */
  readonly isIncomplete?: boolean;
  readonly warnings: readonly string[];
}

export interface Search {
  readonly jurisdiction: Jurisdiction | null;
  /** The registry's file knows all tenants that were backed up before this time. */
  readonly fromMs: number;
}

/** The index of a search, and the file name after which it continues. */
export type SearchPosition = readonly [search: number, after: string];

/** The start of a part of one of the registry's files. `checksum` is that of the previous part. */
export type ReadPosition = readonly [file: number, part: number, checksum: string];

export interface Restore {
  /** Distinguishes the tenants of this restore from those of an earlier one. */
  readonly run: string;
  /** The key of the job. */
  readonly due: string | null;
  readonly source: RestoreSource;
  /** The operator has chosen to replace tenants that have been written to. */
  readonly replaces?: boolean | undefined;
  /** The names of purged tenants that the operator wants back, although an earlier run has restored them. */
  readonly revives?: readonly string[] | undefined;
  /** The operator has chosen to let the restored tenants run their scheduled tasks. */
  readonly runsTasks?: boolean | undefined;
  /** The secrets have been restored, possibly by an earlier run. Those revoked since must not return. */
  readonly hasSecrets: boolean;
  readonly phase: 'importing' | 'claiming' | 'loading' | 'done';
  /** The number of the registry's batches that have been imported. */
  readonly imported: number;
  /** Where reading continues, and how many batches come before. It may be behind `imported`. */
  readonly reading?: { readonly from: ReadPosition; readonly before: number } | undefined;
  /** Where the search for unlisted tenants continues, and how often it has failed there. */
  readonly searched?: SearchPosition | undefined;
  readonly searchFailures?: number | undefined;
  /** The key of the last tenant's row that this pass has reached, or '' at its start. */
  readonly after: string;
  readonly width?: number | undefined;
  /** The keys of the rows whose work was cut short by the end of a step. */
  readonly unfinished?: readonly string[];
  /** The last error of this pass, if it has left a tenant to retry. */
  readonly error?: string | undefined;
  readonly startedMs: number;
  readonly finishedMs?: number;
}

export const sourceSchema = v.object({
  files: v.array(v.object({ parts: v.array(v.string()) })),
  untilMs: v.number(),
  sharedFromMs: v.number(),
  warnings: v.array(v.string()),
});

const restoreSchema = v.object({
  run: v.string(),
  due: v.nullable(v.string()),
  source: sourceSchema,
  phase: v.picklist(['importing', 'claiming', 'loading', 'done']),
  imported: v.number(),
  after: v.string(),
  startedMs: v.number(),
});

/** Throws InvalidRow. */
export const parseRestore = (row: Row) => parseRow(restoreSchema, row) as unknown as Restore;

export const isRunning = (restore: Restore | null) => restore !== null && restore.phase !== 'done';

export async function readRestore(context: ControlContext): Promise<Restore | null> {
  const row = await readRow(context, restoreKey);
  return row && parseRestore(row);
}
