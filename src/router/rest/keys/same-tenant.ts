/** Refuses a write that depends on a read from another tenant of the same name, whose revisions are unrelated. */
import { preferenceOf } from '../../http/accept.ts';
import { type Call, checkCaller } from '../../routing/call.ts';
import { Refusal } from '../../routing/problems.ts';

/** Whether `Prefer: tenant-id` differs from this tenant's KV-Tenant-Id. `_` stands for none. */
export function prefersOtherTenant({ request, tenant }: Call): boolean {
  const id = preferenceOf(request, 'tenant-id', /^\w+/);
  return id !== undefined && id !== (tenant.startsWith('_') ? tenant : '_');
}

/**
 * The outdated ID may be this router's. Its group then refuses the read, and the router finds the
 * successor (successor.ts).
 */
export async function refuseOtherTenant(call: Call): Promise<never> {
  await checkCaller(call);
  throw new Refusal(
    'tenant-replaced',
    'the tenant was restored or created again since the transaction began; read its keys again',
  );
}
