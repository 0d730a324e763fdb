/** Decides why the registry itself needs attention. It relies on no stored report, because writes may be failing. */

import { systemTenant, withMetrics } from '../common/protocol/member.ts';
import type { RegistryHealth } from '../common/reports/registry-health.ts';
import { nearlyFull } from '../common/reports/usage.ts';
import { dateMs } from '../common/runtime/clock.ts';
import { groupOf } from '../group/group.ts';
import { isInitialized, memberStatus } from '../group/status.ts';
import { isRegistryUnsaved } from './backups/status.ts';
import { duePrefix, parseJobKey } from './jobs/job.ts';
import { type ControlContext, prefixEnd, readPage } from './registry.ts';
import type { Reason } from './rows/alerts.ts';
import { builtInTokens } from './usage/tokens.ts';

/** Even a job that fails is rescheduled within a few minutes. */
const stalledAfterMs = 15 * 60_000;
/** A write is refused if it would exceed the quota, so the quota may never be reached. */
const full = 0.99;

/** How long the jobs have counted as stalled. Negative if they don't. */
export const stalledForMs = ({ firstDueMs }: RegistryHealth) =>
  dateMs() - stalledAfterMs - (firstDueMs ?? Number.POSITIVE_INFINITY);

export function storageReasonsOf(usedShare: number): Reason[] {
  if (usedShare >= full) return ['full'];
  return usedShare >= nearlyFull ? ['nearly-full'] : [];
}

export function registryReasonsOf(health: RegistryHealth): Reason[] {
  const reasons = storageReasonsOf(health.usedShare ?? 0);
  if (health.isUnsaved) reasons.push('unsaved');
  return stalledForMs(health) >= 0 ? ['unfinished', ...reasons] : reasons;
}

/** Includes the operator tokens, and reads the registry's health unless `known` has it. Throws RegistryError. */
export async function registryAttention(
  context: ControlContext,
  known?: RegistryHealth,
): ReturnType<typeof builtInTokens> {
  const [health, tokens] = await Promise.all([
    known ?? readRegistryHealth(context),
    builtInTokens(context, systemTenant),
  ]);
  const attention = [...registryReasonsOf(health), ...(tokens.attention ?? [])];
  return attention.length > 0 ? { ...tokens, attention } : tokens;
}

/** Throws RegistryError. */
export async function readRegistryHealth(context: ControlContext): Promise<RegistryHealth> {
  const { rows, revision } = await readPage(context, duePrefix, prefixEnd(duePrefix), 1);
  const firstDueMs = rows[0] ? parseJobKey(rows[0].key).dueMs : null;
  if (revision === 0) return { usedShare: null, firstDueMs };
  const leader = groupOf(systemTenant).hint?.slot ?? 1;
  const [status, isUnsaved] = await Promise.all([
    memberStatus(context.env, systemTenant, leader, { [withMetrics]: '1' }),
    isRegistryUnsaved(context),
  ]);
  if (!isInitialized(status) || !status.metrics) return { usedShare: null, firstDueMs, isUnsaved };
  const { alarms, stateBytes, quotaBytes } = status.metrics;
  const usedShare = alarms?.includes('NOSPACE') ? 1 : stateBytes / quotaBytes;
  return { usedShare, firstDueMs, isUnsaved };
}
