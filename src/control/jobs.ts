/**
 * Finishes what requests have left unfinished. The registry's members call this when the first step
 * is due (src/node-do/upkeep/chores.ts), so a router may end at any moment.
 */
import { dateMs, steadyMs } from '../api/clock.ts';
import { isOver, startDeadline } from '../group/deadline.ts';
import { isAlert, tell } from './alerts.ts';
import { backUpTenants, isOfBackups } from './backups/round.ts';
import type { ControlEnv } from './env.ts';
import { spreadId } from './nodes/change.ts';
import { spreadMembers } from './nodes/spread.ts';
import { type ControlContext, commit, dueKey, type Row, readRows, tenantKey } from './registry.ts';
import { TenantError } from './tenants/errors.ts';
import { deletedKey, type Tenant, type TenantRecord } from './tenants/record.ts';
import { readRecord, writeRecord } from './tenants/records.ts';
import { finishChange, finishCreation, finishDeletion, finishPurge } from './tenants/steps.ts';
import { forgottenBy } from './usage/daily.ts';
import { withUsage } from './usage/reports.ts';

/** Shorter than a member lives that only sends. */
const workMs = 25_000;
const batch = 8;
const pauseMinMs = 60_000;
const pauseMaxMs = 3_600_000;

export async function finishTenants(env: ControlEnv): Promise<void> {
  const context = { env, deadline: startDeadline(workMs, steadyMs()) };
  while (!isOver(context.deadline)) {
    const due = await readRows(context, dueKey(0, ''), dueKey(dateMs() + 1, ''), batch);
    if (due.length === 0) return;
    await Promise.all(due.map((row) => finish(context, row)));
  }
}

async function finish(context: ControlContext, due: Row): Promise<void> {
  if (due.key.endsWith(`/${spreadId}`)) return spread(context, due);
  if (isOfBackups(due)) return backUpTenants(context, due);
  if (isAlert(due))
    return tell(context, due, async (record) => {
      const [shown] = await withUsage(context, [record]);
      return shown as Tenant;
    });
  const forgotten = forgottenBy(due);
  const record = forgotten === null ? await recordOf(context, due) : null;
  if (record === null) {
    await commit(context, { unchanged: [], put: [], drop: [due.key, ...(forgotten ?? [])] });
    return;
  }
  if (await isFinished(context, record)) return;
  // The longer a step has failed, the longer is the pause.
  const now = dateMs();
  const { deleted_at, updated_at, created_at } = record.tenant;
  const since = Date.parse(updated_at ?? deleted_at ?? created_at);
  const next = dueKey(
    now + Math.min(pauseMaxMs, Math.max(pauseMinMs, now - since)),
    record.tenant.id,
  );
  await writeRecord(context, record, { ...record, due: next });
}

/** As long as a node is silent, something may be left to do. The value has the last pause. */
async function spread(context: ControlContext, { key, text, modRevision }: Row): Promise<void> {
  const isDone = await spreadMembers(context);
  const pauseMs = Math.min(pauseMaxMs, Math.max(pauseMinMs, 2 * Number(text)));
  const next = [dueKey(dateMs() + pauseMs, spreadId), String(pauseMs)] as const;
  const late = { ...context, deadline: startDeadline(workMs, steadyMs()) };
  const put = isDone ? [] : [next];
  await commit(late, { unchanged: [[key, modRevision]], put, drop: [key] });
}

async function isFinished(context: ControlContext, record: TenantRecord): Promise<boolean> {
  switch (record.tenant.state) {
    case 'purging':
      return finishPurge(context, record);
    case 'deleted':
      return finishDeletion(context, record);
    case 'creating':
      return isCreated(context, record);
    default:
      return (await finishChange(context, record)) !== null;
  }
}

/** Also true if the tenant cannot be created, because nothing is left of it then. */
async function isCreated(context: ControlContext, record: TenantRecord): Promise<boolean> {
  try {
    return (await finishCreation(context, record)) !== null;
  } catch (error) {
    if (error instanceof TenantError) return true;
    throw error;
  }
}

/** The record that waits for this step; null: the step was done, or replaced by another one. */
async function recordOf(
  context: ControlContext,
  { key: due, text: name }: Row,
): Promise<TenantRecord | null> {
  const id = due.slice(due.lastIndexOf('/') + 1);
  for (const key of [tenantKey(name), deletedKey(id)]) {
    const record = await readRecord(context, key);
    if (record?.due === due) return record;
  }
  return null;
}
