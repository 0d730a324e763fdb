/**
 * Finds the tenant that a client certificate selects. It never creates one.
 *
 * Names are reused, and a certificate's dates cannot tell one holder of a name from the next: CAs backdate them,
 * and renew them automatically. So a name alone selects only the first tenant that was created under it. A
 * certificate for a later one also has that tenant's original ID (`originOf`).
 *
 * See src/control/tenants/README.md#terms for the terms holder, origin and closed.
 */

import { defaultTenant, type TenantId } from '../../common/protocol/member.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { startDeadline } from '../../group/deadline.ts';
import { isDeleted } from '../../group/group.ts';
import { refused } from '../../group/result.ts';
import type { ControlEnv } from '../env.ts';
import { implicitKey, RegistryError, readRowWithMissCache, tenantKey } from '../registry.ts';
import { type Origin, originOf, parseRecord, type Tenant } from '../rows/record.ts';
import { replaceableRecord } from './current.ts';
import { TenantError } from './errors.ts';
import { cachedOriginOf, learnRecord, notCreatedError } from './names.ts';
import { shareLookup } from './shared-lookup.ts';

export interface CertificateSelector {
  /** A valid tenant name. */
  readonly name: string;
  readonly originalId: string | null;
}

/** A string is the reason why the certificate selects no tenant. */
export type Selection = Holder | string;

interface Holder {
  readonly id: TenantId;
  readonly origin: Origin;
}

/** Returns the tenant that the certificate selects, or the reason why it selects none. Throws RegistryError. */
export function selectTenant(
  env: ControlEnv,
  selector: CertificateSelector,
): Selection | Promise<Selection> {
  const cached = cachedOriginOf(selector.name);
  return cached && matches(selector, cached.origin) ? cached : lookUp(env, selector);
}

function matches({ originalId }: CertificateSelector, { id, is_first }: Origin): boolean {
  return originalId === null ? is_first : originalId === id;
}

async function lookUp(env: ControlEnv, selector: CertificateSelector): Promise<Selection> {
  const { name, originalId } = selector;
  const tenant = await shareLookup(env, `certified ${name}`, () => tenantNamed(env, name));
  if (tenant === null)
    return `its OU names the tenant ${name}, which does not exist; create the tenant first`;
  const origin = originOf(tenant);
  if (matches(selector, origin)) return { id: tenant.id, origin };
  const reason =
    originalId === null
      ? `the name ${name} may have belonged to an earlier tenant, so the name alone is not enough`
      : `${originalId} is not the original ID of the tenant ${name}`;
  const units = origin.id === name ? `only OU=${name}` : `both OU=${name} and OU=${origin.id}`;
  return `${reason}; a certificate for the current tenant needs ${units}`;
}

async function tenantNamed(env: ControlEnv, name: string): Promise<Tenant | null> {
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  const row = await readRowWithMissCache(context, tenantKey(name));
  const needsRow = name !== defaultTenant && !configOf(env).openTenants;
  if (row === null && needsRow && !(await readRowWithMissCache(context, implicitKey(name))))
    return null;
  // `default` and implicit tenants exist without a record.
  const record = row ? parseRecord(row) : await replaceableRecord(context, name).catch(unavailable);
  if (record?.tenant.state === 'creating') throw await notCreatedError(context, record);
  // The first group of a name may be closed although the registry has lost its record.
  if (record && (row || !isDeleted(record.tenant.id))) learnRecord(record);
  return record?.tenant ?? null;
}

function unavailable(error: unknown): never {
  if (!(error instanceof TenantError)) throw error;
  throw new RegistryError(refused('NoLeader', false, error.message));
}
