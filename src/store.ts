/**
 * Gives code in the same Worker access to a tenant's keys: the requests of `/v1` (docs/reference/rest.md),
 * without a network or a token. Options, fields and errors have the same names as in `/v1`.
 *
 * The package ships only the types of this file, worker.ts and api/settings.ts, so they must not
 * refer to any other file.
 */

import * as runtime from 'cloudflare:workers';
import { configureClock } from './api/clock.ts';
import { configOf, ownEnv, perEnv, warnOnce, withConfig } from './api/config.ts';
import { perIsolate } from './api/isolate.ts';
import { defaultTenant, type TenantId, tenantPattern, tenantRule } from './api/member.ts';
import type { SettingName } from './api/settings.ts';
import { namespaceIdOf } from './api/stubs.ts';
import { perTick } from './api/util/per-tick.ts';
import { neverFounding } from './control/tenants/by-id.ts';
import { cachedIdOf, idOf, registeredIdOf } from './control/tenants/names.ts';
import { ownIdOf, unlessCreating } from './control/tenants/own.ts';
import { serveAdmin } from './router/admin/table.ts';
import { hasCrossRequestPromises, type RouterEnv, trustedEnv } from './router/env.ts';
import { withInstantBody, withInstantText } from './router/http/in-memory.ts';
import { type NamedSite, rawPath, rawQuery, siteOf } from './router/http/path.ts';
import {
  checkStoreOptions,
  encodeOptions,
  optionsOf,
  tenantIdIn,
  tenantText,
  toKey64,
  valueBody,
} from './router/http/store-arguments.ts';
import { serveRest } from './router/rest/serve.ts';
import { problem } from './router/routing/problems.ts';
import { tenantAt } from './router/site-tenant.ts';
import { Attempt } from './router/successor.ts';
import { catchRegistryError, restCalls } from './router/surfaces.ts';

type Jurisdiction = 'EU' | 'US' | 'FEDRAMP';
type AwsName = 'ACCESS_KEY_ID' | 'SECRET_ACCESS_KEY' | 'REGION' | 'ENDPOINT_URL';
type BackupName = `BACKUP_TO_${Jurisdiction}` | 'BACKUP_OUTSIDE_JURISDICTION' | `AWS_${AwsName}`;
type Named<Name extends string, Value> = {
  readonly [Key in Name | `QUORATE_${Exclude<Name, `QUORATE_${string}`>}`]?: Value;
};

/** Bindings and variables. See configuration.md for the meaning of each variable. */
export interface QuorateEnv
  extends Named<SettingName | BackupName, string>,
    Named<'BACKUPS' | `BACKUPS_${Jurisdiction}`, R2Bucket> {
  /** The binding of the `RaftNode` class. */
  // biome-ignore lint/suspicious/noExplicitAny: to TypeScript 5, no one parameter takes what `wrangler types` writes
  readonly RAFT_NODE: DurableObjectNamespace<any>;
  /** With "true", Quorate ignores the names without the prefix `QUORATE_`, except `RAFT_NODE`. */
  readonly QUORATE_PREFIXED_ONLY?: string;
}

export interface Item {
  readonly key: string;
  /** Set if the key is not valid UTF-8. */
  readonly key_encoding?: 'base64' | undefined;
  /** Omitted if `keys_only` is set. */
  readonly value?: string | undefined;
  readonly encoding?: 'utf8' | 'base64' | undefined;
  readonly mod_revision: number;
  readonly create_revision: number;
  readonly version: number;
  readonly lease: string | null;
  /** Present if the key has a deadline. */
  readonly expires_at?: string | undefined;
}

export interface ReadOptions {
  readonly revision?: number;
  readonly consistency?: 'linearizable' | 'serializable';
  readonly min_revision?: number;
  readonly max_staleness?: string;
  readonly via?: 'leader' | 'follower' | 'nearest';
  readonly timeout?: string;
}

export interface ListOptions extends ReadOptions {
  /** The empty string matches every key. */
  readonly prefix?: string;
  readonly start?: string;
  readonly end?: string;
  readonly limit?: number;
  readonly cursor?: string;
  readonly keys_only?: boolean;
  readonly delimiter?: string;
  readonly order?: 'asc' | 'desc';
  readonly sort?: 'key' | 'version' | 'create' | 'mod' | 'value';
  readonly min_mod_revision?: number;
}

export interface WriteOptions {
  /** The revision of the key's last change, or '*' for a key that exists. */
  readonly if_match?: number | '*';
  /** With '*', the write succeeds only if the key does not exist. */
  readonly if_none_match?: number | '*';
  readonly idempotency_key?: string;
  /** A lock's name and fencing token, as `name=token`. */
  readonly kv_fence?: string;
  /** Whether to return the previous item. */
  readonly prev?: boolean;
  readonly timeout?: string;
}

export interface PutOptions extends WriteOptions {
  readonly ttl?: string;
  readonly lease?: string;
}

export interface Page {
  readonly items: readonly Item[];
  readonly prefixes?: readonly { readonly prefix: string }[] | undefined;
  readonly next_cursor: string | null;
  readonly more: boolean;
  readonly count: number;
  readonly revision: number;
}

export interface Put {
  readonly revision: number;
  readonly created: boolean;
  readonly lease?: string | undefined;
  readonly ttl?: number | undefined;
  readonly expires_at?: string | undefined;
  readonly prev?: Item | null | undefined;
}

export interface Deleted {
  readonly deleted: number;
  readonly revision: number;
  readonly prev?: Item | null | undefined;
}

export interface Increment {
  /** Default: 1. */
  readonly by?: number;
  /** Applies only if the increment creates the key or opens a window. */
  readonly ttl?: string;
  readonly min?: number;
  readonly max?: number;
}

export interface Counter {
  readonly value: number;
  /** The increment would have passed `min` or `max`, so nothing has changed. */
  readonly exceeded: boolean;
  readonly created: boolean;
  readonly resets_in_ms: number | null;
  readonly revision: number;
}

type Encoding = { readonly encoding?: 'utf8' | 'base64' };

export type Compare = Encoding & {
  readonly key: string;
  readonly op?: '=' | '!=' | '<' | '>';
} & (
    | { readonly target: 'value' | 'lease'; readonly value: string }
    | {
        readonly target: 'version' | 'create_revision' | 'mod_revision';
        readonly value: number;
      }
  );

export type Operation = Encoding &
  (
    | { readonly type: 'get'; readonly key: string; readonly revision?: number }
    | ({ readonly type: 'list' } & Pick<
        ListOptions,
        'prefix' | 'start' | 'end' | 'limit' | 'keys_only' | 'revision'
      >)
    | {
        readonly type: 'put';
        readonly key: string;
        readonly value: string;
        readonly ttl?: string;
        readonly prev?: boolean;
      }
    | ({ readonly type: 'delete'; readonly key?: string; readonly prev?: boolean } & Pick<
        ListOptions,
        'prefix' | 'start' | 'end'
      >)
  );

/** Not part of `Operation` and `Result`, so that code which handles all their cases still compiles. */
export type IncrementOperation = Encoding & {
  readonly type: 'increment';
  readonly key: string;
} & Increment;
export type IncrementResult = { readonly type: 'increment' } & Counter;

export interface Txn<Step = Operation> {
  readonly compare?: readonly Compare[];
  readonly then?: readonly Step[];
  readonly else?: readonly Step[];
  readonly all_or_nothing?: boolean;
}

export type Result =
  | { readonly type: 'get'; readonly item: Item | null }
  | {
      readonly type: 'list';
      readonly items: readonly Item[];
      readonly count: number;
      readonly more: boolean;
    }
  | { readonly type: 'put'; readonly revision: number; readonly prev?: Item | null | undefined }
  | {
      readonly type: 'delete';
      readonly deleted: number;
      readonly prev?: readonly Item[] | undefined;
    };

export interface TxnAnswer<Step = Result> {
  readonly succeeded: boolean;
  readonly exceeded?: boolean | undefined;
  readonly revision: number;
  readonly results: readonly Step[];
}

/** Each call rejects with a StoreError if the store refuses it. */
export interface Store {
  get(key: string | Uint8Array, options?: ReadOptions): Promise<Item | null>;
  put(key: string | Uint8Array, value: string | Uint8Array, options?: PutOptions): Promise<Put>;
  delete(key: string | Uint8Array, options?: WriteOptions): Promise<Deleted>;
  increment(
    key: string | Uint8Array,
    options?: Increment & Pick<WriteOptions, 'idempotency_key' | 'kv_fence' | 'timeout'>,
  ): Promise<Counter>;
  list(options: ListOptions): Promise<Page>;
  txn(
    txn: Txn,
    options?: Pick<WriteOptions, 'idempotency_key' | 'kv_fence' | 'timeout'>,
  ): Promise<TxnAnswer>;
  txn(
    txn: Txn<Operation | IncrementOperation>,
    options?: Pick<WriteOptions, 'idempotency_key' | 'kv_fence' | 'timeout'>,
  ): Promise<TxnAnswer<Result | IncrementResult>>;
}

/**
 * A store that can also be passed to `connect` in `quorate/client`, for locks, leases and watches,
 * and to `connectAdmin` in `quorate/client/admin`.
 */
export interface OwnStore extends Store {
  /** Sends a `/v1` request to this tenant. The URL's host is ignored. */
  fetch(url: string, init?: RequestInit): Promise<Response>;
}

/** Selects a tenant without a lookup in the registry. It never creates a tenant. */
export interface TenantById {
  /** The `id` that creating the tenant returned. Take it from your own records, never from a request. */
  readonly id: string;
}

export interface StoreOptions {
  /**
   * With false, calls fail with `tenant-not-found` unless the tenant has been created before, and
   * also if the name is missing. Use that whenever the name comes from a request. Default: true.
   */
  readonly create?: boolean | undefined;
  /**
   * With true, concurrent requests of an isolate share calls, which raises the highest request rate.
   * If one is aborted, others' writes may get an unknown outcome. Never use it in a Durable Object,
   * because it bypasses the output gate. Default: false.
   */
  readonly batch?: boolean | undefined;
}

export class StoreError extends Error {
  override readonly name = 'StoreError';
  /** An error code from docs/reference/rest.md, such as `precondition-failed` or `no-leader`. */
  readonly code: string;
  readonly status: number;
  readonly retryable: boolean;
  /** If this is `unknown`, the write may have taken effect. */
  readonly outcome: 'not-applied' | 'unknown';

  constructor(
    problem: Pick<StoreError, 'code' | 'status' | 'retryable' | 'outcome'> & { detail: string },
  ) {
    super(`${problem.code}: ${problem.detail}`);
    this.code = problem.code;
    this.status = problem.status;
    this.retryable = problem.retryable;
    this.outcome = problem.outcome;
  }
}

/**
 * This is not really a secret: `env` contains it only for the calls below, never for an external
 * request.
 */
const ownSecret = 'store.ts';

const storeEnvOf = perEnv((env: QuorateEnv) => ({
  ...withConfig(env, { apiToken: ownSecret, hasApiToken: true }),
  ticketSecret: configOf(env).apiToken,
}));

function ownRequest(url: string, init: RequestInit = {}): Request {
  const request = new Request(url, init);
  if (request.headers.has('authorization'))
    warnOnce(
      "openStore ignores the token, and acts as the operator. To have a token checked, send the requests to serviceAt('') instead: see \"Check a caller's token\" in docs/develop/worker-recipes.md.",
    );
  request.headers.set('authorization', `Bearer ${ownSecret}`);
  return withInstantBody(request, init.body);
}

/** A request must not end in a tick in which its code may call an object (node-do/member/timers.ts). */
const linger = () => (typeof scheduler === 'undefined' ? null : scheduler.wait(0));
/** Older runtimes do not export `waitUntil`, so a named import of it would fail to load. */
const keepGoing = (work: Promise<unknown>) => runtime.waitUntil?.(work.then(linger));
const abort = () => {};
const unshared = { options: {}, keepGoing, keepBatch: null, abort };
/** Without `waitUntil`, a cancelled request would take the batch that it sends with it. */
const canBatch = typeof runtime.waitUntil === 'function' && hasCrossRequestPromises;

const cacheOwner = perIsolate(() => ({}));

/**
 * Opens a tenant's store, by its name or as `{ id }`, with the permissions of the deployment's API token.
 * Your code must authorize its own callers.
 */
export function openStore(
  env: QuorateEnv,
  name?: string | TenantById,
  given?: StoreOptions,
): OwnStore {
  const options = optionsOf('openStore', given);
  checkStoreOptions(options);
  const storeId = tenantIdIn(name);
  const { create: mayCreate = true, batch = false } = options;
  const create = mayCreate && storeId === undefined;
  if (options.create && !create)
    warnOnce('openStore() ignores create, because an ID never creates a tenant');
  const tenant = create && name === undefined ? defaultTenant : tenantText(name);
  const onCreate = () => {
    if (options.create === undefined && !configOf(storeEnv).openTenants) warnOfCreation(tenant);
  };
  if (create && !tenantPattern.test(tenant))
    throw new TypeError(`invalid tenant name ${JSON.stringify(tenant || name)}: ${tenantRule}`);
  const storeEnv = storeEnvOf(ownEnv(env));
  const batchesPerTick = !(batch && canBatch);
  const sharedLookUp = perTick<TenantId | null>();
  configureClock(configOf(storeEnv));

  const envFor = (request: Request, init?: RequestInit, base = storeEnv) =>
    init?.cf ? trustedEnv(base, request) : base;

  async function serveOwn(
    url: string,
    init?: RequestInit & { attemptMs?: number; ignoresRevision?: boolean },
  ) {
    const request = ownRequest(url, init);
    const site = {
      name: tenant,
      ...(storeId !== undefined && { id: storeId }),
      path: rawPath(url),
      query: rawQuery(url),
      base: '',
      namedBy: 'path',
    } as const;
    const located = envFor(
      request,
      init,
      storeId === undefined ? storeEnv : neverFounding(storeEnv),
    );
    const lookUp = () =>
      create ? ownIdOf(located, tenant, onCreate) : registeredIdOf(located, tenant);
    const findId = () => {
      if (storeId !== undefined) return Promise.resolve(tenantAt(located, site, request));
      const id = sharedLookUp(lookUp);
      // Only the client library sets `attemptMs`. Other callers would not retry.
      if (!init?.attemptMs || !create || cachedIdOf(located, tenant)) return id;
      keepGoing(id.catch(() => {}));
      return unlessCreating(tenant, id, init.attemptMs);
    };
    if (site.path.startsWith('/t/'))
      return problem(
        'not-found',
        'a store has only one tenant; choose it with openStore(env, tenant)',
      );
    return withInstantText(
      await send(request, site, located, findId, Boolean(init?.ignoresRevision)),
    );
  }

  /** Serves `connectAdmin` without the router, which would add the console and etcd's API to the bundle. */
  async function serveDeployment(url: string, init?: RequestInit): Promise<Response> {
    const request = ownRequest(url, init);
    const site = siteOf(url, '', undefined);
    const located = envFor(request, init);
    if (site.namedBy === null)
      return catchRegistryError(restCalls, serveAdmin(request, located, site, unshared));
    if (!tenantPattern.test(site.name)) return restCalls.noSuchTenant(site);
    return send(request, site, located, async () => idOf(located, site.name), false);
  }

  async function send(
    request: Request,
    site: NamedSite,
    located: RouterEnv,
    lookUp: () => Promise<TenantId | null>,
    ignoresRevision: boolean,
    isFirst = true,
  ): Promise<Response> {
    const attempt = new Attempt(request, site, isFirst);
    // A watch would share its socket, and an application may end a request without closing its watch.
    const keepBatch = site.path.startsWith('/v1/watch') ? null : keepGoing;
    const options = { isEmbedded: true, batchesPerTick, ignoresRevision };
    const serve = (id: TenantId | null) => {
      if (id === null && site.id !== undefined) return restCalls.noSuchTenant(site);
      if (id === null) {
        const detail = site.name
          ? `tenant ${site.name} does not exist`
          : 'the name of the tenant is missing';
        return problem('tenant-not-found', detail);
      }
      attempt.setTenant(id);
      return serveRest(request, located, id, site, { options, keepGoing, keepBatch, abort });
    };
    const served = await catchRegistryError(restCalls, lookUp().then(serve));
    if (attempt.isFinal(served)) return served;
    const repeat = (copy: Request) => send(copy, site, located, lookUp, ignoresRevision, false);
    return attempt.retryAtSuccessor(restCalls, located, served, repeat);
  }

  async function callJson(
    method: string,
    path: string,
    options: object,
    body?: string | Uint8Array,
  ) {
    const { headers, query } = encodeOptions(options);
    const init = { method, headers, ...(body === undefined ? {} : { body }) };
    const response = await serveOwn(`http://quorate${path}?${query}`, init);
    const result: unknown = JSON.parse(await response.text());
    if (!response.ok) throw new StoreError(result as ConstructorParameters<typeof StoreError>[0]);
    return result;
  }

  const callKey = async (
    method: string,
    key: string | Uint8Array,
    options?: object,
    body?: string | Uint8Array,
  ) =>
    callJson(
      method,
      '/v1/kv',
      { ...optionsOf(method.toLowerCase(), options), key64: toKey64(key) },
      body,
    );

  const store: OwnStore = {
    fetch: asRemote(serveOwn),
    get: (key, options) =>
      callKey('GET', key, options).catch((error) => {
        if (error instanceof StoreError && error.code === 'key-not-found') return null;
        throw error;
      }) as Promise<Item | null>,
    put: (key, value, options) => callKey('PUT', key, options, valueBody(value)) as Promise<Put>,
    delete: (key, options) => callKey('DELETE', key, options) as Promise<Deleted>,
    increment: async (key, given) => {
      const { by, ttl, min, max, ...options } = optionsOf('increment', given);
      const query = { ...options, key64: toKey64(key) };
      const body = JSON.stringify({ by, ttl, min, max });
      return (await callJson('POST', '/v1/increment', query, body)) as Counter;
    },
    list: (options) => callJson('GET', '/v1/kv', optionsOf('list', options)) as Promise<Page>,
    txn: (txn: Txn<Operation | IncrementOperation>, options?: object) =>
      callJson(
        'POST',
        '/v1/txn',
        optionsOf('txn', options),
        JSON.stringify(txn),
      ) as Promise<TxnAnswer>,
  };
  const selection = storeId === undefined ? `${create}/${tenant}` : `id/${storeId}`;
  // The client library reads these. They are not enumerable, so a copy of the store, such as one that
  // is passed to another Worker, reaches only its own tenant.
  return Object.defineProperties(store, {
    cacheKey: { get: () => [cacheOwner(), `${namespaceIdOf(storeEnv)}/${selection}`] },
    deployment: { value: { fetch: asRemote(serveDeployment) } },
    waitUntil: { value: keepGoing },
  });
}

/** Marks errors as a service binding does, so that the client never takes one for an unsent request. */
function asRemote(fetch: OwnStore['fetch']): OwnStore['fetch'] {
  return (url, init) =>
    fetch(url, init).catch((error) => Promise.reject(Object.assign(error, { remote: true })));
}

function warnOfCreation(tenant: string): void {
  console.warn(
    `openStore is creating the tenant ${tenant}. If the name comes from a request, pass { create: false }, or any visitor can create tenants. Pass { create: true } to turn this warning off.`,
  );
}
