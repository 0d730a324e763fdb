/**
 * Detects a round of backups that does not end. The check runs before each step and has its own row,
 * because a step that throws or exhausts its memory stores nothing. The end of a pass deletes the row.
 *
 * A stall is recorded as a failure of the registry's backup, which the end of the pass clears.
 */
import * as v from 'valibot';
import { dateMs } from '../../common/runtime/clock.ts';
import { dayMs } from '../../common/util/parse-time.ts';
import { backoffMs, type Job } from '../jobs/job.ts';
import { parseOrLog, parseRow } from '../parse-row.ts';
import { type ControlContext, commit, readRow } from '../registry.ts';
import { registryRef } from './registry-save.ts';
import { reportFailure } from './status.ts';

export const stallKey = 'backup-pass';

const stalledAfterMs = 3_600_000;
/** If two steps are further apart than this and their backoff, the server was stopped. */
const stepMsMax = 300_000;
/** The fields of a round, at any depth, that change when it advances. */
const positionFields = ['after', 'isOpened', 'begun', 'registry', 'left', 'file', 'cursor'];

const passSchema = v.object({
  atMs: v.number(),
  position: v.string(),
  failures: v.number(),
  runningMs: v.number(),
  stalledMs: v.number(),
});

export async function checkForStall(context: ControlContext, job: Job, everyMs: number) {
  const { failures } = job;
  const position = JSON.stringify(JSON.parse(job.state.text), positionFields);
  const pass = { atMs: dateMs(), position, failures, runningMs: 0, stalledMs: 0 };
  const row = await readRow(context, stallKey);
  const before = parseOrLog(row, (stored) => parseRow(passSchema, stored)) ?? pass;
  const pauseMs = failures > before.failures ? backoffMs(failures) : 0;
  const elapsedMs = Math.min(Math.abs(pass.atMs - before.atMs), stepMsMax + pauseMs);
  pass.runningMs = before.runningMs + elapsedMs;
  if (position === before.position) pass.stalledMs = before.stalledMs + elapsedMs;
  await commit(context, { unchanged: [], put: [[stallKey, JSON.stringify(pass)]], drop: [] });
  const isStalled = pass.stalledMs >= stalledAfterMs;
  if (!isStalled && pass.runningMs <= Math.max(dayMs, everyMs)) return;
  const problem = isStalled ? 'made no progress for an hour' : 'run for over a day';
  const reason = `the round of backups has ${problem}; \`quorate jobs --failing\` shows any error`;
  await reportFailure(context, registryRef, reason, 'permanent');
}
