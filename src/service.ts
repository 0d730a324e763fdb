/**
 * All of `quorate/worker` except self-hosting. It is a module of its own in the package (scripts/build-worker.ts).
 *
 * The package ships the types of only a few files (scripts/build-types.ts), so these must refer to no others.
 */

import type { DurableObject, WorkerEntrypoint } from 'cloudflare:workers';
import { addEtcdRoutes } from '../etcd/worker/routes.ts';
import { tenantPattern, tenantRule } from './common/protocol/member.ts';
import { tenantIdIn } from './embed/arguments.ts';
import type { QuorateEnv, TenantById } from './embed/open-store.ts';
import { withProcedures as memberWith } from './embed/with-procedures.ts';
import { fetchHandlerAt } from './entrypoints/fetch.ts';
import { KV as Namespace } from './entrypoints/kv.ts';
import { RaftNode as Member } from './entrypoints/member.ts';
import { refuseTunnel } from './router/app.ts';
import { narrowGrant } from './router/auth/grant.ts';

// biome-ignore lint/performance/noBarrelFile: the package has one way in
export * from './embed/open-store.ts';
export * from './embed/open-tenant.ts';

/** The Durable Object of one member. The runtime finds it by name among your Worker's exports. */
export const RaftNode: new (ctx: DurableObjectState, env: QuorateEnv) => RaftNode = Member;
export type RaftNode = DurableObject<QuorateEnv>;

/**
 * Returns a `RaftNode` whose leader runs these procedures itself, and the scheduled calls of these procedures and tasks.
 *
 * @example
 * export class RaftNode extends withProcedures(buy, refund) {}
 */
export const withProcedures: (
  ...functions: (
    | ((db: never, input: never) => Promise<unknown>)
    | { readonly '~input'?: unknown }
  )[]
) => typeof RaftNode = memberWith;

/** The entry point that replaces a Workers KV namespace (docs/develop/migrating-from-workers-kv.md). */
export const KV: new (ctx: ExecutionContext, env: QuorateEnv) => WorkerEntrypoint<QuorateEnv> =
  Namespace;

export interface Service {
  fetch(
    request: Request,
    env: object,
    ctx?: Pick<ExecutionContext, 'waitUntil' | 'passThroughOnException' | 'props'>,
  ): Response | Promise<Response>;
}

/** Serves the whole HTTP API, `/v1` and `/v3`, under a path such as `/kv`. */
export function serviceAt(prefix: string): Service {
  const serve = fetchHandlerAt(prefix, { addApi: addEtcdRoutes });
  // A framework may pass further arguments, which must not become options.
  return { fetch: (request, env, ctx) => serve(request, env, ctx) };
}

/** Limits a caller of `tenantServiceAt`, as an API token with the same `scope` and `prefixes` would. */
export interface Grant {
  readonly scope: 'read' | 'write' | 'admin';
  /** The prefixes of the accessible keys. Not allowed with `admin`. Default: all keys. */
  readonly prefixes?: readonly string[] | undefined;
  /** The history shows the caller's writes as `person:{user}`. Default: `anonymous`. */
  readonly user?: string | undefined;
  /**
   * Lets the caller read replaced and deleted values, list changes with their authors, and revert them. The scope `admin`
   * includes that. Default: the caller sees only what was current within the last five minutes.
   */
  readonly history?: boolean;
  /** How long a socket or watch stays open before it must pass your check again, up to `1d`. Default: `5m`. */
  readonly ttl?: string | undefined;
}

export interface TenantService {
  /** `grant` can only narrow the service's grant. Throws a TypeError if it is malformed or undefined, or if there is neither. */
  fetch(
    tenant: string | TenantById,
    request: Request,
    env: object,
    ctx?: Parameters<Service['fetch']>[2],
    ...grant: [] | [grant: Partial<Grant>]
  ): Response | Promise<Response>;
}

/**
 * Serves the HTTP API of one tenant under a path, without a token. Your code must authenticate the caller
 * and choose the tenant, by its name or as `{ id }`. The request can reach neither another tenant nor `/admin`.
 *
 * The service, each request or both must have a grant.
 */
export function tenantServiceAt(prefix: string, ...grant: [] | [grant: Grant]): TenantService {
  const widest = grant.length > 0 ? narrowGrant(undefined, grant[0]) : undefined;
  const serve = fetchHandlerAt(prefix, { addApi: addEtcdRoutes });
  return {
    fetch(tenant, request, env, ctx, ...narrower) {
      // A grant in this position would otherwise be ignored.
      if (['scope', 'prefixes'].some((field) => field in Object(ctx)) && !ctx?.waitUntil)
        throw new TypeError('pass the grant after ctx, as the fifth argument');
      const grant = narrower.length > 0 ? narrowGrant(widest, narrower[0]) : widest;
      if (!grant)
        throw new TypeError(
          "the caller has no grant; pass one such as { scope: 'read', prefixes: ['public/'] } to tenantServiceAt, or to fetch as the fifth argument. For a tenant's administrator, pass { scope: 'admin' }",
        );
      const id = tenantIdIn(tenant);
      if (id !== undefined) return serve(request, env, ctx, { onlyTenant: { id }, grant });
      if (typeof tenant !== 'string' || !tenantPattern.test(tenant))
        throw new TypeError(`invalid tenant name ${JSON.stringify(tenant)}: ${tenantRule}`);
      return serve(request, env, ctx, { onlyTenant: tenant, grant });
    },
  };
}

const service: Service & { connect(socket: Socket): Promise<void> } = {
  ...serviceAt(''),
  connect: refuseTunnel,
};
export default service as Service;
