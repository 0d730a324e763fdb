/**
 * Tenants for the operator's own code (src/store.ts), which needs no `/admin`: a name that no tenant
 * has ever had becomes a tenant with its first call. HTTP finds the same tenant from then on.
 */
import { steadyMs } from '../../api/clock.ts';
import { type TenantId, tenantPattern } from '../../api/member.ts';
import { operator } from '../auth/credentials.ts';
import type { RouterEnv } from '../env.ts';
import { isOver, startDeadline } from '../../group/deadline.ts';
import { refused } from '../../group/answer.ts';
import { type Asker, RegistryFault, readRow, tenantKey } from '../../control/registry.ts';
import { Refusal } from '../rest/problems.ts';
import { createTenant, votersOf } from './create.ts';
import { firstIdOf, idAtHand, learnId } from '../../control/tenants/names.ts';
import { keptOf, retiredKey } from '../../control/tenants/record.ts';

const creationMs = 30_000;
const lookAgainMs = 50;

/** Null: the tenant of that name was deleted, or no tenant can have it. Throws RegistryFault. */
export async function ownIdOf(env: RouterEnv, name: string): Promise<TenantId | null> {
  const known = idAtHand(env, name);
  if (known !== null || !tenantPattern.test(name)) return known;
  const asker = { env, deadline: startDeadline(creationMs, steadyMs()), credentials: operator };
  while (!isOver(asker.deadline)) {
    const row = await readRow(asker, tenantKey(name));
    if (row !== null && keptOf(row).tenant.state !== 'creating') return learnId(row);
    if (row === null && (await readRow(asker, retiredKey(name))) !== null) return null;
    // Several calls may come first. Each repeats the steps, and one of them ends the creation.
    if (!(await isCreated(asker, name)))
      await new Promise((resolve) => setTimeout(resolve, lookAgainMs));
  }
  throw new RegistryFault(refused('NoLeader', false, `${name} is being created`));
}

/** False: not yet, or another request creates it with other settings. */
async function isCreated(asker: Asker, name: string): Promise<boolean> {
  try {
    // Nobody else may have told the registry of the tenant's data.
    const adopt = (await votersOf(asker.env, firstIdOf(name))) > 0;
    return (await createTenant(asker, name, { labels: {}, adopt })).ok;
  } catch (error) {
    if (error instanceof Refusal && error.code !== 'bad-request') return false;
    throw error;
  }
}
