/**
 * Chooses the slot that one request calls next, and the leader hint that it leaves for later
 * requests.
 *
 * Members come first, then the founding slots, because some of those always know where the group is
 * (src/node-do/slot/README.md). No slot is called again before all others were called. Requests
 * of one tenant run concurrently, so a request replaces another one's hint only if it knows more.
 */

import { Redirect_Reason } from '../common/gen/member_pb.js';
import { foundingSlots } from '../common/protocol/limits.ts';
import { groupSize, topologyOf } from './env.ts';
import { type Group, isUnresponsive, type LeaderHint, moveToEnd } from './group.ts';
import type { MemberResult } from './member-call.ts';
import type { GroupRequest } from './result.ts';

/** How many slots are remembered for one group. */
const slotsMax = 16;

export class SlotSelector {
  /** The highest term that the request has seen. */
  term: bigint;
  /** The hint that the request started with, or has published itself. */
  private hint: LeaderHint | null;
  /** The members that replies have named, those of the newest reply first. */
  private members: readonly number[];
  private readonly request: GroupRequest;
  private readonly group: Group;
  /** The slots that this request has called, in order. */
  private readonly called = new Set<number>();
  /** The slots with a call in flight. */
  private readonly open = new Set<number>();
  /** The members that were named by the last former member. */
  private successors: readonly number[] = [];
  /** A member has replied for the group, so the founding slots are not needed to locate it. */
  private isFound = false;

  constructor(request: GroupRequest, group: Group, hint: LeaderHint | null) {
    this.request = request;
    this.group = group;
    this.hint = hint;
    this.term = hint?.term ?? 0n;
    this.members = hint?.slots ?? [];
  }

  recordCall(slot: number): void {
    moveToEnd(this.called, slot);
    this.open.add(slot);
  }

  recordReply(slot: number): void {
    this.open.delete(slot);
  }

  wasCalled(slot: number): boolean {
    return this.called.has(slot);
  }

  isOpen(slot: number): boolean {
    return this.open.has(slot);
  }

  /** Whether the slot has recently failed to reply, or has a call in flight. */
  isUnresponsiveOrBusy(slot: number): boolean {
    return this.open.has(slot) || isUnresponsive(this.group, slot);
  }

  markGroupFound(): void {
    this.isFound = true;
  }

  /**
   * Remembers the members that a reply names. A member that lags may name members that are all dead by
   * now, so the earlier ones are kept, unless a quorum confirms the new ones.
   */
  learn(named: readonly number[], isConfirmed = false): void {
    if (named.length === 0) return;
    this.members = [...new Set([...named, ...(isConfirmed ? [] : this.members)])].slice(
      0,
      slotsMax,
    );
  }

  /** Remembers the members named by a member, even if the search does not follow its reply. */
  learnFrom(reply: MemberResult): void {
    if (reply.kind === 'redirect' && reply.redirect.reason !== Redirect_Reason.NOT_BORN)
      this.learn(reply.redirect.places);
  }

  /**
   * Picks one of the members named by a former member, or null if all were called. If no member is
   * known at all, it picks slot 1, because only that slot founds a group.
   */
  successor(reported: readonly number[]): number | null {
    const named =
      reported.length > 0 || this.members.length > 0 ? reported : foundingSlots.slice(0, 1);
    const next = this.byLastCalled(named).find((slot) => !this.called.has(slot));
    if (next === undefined) return null;
    this.successors = named;
    return next;
  }

  /**
   * Returns the slot to call first. A search that starts where an earlier one ran out of time would
   * repeat its calls, so all other slots get a turn first. Searches with much less time do not count.
   */
  start(hinted: number, allowedMs: number): number {
    const { failedStarts } = this.group;
    const isPromising = (slot: number) => (failedStarts.get(slot) ?? 0) <= allowedMs / 2;
    // A member that has found no leader can still serve a serializable read.
    if (this.request.kind === 'serializable' || isPromising(hinted)) return hinted;
    const other = this.candidates(hinted).find(isPromising);
    if (other !== undefined) return other;
    for (const [slot, ms] of failedStarts) if (ms < 2 * allowedMs) failedStarts.delete(slot);
    return hinted;
  }

  recordFailedStart(slot: number, allowedMs: number): void {
    const { failedStarts } = this.group;
    failedStarts.set(slot, Math.max(allowedMs, failedStarts.get(slot) ?? 0));
  }

  /** The next slot to call, or null if every candidate has a call in flight. */
  nextAfter(from: number): number | null {
    return this.candidates(from)[0] ?? (this.open.has(from) ? null : from);
  }

  /** Whether this request started with the hint, or published it. */
  isOwn(hint: LeaderHint): boolean {
    return hint === this.hint;
  }

  /** Follows a hint of another request. */
  adoptHint(hint: LeaderHint): void {
    this.hint = hint;
    this.learn(hint.slots);
  }

  /**
   * `via` has replied that `leader` leads. If the router recently failed to reach the leader,
   * requests are relayed through `via`. With `isFollowed`, this request follows the new hint too.
   */
  recordLeader(via: number, leader: number, term: bigint, isFollowed: boolean): void {
    const { group, members, successors } = this;
    const known = group.hint;
    // Other requests have found a newer leader while this reply was in flight.
    if (known && known !== this.hint && !known.suspect && known.term > term) return;
    if (group.tried.size > 0) group.tried.clear();
    const suspect = leader !== via && (group.contacts.get(leader)?.waitedMs ?? 0) > 0;
    const slot = suspect && isUnresponsive(group, leader) ? via : leader;
    // The slot that redirected here knew the current members, so those named earlier are outdated.
    const slots = successors.includes(leader) ? successors : members;
    if (known?.slot !== slot || known.term !== term || known.suspect !== suspect)
      group.hint = { slot, term, slots, suspect };
    if (isFollowed) this.hint = group.hint;
  }

  /** Later requests start at `slot`, unless another request has found a leader. */
  publishHint(slot: number, suspect: boolean): void {
    const { group, term } = this;
    const known = group.hint;
    if (known && known !== this.hint) {
      if (!(known.suspect && suspect)) return;
      // The other request may have learned of members that this one had no time to hear of.
      this.members = [...new Set([...this.members, ...known.slots])].slice(0, slotsMax);
    }
    this.hint = { slot, term, slots: this.members, suspect };
    group.hint = this.hint;
  }

  /** The slots other than `from` that may be called, the most promising first. */
  private candidates(from: number): number[] {
    const { group, members, successors } = this;
    const { env, tenant } = this.request;
    const known = members.length > 0 ? members : foundingSlots.slice(0, groupSize(env));
    const topology = topologyOf(env, tenant);
    const fallbacks = this.isFound ? [] : [...foundingSlots, ...(topology?.furtherSlots() ?? [])];
    const all = [...successors, ...known, ...fallbacks].filter((slot) => slot !== from);
    const unresponsive = new Set(all.filter((slot) => isUnresponsive(group, slot)));
    return this.byLastCalled(topology?.reachableFirst(all, unresponsive) ?? all);
  }

  /** Slots that this request has not called come first, then the least recently called ones. */
  private byLastCalled(slots: readonly number[]): number[] {
    const called = [...this.called];
    const tried = [...this.group.tried];
    return [...new Set(slots)]
      .filter((slot) => !this.open.has(slot))
      .sort((a, b) => called.indexOf(a) - called.indexOf(b) || tried.indexOf(a) - tried.indexOf(b));
  }
}
