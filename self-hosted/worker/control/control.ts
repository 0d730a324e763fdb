/** The part of the control plane that only a standalone server or a node of a cluster has. */

import type { TenantId } from '../../../src/common/protocol/member.ts';
import type { ControlEnv } from '../../../src/control/env.ts';
import { Unfinished } from '../../../src/control/jobs/job.ts';
import type { ClusterNode, NodeControl, Outage } from '../../../src/control/node-control.ts';
import type { ControlContext } from '../../../src/control/registry.ts';
import { remainingMs, withTimeout } from '../../../src/group/deadline.ts';
import { recordLocalTenant } from '../../common/local-tenants.ts';
import {
  isNeededToFound,
  joinedNodes,
  type ListEnv,
  type NodeList,
  nodeList,
} from '../../common/node-list.ts';
import { pingAllNodes, slotsOnNode } from '../../common/nodes.ts';
import { growBuiltInGroups } from './balance.ts';
import { requestRebalance, storeNodeList } from './change.ts';
import { discoverLocalTenants, possibleImplicitTenants, searchNodes } from './discovery.ts';
import { outageReasonsOf } from './outage-reasons.ts';
import { rebalance } from './rebalance.ts';
import { isSpread } from './spread.ts';
import { hostedTenants } from './tenants.ts';

export const nodeControl: NodeControl = {
  onMemberStart(env, tenant) {
    void storeNodeList(env).then(() => growBuiltInGroups(env, tenant));
    void discoverLocalTenants(env);
    void recordLocalTenant(env, tenant).then((isNew) =>
      isNew ? requestRebalance(env) : undefined,
    );
  },
  rebalance,
  listsTenants: (env: ListEnv) => env.NOTES !== undefined,
  hostedTenants,
  possibleImplicitTenants,
  searchNodes,
  withListedCopies,
  isSpread,
  probe: probeNodes,
  outageReasons: outageReasonsOf,
};

async function probeNodes(env: ControlEnv): Promise<Outage> {
  if (nodeList(env) === null) return { up: [], down: [] };
  const { unreachable } = await pingAllNodes(env);
  // Probing the nodes may have returned a newer list.
  const list = nodeList(env) as NodeList;
  const nodes = joinedNodes(list).map(({ number, name }) => ({
    number,
    name,
    isNeededToFound: isNeededToFound(list, number),
  }));
  const isDown = ({ number }: ClusterNode) => unreachable.includes(number);
  return { up: nodes.filter((node) => !isDown(node)), down: nodes.filter(isDown) };
}

async function withListedCopies(
  { env, deadline }: ControlContext,
  id: TenantId,
  wipe: (slots: readonly number[]) => Promise<void>,
): Promise<void> {
  const list = nodeList(env);
  const nodes = list ? joinedNodes(list) : [{ number: 0, name: 'localhost' }];
  const query = (node: number) =>
    withTimeout(remainingMs(deadline) / 2, () => slotsOnNode(env, node, id)).catch(() => null);
  const listed = await Promise.all(nodes.map(({ number }) => query(number)));
  await wipe(listed.flatMap((slots) => slots ?? []));
  const down = nodes.find((_, at) => listed[at] === null);
  if (down) throw new Unfinished(`node ${down.name} is unavailable, and may have a copy of ${id}`);
  if (nodeList(env)?.version !== list?.version) throw new Unfinished('the nodes have just changed');
}
