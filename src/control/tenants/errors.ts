/** The ways in which an operation on a tenant is refused. The router maps them to HTTP. */

import { jurisdictionOf, namespaceFor } from '../../common/placement/jurisdiction.ts';
import { etcdErrors } from '../../common/protocol/errors.ts';
import { configOf } from '../../common/settings/config.ts';
import { readSettingsProblem } from '../../common/settings/tenant-settings.ts';
import type { Refused } from '../../group/result.ts';
import type { ControlEnv } from '../env.ts';
import { placesByRegion } from '../env.ts';
import { Unfinished } from '../jobs/job.ts';
import type { ControlContext } from '../registry.ts';
import type { Tenant, TenantRecord } from '../rows/record.ts';
import { isPlaceholder, unrestoredReason } from '../rows/tenant-restore.ts';

export type TenantProblem = 'invalid' | 'exists' | 'not-found' | 'not-ready';

/** The error for an unknown name. `env` decides whether the name may have data that the registry does not know of. */
export function noSuchTenant(env: ControlEnv, name: string): TenantError {
  const hint = `, or was created implicitly and must be adopted first: PUT it with "adopt": true, or run quorate tenants create ${name} --adopt`;
  const message = `tenant ${name} does not exist${configOf(env).openTenants ? hint : ''}`;
  return new TenantError('not-found', message);
}

export function hasDataError(name: string): TenantError {
  return new TenantError('exists', `${name} already has data; to keep it, send "adopt": true`);
}

export function notEmptyError(tenant: Tenant): TenantError {
  const reason = 'it has leases, users or API tokens, or keys were written to it';
  return new TenantError('exists', `${tenant.name} is not empty: ${reason}`, tenant);
}

/**
 * Throws TenantError if the tenant waits for a restore or is being replaced, because only that operation may
 * change it.
 */
export async function checkRestored(context: ControlContext, record: TenantRecord): Promise<void> {
  if (isPlaceholder(record))
    throw new TenantError('not-ready', await unrestoredReason(context, record.tenant));
  checkNotBeingReplaced(record);
}

/** Throws TenantError if the tenant is being replaced (replace.ts). */
export function checkNotBeingReplaced({ tenant, replacement }: TenantRecord): void {
  if (replacement === undefined) return;
  const advice = 'retry later, or run `quorate jobs --failing` to see what it is waiting for';
  throw new TenantError('not-ready', `${tenant.name} is being replaced; ${advice}`);
}

/** Returns the tenant if it can have its replicas and local reads. Throws TenantError. */
export function checkReadSettings(env: ControlEnv, tenant: Tenant): Tenant {
  const problem =
    tenant.replicas?.length && !placesByRegion(env)
      ? 'replicas: a self-hosted deployment has no regions to put them in; local_reads works without replicas'
      : readSettingsProblem(tenant);
  if (problem !== null) throw new TenantError('invalid', problem);
  return tenant;
}

export class TenantError extends Error {
  override readonly name = 'TenantError';
  readonly problem: TenantProblem;
  /** The tenant that is in the way. */
  readonly tenant: Tenant | undefined;

  constructor(problem: TenantProblem, message: string, tenant?: Tenant) {
    super(message);
    this.problem = problem;
    this.tenant = tenant;
  }
}

/** The source of a clone can never supply the snapshot, for example because it was compacted. */
export class SourceError extends TenantError {
  readonly error: Refused['error'];
  readonly detail: string;

  constructor({ error, detail }: Pick<Refused, 'error' | 'detail'>) {
    super('invalid', detail || etcdErrors[error].message);
    this.detail = detail;
    this.error = error;
  }
}

/** Returns why this deployment cannot host the tenant, or undefined if it can. */
export function unsupportedTenantReason(
  env: ControlEnv,
  { id }: Pick<Tenant, 'id'>,
): string | undefined {
  try {
    namespaceFor(env.RAFT_NODE, id);
    return undefined;
  } catch {
    return `it must stay in the jurisdiction ${jurisdictionOf(id)}, which is only available on Cloudflare`;
  }
}

/** Rethrows Unfinished as a TenantError, for a request that has changed nothing yet. */
export function asNotReady(error: unknown): never {
  throw error instanceof Unfinished ? new TenantError('not-ready', error.message) : error;
}
