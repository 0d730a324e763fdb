/**
 * Finds out what has become of a request's tenant once its group has refused the request or has failed
 * (src/control/tenants/README.md#finding-a-group). A request never moves from one customer to another.
 *
 * See src/control/tenants/README.md#terms for the terms origin, closed and fence.
 */
import { create } from '@bufbuild/protobuf';
import { RangeRequestSchema } from '../../common/gen/rpc_pb.js';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import { defaultTenant, isDefaultId, type TenantId } from '../../common/protocol/member.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { operator } from '../../group/credentials.ts';
import { startDeadline } from '../../group/deadline.ts';
import { isDeleted } from '../../group/group.ts';
import { sendToGroup } from '../../group/send.ts';
import type { ControlEnv } from '../env.ts';
import { readPage, tenantKey } from '../registry.ts';
import { parseRecord } from '../rows/record.ts';
import { neverFounding, tenantOfId } from './by-id.ts';
import {
  askRegistry,
  type Caller,
  findHolder,
  idOf,
  learnClosed,
  namedSinceMs,
  originalIdOf,
  unlessUnavailable,
} from './names.ts';
import { shareLookup } from './shared-lookup.ts';
import { decide, type Found, type Requested, type Selector } from './verdict.ts';

export interface RefusedRequest {
  /** The request certainly had no effect, and the router still has it. */
  readonly isRepeatable: boolean;
  /**
   * When the request was authorized, by `dateMs`. Its ID may have been outdated even then. Omit this if the
   * group may have admitted the request, because the request then belongs to that group's customer.
   */
  readonly unconfirmedSinceMs?: number | undefined;
}

/** Decides about a request whose group is closed. `tenant` is where to repeat it. */
export async function afterRefusal(
  { env, tenant: id }: Caller,
  by: Selector,
  { isRepeatable, unconfirmedSinceMs = Number.NEGATIVE_INFINITY }: RefusedRequest,
) {
  let tenant: TenantId | null = id;
  let wasAdmitted = true;
  const find = async (): Promise<Found> => {
    const requested = isDefaultId(id) ? { name: defaultTenant } : by;
    tenant = await (typeof requested === 'string' ? findHolder(env, id) : resolve(env, requested));
    if (tenant === null || tenant === id) return tenant ? 'same' : 'none';
    if (typeof requested === 'string' || 'id' in requested || isDefaultId(id)) return 'successor';
    // A request that is older than the name's tenant was meant for an earlier one.
    wasAdmitted = !(await hadNameAt({ env, tenant }, requested.name, unconfirmedSinceMs));
    // The origins are compared only if that can change the verdict.
    if (!(wasAdmitted && isRepeatable)) return 'unrelated';
    const [before, after] = await Promise.all([id, tenant].map((each) => originalIdOf(env, each)));
    return before === after ? 'successor' : 'unrelated';
  };
  const found = (await find().catch(unlessUnavailable)) ?? 'unknown';
  const verdict = decide(by, found, { isRepeatable, wasAdmitted });
  return { verdict, found, tenant: tenant ?? id };
}

/**
 * Whether the tenant already had the name at `atMs`. A change of settings also updates a record's time, so the
 * record's earlier versions count too. Throws RegistryError.
 */
async function hadNameAt({ env, tenant }: Caller, name: string, atMs: number): Promise<boolean> {
  if (namedSinceMs(name, tenant) <= atMs) return true;
  if (atMs === Number.NEGATIVE_INFINITY) return false;
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  for (let revision = 0; ;) {
    const read = () => readPage(context, tenantKey(name), '', 1, { revision });
    const [row] = (await shareLookup(env, `record ${name} ${revision}`, read)).rows;
    if (!row) return false;
    const { id, created_at, updated_at = created_at } = parseRecord(row).tenant;
    if (id !== tenant) return false;
    if (Date.parse(updated_at) <= atMs) return true;
    revision = Number(row.modRevision) - 1;
  }
}

/** The error for a refusal that cannot be repeated. A fenced group refuses as a deleted one does (consensus rule 16). */
export async function confirmedError(caller: Caller, error: EtcdErrorName, by: Selector = 'id') {
  if (error !== 'TenantDeleted') return error;
  learnClosed(caller.tenant);
  const { verdict } = await afterRefusal(caller, by, { isRepeatable: false });
  return verdict === 'gone' ? error : 'NoLeader';
}

const confirmationMs = 1_000;

/**
 * Resolves a name or an ID, and checks that a cached ID still has the name. A socket with a former customer's ID
 * would reach that customer after an undeletion. Throws RegistryError.
 */
export async function confirmedIdOf(env: ControlEnv, by: Requested): Promise<TenantId | null> {
  const tenant = await resolve(env, by);
  if (tenant === null || isDefaultId(tenant)) return tenant;
  await shareLookup(env, `open ${tenant}`, async () => {
    const value = create(RangeRequestSchema, { key: Uint8Array.of(0), countOnly: true });
    const op = { case: 'range', value } as const;
    const deadline = startDeadline(confirmationMs, steadyMs());
    const read = { tenant, kind: 'read', op, credentials: operator, deadline } as const;
    // This read must not create an implicit tenant.
    const guarded = configOf(env).openTenants ? neverFounding(env) : env;
    const { ok } = await sendToGroup({ ...read, env: guarded, isFollowUp: true });
    if (!ok && !isDeleted(tenant)) await askRegistry(env, tenant, 'name' in by ? by.name : by.id);
  });
  return resolve(env, by);
}

function resolve(env: ControlEnv, by: Requested) {
  return 'name' in by ? idOf(env, by.name) : tenantOfId(env, by.id);
}
