/**
 * `default` stores the member list, but is created only by its first request, which needs every founding slot
 * (consensus rule 2). If a node fails before that, the list of nodes stands in for the member list, so that
 * the node can be removed. Creating `default` at startup instead would get in the way of a restore.
 */

import { create, toBinary } from '@bufbuild/protobuf';
import { MemberListResponseSchema } from '../../../src/common/gen/cluster_pb.js';
import { foundingSlots } from '../../../src/common/protocol/limits.ts';
import { defaultTenant, type MemberStatus } from '../../../src/common/protocol/member.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { readGroupMove } from '../../../src/control/members/group-move.ts';
import { type ControlContext, RegistryError, readRow } from '../../../src/control/registry.ts';
import { usageKey } from '../../../src/control/rows/record.ts';
import type { GroupRequest, Served } from '../../../src/group/result.ts';
import { memberStatus, type Unreachable } from '../../../src/group/status.ts';
import { type NodeList, nodeList, nodeOf } from '../../common/node-list.ts';
import { pingAllNodes } from '../../common/nodes.ts';

const isBlank = (slot: MemberStatus | Unreachable) =>
  'born' in slot && !slot.born && !slot.isDeleted && !slot.isLost && slot.voters.length === 0;

/** Whether `default` has never been used, and cannot be created because a node is down. */
export async function isDefaultBlocked(context: ControlContext): Promise<boolean> {
  const { env } = context;
  const { next, ring } = nodeList(env) as NodeList;
  // Adding a node has created `default`.
  if (next > ring.length + 1) return false;
  const areBlank = async (isQueried: (node: number) => boolean) => {
    const slots = foundingSlots.filter((slot) => isQueried(nodeOf(env, defaultTenant, slot) ?? 0));
    const statuses = slots.map((slot) => memberStatus(env, defaultTenant, slot, {}));
    return (await Promise.all(statuses)).every(isBlank);
  };
  // This node's own slots normally know the group, which spares the wait for a node that hangs.
  if (!(await areBlank((node) => node === configOf(env).node))) return false;
  const { unreachable, hasMajority } = await pingAllNodes(env);
  if (unreachable.length === 0 || !hasMajority) return false;
  if (!(await areBlank((node) => !unreachable.includes(node)))) return false;
  try {
    // A standalone server's `default` has one member, which the other slots do not know until it has grown.
    // The registry has its report even if it has not begun to grow.
    const [move, report] = await Promise.all([
      readGroupMove(context, defaultTenant),
      readRow(context, usageKey(defaultTenant)),
    ]);
    return move === null && report === null;
  } catch (error) {
    if (!(error instanceof RegistryError)) throw error;
    return false;
  }
}

/** Lists each node as an unstarted member, with its number as its ID. Returns null if the group must respond itself. */
export async function standInListing(call: GroupRequest): Promise<Served | null> {
  if (call.tenant !== defaultTenant || !hasFullAccess(call)) return null;
  if (!(await isDefaultBlocked(call))) return null;
  const { nodes } = nodeList(call.env) as NodeList;
  const members = nodes.map(({ number, url }) => ({ ID: BigInt(number), peerURLs: [url] }));
  const listing = create(MemberListResponseSchema, { header: {}, members });
  const response = toBinary(MemberListResponseSchema, listing);
  return { ok: true, response, servedBy: undefined, membersMs: 0 };
}

/** Without a group, nobody can check a tenant's token or an etcd user. */
function hasFullAccess({ env, credentials }: GroupRequest): boolean {
  const { operator, token, apiToken, isAuthorOnly, isCertified, isConfined } = credentials;
  if (
    token !== '' ||
    credentials.needsAuth ||
    isCertified ||
    isConfined ||
    (apiToken && !isAuthorOnly)
  )
    return false;
  return operator || configOf(env).openDefault;
}
