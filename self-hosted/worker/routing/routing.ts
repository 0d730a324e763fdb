/** How the group client reaches members from a standalone server, or from a node of a cluster. */

import { isDefaultId, systemTenant } from '../../../src/common/protocol/member.ts';
import { steadyMs } from '../../../src/common/runtime/clock.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import type { GroupEnv } from '../../../src/group/env.ts';
import type { RequestTimer } from '../../../src/group/request-timer.ts';
import { defaultGroupSize, type GroupSize, type Routing } from '../../../src/group/routing.ts';
import { isDiskFull } from '../../common/disk.ts';
import * as cluster from '../../common/node-list.ts';
import type { NodesEnv } from '../../common/nodes.ts';
import { pingAllNodes } from '../../common/nodes.ts';
import { ReusedStubs } from '../reused-stubs.ts';
import { stubOf } from '../stubs.ts';
import { topologyOf } from '../topology.ts';
import { entrantOf } from './admission/entrants.ts';
import { gate } from './admission/gate.ts';
import { cannotReachLeader, isCutOff } from './cut-off.ts';
import { attributeToFullDisk, isBlockedByDisk } from './full-disk.ts';
import * as connections from './node-connections.ts';

/** The requests of a socket share a timer and stubs, which both belong to the socket's invocation. */
const socketStubs = new WeakMap<RequestTimer, ReusedStubs>();

export const groupRouting: Routing<GroupEnv & NodesEnv> = {
  hasRegions: () => false,
  hasWorkerLimits: () => false,
  groupSize,
  stub: (to, hint, isWatch) =>
    connections.limitedStub(stubOf(to.env, to.tenant, to.slot, hint, true, to.stubs), to, isWatch),
  stubPool(_env, timer) {
    if (!timer?.isShared) return undefined;
    return socketStubs.getOrInsertComputed(timer, () => new ReusedStubs(steadyMs));
  },
  nodes: {
    isCluster: (env) => cluster.nodeList(env) !== null,
    haveChanged: cluster.haveNodesChanged,
    hasOwnClock: (env) => env.SERVING_TIME !== undefined && cluster.nodeList(env) !== null,
    ping: pingAllNodes,
    topologyOf,
    isCutOff,
    cannotReachLeader,
  },
  admission: {
    enter(request, mayShare, keepAlive, { isVital, timer }) {
      const entrant = entrantOf(request, mayShare, isVital);
      return entrant ? gate().enter(entrant, keepAlive, timer) : undefined;
    },
    waiting: () => gate().waiting,
    refusals: () => gate().refusals(),
  },
  disk: {
    isFull: () => isDiskFull(),
    blocks: isBlockedByDisk,
    explainFailure: (request, result) =>
      request.env.DATA_FILES ? attributeToFullDisk(request, result) : result,
  },
  watchFiles: {
    areLacking: connections.lacksWatchFiles,
    waitFor: connections.waitForWatchFiles,
    localSlot: connections.localWatchSlot,
  },
};

const groupSizes = [5, 3, 1] as const;

/** On a cluster, MEMBERS does not reduce the size of `default` or the registry. */
function groupSize(env: NodesEnv, tenant: string): GroupSize {
  const chosen = configOf(env).members;
  const list = cluster.nodeList(env);
  if (list === null) return chosen ?? defaultGroupSize;
  if (chosen !== undefined && tenant !== systemTenant && !isDefaultId(tenant)) return chosen;
  // In a cluster that has shrunk below three nodes, a tenant gets its other members when nodes are added.
  const nodes = Math.max(
    Math.min(list.ring.length, defaultGroupSize),
    cluster.joinedNodes(list).length,
  );
  return groupSizes.find((size) => size <= nodes || size === chosen) ?? 1;
}
