/** The hosting of a member on a standalone server, or on a node of a cluster. */

import { isScratchId } from '../../../src/common/protocol/drill.ts';
import { unknownPathResponse } from '../../../src/common/protocol/encoding/short-messages.ts';
import { memberName, systemTenant } from '../../../src/common/protocol/member.ts';
import type { HostedMember, Hosting, NodeServices } from '../../../src/node-do/slot/hosting.ts';
import { databaseRoom } from '../../common/database-room.ts';
import { registerMember } from '../../common/local-members.ts';
import * as cluster from '../../common/node-list.ts';
import { nodeLoad } from '../../common/node-load.ts';
import { isAcceptedByMajority } from '../../common/nodes.ts';
import { ReusedStubs } from '../reused-stubs.ts';
import { stubOf } from '../stubs.ts';
import { topologyOf } from '../topology.ts';
import { clockSetAt } from './clock-jumps.ts';
import { LocalDatabaseFile } from './database-file.ts';
import { RemotePeers } from './remote-peers.ts';
import { returnCheckOf } from './return-check.ts';

export function nodeHosting(member: HostedMember): Hosting {
  const { env, name, now } = member;
  const { NOTES, DATA_FILES }: cluster.ListEnv = env;
  const objectName = memberName(name.tenant, name.place) + name.suffix;
  // A drill's scratch tenant uses no shared links. The drill intercepts only requests, and must not affect other tenants.
  const remote = isScratchId(name.tenant) ? null : new RemotePeers(env, name, now);
  const reused = cluster.nodeList(env) === null ? new ReusedStubs(now) : null;
  return {
    services: servicesOf(member, remote),
    isHostedHere: cluster.isHostedHere(env, name),
    clockNeedsIo: false,
    nodeName: () => cluster.ownNodeName(env),
    noteCall: () => databaseRoom().noteCall(objectName),
    stub: (slot, hint) => stubOf(env, name.tenant, slot, hint),
    callPeer(slot, body, timeoutMs, post) {
      const create = () => stubOf(env, name.tenant, slot, null);
      const socket = remote?.socketTo(slot);
      if (socket) return socket.call(body, timeoutMs, () => post(create()));
      // A stub may be reused although it could have broken, because Raft repeats a lost message.
      return reused ? reused.use(slot, create, post) : post(create());
    },
    acceptPeer: (request, serve) => remote?.accept(request, serve) ?? unknownPathResponse(),
    databaseFile: (ctx, describe) =>
      NOTES && DATA_FILES ? new LocalDatabaseFile(ctx, NOTES, DATA_FILES, describe) : null,
  };
}

function servicesOf(member: HostedMember, remote: RemotePeers | null): NodeServices {
  const { env, counters } = member;
  const { tenant, place } = member.name;
  return {
    clockSetAt: () => clockSetAt(env),
    hasOwnClock: cluster.nodeList(env) !== null,
    isClockWrong: tenant === systemTenant ? null : member.isClockWrong,
    hasRegions: false,
    sharedLink: (slot) => remote?.linkTo(slot) ?? null,
    registerGauges: () => registerMember(tenant, place, counters),
    load: nodeLoad,
    mayFound: async () => !cluster.haveNodesChanged(env) || isAcceptedByMajority(env),
    topology: topologyOf(env, tenant),
    returnCheck: returnCheckOf(env, tenant, place),
  };
}
