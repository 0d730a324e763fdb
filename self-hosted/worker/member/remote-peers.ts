/** A member's links and sockets to its peers on the other nodes of a self-hosted cluster. */

import { unknownPathResponse } from '../../../src/common/protocol/encoding/short-messages.ts';
import { type MemberName, memberPaths } from '../../../src/common/protocol/member.ts';
import { dateMs, steadyMs } from '../../../src/common/runtime/clock.ts';
import { configOf } from '../../../src/common/settings/config.ts';
import { Link } from '../../../src/node-do/network/link.ts';
import {
  hasLeft,
  isHostedHere,
  isOnRemovedNode,
  nodeList,
  nodeOf,
} from '../../common/node-list.ts';
import {
  type NodesEnv,
  nodeHeaders,
  otherNode,
  pingNode,
  recordResponse,
} from '../../common/nodes.ts';
import { stubOf } from '../stubs.ts';
import { PeerSocket, serveSocket } from './peer-sockets.ts';

/** Keyed by the number of the other node. All members of a self-hosted node run in one isolate. */
const nodeLinks = new Map<number, Link>();
/** When each node was last pinged. Unless it fails, one ping serves all sockets to that node. */
const pingedAt = new Map<number, number>();
const pingValidMs = 500;

/** `probeNode` would send nothing, because each frame counts as a response. */
async function pingUnlessRecent(env: NodesEnv, node: number): Promise<void> {
  if (steadyMs() - (pingedAt.get(node) ?? Number.NEGATIVE_INFINITY) < pingValidMs) return;
  pingedAt.set(node, steadyMs());
  try {
    await pingNode(otherNode(env, node));
  } catch (error) {
    pingedAt.delete(node);
    throw error;
  }
}

export class RemotePeers {
  private readonly env: NodesEnv;
  private readonly self: MemberName;
  private readonly now: () => number;
  /** By slot. */
  private readonly sockets = new Map<number, { node: number; socket: PeerSocket }>();

  constructor(env: NodesEnv, self: MemberName, now: () => number) {
    this.env = env;
    this.self = self;
    this.now = now;
  }

  linkTo(slot: number): Link | null {
    const node = nodeOf(this.env, this.self.tenant, slot);
    if (node === null) return null;
    if (!nodeLinks.has(node)) nodeLinks.set(node, new Link(steadyMs));
    return nodeLinks.get(node) ?? null;
  }

  /** Returns null if the slot must be called with requests. A socket that gets no calls closes itself. */
  socketTo(slot: number): PeerSocket | null {
    const { env } = this;
    const { tenant } = this.self;
    const node = nodeOf(env, tenant, slot);
    if (!node || node === configOf(env).node || isOnRemovedNode(env, tenant, slot)) return null;
    // While transfers occupy a slow link, each call needs its own timeout.
    if (nodeLinks.get(node)?.busyMs) return null;
    const known = this.sockets.get(slot);
    if (known?.node === node) return known.socket;
    const headers = { upgrade: 'websocket' };
    const socket = new PeerSocket({
      now: this.now,
      upgrade: (signal) =>
        stubOf(env, tenant, slot, null).fetch(memberPaths.peerSocket, { headers, signal }),
      ping: () => pingUnlessRecent(env, node),
      onOutcome: (didReply) => recordResponse(node, didReply ? dateMs() : null),
    });
    this.sockets.set(slot, { node, socket });
    return socket;
  }

  /** PeerDoor sees only the upgrade, so each frame repeats the checks whose result can change without a restart. */
  accept({ headers }: Request, serve: (body: Uint8Array) => Uint8Array): Response {
    const { env, self } = this;
    if (!nodeList(env) || headers.get('upgrade') !== 'websocket') return unknownPathResponse();
    const from = headers.get(nodeHeaders.from) ?? '';
    const [client, server] = Object.values(new WebSocketPair()) as [WebSocket, WebSocket];
    const isAccepted = serveSocket(server, (body) =>
      isHostedHere(env, self) && !hasLeft(env, from) ? serve(body) : null,
    );
    return new Response(null, isAccepted ? { status: 101, webSocket: client } : { status: 503 });
  }
}
