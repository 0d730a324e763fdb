/** Which tenant the arguments of `openStore` select, and whether a request may create it. */

import { type TenantId, tenantPattern, tenantRule } from '../common/protocol/member.ts';
import { warnOnce } from '../common/settings/config.ts';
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
}

export function selectTenant(
  given: string | TenantById | undefined,
  { create }: StoreOptions,
): Selection {
  const id = tenantIdIn(given);
  const mayCreate = create === true && id === undefined;
  if (create && !mayCreate)
    warnOnce('the option create is ignored, because an ID never creates a tenant');
  const name = tenantText(given);
  if (mayCreate && !tenantPattern.test(name))
    throw new TypeError(`invalid tenant name ${JSON.stringify(name || given)}: ${tenantRule}`);
  return { name, id, mayCreate };
}

export function lookUpName(
  env: RouterEnv,
  { name, mayCreate }: Selection,
): Promise<TenantId | null> {
  return mayCreate ? ownIdOf(env, name) : registeredIdOf(env, name);
}
