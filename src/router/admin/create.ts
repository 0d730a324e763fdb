/** PUT /admin/tenants/{name}: writes the record of a new tenant first, and then makes its group. */
import { jurisdictions, objectsOf } from '../../api/jurisdiction.ts';
import { defaultTenant, type TenantId } from '../../api/member.ts';
import {
  type AuditEvent,
  type ControlContext,
  readRow,
  tenantKey,
} from '../../control/registry.ts';
import { firstIdOf, newIdIn } from '../../control/tenants/names.ts';
import {
  type Copy,
  envFor,
  retiredKey,
  type Tenant,
  type TenantRecord,
} from '../../control/tenants/record.ts';
import { firstDue, readRecord, writeRecord } from '../../control/tenants/records.ts';
import { finishCreation, unlessCutOff } from '../../control/tenants/steps.ts';
import { groupSize } from '../../group/env.ts';
import { groupStatus } from '../../group/status.ts';
import type { RouterEnv } from '../env.ts';
import { problem, Refusal } from '../rest/problems.ts';
import { shown, type TenantBody } from './tenant-forms.ts';

export async function createTenant(
  call: ControlContext,
  name: string,
  body: TenantBody,
): Promise<Response> {
  if (name === defaultTenant) refuseName(name);
  const known = await readRecord(call, tenantKey(name));
  if (known !== null) return repeated(call, known, body);
  // A tenant that has data can still be adopted.
  if (!body.adopt) refuseName(name);
  const retired = await readRow(call, retiredKey(name));
  const tenant = await newTenant(call, name, body, retired !== null);
  const audit = ['tenant-create', name, { id: tenant.id, ...body }] as const;
  const isUsual = body.size === undefined;
  const record = await enter(call, tenant, retired?.modRevision ?? 0n, audit, isUsual);
  if (record !== null) return created(call, record);
  const other = await readRecord(call, tenantKey(name));
  if (other === null) return problem('overloaded', `${name} was created and deleted meanwhile`);
  return repeated(call, other, body);
}

/** Throws Refusal for a name that no new tenant can have. */
export function refuseName(name: string): void {
  if (name === defaultTenant)
    throw new Refusal('bad-request', `${name} exists in every deployment, and is not created`);
  // It would be no host below TENANT_HOST (RFC 1123).
  if (/^-|-$/.test(name))
    throw new Refusal('bad-request', `${name}: a new tenant's name has no hyphen at its ends`);
}

/**
 * Writes the record of a new tenant. `isUsual`: nobody has chosen its size. Null: the name was given
 * away or retired meanwhile.
 */
export function enter(
  call: ControlContext,
  tenant: Tenant,
  retired: bigint,
  audit: AuditEvent,
  isUsual = true,
  copy?: Copy,
): Promise<TenantRecord | null> {
  const none = { tenant, due: null, modRevision: 0n };
  const growsWithNodes = isUsual && tenant.size === 1;
  const due = firstDue(tenant);
  const entered = { tenant, due, isResizing: false, growsWithNodes, stateBefore: null, copy };
  return writeRecord(call, none, entered, {
    unchanged: [[retiredKey(tenant.name), retired]],
    audit,
  });
}

/** The same request again finishes a creation that was interrupted. */
function repeated(
  call: ControlContext,
  record: TenantRecord,
  body: TenantBody,
): Promise<Response> | Response {
  const { tenant } = record;
  const other = differences(tenant, body);
  if (other.length > 0) {
    const detail = `${tenant.name} exists with other settings: ${other.join(' and ')}`;
    return problem('tenant-exists', detail, { extras: { tenant } });
  }
  return tenant.state === 'creating' ? created(call, record) : shown(tenant);
}

async function created(call: ControlContext, record: TenantRecord): Promise<Response> {
  const tenant = await unlessCutOff(finishCreation(call, record), null);
  if (tenant !== null) return shown(tenant, 201);
  const detail = `${record.tenant.name} is being created, and does not serve yet; send the request again`;
  return problem('not-ready', detail, { outcome: 'unknown' });
}

/** What the body leaves open is equal to anything. */
function differences(tenant: Tenant, body: TenantBody): string[] {
  const { size, regions, jurisdiction, labels, ...limits } = body;
  const isOtherLimit = (name: 'quota_bytes' | 'requests_per_second') =>
    limits[name] !== undefined && limits[name] !== tenant[name];
  const isOther = {
    size: size !== undefined && size !== tenant.size,
    regions: regions !== undefined && regions.join() !== tenant.regions.join(),
    jurisdiction: jurisdiction !== undefined && jurisdiction !== tenant.jurisdiction,
    labels: sorted(labels) !== sorted(tenant.labels),
    quota_bytes: isOtherLimit('quota_bytes'),
    requests_per_second: isOtherLimit('requests_per_second'),
  };
  return Object.entries(isOther).flatMap(([name, is]) => (is ? [name] : []));
}

function sorted(labels: Readonly<Record<string, string>>): string {
  return JSON.stringify(Object.entries(labels).sort(([a], [b]) => (a < b ? -1 : 1)));
}

export async function newTenant(
  { env }: ControlContext,
  name: string,
  body: TenantBody,
  isRetired: boolean,
): Promise<Tenant> {
  const { size = groupSize(env), jurisdiction = null, labels, adopt } = body;
  const inside: readonly string[] = jurisdiction === null ? [] : jurisdictions[jurisdiction];
  const { regions = inside.slice(0, size) } = body;
  if (regions.length > size)
    throw new Refusal('bad-request', `regions: ${regions.length} for ${size} places`);
  if (adopt && (body.size !== undefined || regions.length > 0))
    throw new Refusal('bad-request', 'adopt: an adopted tenant keeps its size and regions');
  const outside = jurisdiction && regions.find((region) => !inside.includes(region));
  if (outside) throw new Refusal('bad-request', `regions: ${outside} is not in ${jurisdiction}`);
  const isFirst = !isRetired && jurisdiction === null;
  const tenant: Tenant = {
    name,
    // No id is used twice, so late requests for a deleted tenant never reach its successor. The
    // first tenant of a name is found without the registry.
    id: isFirst ? firstIdOf(name) : newIdIn(jurisdiction),
    revision: 1,
    state: 'creating',
    size,
    regions: [...regions],
    jurisdiction,
    labels,
    quota_bytes: body.quota_bytes ?? null,
    requests_per_second: body.requests_per_second ?? null,
    created_at: new Date().toISOString(),
  };
  if (jurisdiction !== null) refuseUnknown(env, tenant.id);
  const voters = await votersOf(envFor(env, tenant), tenant.id);
  if (adopt && voters === 0)
    throw new Refusal('tenant-not-found', `adopt: there is no tenant ${name} with data`);
  if (!adopt && voters > 0)
    throw new Refusal(
      'tenant-exists',
      `${name} has data already; to keep them, send "adopt": true`,
    );
  return adopt ? { ...tenant, size: voters } : tenant;
}

function refuseUnknown(env: RouterEnv, id: TenantId): void {
  // Then a name is taken for an id without asking the registry, and that id names no jurisdiction.
  if (env.OPEN_TENANTS === 'true')
    throw new Refusal('bad-request', 'jurisdiction: not while OPEN_TENANTS is "true"');
  try {
    objectsOf(env.RAFT_NODE, id);
  } catch {
    throw new Refusal('bad-request', 'jurisdiction: this platform has none; Cloudflare has');
  }
}

/** How many voters the group of that name has, which the registry does not know. 0: there is none. */
export async function votersOf(env: RouterEnv, id: TenantId): Promise<number> {
  const { leader, members } = await groupStatus(env, id);
  const born = members.flatMap((member) => ('born' in member && member.born ? [member] : []));
  const said = born.find(({ place }) => place === leader) ?? born[0];
  if (said !== undefined) return said.voters.length;
  const silent = members.filter((member) => 'error' in member).map(({ place }) => place);
  if (silent.length > 0) {
    const who = `place ${silent.join(' and ')}`;
    throw new Refusal('not-ready', `${who} does not say whether ${id} has data already`);
  }
  return 0;
}
