/** The ways in which a program reaches its tenant. */
import type { Service } from '../../../client/index.ts';
import type { QuorateEnv, TenantById } from '../../../src/embed/open-store.ts';
import type { Worker } from './build.ts';
import { type Fetch, handlerAsFetch } from './http.ts';
import { origin, pathOf, tenantOf } from './past.ts';
import type { Conditions } from './scenario.ts';

export interface Opening {
  /** The arguments of `connect`. */
  readonly service: Service;
  readonly tenant?: string;
  /** Where plain requests go. */
  readonly base: string;
  readonly fetch: Fetch;
}

/** `through` puts the gateway in front of a router. */
export function open(
  worker: Worker,
  env: QuorateEnv,
  conditions: Conditions,
  id: string,
  through: (router: Fetch) => Fetch,
): Opening {
  const [name, path] = [tenantOf(conditions), pathOf(conditions)];
  const at = (base: string, handle: Parameters<typeof handlerAsFetch>[0]) => ({
    service: base,
    base,
    fetch: through(handlerAsFetch(handle)),
  });
  const api = at(origin + path, (request, ctx) => worker.default.fetch(request, env, ctx));
  const mounted = (service: ReturnType<Worker['tenantServiceAt']>) =>
    at(`${origin}/kv`, (request, ctx) => service.fetch(name, request, env, ctx));
  const embedded = (tenant: string | TenantById) => {
    const store = worker.openStore(env, tenant, { create: typeof tenant === 'string' });
    const fetch = through(store.fetch as Fetch);
    return { service: Object.assign(store, { fetch }), base: origin, fetch };
  };
  return {
    url: () => api,
    'two-urls': () => ({ ...api, service: [api.base, `https://other.invalid${path}`] }),
    'token-only': () => ({ ...api, service: origin, base: origin }),
    binding: () => ({ ...api, service: { fetch: api.fetch }, tenant: name }),
    mounted: () => mounted(worker.tenantServiceAt('/kv', { scope: 'admin' })),
    grant: () =>
      mounted(worker.tenantServiceAt('/kv', { scope: 'write', user: 'ann', history: true })),
    store: () => embedded(name),
    'store-id': () => embedded({ id }),
  }[conditions.opening]();
}
