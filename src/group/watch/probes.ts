/**
 * Probes are sockets that carry only pings. A member that is cut off from its peers still responds,
 * and cannot know what it misses. But every acknowledged write reaches a majority of the voters, so
 * an isolate that is in contact with a majority learns of each one.
 *
 * A socket belongs to the request that opened it. So each connection opens the probes that its
 * isolate lacks, and when it ends, another connection replaces them.
 */

import type { TenantId } from '../../common/protocol/member.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import type { GroupEnv } from '../env.ts';
import { groupOf } from '../group.ts';
import { hasLeader } from '../leader.ts';
import { type GroupView, type MemberView, tickMs } from './liveness.ts';
import { openSocketAt } from './member-socket.ts';
import { PingedSocket } from './pinged-socket.ts';

const missedTicksMax = 2;
/** The next voter is tried if a probe has not responded after this time. */
const respondsWithinMs = 0.9 * tickMs;
/** The pause before the same voter is tried again. Each attempt counts as a subrequest. */
const retryAfterMs = 1.9 * tickMs;
const searchFirstMs = 3_000;
const searchMaxMs = 300_000;

export class Probes {
  private readonly env: GroupEnv;
  private readonly tenant: TenantId;
  private readonly group: GroupView;
  private readonly sockets = new Set<PingedSocket>();
  private readonly opening = new Set<MemberView>();

  constructor(env: GroupEnv, tenant: TenantId, group: GroupView) {
    this.env = env;
    this.tenant = tenant;
    this.group = group;
  }

  /** `watched` is the member that serves the connection's watches, and needs no probe. */
  tick(watched: MemberView): void {
    for (const socket of this.sockets) {
      const isNeeded = socket.member !== watched && socket.member.prober === this;
      if (!isNeeded || socket.tick() >= missedTicksMax) this.drop(socket);
    }
    this.reachMajority(watched);
  }

  close(): void {
    this.opening.clear();
    for (const socket of this.sockets) this.drop(socket);
  }

  private drop(socket: PingedSocket): void {
    this.sockets.delete(socket);
    socket.close();
  }

  private reachMajority(watched: MemberView): void {
    const { group } = this;
    const slots = group.best()?.position.voters;
    if (!slots) return;
    const voters = slots.map((slot) => group.member(slot));
    const responsive = voters.filter(({ isResponsive }) => isResponsive);
    const missing = Math.floor(voters.length / 2) + 1 - responsive.length;
    if (missing <= 0) {
      group.search = null;
      return;
    }
    this.searchIfDue();
    const nowMs = steadyMs();
    const hinted = group.member(groupOf(this.tenant).hint?.slot ?? watched.slot);
    const others = [...new Set([hinted, ...voters])].filter(
      (member) => member !== watched && !member.isResponsive,
    );
    const pending = others.filter(({ probedMs }) => nowMs - probedMs < respondsWithinMs);
    const next = others
      .filter((member) => nowMs - member.probedMs >= retryAfterMs && !this.opening.has(member))
      .sort((a, b) => (a.probedMs === b.probedMs ? 0 : a.probedMs - b.probedMs));
    for (const member of next.slice(0, Math.max(0, missing - pending.length)))
      void this.open(member);
  }

  /** The group may have replaced the voters that are known here. A search updates the hint. */
  private searchIfDue(): void {
    const { group } = this;
    const nowMs = steadyMs();
    group.search ??= { atMs: nowMs + searchFirstMs, pauseMs: searchFirstMs };
    if (nowMs < group.search.atMs) return;
    const pauseMs = Math.min(searchMaxMs, 2 * group.search.pauseMs);
    group.search = { atMs: nowMs + pauseMs, pauseMs };
    void hasLeader(this.env, this.tenant);
  }

  private async open(member: MemberView): Promise<void> {
    member.prober = this;
    member.probedMs = steadyMs();
    this.opening.add(member);
    const opened = await openSocketAt(this.env, this.tenant, member.slot, retryAfterMs, {}, true);
    const isWanted = this.opening.delete(member);
    if (!opened) return;
    for (const older of this.sockets) if (older.member === member) this.drop(older);
    const socket: PingedSocket = new PingedSocket(opened.socket, this.group, member.slot, {
      message: () => {},
      closed: () => this.drop(socket),
    });
    if (!isWanted) return socket.close();
    this.sockets.add(socket);
    socket.ping();
  }
}
