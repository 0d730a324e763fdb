/** The members of `default` as etcd's member calls see them, where each stands for a node. */
import { create, fromBinary, type MessageInitShape } from '@bufbuild/protobuf';
import {
  hasNodeUrl,
  parsePeerUrls,
  slotOfName,
  urlOfSlot,
} from '../../../src/common/etcd/peer-urls.ts';
import {
  type Member,
  MemberListRequestSchema,
  MemberListResponseSchema,
} from '../../../src/common/gen/cluster_pb.js';
import { ClusterSchema } from '../../../src/common/gen/member_pb.js';
import { defaultTenant, type TenantId } from '../../../src/common/protocol/member.ts';
import { Unfinished } from '../../../src/control/jobs/job.ts';
import { submit } from '../../../src/control/membership.ts';
import type { ControlContext } from '../../../src/control/registry.ts';
import { operator } from '../../../src/group/credentials.ts';
import type { GroupRequest, GroupResult } from '../../../src/group/result.ts';
import { sendToGroup } from '../../../src/group/send.ts';
import {
  type NodeList,
  nodeList,
  nodeOf,
  slotOfJoined,
  stayingNodes,
} from '../../common/node-list.ts';

type Change = MessageInitShape<typeof ClusterSchema>;

type Target = Pick<GroupRequest, 'env' | 'tenant' | 'deadline'>;

/** The members as `etcdctl member list` shows them, or null if the group is unavailable. */
export async function listedMembers(target: Target): Promise<Member[] | null> {
  const result = await requestMemberList(target);
  return result.ok ? fromBinary(MemberListResponseSchema, result.response).members : null;
}

export function requestMemberList({ env, tenant, deadline }: Target): Promise<GroupResult> {
  const listing = { case: 'list', value: create(MemberListRequestSchema) } as const;
  const op = { case: 'cluster', value: create(ClusterSchema, { request: listing }) } as const;
  return sendToGroup({ env, tenant, deadline, credentials: operator, kind: 'read', op });
}

/** Removes the members whose nodes a rebuild has dropped before they joined. Throws Unfinished. */
export function dropUnjoinedMembers(context: ControlContext, tenant: TenantId) {
  return dropUnstarted(context, tenant, (member) => hasNoNode(context, member));
}

/**
 * Removes the members whose nodes left while this `default` was deleted. A member with a slot may belong to a move.
 * Throws Unfinished.
 */
export function dropDepartedMembers(context: ControlContext, tenant: TenantId) {
  return dropUnstarted(
    context,
    tenant,
    (member) => hasNoNode(context, member) && parsePeerUrls(member.peerURLs)?.place === null,
  );
}

function hasNoNode({ env }: ControlContext, { peerURLs }: Member): boolean {
  return (nodeList(env) as NodeList).nodes.every(({ url }) => !hasNodeUrl(peerURLs, url));
}

/** No move removes an unstarted member, and one without a node blocks `member add`. Throws Unfinished. */
export async function dropUnstarted(
  context: ControlContext,
  tenant: TenantId,
  isSelected: (member: Member) => boolean,
) {
  const members = (await listedMembers({ ...context, tenant })) ?? [];
  for (const { ID } of members.filter((member) => member.name === '' && isSelected(member))) {
    const value = create(ClusterSchema, { request: { case: 'remove', value: { ID } } });
    await submit(context, tenant, { kind: 'write', op: { case: 'cluster', value } });
  }
}

/** `member add` creates a member without a slot. This assigns one, once the node has joined. Throws Unfinished. */
export async function startMembers(context: ControlContext, tenant: TenantId) {
  const { env } = context;
  const members = await listedMembers({ ...context, tenant });
  if (members === null) throw new Unfinished(`${defaultTenant} has no leader`);
  const served = members.map(({ name }) => name && nodeOf(env, tenant, slotOfName(name)));
  const result = { hasChanged: false, hasUnstarted: false };
  for (const { number, url } of stayingNodes(nodeList(env) as NodeList)) {
    const slotUrl = urlOfSlot(slotOfJoined(number));
    const member = members.find(({ name, peerURLs }) => name === '' && hasNodeUrl(peerURLs, url));
    result.hasUnstarted ||= member !== undefined;
    if (!member || member.peerURLs.includes(slotUrl)) continue;
    const typed = member.peerURLs.find((peerUrl) => hasNodeUrl([peerUrl], url)) ?? url;
    // The group may have moved onto this node while it was deleted.
    const change: Change = served.includes(number)
      ? { request: { case: 'remove', value: { ID: member.ID } } }
      : { request: { case: 'update', value: { ID: member.ID, peerURLs: [typed, slotUrl] } } };
    const op = { case: 'cluster', value: create(ClusterSchema, change) } as const;
    await submit(context, tenant, { kind: 'write', op });
    result.hasChanged = true;
  }
  return result;
}
