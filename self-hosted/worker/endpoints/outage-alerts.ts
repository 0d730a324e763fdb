/** Sends the alerts about lost nodes, which `quorate serve` detects (self-hosted/node/serve/outage-alerts.ts). They need no quorum. */

import { systemTenant } from '../../../src/common/protocol/member.ts';
import type { NodeOutage } from '../../../src/common/reports/registry-health.ts';
import { dateMs, steadyMs } from '../../../src/common/runtime/clock.ts';
import { perIsolate } from '../../../src/common/runtime/isolate.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import {
  bodyOf,
  nodeOutage,
  pausedUntilMs,
  sendUnpaused,
} from '../../../src/control/alerts/job.ts';
import { alertedStorageReasons, registry } from '../../../src/control/alerts/registry.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import { type ControlContext, commit, RegistryError } from '../../../src/control/registry.ts';
import { readRegistryHealth, registryAttention } from '../../../src/control/registry-attention.ts';
import type { Subject } from '../../../src/control/rows/alerts.ts';
import { startDeadline } from '../../../src/group/deadline.ts';
import { groupStatus, newestOf } from '../../../src/group/status.ts';
import { nodeList } from '../../common/node-list.ts';
import { skipUnreachableNodes } from '../../common/nodes.ts';

const readMs = 3_000;
const retryMs = { first: 2_000, max: 300_000 };
/** After a long outage, the jobs are late until they have had this much time to run. */
const jobsResumeMs = 120_000;

/** The alert in progress. Every attempt sends the same bytes. */
const memory = perIsolate(() => ({ id: '', body: '', pauseMs: 0, notBeforeMs: 0 }));

/** Returns false if the alert has not been delivered yet, and the call must be repeated. */
export async function recordOutage(env: ControlEnv, outage: NodeOutage): Promise<boolean> {
  const { down, hasQuorum, alert } = outage;
  nodeOutage().reasons = down.length > 0 ? ['silent-member'] : [];
  if (!hasQuorum) nodeOutage().reasons.push('no-leader');
  if (!alert || !configOf(env).alertUrl) return true;
  const attempt = memory();
  if (attempt.id !== alert.id)
    Object.assign(attempt, { id: alert.id, body: '', pauseMs: retryMs.first, notBeforeMs: 0 });
  if (steadyMs() < attempt.notBeforeMs) return false;
  const stored = await readRegistry(env, down.length > 0).catch(ignoreRegistryError);
  const isLate = stored?.subject.attention?.includes('unfinished');
  // A recovery that omitted another problem would clear it.
  if (down.length === 0 && (!stored || (isLate && dateMs() - alert.atMs < jobsResumeMs)))
    return false;
  if (stored?.isPaused) return true;
  const subject = stored?.subject ?? registry;
  attempt.body ||= bodyOf(env, {}, alert.atMs, subject, labelOf(env, outage, subject));
  const outcome = await sendUnpaused(env, alert.id, attempt.body, alert.atMs);
  if ('error' in outcome) console.error(`an alert was not sent: ${outcome.error}`);
  if (outcome.status === 'retry') {
    const requestedMs = (outcome.notBeforeMs ?? 0) - dateMs();
    attempt.notBeforeMs = steadyMs() + Math.max(attempt.pauseMs, requestedMs);
    attempt.pauseMs = Math.min(retryMs.max, 2 * attempt.pauseMs);
    return false;
  }
  if (outcome.writes && hasQuorum)
    await commit(contextOf(env), { unchanged: [], ...outcome.writes }).catch(ignoreRegistryError);
  return true;
}

/** During an outage, any member that responds is read. Throws RegistryError. */
async function readRegistry(routerEnv: ControlEnv, isOutage: boolean) {
  const env = await skipUnreachableNodes(routerEnv);
  const member = isOutage ? newestOf(await groupStatus(env, systemTenant)) : undefined;
  const readsFrom = member && { readsFrom: { slot: member.place, minRevision: 0 } };
  const context = { ...contextOf(env), ...readsFrom };
  const health = { ...(await readRegistryHealth(context)), usedShare: null };
  const others = await registryAttention(context, health);
  const attention = [...(others.attention ?? []), ...(await alertedStorageReasons(context))];
  const subject: Subject = { ...registry, ...others, attention };
  return { subject, isPaused: (await pausedUntilMs(context)) !== null };
}

/** In a partition, each side sends an alert, so the text names its sender. */
function labelOf(env: ControlEnv, { down }: NodeOutage, { attention = [] }: Subject) {
  if (down.length === 0) return attention.length === 0 ? 'the cluster' : undefined;
  const own = nodeList(env)?.nodes.find(({ number }) => number === configOf(env).node);
  return `the cluster (node ${own?.name} cannot reach ${down.join(', ')})`;
}

const contextOf = (env: ControlEnv): ControlContext => ({
  env,
  deadline: startDeadline(readMs, steadyMs()),
});

function ignoreRegistryError(error: unknown): undefined {
  if (!(error instanceof RegistryError)) throw error;
}
