/**
 * Finds and repairs work that releases before 0.13.0 have left unfinished. The repairs run when their rows are next
 * used. There is no migration job, because 0.13.0 would retry it forever after a rollback.
 */
import * as v from 'valibot';
import { parseRow } from '../parse-row.ts';
import { type ControlContext, commit, type Row, readRow } from '../registry.ts';

/** Version 0.1.0 deletes a job that it does not know, but leaves the row that names it. Throws RegistryError. */
export async function isJobLost(context: ControlContext, due: string): Promise<boolean> {
  return (await readRow(context, due)) === null;
}

/** Throws RegistryError. */
export async function restoreLostJob(context: ControlContext, due: string): Promise<void> {
  if (await isJobLost(context, due))
    await commit(context, { unchanged: [], put: [[due, '']], drop: [] });
}

/** Version 0.1.0 drops the job of a move, after it has applied the record's revision without the move's settings. */
export function hasMoveWithoutJob(record: {
  readonly tenant: { readonly move?: unknown };
  readonly due: string | null;
}): boolean {
  return record.tenant.move !== undefined && record.due === null;
}

const slots = v.array(v.number());
const replacingSchema = v.object({
  replacing: v.optional(v.object({ lost: slots, voters: slots })),
});

/**
 * Version 0.2.0 replaces a lost member without a move, and notes that in the row `missing/{id}`. It may have added a
 * learner already. Returns that replacement, if any, and the row without it. Throws InvalidRow.
 */
export function takeBegunReplacement(row: Pick<Row, 'key' | 'text'>) {
  const { replacing, ...others } = parseRow(replacingSchema, row);
  return { replacing, rest: { key: row.key, text: JSON.stringify(others) } };
}
