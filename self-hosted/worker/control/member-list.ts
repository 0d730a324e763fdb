/** Shows the members of a cluster as their nodes in etcd's member list. */

import { hasNodeUrl, parsePeerUrls, slotOfName } from '../../../src/common/etcd/peer-urls.ts';
import type { Member } from '../../../src/common/gen/cluster_pb.js';
import { isDefaultId, type TenantId } from '../../../src/common/protocol/member.ts';
import type { RouterEnv } from '../../../src/router/env.ts';
import { nodeList, nodeOf } from '../../common/node-list.ts';
import { joiningNodes } from './health.ts';

export async function describeMembers(
  env: RouterEnv,
  tenant: TenantId,
  members: readonly Member[],
): Promise<void> {
  // A member of `default` represents its node, so it is a learner until all tenants have their voters on that node.
  const joining = isDefaultId(tenant) ? await joiningNodes(env) : new Set();
  for (const member of members) {
    member.isLearner ||= joining.has(nodeOf(env, tenant, slotOfName(member.name)) ?? 0);
    nameAfterNode(env, tenant, member);
  }
}

/**
 * In a cluster, a member has the name and the peer URL of its node instead of `place-N`. A node that
 * joins finds the others by these URLs, which `etcdctl member add` prints.
 */
function nameAfterNode(env: RouterEnv, tenant: TenantId, member: Member): void {
  const number = nodeOf(env, tenant, slotOfName(member.name));
  const node = nodeList(env)?.nodes.find((candidate) => candidate.number === number);
  if (node === undefined) return;
  member.name = node.name || member.name;
  const own = member.peerURLs.find((url) => hasNodeUrl([url], node.url)) ?? node.url;
  const others = member.peerURLs.filter((url) => url !== own && !parsePeerUrls([url])?.place);
  member.peerURLs = [own, ...others];
}
