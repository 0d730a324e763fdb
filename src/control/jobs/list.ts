/** The pending and failed jobs, for operators. */
import { type ControlContext, keyAfter, prefixEnd, readRows, scanRows } from '../registry.ts';
import {
  duePrefix,
  failurePrefix,
  type JobFailure,
  type JobName,
  parseFailure,
  parseJobKey,
} from './job.ts';

export interface ListedJob extends JobName {
  /** The pagination cursor, which is the job's key without its prefix. */
  readonly position: string;
  readonly failure?: JobFailure | undefined;
}

const positionOf = (key: string) => key.slice(key.indexOf('/') + 1);

/** Up to `limit` jobs after a position, in the order of their times. Throws RegistryError. */
export async function listJobs(
  context: ControlContext,
  { after, limit, onlyFailing }: { after: string; limit: number; onlyFailing: boolean },
): Promise<ListedJob[]> {
  const from = (prefix: string) => keyAfter(prefix + after);
  const listed = (key: string) => ({ ...parseJobKey(key), position: positionOf(key) });
  const jobs = new Map<string, ListedJob>();
  if (!onlyFailing)
    for (const { key } of await readRows(context, from(duePrefix), prefixEnd(duePrefix), limit))
      jobs.set(positionOf(key), listed(key));
  let failing = 0;
  for await (const rows of scanRows(
    context,
    from(failurePrefix),
    prefixEnd(failurePrefix),
    limit,
  )) {
    for (const row of rows) {
      const { key } = row;
      const failure = parseFailure(row);
      // An error may outlast its job.
      const due = duePrefix + positionOf(key);
      if (!failure.isFinal && (await readRows(context, due, '', 1)).length === 0) continue;
      jobs.set(positionOf(key), { ...listed(key), failure });
      failing += 1;
    }
    if (failing >= limit) break;
  }
  return [...jobs.values()].sort((a, b) => (a.position < b.position ? -1 : 1)).slice(0, limit);
}
