/**
 * Brings a tenant's group to what the record says. The group keeps the settings with the record's
 * revision and ignores older ones, so each step can be repeated, also after a newer one.
 */
import { create } from '@bufbuild/protobuf';
import { ChangeMembershipSchema } from '../../api/gen/member_pb.js';
import { TenantSettings_State as State, TenantSettingsSchema } from '../../api/gen/tenant_pb.js';
import type { MemberStatus } from '../../api/member.ts';
import { askPlan } from '../../group/ask-plan.ts';
import { operator } from '../../group/credentials.ts';
import { remainingMs } from '../../group/deadline.ts';
import { hasLeader } from '../../group/leader.ts';
import { type Plan, planTenantChange } from '../../group/plan.ts';
import { groupStatus } from '../../group/status.ts';
import { type ControlContext, operatorName } from '../registry.ts';
import { envFor, type Tenant } from './record.ts';

const states: Readonly<Record<Tenant['state'], State>> = {
  creating: State.ACTIVE,
  active: State.ACTIVE,
  suspended: State.SUSPENDED,
  deleted: State.DELETED,
  purging: State.DELETED,
};

/** False: the group has not answered, so it may have the settings or not. */
export function applySettings(context: ControlContext, tenant: Tenant): Promise<boolean> {
  const value = create(TenantSettingsSchema, {
    revision: BigInt(tenant.revision),
    tenantId: tenant.id,
    name: tenant.name,
    state: states[tenant.state],
    quotaBytes: BigInt(tenant.quota_bytes ?? 0),
    requestsPerSecond: tenant.requests_per_second ?? 0,
    changedBy: operatorName(context),
    regions: [...tenant.regions],
  });
  return isDone(context, tenant, {
    ...planTenantChange({ case: 'applySettings', value }),
    repeatable: true,
  } as Plan);
}

/** Adds the lowest free places, or removes the highest. False: the group has another size still. */
export async function resize(context: ControlContext, tenant: Tenant): Promise<boolean> {
  const env = envFor(context.env, tenant);
  // A group that rests has to wake before a member says that it leads.
  if (!(await hasLeader(env, tenant.id, Math.max(1, remainingMs(context.deadline))))) return false;
  const { leader, members } = await groupStatus(env, tenant.id);
  const led = members.find(({ place }) => place === leader) as MemberStatus | undefined;
  if (led === undefined) return false;
  const voters = placesOf(tenant.size, led.voters);
  if (voters.join() === led.voters.toSorted((a, b) => a - b).join()) return true;
  const learners = led.learners.filter((place) => !voters.includes(place));
  const value = create(ChangeMembershipSchema, { voters, learners, stepwise: true });
  return isDone(context, tenant, { kind: 'write', op: { case: 'changeMembership', value } });
}

/** In their order. */
function placesOf(size: number, present: readonly number[]): number[] {
  const places = new Set(present.toSorted((a, b) => a - b).slice(0, size));
  for (let place = 1; places.size < size; place += 1) places.add(place);
  return [...places].sort((a, b) => a - b);
}

async function isDone(context: ControlContext, tenant: Tenant, plan: Plan): Promise<boolean> {
  const env = envFor(context.env, tenant);
  const credentials = { ...operator, client: context.credentials?.client ?? '' };
  const { deadline } = context;
  return (await askPlan({ env, tenant: tenant.id, credentials, deadline }, plan)).ok;
}
