/** Gives code in the same Worker access to a tenant's keys, without a network or a token. */
import { configureClock } from '../common/runtime/clock.ts';
import { perIsolate } from '../common/runtime/isolate.ts';
import { namespaceIdOf } from '../common/runtime/stubs.ts';
import { configOf } from '../common/settings/config.ts';
import { checkStoreOptions, optionsOf } from './arguments.ts';
import { storeMethods } from './methods.ts';
import { selectTenant } from './selection.ts';
import { keepGoing, StoreServer } from './server.ts';
import type { AnyEnv, OwnStore, QuorateEnv, StoreOptions, TenantById } from './types.ts';

// biome-ignore lint/performance/noBarrelFile: the types belong to this entry point
export * from './types.ts';

const cacheOwner = perIsolate(() => ({}));

/**
 * Opens a tenant's store, by its name or as `{ id }`, with the permissions of the deployment's API token.
 * Your code must authorize its own callers.
 */
export function openStore(env: AnyEnv, name?: string | TenantById, given?: StoreOptions): OwnStore;
/** The same. This signature keeps `Parameters<typeof openStore>` as it was released. */
export function openStore(
  env: QuorateEnv,
  name?: string | TenantById,
  given?: StoreOptions,
): OwnStore;
export function openStore(env: object, name?: string | TenantById, given?: StoreOptions): OwnStore {
  const options = optionsOf('openStore', given);
  checkStoreOptions(options);
  const tenant = selectTenant(name, options);
  const server = new StoreServer(env as QuorateEnv, tenant, options.batch);
  configureClock(configOf(server.env));

  const serveTenant = server.serveTenant.bind(server);
  const store = { fetch: asRemote(serveTenant), ...storeMethods(serveTenant) };
  const selection =
    tenant.id === undefined ? `${tenant.mayCreate}/${tenant.name}` : `id/${tenant.id}`;
  // The client library reads these. They are not enumerable, so a copy of the store, such as one that
  // is passed to another Worker, reaches only its own tenant.
  return Object.defineProperties(store, {
    cacheKey: { get: () => [cacheOwner(), `${namespaceIdOf(server.env)}/${selection}`] },
    deployment: { value: { fetch: asRemote(server.serveDeployment.bind(server)) } },
    waitUntil: { value: keepGoing },
  });
}

/** Marks errors as a service binding does, so that the client never takes one for an unsent request. */
function asRemote(fetch: OwnStore['fetch']): OwnStore['fetch'] {
  return (url, init) =>
    fetch(url, init).catch((error) => Promise.reject(Object.assign(error, { remote: true })));
}
