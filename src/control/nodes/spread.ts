/**
 * Spreads the members of all tenants over the nodes, after a node has joined or left. One member of the
 * registry does this (tenants/repair.ts), so no two do it at once.
 *
 * A tenant keeps its number of members, but one that has a single member may grow (sizes.ts). Each member is
 * to live at another node. A member whose node has left, or has lost its data, or is shared with another
 * member, is replaced by one at a free node: the new member first copies the data, and then takes the other's
 * place in one change.
 */

import { create } from '@bufbuild/protobuf';
import { steadyMs } from '../../api/clock.ts';
import { ChangeMembershipSchema, ClusterSchema } from '../../api/gen/member_pb.js';
import { defaultTenant, type MemberStatus, systemTenant, type TenantId } from '../../api/member.ts';
import {
  hasChanged,
  joined,
  type ListEnv,
  type NodeList,
  newPlaceAt,
  nodeList,
  nodeOf,
  placeOfJoined,
} from '../../api/node-list.ts';
import { tenantsAt } from '../../api/nodes.ts';
import { urlOfPlace } from '../../api/peer-urls.ts';
import { askGroup } from '../../group/ask.ts';
import { askPlan } from '../../group/ask-plan.ts';
import { operator } from '../../group/credentials.ts';
import { type Deadline, isOver, startDeadline } from '../../group/deadline.ts';
import { groupSize } from '../../group/env.ts';
import { hasLeader } from '../../group/leader.ts';
import { type GroupStatus, groupStatus } from '../../group/status.ts';
import type { ControlEnv } from '../env.ts';
import type { ControlContext } from '../registry.ts';
import { loneTenants } from './sizes.ts';
import { forEachOf, isBorn, isSame, listedMembers, newestOf } from './tenants.ts';

/** At the same time. */
const tenantsMax = 2;
const changeWithinMs = 15_000;
const pauseMs = 1_000;

/** A round whose object was evicted never ends. This is longer than any other one takes. */
const roundMaxMs = 60_000;
let underWay: { readonly sinceMs: number; readonly round: Promise<boolean> } | null = null;

/** False: something is left to do when the time is over. Two changes of the nodes share one round. */
export function spreadMembers(context: ControlContext): Promise<boolean> {
  const now = steadyMs();
  if (underWay === null || now - underWay.sinceMs > roundMaxMs) {
    const round = spreadAll(context).finally(() => {
      underWay = null;
    });
    underWay = { sinceMs: now, round };
  }
  return underWay.round;
}

async function spreadAll(context: ControlContext): Promise<boolean> {
  const { env, deadline } = context;
  const version = nodeList(env)?.version;
  let left = await tenantsOf(env);
  const lone = await loneTenants(context);
  if (left === null || lone === null) return false;
  while (left.length > 0) {
    const unfinished: TenantId[] = [];
    await forEachOf(left, tenantsMax, async (tenant) => {
      if (isOver(deadline) || !(await isSpread(env, tenant, lone))) unfinished.push(tenant);
    });
    left = unfinished;
    if (isOver(deadline)) break;
    // Tenants that were in order may need the node that has joined meanwhile.
    if (nodeList(env)?.version !== version) return spreadAll(context);
    if (left.length > 0) await pause();
  }
  return left.length === 0;
}

/** Null: a node did not answer. Its tenants have members elsewhere, but perhaps not all of them. */
export async function tenantsOf(env: ControlEnv): Promise<TenantId[] | null> {
  const nodes = joined(nodeList(env) as NodeList);
  const found = await Promise.allSettled(nodes.map(({ number }) => tenantsAt(env, number)));
  const names = found.flatMap((one) => (one.status === 'fulfilled' ? one.value : []));
  if (names.length === 0) return null;
  // The registry first: each change of the nodes needs it.
  return [...new Set([systemTenant, defaultTenant, ...names])];
}

/** Does what is to be done for one tenant. False: it has to be looked at again. */
async function isSpread(
  env: ControlEnv,
  tenant: TenantId,
  lone: ReadonlySet<TenantId>,
): Promise<boolean> {
  try {
    let status = await groupStatus(env, tenant);
    if (!status.members.some(isBorn)) return !status.members.some((one) => 'error' in one);
    const deadline = startDeadline(changeWithinMs, steadyMs());
    if (tenant === defaultTenant && !(await startMembers(env, deadline))) return false;
    // A node that has just joined does not serve yet, so nobody can say what lives there.
    if (isInOrder(env, tenant, status, lone)) return !hasSilent(status);
    // A group that rests has to wake before a member says that it leads.
    if (!(await hasLeader(env, tenant))) return false;
    // A member that was founded just now hears of its group meanwhile.
    if (status.members.some((one) => 'born' in one && !one.born)) await pause();
    status = await groupStatus(env, tenant);
    const led = status.members.find(({ place }) => place === status.leader);
    if (!led || !isBorn(led)) return false;
    const voters = wanted(env, tenant, led, status, lone);
    if (isSame(voters, led.voters)) return !hasSilent(status);
    // A place cannot be replaced by itself.
    const again = voters.filter((place) => isLost(env, tenant, status, place));
    const learners = led.learners.filter((place) => !voters.includes(place));
    const first = led.voters.filter((place) => !again.includes(place));
    if (again.length > 0 && !(await change(env, tenant, first, learners, deadline))) return false;
    return change(env, tenant, voters, learners, deadline);
  } catch (error) {
    console.error(`cannot spread the members of ${tenant}:`, error);
    return false;
  }
}

/** Without waking anybody. */
function isInOrder(
  env: ControlEnv,
  tenant: TenantId,
  status: GroupStatus,
  lone: ReadonlySet<TenantId>,
): boolean {
  const newest = newestOf(status);
  return newest !== undefined && isSame(wanted(env, tenant, newest, status, lone), newest.voters);
}

/** The voters that the tenant should have. `lone`: tenants that keep their one member. */
export function wanted(
  env: ControlEnv,
  tenant: TenantId,
  { voters, leaderPlace }: MemberStatus,
  status: GroupStatus,
  lone: ReadonlySet<TenantId>,
): number[] {
  const kept = new Map<number, number>();
  const spare: number[] = [];
  const rank = (place: number) => (place === leaderPlace ? 0 : place);
  for (const place of voters.toSorted((a, b) => rank(a) - rank(b))) {
    const node = nodeOf(env, tenant, place) ?? 0;
    if (isLost(env, tenant, status, place) || kept.has(node)) spare.push(place);
    else kept.set(node, place);
  }
  const nodes = joined(nodeList(env) as NodeList).map(({ number }) => number);
  const free = nodes.filter((number) => !kept.has(number));
  const start = free.length > 0 ? (nodeOf(env, tenant, 1) ?? 0) % free.length : 0;
  const added = [...free.slice(start), ...free.slice(0, start)].map((number) =>
    newPlaceAt(env, tenant, number),
  );
  // Members that nobody can replace stay, those that live first.
  const isGone = (place: number) => Number(isLost(env, tenant, status, place));
  spare.sort((a, b) => isGone(a) - isGone(b));
  const all = new Set([...kept.values(), ...added, ...spare]);
  const isDefault = tenant === defaultTenant;
  // `member add` gives the default tenant a member at each node.
  const grows = voters.length === 1 && !lone.has(tenant) && !(isDefault && hasChanged(env));
  // Members of the default tenant that share a node leave then.
  const most = isDefault ? Math.max(3, nodes.length) : voters.length;
  return [...all].slice(0, grows ? groupSize(env) : Math.min(most, voters.length));
}

/** Its node has left, or says that no member lives there. A node that is silent may come back. */
function isLost(env: ListEnv, tenant: TenantId, { members }: GroupStatus, place: number): boolean {
  const node = nodeOf(env, tenant, place);
  if (!nodeList(env)?.nodes.some(({ number }) => number === node)) return true;
  const said = members.find((member) => member.place === place);
  return said !== undefined && 'born' in said && !said.born;
}

async function change(
  env: ControlEnv,
  tenant: TenantId,
  voters: readonly number[],
  learners: readonly number[],
  deadline: Deadline,
): Promise<boolean> {
  const value = create(ChangeMembershipSchema, {
    voters: [...voters],
    learners: [...learners],
    stepwise: true,
  });
  const op = { case: 'changeMembership', value } as const;
  const asked = { env, tenant, credentials: operator, deadline };
  return (await askPlan(asked, { kind: 'write', op })).ok;
}

/** `member add` has given the node a member of the default tenant, which now gets its place. */
async function startMembers(env: ControlEnv, deadline: Deadline): Promise<boolean> {
  const asked = { env, tenant: defaultTenant, credentials: operator, deadline };
  const members = await listedMembers(asked);
  if (members === null) return false;
  for (const { number, url } of joined(nodeList(env) as NodeList)) {
    const place = urlOfPlace(placeOfJoined(number));
    const one = members.find(({ peerURLs }) => peerURLs.includes(url));
    if (one?.name !== '' || one.peerURLs.includes(place)) continue;
    const value = { ID: one.ID, peerURLs: [url, place] };
    const request = { case: 'update', value } as const;
    const op = { case: 'cluster', value: create(ClusterSchema, { request }) } as const;
    if (!(await askGroup({ ...asked, kind: 'write', op })).ok) return false;
  }
  return true;
}

function hasSilent({ members }: GroupStatus): boolean {
  return members.some((member) => 'error' in member);
}

function pause(): Promise<void> {
  return new Promise((resolve) => setTimeout(resolve, pauseMs));
}
