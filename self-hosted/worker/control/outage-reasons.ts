/** Decides whether a tenant needs attention because nodes are down. An idle tenant does not report that. */

import { foundingSlots } from '../../../src/common/protocol/limits.ts';
import { isDefaultId } from '../../../src/common/protocol/member.ts';
import type { AttentionReason } from '../../../src/common/protocol/responses/tenant.ts';
import { type TenantUsage, votersOf } from '../../../src/common/reports/usage.ts';
import type { TenantRecord } from '../../../src/control/rows/record.ts';
import {
  haveNodesChanged,
  joinedNodes,
  type ListEnv,
  nodeList,
  nodeOf,
} from '../../common/node-list.ts';

/** The reasons that follow from the tenant's members being on the nodes that are `down`. */
export function outageReasonsOf(
  env: ListEnv,
  record: TenantRecord,
  usage: TenantUsage | undefined,
  down: readonly number[],
): AttentionReason[] {
  if (down.length === 0) return [];
  const nodesOf = (slots: readonly number[]) =>
    slots.map((slot) => nodeOf(env, record.tenant.id, slot));
  const isDown = (node: number | null) => node !== null && down.includes(node);
  const voters = usage ? nodesOf(votersOf(usage)) : nodesBeforeReport(env, record);
  if (![...voters, ...nodesOf(usage?.learners ?? [])].some(isDown)) return [];
  const hasQuorum = 2 * voters.filter(isDown).length < voters.length;
  return hasQuorum ? ['silent-member'] : ['silent-member', 'no-leader'];
}

/** The voters' nodes of a tenant that has sent no report, or none if they are unknown. */
function nodesBeforeReport(env: ListEnv, { tenant: { id, size }, founders }: TenantRecord) {
  const list = nodeList(env);
  if (list && isDefaultId(id)) return joinedNodes(list).map(({ number }) => number);
  if (founders) return founders.voters.map(({ place }) => nodeOf(env, id, place));
  if (haveNodesChanged(env)) return [];
  return foundingSlots.slice(0, size).map((slot) => nodeOf(env, id, slot));
}
