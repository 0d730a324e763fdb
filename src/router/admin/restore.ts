/**
 * POST /t/{name}/v1/restore for registered tenants. The snapshot becomes a new tenant, or replaces
 * a tenant that is empty or that the operator has chosen to replace.
 *
 * The group is restored under an ID that no name resolves to yet (restored-name.ts), so a failed
 * restore changes nothing.
 */

import * as v from 'valibot';
import { ownerOf } from '../../backup/saved.ts';
import type { Jurisdiction } from '../../common/placement/jurisdiction.ts';
import { defaultTenant, systemTenant, type TenantId } from '../../common/protocol/member.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import { originOfId } from '../../control/erasure/customer.ts';
import type { Outage } from '../../control/node-control.ts';
import { readRow } from '../../control/registry.ts';
import { hasData } from '../../control/restore/vacate.ts';
import { readFormerId } from '../../control/rows/former-id.ts';
import {
  deletedKey,
  envFor,
  type Origin,
  originOf,
  retiredKey,
  type Tenant,
  type TenantRecord,
} from '../../control/rows/record.ts';
import { readRecord } from '../../control/rows/records.ts';
import { tenantForFreeName } from '../../control/tenants/create.ts';
import { replaceableRecord } from '../../control/tenants/current.ts';
import { TenantError } from '../../control/tenants/errors.ts';
import { isAtFloor } from '../../control/tenants/floor.ts';
import { findOutage } from '../../control/tenants/founders.ts';
import { envAtHome } from '../../control/tenants/home.ts';
import { firstIdOf } from '../../control/tenants/names.ts';
import { checkReplaceable } from '../../control/tenants/replace.ts';
import { RestoredName } from '../../control/tenants/restored-name.ts';
import { successorOf } from '../../control/tenants/successor.ts';
import { closePredecessors } from '../../control/tenants/take-name.ts';
import { countVoters, UnreachableSlots } from '../../control/tenants/voters.ts';
import { startDeadline } from '../../group/deadline.ts';
import type { KeepAlive } from '../../group/env.ts';
import { haveNodesChanged } from '../../group/env.ts';
import { groupStatus, hasDeletionTombstone, isInitialized } from '../../group/status.ts';
import { credentialsOf, isCustomer } from '../auth/credentials.ts';
import { isAuthorized } from '../auth/gate.ts';
import type { RequestRuntime, RouterEnv } from '../env.ts';
import type { Site } from '../http/path.ts';
import { requestUrl } from '../http/target.ts';
import {
  replacingDenied,
  restoreQuery,
  restoreTenant,
  type SnapshotSource,
  uploadOf,
} from '../rest/transfer/snapshot.ts';
import type { Call } from '../routing/call.ts';
import { createRouteFinder } from '../routing/find.ts';
import type { QueryOf } from '../routing/params.ts';
import { Refusal } from '../routing/problems.ts';
import { requestObject } from '../routing/request-object.ts';
import { route } from '../routing/route.ts';
import { serveTable } from '../routing/serve-table.ts';
import { openBackup } from './backup-list.ts';
import { hasAccess, operatorAccessOf, requireApiToken } from './operators.ts';
import { tenantNameOf } from './tenant-schemas.ts';

/** Allows for several round trips between distant members, but stays below `firstRunDelayMs`. */
const stepMs = 30_000;

const find = createRouteFinder([
  route('POST', '/v1/restore', 'tenants:write', {
    query: restoreQuery,
    takesBytes: true,
    responses: {},
    serve: async ({ call, query, keepGoing }) => {
      await requireApiToken(call, call.site.name);
      return restoreNamed(call, call.site.name, () => uploadOf(call.request), query, keepGoing);
    },
  }),
]);

/**
 * Serves the restore, and registers the tenant, if the client may create tenants. An unused `default` needs no record.
 * Otherwise returns null, and the tenant's own route serves the request. Throws RegistryError.
 */
export async function restoreAsOperator(
  request: Request,
  env: RouterEnv,
  site: Site,
  runtime: RequestRuntime,
): Promise<Response | null> {
  const rights = await operatorAccessOf(request, env);
  if (rights === null || !hasAccess(rights, 'tenants:write')) return null;
  const isOwnRoute =
    site.name === defaultTenant &&
    !new URL(requestUrl(request)).searchParams.has('replace') &&
    (rights !== 'operator' || !(await needsRecord(env, site.name)));
  if (isOwnRoute) return null;
  return serveTable(find, request, env, systemTenant, site, runtime);
}

const findForClient = createRouteFinder([
  route('POST', '/v1/restore', 'group', {
    query: restoreQuery,
    takesBytes: true,
    responses: {},
    serve: ({ call, query, keepGoing }) => {
      if (query.replace) throw new Refusal('permission-denied', replacingDenied());
      const { name } = call.site;
      const check = (record: TenantRecord | null) => {
        // Without API_TOKEN, the record comes from an earlier restore, which may have been canceled.
        if (record !== null && (record.modRevision === 0n || !configOf(call.env).hasApiToken))
          return;
        const detail = `the name ${name} is registered; restore under a different name, or send ${spelled('API_TOKEN')} and, if the tenant has data, pass --replace (replace=1)`;
        throw new Refusal('tenant-exists', detail);
      };
      return restoreNamed(call, name, () => uploadOf(call.request), query, keepGoing, { check });
    },
  }),
]);

/**
 * Any client of an open deployment may restore into an unused name, and a read must not take that away.
 * Returns null if the tenant's own route should serve the admitted request. Throws RegistryError.
 */
export async function restoreAsClient(
  request: Request,
  env: RouterEnv,
  site: Site,
  runtime: RequestRuntime,
): Promise<Response | null> {
  if (!isAuthorized(request, env) || isCustomer(credentialsOf(request, env, site))) return null;
  if (!(await needsRecord(env, site.name))) return null;
  return serveTable(findForClient, request, env, systemTenant, site, runtime);
}

/** Whether the restored group cannot have the name as its ID. */
async function needsRecord(env: RouterEnv, name: string): Promise<boolean> {
  return (await wasUsed(env, name)) || (await findOutage(env)) !== null;
}

async function wasUsed(env: RouterEnv, name: string): Promise<boolean> {
  const { members } = await groupStatus(env, firstIdOf(name));
  if (members.some(isInitialized) || members.some(hasDeletionTombstone)) return true;
  // The tombstones of the name's first ID may have been lost with their nodes.
  const context = { env, deadline: startDeadline(null, steadyMs()) };
  return haveNodesChanged(env) && (await readRow(context, retiredKey(name))) !== null;
}

export const restoreBody = requestObject({
  backup: v.string(),
  /** Also replaces a tenant that has data. That data is kept like a deleted tenant's. */
  replace: v.optional(v.boolean(), false),
  /** Allows replacing a tenant with a backup that is not known to be its own. */
  other_origin: v.optional(v.boolean(), false),
});

/**
 * POST /admin/tenants/{name}/restore: restores a tenant from a backup in the deployment's backup
 * destination.
 */
export async function restoreBackup(
  call: Call,
  name: string,
  { backup, replace, other_origin }: v.InferOutput<typeof restoreBody>,
  keepGoing: KeepAlive,
): Promise<Response> {
  await requireApiToken(call, tenantNameOf(name));
  // A backup's directory starts with its tenant's name, whatever ID that tenant had.
  await requireApiToken(call, backup.split(/[./]/)[0] ?? '');
  const { frames, jurisdiction, hold } = await openBackup(call.env, backup);
  const open = async () => ({
    frames,
    warning: await hold(),
    refuse: (refusal: Response) => refusal,
  });
  const savedId = await savedIdOf(call, name, backup);
  // All groups of `default` belong to one customer.
  const isOwnDefault = name === defaultTenant && ownerOf(backup)?.name === name;
  const check = (record: TenantRecord | null) => {
    // Without `replace`, a tenant that has no record must be empty, so it is no customer's yet.
    if (record === null || (record.modRevision === 0n && !replace)) return;
    if (!other_origin && !isOwnDefault && savedId !== originOf(record.tenant).id)
      throw otherOriginError(record.tenant, backup);
  };
  return restoreNamed(call, name, open, { bump_revision: null, replace }, keepGoing, {
    jurisdiction,
    origin: await originOfBackup(call, name, backup),
    savedId,
    check,
  });
}

/** The origin of a backup of this name, but only if the registry records it. */
async function savedIdOf(call: Call, name: string, backup: string): Promise<TenantId | null> {
  const owner = ownerOf(backup);
  if (owner?.name !== name || name === defaultTenant) return null;
  return originOfId(call, name, owner.id as TenantId);
}

function otherOriginError(tenant: Tenant, backup: string): TenantError {
  const { name } = tenant;
  const owner =
    ownerOf(backup)?.name === name
      ? `may belong to an earlier tenant named ${name}`
      : 'belongs to another tenant';
  const message = `${name} was not replaced, because the backup ${backup} ${owner}; choose one of its own backups, or restore under an unused name. If ${name} should get this data, pass --other-origin ("other_origin": true)`;
  return new TenantError('exists', message, tenant);
}

function originWarning(tenant: Tenant, savedId: TenantId | null): string | undefined {
  const { id } = originOf(tenant);
  if (savedId === null || savedId === id) return undefined;
  return `the backup belongs to the ID ${savedId}, which will neither open nor erase the restored data, because ${tenant.name} has the origin ${id}`;
}

/** A tenant that is restored from its own backup keeps its origin, which certificates and stored IDs name. */
async function originOfBackup(call: Call, name: string, backup: string): Promise<Origin | null> {
  const owner = ownerOf(backup);
  if (owner?.name !== name) return null;
  const deleted = await readRecord(call, deletedKey(owner.id));
  if (deleted) return originOf(deleted.tenant);
  const id = owner.id as TenantId;
  return (await readFormerId(call, id))?.origin ?? originOf({ name, id });
}

/**
 * The settings that a tenant created by a restore takes from the backup. A replaced tenant keeps
 * its own.
 */
interface Inherited {
  readonly jurisdiction?: Jurisdiction | null;
  /** Null for the backup of another name, and absent for an upload. */
  readonly origin?: Origin | null;
}

interface RestoreOptions extends Inherited {
  /** The ID under which an application knows the backup's customer. */
  readonly savedId?: TenantId | null;
  /** Gets the record that has the name, and throws if the caller may not take its place. */
  readonly check?: (record: TenantRecord | null) => void;
}

/** The source is opened last, because `skipBody` cannot discard a refused upload that already has a reader. */
async function restoreNamed(
  original: Call,
  raw: string,
  openSource: () => SnapshotSource | Promise<SnapshotSource>,
  query: QueryOf<typeof restoreQuery>,
  keepGoing: KeepAlive,
  { check, savedId = null, ...inherited }: RestoreOptions = {},
): Promise<Response> {
  const name = tenantNameOf(raw);
  // The upload may take a long time, so each step gets its own deadline.
  const call = () => ({ ...original, deadline: startDeadline(stepMs, steadyMs()) });
  const outage = await findOutage(original.env);
  const record = await replaceableRecord(call(), name).catch((error) => {
    // `tenantForFreeName` decides whether the nodes that are down may hide an implicit tenant.
    if (outage && error instanceof UnreachableSlots && name !== defaultTenant) return null;
    throw error;
  });
  check?.(record);
  if (record !== null) {
    const { id } = record.tenant;
    // `default` has never been used, or it is waiting for a restore and cannot be initialized.
    if (record.modRevision === 0n && (await countVoters(original.env, id)) === 0)
      return restoreTenant(
        { ...original, tenant: id },
        await openSource(),
        { ...query, replace: false },
        keepGoing,
      );
    await checkReplaceable(call(), record);
    if (!query.replace) await checkEmpty(call(), record.tenant, outage);
  }
  const target = record
    ? successorToRestore(record.tenant, query.replace)
    : await tenantToCreate(call(), name, inherited, outage);
  const isUpload = inherited.origin === undefined;
  const isOtherOrigin =
    inherited.origin && (savedId ?? inherited.origin.id) !== originOf(target).id;
  const tenant = isUpload || isOtherOrigin ? asPossibleCopy(target) : target;
  await closePredecessors(call(), tenant);
  const env = record ? await envAtHome(call(), record) : original.env;
  const restored = { ...original, env: envFor(env, tenant), tenant: tenant.id };
  const hooks = new RestoredName(call, tenant, record, { ifEmpty: !query.replace, outage });
  await hooks.beforeUpload();
  const source = await openSource();
  const warnings = [originWarning(tenant, savedId), source.warning].filter(Boolean);
  const warning = warnings.join('; ') || undefined;
  return restoreTenant(restored, { ...source, warning }, query, keepGoing, hooks);
}

/**
 * A tenant that is restored in place keeps its history policy. One that was never used is like a new tenant: it gets
 * the backup's history, and must not compact that by default (consensus-rules.md 20).
 */
function successorToRestore(holder: Tenant, replace: boolean): Tenant {
  const isInPlace = replace || holder.replaced !== undefined;
  const default_history = isInPlace ? holder.default_history : undefined;
  return { ...successorOf(holder), default_history };
}

/** Marks a tenant that reuses a name, so that the erasure of an earlier customer does not overlook it. */
function asPossibleCopy(tenant: Tenant): Tenant {
  const origin = originOf(tenant);
  if (origin.is_first || tenant.name === defaultTenant) return tenant;
  return { ...tenant, origin: { ...origin, may_be_copy: true } };
}

async function tenantToCreate(
  call: Call,
  name: string,
  { jurisdiction, origin }: Inherited,
  outage: Outage | null,
): Promise<Tenant> {
  const retired = await readRow(call, retiredKey(name));
  const spec = { labels: {}, adopt: false, ...(jurisdiction && { jurisdiction }) };
  return {
    ...(await tenantForFreeName(call, name, spec, retired !== null, outage)),
    default_history: undefined,
    ...(origin && { origin }),
  };
}

/** Fails early to avoid a useless upload. The fence makes the final decision. Throws Refusal. */
async function checkEmpty(call: Call, tenant: Tenant, outage: Outage | null): Promise<void> {
  const { name, id, state } = tenant;
  const needs = configOf(call.env).apiToken ? '' : `, which requires ${spelled('API_TOKEN')}`;
  const refuse = (reason: string) =>
    new Refusal(
      'tenant-exists',
      `${name} ${reason}; restore under a different name, or replace it with --replace (replace=1)${needs}`,
    );
  if (state !== 'active') throw refuse(`is ${state}`);
  // This check queries every slot.
  if (outage) return;
  const isUsed = await hasData(call, id).catch((error) => {
    throw new Refusal('not-ready', `cannot check whether ${name} is empty: ${error.message}`);
  });
  if (isUsed && !(await isAtFloor(call, tenant)))
    throw refuse('is not empty: it has leases, users or API tokens, or keys were written to it');
}
