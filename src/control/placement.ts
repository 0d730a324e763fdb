/** Decides which members a tenant should have. It changes nothing: membership.ts acts on the decision. */
import { defaultTenant, type MemberStatus, type TenantId } from '../api/member.ts';
import { hasChanged, joined, newPlaceAt, nodeList, nodeOf } from '../api/node-list.ts';
import { type GroupEnv, groupSize } from '../group/env.ts';
import type { GroupStatus } from '../group/status.ts';

/**
 * A number of voters; `keep` for as many as there are; or `automatic`, by which a single member whom
 * nobody chose grows with the nodes.
 */
export type SizeRule = number | 'keep' | 'automatic';

/**
 * The places of the tenant's voters. On a cluster of nodes, each voter should be on a node of its own:
 * one whose node has left, has lost its data or is shared is replaced by one on a free node. Apart from
 * that, a group grows into the lowest free places and shrinks from the highest.
 */
export function desiredVoters(
  env: GroupEnv,
  tenant: TenantId,
  { voters, leaderPlace }: Pick<MemberStatus, 'voters'> & Partial<MemberStatus>,
  status: Pick<GroupStatus, 'members'>,
  rule: SizeRule,
): number[] {
  const list = nodeList(env);
  const nodes = list === null ? [] : joined(list).map(({ number }) => number);
  const size = sizeBy(rule, env, tenant, voters.length, nodes.length);
  const isShrunk = typeof rule === 'number' && size < voters.length;
  const rank = (place: number) => (place === leaderPlace && !isShrunk ? 0 : place);
  const lost = (place: number) => isLost(env, tenant, status, place);

  const placeByNode = new Map<number, number>();
  const spare: number[] = [];
  for (const place of voters.toSorted((a, b) => rank(a) - rank(b))) {
    const node = nodeOf(env, tenant, place) ?? 0;
    if (lost(place) || placeByNode.has(node)) spare.push(place);
    else placeByNode.set(node, place);
  }
  const free = nodes.filter((node) => !placeByNode.has(node));
  const start = free.length > 0 ? (nodeOf(env, tenant, 1) ?? 0) % free.length : 0;
  const added = [...free.slice(start), ...free.slice(0, start)].map((node) =>
    newPlaceAt(env, tenant, node),
  );
  // Members that cannot be replaced stay, the live ones first.
  spare.sort((a, b) => Number(lost(a)) - Number(lost(b)));
  const places = new Set([...placeByNode.values(), ...added, ...spare]);
  for (let place = 1; places.size < size; place += 1) places.add(place);
  return [...places].slice(0, size).sort((a, b) => a - b);
}

function sizeBy(
  rule: SizeRule,
  env: GroupEnv,
  tenant: TenantId,
  voters: number,
  nodes: number,
): number {
  if (typeof rule === 'number') return rule;
  const isDefault = tenant === defaultTenant;
  // `member add` gives the default tenant a member on each new node.
  const grows = rule === 'automatic' && voters === 1 && !(isDefault && hasChanged(env));
  if (grows) return Math.max(1, Math.min(groupSize(env), nodes));
  // Members of the default tenant that share a node then leave.
  return isDefault ? Math.min(voters, Math.max(3, nodes)) : voters;
}

/** The member's node has left, or reports no member at that place. An unreachable node may come back. */
export function isLost(
  env: GroupEnv,
  tenant: TenantId,
  { members }: Pick<GroupStatus, 'members'>,
  place: number,
): boolean {
  const list = nodeList(env);
  if (list === null) return false;
  const node = nodeOf(env, tenant, place);
  if (!list.nodes.some(({ number }) => number === node)) return true;
  const reported = members.find((member) => member.place === place);
  return reported !== undefined && 'born' in reported && !reported.born;
}
