/**
 * The tenant that a migration fills. Every request is idempotent, so it is retried after any
 * transient failure.
 */

import { setTimeout as sleep } from 'node:timers/promises';
import { create, fromBinary, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { callsWith, type Login } from '../../../cli/commands/connection.ts';
import { adminEndpoint, adminTimeoutMs, requestJson } from '../../../cli/commands/requests.ts';
import { QuorateError } from '../../../client/index.ts';
import type { Calls } from '../../../client/transport/calls.ts';
import {
  MigrationRequestSchema,
  type MigrationState,
  MigrationStateSchema,
  Migration_Phase as Phase,
} from '../../../src/common/gen/migration_pb.js';
import { defaultTenant } from '../../../src/common/protocol/member.ts';
import type { V1 } from '../../../src/common/protocol/responses/v1.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { conflict, hasCode } from './errors.ts';
import type { User } from './source-options.ts';

export type Request = NonNullable<MessageInitShape<typeof MigrationRequestSchema>['request']>;

export interface Target {
  readonly name: string;
  /** Whether the command would still have access once auth is enabled in the tenant. */
  readonly hasCredentials: boolean;
  send(request: Request): Promise<MigrationState>;
  /** The ID that etcd's clients see. The tenant must be readable. */
  clusterId(): Promise<bigint>;
}

/** Decides whether to try again after a failure that began at `sinceMs`. */
export type MayRetry = (error: QuorateError, sinceMs: number) => boolean;

export type Replaced = NonNullable<V1['restored']['replaced']>;

const retryPauseMs = 500;

export class Tenant implements Target {
  readonly name: string;
  readonly hasCredentials: boolean;
  private readonly login: Login;
  private readonly user: User | null;
  private readonly mayRetry: MayRetry;
  private readonly calls: Calls;
  private token: string | undefined;
  /** A service that has never responded is more likely a mistake in the URL than an outage. */
  private hasResponded = false;

  /**
   * `user` is the source's user. The tenant has the same users, so it accepts the same password.
   */
  constructor(login: Login, user: User | null, mayRetry: MayRetry) {
    const { tenant, server, token } = login;
    this.name = tenant ?? /\/t\/([^/]+)\/*$/.exec(server)?.[1] ?? defaultTenant;
    // A client certificate identifies a user only over gRPC, and these requests use HTTP.
    this.hasCredentials = Boolean(token || user);
    this.login = login;
    this.user = user;
    this.mayRetry = mayRetry;
    this.token = token;
    try {
      this.calls = callsWith(login, { token: () => this.token, ...(tenant && { tenant }) });
    } catch (error) {
      throw this.attributeError(error as Error);
    }
  }

  send(request: Request): Promise<MigrationState> {
    const body = toBinary(MigrationRequestSchema, create(MigrationRequestSchema, { request }));
    const kind = request.case === 'step' ? 'write' : 'read';
    return this.withRetries(async () => {
      const signal = AbortSignal.timeout(adminTimeoutMs);
      const response = await this.calls.open(
        { method: 'POST', path: '/v1/migration', kind, body },
        signal,
        /octet-stream/,
      );
      const data = await response.arrayBuffer().catch((cause) => {
        throw new QuorateError({
          code: 'unreachable',
          message: 'the response was interrupted',
          retryable: true,
          outcome: kind === 'write' ? 'unknown' : 'not-applied',
          cause,
        });
      });
      return fromBinary(MigrationStateSchema, new Uint8Array(data));
    });
  }

  async clusterId(): Promise<bigint> {
    const { header } = await this.withRetries(() =>
      requestJson<{ header: { cluster_id: string } }>(
        { calls: this.calls },
        'POST',
        '/v3/kv/range',
        {
          key: 'AA==',
        },
      ),
    );
    return BigInt(header.cluster_id);
  }

  /** Unlike other requests, this does not create the tenant in a deployment with OPEN_TENANTS. */
  async status(): Promise<'missing' | 'migrating' | 'other'> {
    try {
      const { migration } = await this.withRetries(() =>
        requestJson({ calls: this.calls }, 'GET', '/v1/status'),
      );
      return migration ? 'migrating' : 'other';
    } catch (error) {
      if (hasCode(error, 'tenant-not-found')) return 'missing';
      throw error;
    }
  }

  async create(): Promise<void> {
    await this.admin('PUT', '', {});
    // A router briefly caches that the name was unknown.
    for (let attempt = 0; attempt < 20 && (await this.status()) === 'missing'; attempt += 1)
      await sleep(retryPauseMs);
  }

  /** Whether the tenant began above revision 1 because it was emptied. False without access to /admin. */
  async wasEmptied(): Promise<boolean> {
    const tenant = await this.admin<{ replaced?: Replaced }>('GET', '').catch((error) => {
      if (!(error instanceof QuorateError && [401, 403, 404].includes(error.status))) throw error;
    });
    return tenant?.replaced?.floor !== undefined;
  }

  /**
   * Replaces the tenant with an empty one that accepts no writes but this migration's. Returns the old one,
   * which is kept as a deleted tenant.
   */
  async replace(clusterId: bigint, source: string, ifEmpty = false): Promise<Replaced> {
    const id = await this.admin<{ id: string }>('GET', '').then(
      (tenant) => tenant.id,
      (error) => {
        // An implicit tenant has no record, and its name is its ID.
        if (hasCode(error, 'tenant-not-found')) return this.name;
        throw error;
      },
    );
    const body = { id, if_empty: ifEmpty, migration: { cluster_id: String(clusterId), source } };
    const { replaced } = await this.admin<{ replaced: Replaced }>('POST', '/replace', body);
    return replaced;
  }

  /** Returns 'kept' if the command has no access to /admin. */
  async purge(): Promise<'deleted' | 'kept'> {
    let id: string;
    try {
      ({ id } = await this.admin<{ id: string }>('GET', '').catch((error) => {
        if (!hasCode(error, 'tenant-not-found')) throw error;
        // Only a tenant that the registry knows can be deleted.
        return this.admin<{ id: string }>('PUT', '', { adopt: true });
      }));
    } catch (error) {
      if (error instanceof QuorateError && [401, 403, 404].includes(error.status)) return 'kept';
      throw error;
    }
    // The name may pass to a new tenant at any time: after another --abort, or before the deletion is retried.
    const { migration } = await this.send({ case: 'query', value: {} });
    if (migration?.phase !== Phase.ABORTING) throw conflict(this.name, 'aborted');
    await this.admin('DELETE', `?purge=1&id=${encodeURIComponent(id)}`).catch((error) => {
      if (!hasCode(error, 'tenant-not-found')) throw error;
    });
    return 'deleted';
  }

  private admin<T>(method: 'GET' | 'PUT' | 'POST' | 'DELETE', query: string, body?: object) {
    const endpoint = adminEndpoint({ login: this.login });
    const path = `/admin/tenants/${encodeURIComponent(this.name)}${query}`;
    return this.withRetries(() => requestJson<T>(endpoint, method, path, body), false);
  }

  private async withRetries<T>(attempt: () => Promise<T>, mayLogIn = true): Promise<T> {
    let sinceMs: number | null = null;
    let isUncertain = false;
    for (;;) {
      try {
        const result = await attempt().catch(async (error) => {
          if (mayLogIn && hasCode(error, 'unauthenticated') && (await this.logIn()))
            return attempt();
          throw error;
        });
        this.hasResponded = true;
        return result;
      } catch (error) {
        if (!(error instanceof QuorateError)) throw error;
        this.hasResponded ||= error.status > 0;
        sinceMs ??= steadyMs();
        isUncertain ||= error.outcome === 'unknown';
        this.attributeError(error);
        if (!isTransient(error)) throw error;
        if (this.hasResponded && this.mayRetry(error, sinceMs)) await sleep(retryPauseMs);
        else if (!isUncertain || error.outcome === 'unknown') throw error;
        else {
          const message = `${error.message}; an earlier attempt may have taken effect`;
          throw new QuorateError({ code: error.code, message, outcome: 'unknown', cause: error });
        }
      }
    }
  }

  /** Quorate uses etcd's error messages, and this command's TLS and user flags are those for etcd. */
  private attributeError(error: Error): Error {
    const advice = hasCode(error, 'not-quorate')
      ? " (--server takes Quorate's URL, and --from etcd's)"
      : '';
    const text = hasCode(error, 'permission-denied')
      ? error.message
      : error.message.replace(/--(cacert|cert|key)\b/g, '--server-$1');
    error.message = `Quorate (tenant ${this.name}): ${text}${advice}`;
    return error;
  }

  /** Returns whether there is a new token. */
  private async logIn(): Promise<boolean> {
    const { user, calls } = this;
    if (!user) return false;
    const body = JSON.stringify(user);
    const request = { method: 'POST', path: '/v3/auth/authenticate', kind: 'read', body } as const;
    const response = await calls
      .open(request, AbortSignal.timeout(adminTimeoutMs))
      .catch((error) => {
        if (error instanceof QuorateError && isTransient(error)) throw error;
        return null;
      });
    if (response) this.token = ((await response.json()) as { token: string }).token;
    return response !== null;
  }
}

const isTransient = ({ retryable, outcome }: QuorateError) => retryable || outcome === 'unknown';
