/**
 * Alerts about the registry's own storage and jobs. Other alerts are jobs, which must write before they run.
 * These are sent first, and recorded afterwards if that is possible.
 */
import * as v from 'valibot';
import { systemTenant } from '../../common/protocol/member.ts';
import type { RegistryHealth } from '../../common/reports/registry-health.ts';
import { dateMs, steadyMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { configOf } from '../../common/settings/config.ts';
import { startDeadline } from '../../group/deadline.ts';
import { isRegistryUnsaved } from '../backups/status.ts';
import type { ControlEnv } from '../env.ts';
import { callMs, withDeadlinePerCall } from '../jobs/budget.ts';
import { openEnum, parseOrLog, parseRow } from '../parse-row.ts';
import { type ControlContext, commit, readPage, readRow } from '../registry.ts';
import { registryAttention, stalledForMs, storageReasonsOf } from '../registry-attention.ts';
import type { Reason } from '../rows/alerts.ts';
import { bodyOf, send } from './job.ts';
import { deliver } from './webhook.ts';

const alertedKey = 'alerts/registry';
const alertedSchema = v.array(openEnum<Reason>());
export const registry = { id: systemTenant, name: systemTenant };
/** Compaction makes the size vary, so a reason ends only this far below its threshold. */
const marginShare = 0.05;
/**
 * A member may lose its memory between two attempts to run the jobs, which are a minute apart. So it
 * alerts only in the first minutes of each hour of a stall, with the same `webhook-id` as the others.
 */
const stall = { repeatMs: 3_600_000, windowMs: 300_000 };

/** `stallId` is the last delivered alert about a stall that has not ended. */
const memory = perIsolate(() => ({ stallId: '', checkedAt: Number.NEGATIVE_INFINITY }));

/** Waits for a run of the jobs, and sends the alerts that follow from it and from `health`. */
export async function alertOnRegistry(
  env: ControlEnv,
  health: RegistryHealth,
  run: Promise<void>,
): Promise<void> {
  if (!configOf(env).alertUrl) return run;
  try {
    await run;
  } catch (error) {
    await alertOfStall(env, health);
    throw error;
  }
  // Runs overlap, and each would send the same alert.
  if (steadyMs() < memory().checkedAt + 3 * callMs) return;
  memory().checkedAt = steadyMs();
  try {
    const context = withDeadlinePerCall({ env, deadline: startDeadline(callMs, steadyMs()) });
    await alertOfChange(context, health);
  } finally {
    memory().checkedAt = Number.NEGATIVE_INFINITY;
  }
}

/** Makes no call to the registry, which may have no quorum. */
async function alertOfStall(env: ControlEnv, health: RegistryHealth): Promise<void> {
  const stalledMs = stalledForMs(health);
  if (stalledMs < 0 || stalledMs % stall.repeatMs >= stall.windowMs) return;
  const id = `msg_stalled_${health.firstDueMs}_${Math.floor(stalledMs / stall.repeatMs)}`;
  if (memory().stallId === id) return;
  const after: Reason[] = ['unfinished', ...storageReasonsOf(health.usedShare ?? 0)];
  const delivery = await deliver(env, id, bodyOf(env, { after }, dateMs(), registry));
  if (delivery.status === 'retry') console.error(`an alert was not sent: ${delivery.error}`);
  else memory().stallId = id;
}

/** The reasons about the registry's storage that were last announced. */
export async function alertedStorageReasons(context: ControlContext): Promise<Reason[]> {
  const row = await readRow(context, alertedKey);
  return parseOrLog(row, (stored) => parseRow(alertedSchema, stored)) ?? [];
}

/** If the delivery fails, the next run repeats it. */
async function alertOfChange(context: ControlContext, { usedShare }: RegistryHealth) {
  const before = await alertedStorageReasons(context);
  const isSameAt = (share: number) => storageReasonsOf(share).join() === before.join();
  const isSame = usedShare === null || isSameAt(usedShare) || isSameAt(usedShare + marginShare);
  if (isSame && memory().stallId === '') return;
  const after = isSame ? before : storageReasonsOf(usedShare);
  const others = { usedShare: null, firstDueMs: null, isUnsaved: await isRegistryUnsaved(context) };
  const subject = { ...registry, ...(await registryAttention(context, others)) };
  const body = bodyOf(context.env, { after }, dateMs(), subject, 'the registry');
  const outcome = await send(context, await messageIdOf(context, after), body, dateMs());
  if (outcome.status === 'retry') return console.error(`an alert was not sent: ${outcome.error}`);
  memory().stallId = '';
  const put = [[alertedKey, JSON.stringify(after)] as const, ...(outcome.writes?.put ?? [])];
  await commit(context, { unchanged: [], put, drop: [] });
}

/** Every attempt to announce a change has the same ID, also on another member, until the delivery is recorded. */
async function messageIdOf(context: ControlContext, after: readonly Reason[]): Promise<string> {
  const { rows, clusterId } = await readPage(context, alertedKey, '', 1);
  const parts = [clusterId, rows[0]?.modRevision ?? 0, ...after, memory().stallId];
  return `msg_${parts.filter((part) => part !== '').join('_')}`;
}
