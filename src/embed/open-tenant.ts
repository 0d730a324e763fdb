/** The build maps both imports to the package's modules (scripts/build-worker.ts), so add no others. */
import { type Client, type ConnectOptions, connect } from '../../client/index.ts';
import { openStore, type StoreOptions, type TenantById } from './open-store.ts';

export interface TenantOptions
  extends Omit<ConnectOptions, 'token' | 'tenant' | 'strict' | 'once'>,
    Pick<StoreOptions, 'batch'> {
  /** Creates the tenant on first use. Never set it if the name comes from a request. Default: false. */
  readonly create?: boolean | undefined;
  /** The default for each write's `once`. With false, writes cost less, but a restart can leave their outcome unknown. Default: true. */
  readonly once?: boolean | undefined;
}

/**
 * Returns a strict client for a tenant, by its name or as `{ id }`. Its calls fail with `tenant-not-found` unless
 * the tenant exists, as `default` always does. It checks no token, so your code must authorize its own callers.
 */
export function openTenant(
  env: object,
  tenant: string | TenantById,
  { create, batch, once = true, ...options }: TenantOptions = {},
): Client {
  if ('token' in options) throw new TypeError('openTenant() checks no token; use serviceAt()');
  // `openStore` would take a missing name for `default`.
  const store = openStore(env, tenant ?? '', { create: create === true, batch });
  return connect(store, { ...options, once, strict: true });
}
