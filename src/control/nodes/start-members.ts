/** `member add` gives `default` an unstarted member, which has the new node's ID and role but no slot. */
import { create, type MessageInitShape } from '@bufbuild/protobuf';
import {
  type NodeList,
  nodeList,
  nodeOf,
  slotOfJoined,
  stayingNodes,
} from '../../api/cluster/node-list.ts';
import { slotOfName, urlOfSlot } from '../../api/etcd/peer-urls.ts';
import { ClusterSchema } from '../../api/gen/member_pb.js';
import { defaultTenant, type TenantId } from '../../api/member.ts';
import { Unfinished } from '../jobs/job.ts';
import { submit } from '../membership.ts';
import type { ControlContext } from '../registry.ts';
import { listedMembers } from './tenants.ts';

type Change = MessageInitShape<typeof ClusterSchema>;

/** Assigns slots to the unstarted members of the nodes that have joined. Throws Unfinished. */
export async function startMembers(context: ControlContext, tenant: TenantId) {
  const { env } = context;
  const members = await listedMembers({ ...context, tenant });
  if (members === null) throw new Unfinished(`${defaultTenant} has no leader`);
  const served = members.map(({ name }) => name && nodeOf(env, tenant, slotOfName(name)));
  const result = { hasChanged: false, hasUnstarted: false };
  for (const { number, url } of stayingNodes(nodeList(env) as NodeList)) {
    const slotUrl = urlOfSlot(slotOfJoined(number));
    const member = members.find(({ name, peerURLs }) => name === '' && peerURLs.includes(url));
    result.hasUnstarted ||= member !== undefined;
    if (!member || member.peerURLs.includes(slotUrl)) continue;
    // The group may have moved onto this node while it was deleted.
    const change: Change = served.includes(number)
      ? { request: { case: 'remove', value: { ID: member.ID } } }
      : { request: { case: 'update', value: { ID: member.ID, peerURLs: [url, slotUrl] } } };
    const op = { case: 'cluster', value: create(ClusterSchema, change) } as const;
    await submit(context, tenant, { kind: 'write', op });
    result.hasChanged = true;
  }
  return result;
}
