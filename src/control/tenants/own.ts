/**
 * Tenants for the operator's own code (src/embed/open-store.ts), which needs no `/admin`: a name that no tenant
 * has ever had becomes a tenant with its first call. HTTP finds the same tenant from then on.
 */

import { beingCreated } from '../../common/protocol/errors.ts';
import { defaultTenant, type TenantId, tenantPattern } from '../../common/protocol/member.ts';
import { sleep, steadyMs } from '../../common/runtime/clock.ts';
import { perIsolate } from '../../common/runtime/isolate.ts';
import { RecentMap } from '../../common/util/recent-map.ts';
import { operator } from '../../group/credentials.ts';
import { isExpired, startDeadline, withTimeout } from '../../group/deadline.ts';
import { refused } from '../../group/result.ts';
import type { ControlEnv } from '../env.ts';
import { type ControlContext, RegistryError, readRow, tenantKey } from '../registry.ts';
import { parseRecord, retiredKey } from '../rows/record.ts';
import { isPlaceholder } from '../rows/tenant-restore.ts';
import { createTenant } from './create.ts';
import { TenantError } from './errors.ts';
import {
  beforeFirstUse,
  cachedIdOf,
  firstIdOf,
  idOf,
  learnRecord,
  notCreatedError,
} from './names.ts';
import { countVoters } from './voters.ts';

const creationMs = 30_000;
const retryDelayMs = 50;
/** A creation that takes longer counts as an outage. */
const progressMs = 10_000;
const startTimes = perIsolate(() => new RecentMap<string, number>(1_000));

/** Awaits `ownIdOf`. After `waitMs`, throws RegistryError if the tenant's creation causes the delay. */
export async function unlessCreating<T>(name: string, id: Promise<T>, waitMs: number): Promise<T> {
  if (await withTimeout(waitMs, () => Promise.allSettled([id])).catch(() => null)) return id;
  if (steadyMs() - (startTimes().get(name) ?? -Infinity) < progressMs)
    throw new RegistryError(refused('NoLeader', false, beingCreated));
  return unlessCreating(name, id, retryDelayMs);
}

/**
 * The tenant's id, or null if the name is invalid or its tenant was deleted. Throws RegistryError.
 */
export async function ownIdOf(env: ControlEnv, name: string): Promise<TenantId | null> {
  const preparing = beforeFirstUse(env, name);
  if (preparing) await preparing;
  const cached = cachedIdOf(env, name);
  if (cached !== null || !tenantPattern.test(name)) return cached;
  if (name === defaultTenant) return idOf(env, name);
  const context = { env, deadline: startDeadline(creationMs, steadyMs()), credentials: operator };
  while (!isExpired(context.deadline)) {
    const row = await readRow(context, tenantKey(name));
    if (row !== null) {
      const record = parseRecord(row);
      if (record.tenant.state !== 'creating') return learnRecord(record);
      if (isPlaceholder(record)) throw await notCreatedError(context, record);
    } else if ((await readRow(context, retiredKey(name))) !== null) return null;
    // Several first calls may race. Each repeats the steps, and one of them finishes the creation.
    if (!(await tryToCreate(context, name))) await sleep(retryDelayMs);
  }
  throw new RegistryError(refused('NoLeader', false, `${name} is being created`));
}

/** Returns whether the tenant serves. Another request may be creating it with other settings. */
async function tryToCreate(context: ControlContext, name: string): Promise<boolean> {
  try {
    // The tenant may have data that the registry does not know of.
    const adopt = (await countVoters(context.env, firstIdOf(name))) > 0;
    if (!startTimes().has(name)) startTimes().set(name, steadyMs());
    return (await createTenant(context, name, { labels: {}, adopt })).isFinished;
  } catch (error) {
    if (error instanceof TenantError && error.problem !== 'invalid') return false;
    throw error;
  }
}
