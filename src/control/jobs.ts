/**
 * Finishes what requests have left unfinished. The registry's members call this when the first step
 * is due (src/node-do/upkeep/chores.ts), so a router may end at any moment.
 */
import { dateMs, steadyMs } from '../api/clock.ts';
import type { RouterEnv } from '../router/env.ts';
import { isOver, startDeadline } from '../group/deadline.ts';
import { type Asker, commit, dueKey, type Row, readRows, tenantKey } from './registry.ts';
import { spreadId } from './nodes/change.ts';
import { spreadMembers } from './nodes/spread.ts';
import { Refusal } from '../router/rest/problems.ts';
import { isAlert, tell } from './alerts.ts';
import { backUpTenants, isOfBackups } from './backups/round.ts';
import { deletedKey, type Kept, type Tenant } from './tenants/record.ts';
import { readRecord, writeRecord } from './tenants/records.ts';
import { finishChange, finishCreation, finishDeletion, finishPurge } from './tenants/steps.ts';
import { withUsage } from './usage/reports.ts';
import { forgottenBy } from './usage/daily.ts';

/** Shorter than a member lives that only sends. */
const workMs = 25_000;
const batch = 8;
const pauseMinMs = 60_000;
const pauseMaxMs = 3_600_000;

export async function finishTenants(env: RouterEnv): Promise<void> {
  const asker = { env, deadline: startDeadline(workMs, steadyMs()) };
  while (!isOver(asker.deadline)) {
    const due = await readRows(asker, dueKey(0, ''), dueKey(dateMs() + 1, ''), batch);
    if (due.length === 0) return;
    await Promise.all(due.map((row) => finish(asker, row)));
  }
}

async function finish(asker: Asker, due: Row): Promise<void> {
  if (due.key.endsWith(`/${spreadId}`)) return spread(asker, due);
  if (isOfBackups(due)) return backUpTenants(asker, due);
  if (isAlert(due))
    return tell(asker, due, async (kept) => {
      const [shown] = await withUsage(asker, [kept]);
      return shown as Tenant;
    });
  const forgotten = forgottenBy(due);
  const kept = forgotten === null ? await recordOf(asker, due) : null;
  if (kept === null) {
    await commit(asker, { unchanged: [], put: [], drop: [due.key, ...(forgotten ?? [])] });
    return;
  }
  if (await isFinished(asker, kept)) return;
  // The longer a step has failed, the longer is the pause.
  const now = dateMs();
  const { deleted_at, updated_at, created_at } = kept.tenant;
  const since = Date.parse(updated_at ?? deleted_at ?? created_at);
  const next = dueKey(
    now + Math.min(pauseMaxMs, Math.max(pauseMinMs, now - since)),
    kept.tenant.id,
  );
  await writeRecord(asker, kept, { ...kept, due: next });
}

/** As long as a node is silent, something may be left to do. The value has the last pause. */
async function spread(asker: Asker, { key, text, modRevision }: Row): Promise<void> {
  const isDone = await spreadMembers(asker);
  const pauseMs = Math.min(pauseMaxMs, Math.max(pauseMinMs, 2 * Number(text)));
  const next = [dueKey(dateMs() + pauseMs, spreadId), String(pauseMs)] as const;
  const late = { ...asker, deadline: startDeadline(workMs, steadyMs()) };
  const put = isDone ? [] : [next];
  await commit(late, { unchanged: [[key, modRevision]], put, drop: [key] });
}

async function isFinished(asker: Asker, kept: Kept): Promise<boolean> {
  switch (kept.tenant.state) {
    case 'purging':
      return finishPurge(asker, kept);
    case 'deleted':
      return finishDeletion(asker, kept);
    case 'creating':
      return isCreated(asker, kept);
    default:
      return (await finishChange(asker, kept)) !== null;
  }
}

/** Also true if the tenant cannot be created, because nothing is left of it then. */
async function isCreated(asker: Asker, kept: Kept): Promise<boolean> {
  try {
    return (await finishCreation(asker, kept)) !== null;
  } catch (error) {
    if (error instanceof Refusal) return true;
    throw error;
  }
}

/** The record that waits for this step; null: the step was done, or replaced by another one. */
async function recordOf(asker: Asker, { key: due, text: name }: Row): Promise<Kept | null> {
  const id = due.slice(due.lastIndexOf('/') + 1);
  for (const key of [tenantKey(name), deletedKey(id)]) {
    const kept = await readRecord(asker, key);
    if (kept?.due === due) return kept;
  }
  return null;
}
