/**
 * A group of simulated members in the regions of a placement, and a router in every region. Both
 * run the real code (src/node-do, src/router) in virtual time.
 *
 * A region's router is next to its clients, so a request costs the round trip from there to the
 * member that it calls. Each router has its own caches, as isolates do.
 */

import { type Region, regions } from '../../cli/commands/drill/assumed.ts';
import type { TenantId } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { anonymous } from '../../src/group/credentials.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import type { MemberOp, RequestKind } from '../../src/group/prepare.ts';
import type { GroupResult } from '../../src/group/result.ts';
import { sendToGroup } from '../../src/group/send.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import { Cluster, type Traffic } from '../../test/sim/cluster.ts';
import { getOp, putOp } from '../../test/sim/support.ts';
import { runOnClockOf } from '../../test/sim/virtual-clock.ts';
import { readMemberMessage } from '../../test/support/message.ts';
import { routing } from '../../test/support/routing.ts';
import { callMs, commitDelayMs } from './delays.ts';
import type { Placement } from './placements.ts';

/** Routers are numbered from here as senders, so that they differ from all slots. */
const firstSender = 100;

/** Longer than any activity that a request triggers, if no message is lost. */
const settleMs = 5_000;

export interface GroupOptions {
  readonly seed: number;
  /** Applies to requests and replies between members. Client messages are never lost. */
  readonly lossProbability?: number;
}

let groups = 0;

export class Group {
  readonly placement: Placement;
  readonly cluster: Cluster;
  private readonly name: string;

  constructor(placement: Placement, options: GroupOptions) {
    groups += 1;
    this.name = `wan-${groups}`;
    this.placement = placement;
    this.cluster = new Cluster({
      seed: options.seed,
      size: placement.members.length === 5 ? 5 : 3,
      latencyMs: (from, to) => callMs(this.regionOf(from), this.regionOf(to)) / 2,
    });
    this.cluster.slowMs = commitDelayMs;
    runOnClockOf(this.cluster.world);
    const { lossProbability = 0 } = options;
    if (lossProbability === 0) return;
    const isLost = ({ from }: Traffic) =>
      from < firstSender && this.cluster.world.random() < lossProbability;
    this.cluster.drop = isLost;
    this.cluster.dropResponse = isLost;
  }

  /**
   * Creates the group, lets every router discover the leader, and waits until the group is idle.
   */
  async begin(): Promise<void> {
    const { world } = this.cluster;
    for (const region of regions) {
      const result = await world.settle(this.write(region));
      if (!result.ok) throw new Error(`${this.placement.name}: ${result.error} ${result.detail}`);
    }
    await world.pass(settleMs);
    this.cluster.traffic.length = 0;
  }

  write(region: Region): Promise<GroupResult> {
    return this.send(region, 'write', putOp('key', 'value') as MemberOp);
  }

  /** A linearizable read. */
  read(region: Region): Promise<GroupResult> {
    return this.send(region, 'read', getOp('key') as MemberOp);
  }

  /**
   * A linearizable read at a follower. There is no discovery, because the caller knows which
   * follower is near.
   */
  async readAtFollower(region: Region, slot: number): Promise<boolean> {
    const options = { readHere: true, mayPropose: false };
    const reply = await this.cluster.request(slot, getOp('key'), options, this.senderIn(region));
    return reply.outcome.case === 'response';
  }

  private senderIn(region: Region): number {
    return firstSender + regions.indexOf(region);
  }

  private send(region: Region, kind: RequestKind, op: MemberOp): Promise<GroupResult> {
    return sendToGroup({
      env: this.envOf(region),
      tenant: `${this.name}-${region}` as TenantId,
      kind,
      op,
      credentials: anonymous,
      deadline: startDeadline(null, steadyMs()),
    });
  }

  private envOf(region: Region): RouterEnv {
    const sender = this.senderIn(region);
    const stubOf = (name: string) => ({
      fetch: async (url: string, init: RequestInit) => {
        const slot = Number(name.slice(name.lastIndexOf('/') + 1));
        const { body } = readMemberMessage(url, init);
        const result = await this.cluster.deliver(sender, slot, 'client', body);
        return new Response(result);
      },
    });
    const namespace = { idFromName: (name: string) => name, get: stubOf };
    return {
      RAFT_NODE: namespace as unknown as DurableObjectNamespace,
      routing,
      MEMBERS: String(this.cluster.size),
    };
  }

  private regionOf(party: number): Region {
    const region =
      party >= firstSender ? regions[party - firstSender] : this.placement.members[party - 1];
    // Creating a group contacts all founding slots, including those that will not be members.
    return region ?? this.placement.members[0] ?? 'weur';
  }
}
