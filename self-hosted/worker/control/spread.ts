/**
 * Tracks whether every implicit tenant has state on more than one node. A tenant without witnesses, such as
 * one from a standalone server, may not. While its node is down, its name looks unused
 * (tenants/outage.ts).
 *
 * New groups always store state on other nodes (`witnessSlots`), so the result holds until the
 * nodes change.
 */

import { defaultTenant, tenantPattern } from '../../../src/common/protocol/member.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { jobTimeMs } from '../../../src/control/agreed-time.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import { dueKey, jobIds } from '../../../src/control/jobs/job.ts';
import {
  type ControlContext,
  commit,
  RegistryError,
  readRow,
} from '../../../src/control/registry.ts';
import { startDeadline } from '../../../src/group/deadline.ts';
import { groupSize } from '../../../src/group/env.ts';
import { joinedNodes, nodeList } from '../../common/node-list.ts';
import { pingAllNodes, tenantsOnNode } from '../../common/nodes.ts';

/** Holds the version of the list of nodes for which this was last verified. */
const spreadKey = 'spread';

/** Throws RegistryError. */
export async function isSpread(context: ControlContext): Promise<boolean> {
  return (await readRow(context, spreadKey))?.text === String(nodeList(context.env)?.version);
}

/** Call it after all tenants were found to have their desired members, with this version of the list. */
export async function markSpread(env: ControlEnv, version: number | undefined): Promise<void> {
  // With a default size of 1, no tenant grows.
  if (!isRelevant(env) || groupSize(env) === 1) return;
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  try {
    if ((await isSpread(context)) || (await pingAllNodes(env)).unreachable.length > 0) return;
    await write(context, spreadKey, String(version));
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
  }
}

/**
 * Called when a node starts. `needsJob` is false if a rebalancing job has just been scheduled.
 * Throws RegistryError.
 */
export async function checkSpread(context: ControlContext, needsJob: boolean): Promise<void> {
  const { env } = context;
  const list = nodeList(env);
  if (list === null || !isRelevant(env) || (await isSpread(context))) return;
  const listed = await Promise.all(
    joinedNodes(list).map(({ number }) => tenantsOnNode(env, number)),
  ).catch(() => null);
  if (listed === null) return;
  if (!listed.flat().some((id) => id !== defaultTenant && tenantPattern.test(id)))
    await write(context, spreadKey, String(list.version));
  else if (needsJob && groupSize(env) > 1)
    await write(context, dueKey(jobTimeMs(), jobIds.rebalance), '');
}

function isRelevant(env: ControlEnv): boolean {
  const list = nodeList(env);
  return configOf(env).openTenants && list !== null && joinedNodes(list).length >= 3;
}

function write(context: ControlContext, key: string, value: string) {
  return commit(context, { unchanged: [], put: [[key, value]], drop: [] });
}
