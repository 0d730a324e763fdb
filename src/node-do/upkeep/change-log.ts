/**
 * Logs changes of tenants, with a rate limit, because a failed node changes many tenants in the
 * same way.
 */

import { systemTenant } from '../../common/protocol/member.ts';
import { dateMs, steadyMs } from '../../common/runtime/clock.ts';

/** This many tenants are named for each kind of change within `namingMs`. */
const namedMax = 10;
const namingMs = 60_000;

const changes = new Map<string, { readonly sinceMs: number; tenants: number }>();

export function logChange(tenant: string, change: string): void {
  const now = steadyMs();
  let seen = changes.get(change);
  if (!seen || now - seen.sinceMs >= namingMs) seen = { sinceMs: now, tenants: 0 };
  changes.set(change, seen);
  seen.tenants += 1;
  if (seen.tenants > namedMax + 1) return;
  const name = tenant === systemTenant ? 'Tenant registry' : `Tenant ${tenant}`;
  const subject = seen.tenants > namedMax ? 'Other tenants' : name;
  console.log(`${new Date(dateMs()).toISOString()} ${subject}: ${change}`);
}
