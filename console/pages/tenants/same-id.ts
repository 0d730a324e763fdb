import type { Tenant } from '../../../src/common/protocol/responses/tenant.ts';
import { asRefusal } from '../../core/outcome.ts';
import { adminBase, call, type RequestError } from '../../core/service.ts';

/**
 * Requests address a tenant by name, and the name may have passed to another tenant since the page was
 * loaded. Call this just before each action. It returns the current record, if there is one.
 */
export async function requireSameId({ name, id }: Readonly<Record<'name' | 'id', string>>) {
  const current = await call<Tenant>(`${adminBase}/tenants/${name}`).catch(
    (error: RequestError) => {
      // An implicit tenant is not found by name, but any later holder of its name would be.
      if (id === name && error.code === 'tenant-not-found') return null;
      return asRefusal(error);
    },
  );
  if (current && current.id !== id)
    throw new Error(`${name} is now another tenant, so nothing was changed.`);
  return current;
}
