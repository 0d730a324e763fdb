/** The routing of a standalone server or a node of a cluster, with the part that each layer asks for. */

import { type ListEnv, nodeList, slotsHere } from '../common/cluster/node-list.ts';
import { clientUrlOf, pingAllNodes, reachesMajority } from '../common/cluster/nodes.ts';
import { configOf } from '../common/settings/config.ts';
import type { PlacingRouting } from '../control/members/placer.ts';
import type { ControlRouting } from '../control/node-control.ts';
import { hasCaughtUp } from '../control/nodes/caught-up.ts';
import { nodeControl } from '../control/nodes/control.ts';
import { clusterHealthOf, joiningNodes } from '../control/nodes/health.ts';
import { sendClusterRequest } from '../control/nodes/member-calls.ts';
import { describeMembers } from '../control/nodes/member-list.ts';
import { nodePlacer } from '../control/nodes/placer.ts';
import type { RouterEnv } from '../router/env.ts';
import type { MemberCallRouting, MemberCalls } from '../router/etcd/member-calls.ts';
import { nodeMetrics } from '../router/metrics/node-metrics.ts';
import type { NodeReports, ReportingRouting } from '../router/node-reports.ts';
import { groupRouting } from './routing/routing.ts';

const reports: NodeReports = {
  reachesMajority,
  hasCaughtUp,
  isJoining: async (env) => (await joiningNodes(env)).has(configOf(env).node),
  async nodes(env) {
    const unreachable = nodeList(env) === null ? [] : (await pingAllNodes(env)).unreachable;
    // The probes may have returned a newer node list.
    return (nodeList(env)?.nodes ?? []).map(({ number, name, url }) => {
      if (name === '') return { name, url, state: 'expected' };
      return { name, url, state: unreachable.includes(number) ? 'unreachable' : 'reachable' };
    });
  },
  health: clusterHealthOf,
  metrics: (env: RouterEnv & ListEnv, keepGoing) =>
    env.SERVING_TIME && nodeMetrics(env, env.SERVING_TIME, keepGoing),
};

const memberCalls: MemberCalls = {
  send: sendClusterRequest,
  clientUrlOf,
  describe: describeMembers,
  slotsHere,
};

export const nodeRouting: PlacingRouting & ControlRouting & ReportingRouting & MemberCallRouting = {
  ...groupRouting,
  placer: (env) => (nodeList(env) === null ? undefined : nodePlacer),
  control: () => nodeControl,
  reports: () => reports,
  memberCalls: () => memberCalls,
};
