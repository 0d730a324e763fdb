/** The routing of a standalone server or a node of a cluster, with the part that each layer asks for. */

import type { MemberCallRouting, MemberCalls } from '../../../etcd/worker/member-calls.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import type { PlacingRouting } from '../../../src/control/members/placer.ts';
import type { ControlRouting } from '../../../src/control/node-control.ts';
import type { RouterEnv } from '../../../src/router/env.ts';
import type { NodeReports, ReportingRouting } from '../../../src/router/node-reports.ts';
import { type ListEnv, nodeList, slotsHere } from '../../common/node-list.ts';
import { clientUrlOf, pingAllNodes, reachesMajority } from '../../common/nodes.ts';
import { hasCaughtUp } from '../control/caught-up.ts';
import { nodeControl } from '../control/control.ts';
import { clusterHealthOf, joiningNodes } from '../control/health.ts';
import { sendClusterRequest } from '../control/member-calls.ts';
import { describeMembers } from '../control/member-list.ts';
import { nodePlacer } from '../control/placer.ts';
import { groupRouting } from '../routing/routing.ts';
import { nodeMetrics } from './node-metrics.ts';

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
