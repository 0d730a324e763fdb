/**
 * With OPEN_TENANTS, every name leads to a group, and any call creates it. A backup of a misspelled name would then
 * succeed with no data, so it checks the name first.
 */
import { defaultTenant, type TenantId, tenantPattern } from '../common/protocol/member.ts';
import { configOf } from '../common/settings/config.ts';
import type { ControlContext } from '../control/registry.ts';
import { hasData } from '../control/restore/vacate.ts';
import { readAnyRecord } from '../control/rows/implicit.ts';
import { TenantError } from '../control/tenants/errors.ts';
import { groupStatus, witnessesOf } from '../group/status.ts';

/**
 * Throws TenantError if the tenant is neither registered nor `default`, and has never held data. Creates no group.
 * Also throws RegistryError, but needs no registry for a tenant that has had keys.
 */
export async function requireTenant(context: ControlContext & { readonly tenant: TenantId }) {
  const { env, tenant: name } = context;
  if (!configOf(env).openTenants || name === defaultTenant || !tenantPattern.test(name)) return;
  const witnesses = witnessesOf(await groupStatus(env, name));
  // A closed group refuses the call itself, which then finds its successor.
  if (witnesses.some(({ revision, isDeleted }) => revision > 1 || isDeleted)) return;
  if ((await readAnyRecord(context, name)) !== null) return;
  const isUsed = await hasData(context, name).catch((error) => {
    throw new TenantError('not-ready', `cannot check whether ${name} exists: ${error.message}`);
  });
  if (isUsed) return;
  throw new TenantError(
    'not-found',
    `tenant ${name} does not exist: it is not registered, and has never held data. Check its name`,
  );
}
