/** Decides how many voters a group on a cluster should have. Whether a node responds never affects that. */

import { isDefaultId, systemTenant, type TenantId } from '../../../src/common/protocol/member.ts';
import { hasServed, type TenantRecord } from '../../../src/control/rows/record.ts';
import { type Members, type SizeRule, voterCount } from '../../../src/control/rows/size.ts';
import { type GroupEnv, groupSize } from '../../../src/group/env.ts';
import { type ListEnv, nodeList, nodeOf, stayingNodes, votersMax } from '../../common/node-list.ts';

/** The registry's data on a group's size. */
export interface SizeSource {
  /** The target of a move, or another size that overrides the record. */
  readonly target?: SizeRule;
  readonly record?: TenantRecord;
  /** An implicit tenant has reported that it holds data. */
  readonly isImplicit?: true;
  readonly formerSize?: number | undefined;
}

/** Whether this is the `default` of a cluster, whose members stand for the nodes in etcd's member calls. */
export function representsNodes(env: ListEnv, id: TenantId, group: Members, source?: SizeSource) {
  const isDeleted = group.isDeleted || source?.record?.tenant.deleted_at !== undefined;
  return isDefaultId(id) && !isDeleted && nodeList(env) !== null;
}

/** The nodes that may have a voter. A node that was added as a learner has no vote in `default`. */
export function votingNodes(env: ListEnv, id: TenantId, group: Members): number[] {
  const list = nodeList(env);
  const nodes = list === null ? [] : stayingNodes(list).map(({ number }) => number);
  if (!representsNodes(env, id, group)) return nodes;
  const has = (node: number, slots: readonly number[] = []) =>
    slots.some((slot) => nodeOf(env, id, slot) === node);
  return nodes.filter((node) => has(node, group.voters) || !has(node, group.learners));
}

export function wantedVoters(env: GroupEnv, id: TenantId, source: SizeSource, group: Members) {
  const { target, record, formerSize } = source;
  const [voters, limit] = [voterCount(group), votersMax(env)];
  const nodes = Math.max(1, votingNodes(env, id, group).length);
  const hasShrunk = limit !== Infinity;
  if (representsNodes(env, id, group, source)) {
    // A former standalone server keeps up to three voters until each can have a node.
    const all = hasShrunk ? nodes : Math.max(nodes, Math.min(voters, 3));
    return target === 'keep' ? Math.min(voters, all) : all;
  }
  if (typeof target === 'number') return Math.min(target, limit);
  const atLeast = (...sizes: number[]) => Math.min(Math.max(voters, ...sizes), limit);
  if (target === 'keep' || (record && !hasServed(record))) return atLeast();
  const usual = Math.min(groupSize(env, id), nodes);
  const floor = id === systemTenant ? usual : 1;
  // Only a recovery or the removal of a node takes voters away. Any other number is an operator's choice.
  if (voters > 1 && !hasShrunk) return atLeast(floor);
  const chosen = record?.growsWithNodes ? undefined : (record?.tenant.size ?? formerSize);
  // An even number of voters shows that the group was short of a node.
  return atLeast(floor, chosen ?? (voters === 1 ? usual : voters + 1 - (voters % 2)));
}
