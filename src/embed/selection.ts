/** Which tenant the arguments of `openStore` select, and whether a request may create it. */

import {
  defaultTenant,
  type TenantId,
  tenantPattern,
  tenantRule,
} from '../common/protocol/member.ts';
import { configOf, warnOnce } from '../common/settings/config.ts';
import { registeredIdOf } from '../control/tenants/names.ts';
import { ownIdOf } from '../control/tenants/own.ts';
import type { RouterEnv } from '../router/env.ts';
import { tenantIdIn, tenantText } from './arguments.ts';
import type { StoreOptions, TenantById } from './types.ts';

export interface Selection {
  readonly name: string;
  /** If this is set, the name is not looked up. */
  readonly id: string | undefined;
  readonly mayCreate: boolean;
  /** The caller has not chosen whether to create the tenant. */
  readonly warnsOfCreation: boolean;
}

export function selectTenant(
  given: string | TenantById | undefined,
  { create }: StoreOptions,
): Selection {
  const id = tenantIdIn(given);
  const mayCreate = (create === undefined || create) && id === undefined;
  if (create && !mayCreate)
    warnOnce('openStore() ignores create, because an ID never creates a tenant');
  const name = mayCreate && given === undefined ? defaultTenant : tenantText(given);
  if (mayCreate && !tenantPattern.test(name))
    throw new TypeError(`invalid tenant name ${JSON.stringify(name || given)}: ${tenantRule}`);
  return { name, id, mayCreate, warnsOfCreation: create === undefined };
}

export function lookUpName(
  env: RouterEnv,
  { name, mayCreate, warnsOfCreation }: Selection,
): Promise<TenantId | null> {
  if (!mayCreate) return registeredIdOf(env, name);
  return ownIdOf(env, name, () => {
    if (warnsOfCreation && !configOf(env).openTenants) warnOfCreation(name);
  });
}

function warnOfCreation(tenant: string): void {
  console.warn(
    `openStore is creating the tenant ${tenant}. If the name comes from a request, pass { create: false }, or any visitor can create tenants. Pass { create: true } to turn this warning off.`,
  );
}
