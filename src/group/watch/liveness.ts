/**
 * The liveness and position of one group's members, as seen by this isolate's watch sockets. All
 * connections to the group share it, so the number of pings and probes does not grow with the
 * number of watches (src/watch/README.md).
 */

import type { MemberPosition } from '../../common/protocol/encoding/watch-protocols.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { steadyMs } from '../../common/runtime/clock.ts';
import { type Group, groupOf } from '../group.ts';

/** How often each connection checks its member. */
export const tickMs = 1_000;
/** A member that sent a message this recently has missed no ping. */
const recentMs = 1.5 * tickMs;
/** How long a member may lack a revision that another member has reported. */
const lagMaxMs = 1.5 * tickMs;
/** The same for a member that may be on another continent than its leader. */
const nearLagMaxMs = 2.5 * tickMs;
/** The average time between two pings to a member, however many sockets it has. */
export const pingSpacingMs = 20;

const never = Number.NEGATIVE_INFINITY;

export class MemberView {
  readonly slot: number;
  /** When any socket last received a message from the member. */
  lastMessageMs = never;
  /** When a socket to the member was last closed as unresponsive. */
  socketFailedMs = never;
  position: MemberPosition | null = null;
  /** A position that another member has reported and this one has not. */
  lacks: { readonly position: MemberPosition; readonly sinceMs: number } | null = null;
  /** A watch has preferred this member to the leader. That changes only how its lag is measured. */
  isNear = false;
  reportedMs = never;
  /**
   * The Probes object that most recently tried to open a probe to the member. `probedMs` is the
   * time of that attempt.
   */
  prober: object | null = null;
  probedMs = never;
  private pingsUsedUntilMs = never;

  constructor(slot: number) {
    this.slot = slot;
  }

  get isResponsive(): boolean {
    return steadyMs() - this.lastMessageMs <= recentMs;
  }

  /** A near member also counts as behind if it lacks only entries that change no key. */
  isBehind(own: MemberPosition, other: MemberPosition): boolean {
    return this.isNear ? own.index < other.index : own.revision < other.revision;
  }

  /** A token bucket. It refuses only if another ping was sent within `pingSpacingMs`. */
  takePing(): boolean {
    const nowMs = steadyMs();
    const untilMs = Math.max(this.pingsUsedUntilMs, nowMs - tickMs) + pingSpacingMs;
    if (untilMs > nowMs) return false;
    this.pingsUsedUntilMs = untilMs;
    return true;
  }
}

type Reporting = MemberView & { readonly position: MemberPosition };

export class GroupView {
  /** While no majority responds: when to look for the leader next, and the pause before that. */
  search: { readonly atMs: number; readonly pauseMs: number } | null = null;
  private readonly members = new Map<number, MemberView>();

  member(slot: number): MemberView {
    return this.members.getOrInsertComputed(slot, () => new MemberView(slot));
  }

  report(member: MemberView, position: MemberPosition | null): void {
    const nowMs = steadyMs();
    member.position = position;
    member.reportedMs = nowMs;
    const { lacks } = member;
    if (lacks && !(position && member.isBehind(position, lacks.position))) member.lacks = null;
    if (position === null) return;
    for (const other of this.members.values())
      if (other.position && other.isBehind(other.position, position))
        other.lacks ??= { position, sinceMs: nowMs };
  }

  /** The responsive member that is furthest ahead. */
  best(except?: MemberView): Reporting | undefined {
    let best: Reporting | undefined;
    for (const member of this.members.values())
      if (member !== except && isReporting(member) && (!best || isAhead(member, best)))
        best = member;
    return best;
  }

  /** Whether a majority of the voters responds. Until one has named the voters, only the watched member counts. */
  isMajorityResponsive(watched: MemberView): boolean {
    const voters = this.best()?.position.voters;
    if (!voters) return watched.isResponsive;
    return 2 * voters.filter((slot) => this.member(slot).isResponsive).length > voters.length;
  }

  /** Whether the member responds, but does not receive the writes that another one has applied. */
  isLagging(member: MemberView): boolean {
    const { lacks, reportedMs } = member;
    if (!lacks || reportedMs <= lacks.sinceMs) return false;
    if (steadyMs() - lacks.sinceMs < (member.isNear ? nearLagMaxMs : lagMaxMs)) return false;
    const best = this.best(member);
    return best !== undefined && !member.isBehind(best.position, lacks.position);
  }
}

function isReporting(member: MemberView): member is Reporting {
  return member.position !== null && member.isResponsive;
}

function isAhead({ position: a }: Reporting, { position: b }: Reporting): boolean {
  if (a.revision !== b.revision) return a.revision > b.revision;
  return a.term === b.term ? (a.index ?? 0) > (b.index ?? 0) : a.term > b.term;
}

const views = new WeakMap<Group, GroupView>();

export function viewOf(tenant: TenantId): GroupView {
  const group = groupOf(tenant);
  return views.getOrInsertComputed(group, () => new GroupView());
}
