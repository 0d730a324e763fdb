/**
 * `quorate/worker`: Quorate as a part of your own Worker (docs/start/own-worker.md). `quorate serve` runs
 * it, too.
 *
 * The types use no other file but store.ts, so the package contains only these two.
 */
import type { DurableObject, WorkerEntrypoint } from 'cloudflare:workers';
import { tenantPattern, tenantRule } from './api/member.ts';
import { KV as Namespace } from './kv-entrypoint.ts';
import { RaftNode as Member } from './member-node.ts';
import { DiskDoor as Disk } from './node-do/storage/disk-entrypoint.ts';
import { PeerDoor as Door } from './node-entrypoint.ts';
import { refuseTunnel } from './router/app.ts';
import { fetchHandlerAt } from './router/entry.ts';
import { tenantIdIn } from './router/http/store-arguments.ts';
import type { QuorateEnv, TenantById } from './store.ts';

// biome-ignore lint/performance/noBarrelFile: the package has one way in
export * from './store.ts';

/** The Durable Object of one member. The runtime finds it by name among your Worker's exports. */
export const RaftNode: new (ctx: DurableObjectState, env: QuorateEnv) => RaftNode = Member;
export type RaftNode = DurableObject<QuorateEnv>;

/** The entry point for calls from other nodes. Only `quorate serve` needs it. */
export const PeerDoor: new (
  ctx: ExecutionContext,
  env: QuorateEnv,
) => WorkerEntrypoint<QuorateEnv> = Door;

/** The entry point for reports about disk space. Only `quorate serve` needs it. */
export const DiskDoor: typeof PeerDoor = Disk;

/** The entry point that replaces a Workers KV namespace (docs/develop/migrating-from-workers-kv.md). */
export const KV: typeof PeerDoor = Namespace;

export interface Service {
  fetch(
    request: Request,
    env: QuorateEnv,
    ctx?: Pick<ExecutionContext, 'waitUntil' | 'passThroughOnException' | 'props'>,
  ): Response | Promise<Response>;
}

/** Serves the whole HTTP API, `/v1` and `/v3`, under a path such as `/kv`. */
export function serviceAt(prefix: string): Service {
  const serve = fetchHandlerAt(prefix);
  // A framework may pass further arguments, which must not become options.
  return { fetch: (request, env, ctx) => serve(request, env, ctx) };
}

export interface TenantService {
  fetch(
    tenant: string | TenantById,
    ...request: Parameters<Service['fetch']>
  ): Response | Promise<Response>;
}

/**
 * Serves the HTTP API of one tenant under a path, without a token. Your code must authenticate the caller
 * and choose the tenant, by its name or as `{ id }`. The request can reach neither another tenant nor `/admin`.
 */
export function tenantServiceAt(prefix: string): TenantService {
  const serve = fetchHandlerAt(prefix);
  return {
    fetch(tenant, request, env, ctx) {
      const id = tenantIdIn(tenant);
      if (id !== undefined) return serve(request, env, ctx, { onlyTenant: { id } });
      if (typeof tenant !== 'string' || !tenantPattern.test(tenant))
        throw new TypeError(`invalid tenant name ${JSON.stringify(tenant)}: ${tenantRule}`);
      return serve(request, env, ctx, { onlyTenant: tenant });
    },
  };
}

const service: Service & { connect(socket: Socket): Promise<void> } = {
  ...serviceAt(''),
  connect: refuseTunnel,
};
export default service as Service;
