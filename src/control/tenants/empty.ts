/**
 * Replaces a tenant by an empty one with the same settings. For `default`, this is also how it is deleted.
 *
 * See src/control/tenants/README.md#terms for the terms successor and origin.
 */
import type { TenantId } from '../../common/protocol/member.ts';
import { type PreparedRequest, prepareTenantChange } from '../../group/prepare.ts';
import { Unfinished } from '../jobs/job.ts';
import { createObjectsInRegions } from '../members/slots.ts';
import { requireLeader, submit } from '../membership.ts';
import type { ControlContext } from '../registry.ts';
import { envFor, type Tenant } from '../rows/record.ts';
import type { Precondition } from './change.ts';
import { replaceableRecord } from './current.ts';
import { noSuchTenant, TenantError } from './errors.ts';
import { chooseFounders, findOutage, haveJoined } from './founders.ts';
import { envAtHome } from './home.ts';
import { checkReplaceable, replaceTenant } from './replace.ts';
import type { OperationResult } from './steps.ts';
import { discardSuccessor, reservedMs, reserveSuccessor, successorOf } from './successor.ts';

export interface EmptyingSpec {
  readonly reason: 'replace' | 'delete' | 'purge';
  /** The ID of the tenant to replace. It makes the request idempotent. */
  readonly id?: string | undefined;
  readonly ifEmpty?: boolean;
  /** The successor starts as an unfinished copy of this etcd, so no client can write to it first. */
  readonly migration?: { readonly clusterId: bigint; readonly source: string } | undefined;
}

/** The result is that of `replaceTenant`. `replaces` is the ID of the old tenant. Throws TenantError. */
export async function emptyTenant(
  context: ControlContext,
  name: string,
  spec: EmptyingSpec,
  check: Precondition,
): Promise<OperationResult & { readonly replaces: TenantId }> {
  const { reason, id, ifEmpty = false } = spec;
  const holder = await replaceableRecord(context, name);
  if (holder === null) throw noSuchTenant(context.env, name);
  const { tenant, replacement } = holder;
  // A deleted tenant's successor is a new tenant, and a migration needs etcd's revisions.
  const staysSame = reason === 'replace' && !spec.migration;
  const replace = async (replaces: TenantId, successor: TenantId) => {
    const replacementSpec = { replaces, successor, ifEmpty, reason, setsFloor: staysSame };
    return { ...(await replaceTenant(context, name, replacementSpec)), replaces };
  };
  // An earlier attempt of this request has already swapped the records.
  if (tenant.replaced && tenant.replaced.id === id) return replace(tenant.replaced.id, tenant.id);
  if (id !== undefined && id !== tenant.id)
    throw new TenantError('exists', `another tenant is now named ${name}`, tenant);
  check(tenant);
  if (replacement?.reason === reason && replacement.ifEmpty === ifEmpty)
    return replace(tenant.id, replacement.successor);
  await checkReplaceable(context, holder);
  const default_history = spec.migration ? undefined : tenant.default_history;
  // Like any tenant that is created after a deletion, the successor is not suspended, and has a new origin.
  const same = { ...successorOf(tenant), default_history };
  const { origin: _, ...unrelated } = same;
  const successor: Tenant = reason === 'replace' ? same : { ...unrelated, state: 'active' };
  const env = staysSame ? await envAtHome(context, holder) : context.env;
  try {
    await createSuccessorGroup({ ...context, env }, successor, spec);
    return await replace(tenant.id, successor.id);
  } catch (error) {
    if (!(error instanceof TenantError || error instanceof Unfinished)) throw error;
    await discardSuccessor(context, successor.id).catch(() => {});
    if (error instanceof TenantError) throw error;
    throw new TenantError('not-ready', `${name} was not replaced: ${error.message}`);
  }
}

async function createSuccessorGroup(
  context: ControlContext,
  successor: Tenant,
  { migration }: EmptyingSpec,
): Promise<void> {
  const outage = await findOutage(context.env);
  const founding = outage ? await chooseFounders(context.env, successor, outage) : undefined;
  await reserveSuccessor(context, successor, reservedMs, { founding });
  if (founding && !(await haveJoined(context.env, successor.id, founding.founders)))
    throw new Unfinished('a founding member of its successor is unavailable');
  const regionalContext = { ...context, env: envFor(context.env, successor) };
  if (successor.regions.length > 0 && !founding)
    await createObjectsInRegions(regionalContext, successor.id);
  await requireLeader(regionalContext, successor.id);
  if (migration === undefined) return;
  const { clusterId, source } = migration;
  const step = { case: 'begin', value: { source } } as const;
  const value = { clusterId, copyId: crypto.randomUUID(), after: 1n, step };
  const request = {
    ...prepareTenantChange({ case: 'migrate', value }),
    repeatable: true,
  } as PreparedRequest;
  await submit(regionalContext, successor.id, request);
}
