/**
 * The parts of a creation during an outage that concern the tenant's name. The tenant gets a random ID
 * (tenants/founders.ts), but routers may still take the name for an older group that is on a node that is down.
 * A recovered registry generates IDs too, and retires the first ID in the same way.
 *
 * See src/control/tenants/README.md#terms for the terms first ID and retired.
 */

import { type BirthAnswer, Tombstone_Kind } from '../../common/gen/peer_pb.js';
import { isScratchName } from '../../common/protocol/drill.ts';
import { foundingSlots } from '../../common/protocol/limits.ts';
import { configOf } from '../../common/settings/config.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import { furtherSlots, topologyOf } from '../../group/env.ts';
import { groupStatus, newestOf } from '../../group/status.ts';
import { Unfinished } from '../jobs/job.ts';
import { nodeControlOf, type Outage } from '../node-control.ts';
import { type ControlContext, implicitKey, readRow } from '../registry.ts';
import type { Tenant } from '../rows/record.ts';
import { asNotReady, hasDataError, TenantError } from './errors.ts';
import { chooseFounders, type Founding, namesOf, querySlots, reachableSlots } from './founders.ts';
import { firstIdOf, rememberId } from './names.ts';

/** Checks that no implicit tenant can serve the name when the nodes return. It writes nothing. Throws TenantError. */
export function checkNameInOutage(
  context: ControlContext,
  name: string,
  outage: Outage,
): Promise<void> {
  return checkUnused(context, name, outage).catch((error) => refuse(name, outage, error));
}

async function checkUnused(context: ControlContext, name: string, outage: Outage): Promise<void> {
  const { env } = context;
  const slots = reachableSlots(env, firstIdOf(name), outage);
  const replies = await querySlots(env, firstIdOf(name), slots, { isLook: true });
  if (replies.some(knowsGroup)) throw hasDataError(name);
  if ((await readRow(context, implicitKey(name))) !== null)
    throw new Unfinished('an implicit tenant has that name');
  // An inherited slot 1 knows of an older group only after the tenants have been rebalanced.
  const mayBeUninformed =
    configOf(env).openTenants && topologyOf(env, firstIdOf(name))?.isInherited(1);
  if (mayBeUninformed && !(await isSpread(context))) throw new Unfinished(mayBeImplicit());
  if (!mayHideGroup(context, slots)) return;
  const hasTrace = replies.some(({ state }) => state.case === 'incarnation' && state.value !== '');
  if (hasTrace || !(await isSpread(context))) throw new Unfinished(mayBeImplicit());
}

const isSpread = (context: ControlContext) => nodeControlOf(context.env)?.isSpread(context);

const mayBeImplicit = () =>
  `an implicit tenant of that name may exist there (${spelled('OPEN_TENANTS')} is "true")`;

/** Whether an implicit tenant may exist unnoticed. It starts in slot 1, and routers reach it without the registry. */
function mayHideGroup({ env }: ControlContext, reachable: readonly number[]): boolean {
  return configOf(env).openTenants && !reachable.includes(1);
}

const isRetiredSlot = ({ state }: BirthAnswer) =>
  state.case === 'tombstone' && state.value.kind === Tombstone_Kind.DELETED;

const knowsGroup = (reply: BirthAnswer) =>
  reply.state.case !== 'incarnation' && !isRetiredSlot(reply);

/**
 * Runs the steps that precede writing the record, and returns the record's fields. Throws
 * TenantError.
 */
export async function prepareInOutage(
  context: ControlContext,
  tenant: Tenant,
  outage: Outage,
  isRetired: boolean,
  start: 'empty' | 'snapshot' = 'empty',
): Promise<Founding> {
  try {
    const founding = await chooseFounders(context.env, tenant, outage, start);
    if (!isRetired) await retireInOutage(context, tenant.name, outage);
    return founding;
  } catch (error) {
    return refuse(tenant.name, outage, error);
  }
}

/**
 * Checks the name and retires its first ID, for a caller that has chosen the founders long before it writes the
 * record. Throws TenantError.
 */
export async function checkAndRetireFirstId(context: ControlContext, name: string, outage: Outage) {
  await checkNameInOutage(context, name, outage);
  await retireInOutage(context, name, outage).catch((error) => refuse(name, outage, error));
}

const retireInOutage = (context: ControlContext, name: string, outage: Outage) =>
  retireFirstId(context, name, reachableSlots(context.env, firstIdOf(name), outage));

/**
 * Call this while all nodes are up, before a name that is not retired gets a tenant. If the tenant has a generated ID
 * and routers guess the first one, retires that and returns true. Throws TenantError.
 */
export async function retireGuessedId(context: ControlContext, { name, id }: Tenant) {
  if (id === name || !configOf(context.env).openTenants || isScratchName(name)) return false;
  // After a rebuild, one node has all founding slots, and routers must find a tombstone while it is down.
  const slots = [...foundingSlots, ...furtherSlots(context.env, firstIdOf(name))];
  await retireFirstId(context, name, slots).catch(asNotReady);
  return true;
}

/** Leaves deletion tombstones under the name, which prevent an implicit tenant and send routers to the registry. */
async function retireFirstId(
  context: ControlContext,
  name: string,
  slots: readonly number[],
): Promise<void> {
  const id = firstIdOf(name);
  const retire = { ifUntouched: mayHideGroup(context, slots) };
  // One tombstone stops any new group, so the other slots are left alone if a group got there first.
  for (const batch of [slots.slice(0, 1), slots.slice(1)]) {
    const replies = await querySlots(context.env, id, batch, { isLook: true, retire });
    if (replies.some(knowsGroup)) throw hasDataError(name);
    if (!replies.every(isRetiredSlot)) throw new Unfinished(mayBeImplicit());
  }
}

/** Once the tenant is active, points this router and the tombstones of the name's first ID at it. */
export async function concludeInOutage(
  { env }: ControlContext,
  tenant: Tenant,
  outage: Outage,
  isRetired: boolean,
): Promise<void> {
  const { id, name } = tenant;
  rememberId(tenant);
  if (!isRetired) {
    // A tombstone that names the successor lets a router repeat its first request for the name, instead of
    // returning 503.
    const request = { isLook: true, retire: { ifUntouched: true, successor: id } };
    const slots = reachableSlots(env, firstIdOf(name), outage);
    await querySlots(env, firstIdOf(name), slots, request).catch(() => {});
  }
}

/** Returns a warning unless the tenant has all its voters. */
export function missingMembers(
  { name, size }: Pick<Tenant, 'name' | 'size'>,
  voters: number,
  { down }: Outage,
) {
  if (voters >= size) return {};
  return { warning: `${name} has ${voters} of its ${size} members while ${namesOf(down)} is down` };
}

/** Adds the warning of `missingMembers` to the tenant, with the number of voters that the group reports. */
export async function withMissingMembers(
  { env }: ControlContext,
  tenant: Tenant,
  outage: Outage,
): Promise<Tenant> {
  const voters = newestOf(await groupStatus(env, tenant.id))?.voters.length ?? 0;
  return { ...tenant, ...missingMembers(tenant, voters, outage) };
}

function refuse(name: string, { down }: Outage, error: unknown): never {
  if (!(error instanceof Unfinished)) throw error;
  const message = `${name} cannot be created while ${namesOf(down)} is unreachable: ${error.message}`;
  throw new TenantError('not-ready', message);
}
