/**
 * Finds the implicit tenants that have not reported to the registry: new ones, and those that have been idle since a
 * release in which they sent no reports. Self-hosted nodes list their tenants, but Cloudflare does not.
 */

import { defaultTenant, type TenantId } from '../../../src/common/protocol/member.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { perIsolate } from '../../../src/common/runtime/isolate.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import { withOwnDeadline } from '../../../src/control/jobs/budget.ts';
import {
  type ControlContext,
  commit,
  ignoreConflict,
  implicitKey,
  readKeys,
  readRow,
  tenantKey,
} from '../../../src/control/registry.ts';
import { mayBeImplicit, reportOfImplicit } from '../../../src/control/rows/implicit.ts';
import { retiredKey } from '../../../src/control/rows/record.ts';
import { startDeadline } from '../../../src/group/deadline.ts';
import { listLocalTenants } from '../../common/local-tenants.ts';
import type { ListEnv } from '../../common/node-list.ts';
import { hostedTenants } from './tenants.ts';

const namesAtOnce = 32;
const workMs = 10_000;
const retryMs = 60_000;
const cache = perIsolate(() => ({ nextSearchAt: 0 }));

const candidatesIn = (ids: readonly TenantId[]) =>
  ids.filter((id) => id !== defaultTenant && mayBeImplicit({ id, name: id })).sort();

/** Returns the names on all nodes that may belong to implicit tenants. */
export const possibleImplicitTenants = async (env: ControlEnv) =>
  candidatesIn(await hostedTenants(env));

/** Called whenever a member starts (control/member-control.ts). A node searches its own tenants once. */
export async function discoverLocalTenants(env: ControlEnv & ListEnv): Promise<void> {
  if (!env.NOTES || steadyMs() < cache().nextSearchAt) return;
  cache().nextSearchAt = Number.POSITIVE_INFINITY;
  try {
    for (const id of candidatesIn(await listLocalTenants(env)))
      await discoverImplicit({ env, deadline: startDeadline(workMs, steadyMs()) }, id);
  } catch {
    // The other nodes may still be starting.
    cache().nextSearchAt = steadyMs() + retryMs;
  }
}

/**
 * Lists every implicit tenant that has data and a member on a reachable node, beginning after the name `after`. Yields
 * the names from which a later search can continue. Throws RegistryError.
 */
export async function* searchNodes(context: ControlContext, after = ''): AsyncGenerator<TenantId> {
  const ids = (await possibleImplicitTenants(context.env)).filter((id) => id > after);
  for (let at = 0; at < ids.length; at += namesAtOnce) {
    const batch = ids.slice(at, at + namesAtOnce);
    const own = withOwnDeadline(context);
    const known = new Set((await readKeys(own, batch.flatMap(keysOf))).map(({ key }) => key));
    const unknown = batch.filter((id) => !keysOf(id).some((key) => known.has(key)));
    await Promise.all(unknown.map((id) => discoverImplicit(own, id)));
    yield batch.at(-1) as TenantId;
  }
}

/** The registry knows a name if it has any of these rows. */
const keysOf = (id: TenantId) => [implicitKey(id), tenantKey(id), retiredKey(id)];

export async function discoverImplicit(context: ControlContext, id: TenantId): Promise<void> {
  const keys = keysOf(id);
  for (const key of keys) if ((await readRow(context, key)) !== null) return;
  const report = await reportOfImplicit(context.env, id);
  if (report === null) return;
  await commit(context, {
    unchanged: keys.map((key) => [key, 0n]),
    put: [[implicitKey(id), JSON.stringify(report)]],
    drop: [],
  }).catch(ignoreConflict);
}
