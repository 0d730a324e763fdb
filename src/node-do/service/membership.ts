/**
 * Changes the group's members and leader on behalf of a client (member.proto).
 *
 * Clients name slots. A slot that is not a member is queried for the incarnation that it offers.
 * Only that incarnation can be added, and only a message that names it makes the slot a member.
 */

import type { ChangeMembership } from '../../common/gen/member_pb.js';
import type { EtcdErrorName } from '../../common/protocol/errors.ts';
import { allMembers, isMember, isVoter, sameMembers } from '../../raft/configuration.ts';
import type { TransferResult } from '../../raft/leadership.ts';
import type { MembershipRefusal, MembershipTarget } from '../../raft/membership.ts';
import type { Configuration, MemberId } from '../../raft/types.ts';
import { slotOf } from '../ids.ts';
import type { LocalMember } from '../local-member.ts';
import { retryDelayMs, SlotClient } from '../peers/slot-client.ts';
import type { Platform } from '../platform.ts';
import { leaderRegionOf, pinTerm } from '../upkeep/home-region.ts';

export type ChangeOutcome = 'done' | 'notLeader' | 'unknown' | EtcdErrorName;

export const refusals: Record<Exclude<MembershipRefusal, 'noChange'>, ChangeOutcome> = {
  notLeader: 'notLeader',
  notReady: 'Unhealthy',
  changeUnderWay: 'Unhealthy',
  transferUnderWay: 'Unhealthy',
  invalid: 'BadMembership',
  notLearner: 'LearnerNotReady',
  learnerBehind: 'LearnerNotReady',
  cannotApply: 'LearnerNotReady',
};

const overtaken = { ok: false, reason: 'changeUnderWay' } as const;

const transferRefusals: Record<Exclude<TransferResult, 'ok'>, ChangeOutcome> = {
  notLeader: 'notLeader',
  notVoter: 'BadLeaderTransferee',
  cannotApply: 'BadLeaderTransferee',
};

/**
 * Returns an error if the caller lacks permission. It is checked when the change is made, because a
 * new leader may learn of users only then.
 */
export type Permitted = () => EtcdErrorName | null;

/**
 * Returns the target members, given the current ones, which another change may have altered.
 * Returns null if the target has become impossible.
 */
export type TargetOf = (present: Configuration) => MembershipTarget | null;

export class Membership {
  readonly slots: SlotClient;
  private readonly platform: Platform;
  private readonly member: LocalMember;

  constructor(platform: Platform, member: LocalMember) {
    this.platform = platform;
    this.member = member;
    this.slots = new SlotClient(platform, member);
  }

  /**
   * Returns 'done' once the new configuration is committed and not joint, or 'unknown' if that has
   * not happened by the deadline.
   */
  async change(
    requested: ChangeMembership,
    permitted: Permitted,
    deadline: number,
  ): Promise<ChangeOutcome> {
    const { member } = this;
    const early = await this.refusal(permitted, deadline);
    if (early) return early;
    if (!this.isAsExpected(requested)) return 'Unhealthy';
    const members = allMembers(member.core.configuration);
    const [voters, learners] = await Promise.all([
      this.slots.resolve(requested.voters),
      this.slots.resolve(requested.learners),
    ]);
    if (!voters || !learners) return 'MemberUnreachable';
    const target = { voters, learners };
    const [isKnown, obstacle] = await Promise.all([
      this.slots.announceMembers(target),
      this.obstacleTo(target),
    ]);
    if (!isKnown) return 'MemberUnreachable';
    if (obstacle) return obstacle;
    // If a member has disappeared since it was looked up, it was removed, and a removed member is
    // never added again.
    const unlessRemoved = (next: MembershipTarget) => (present: Configuration) => {
      const isRemoved = (id: MemberId) => members.includes(id) && !isMember(present, id);
      const isOutdated = [...next.voters, ...next.learners].some(isRemoved);
      return isOutdated || !this.isAsExpected(requested) ? null : next;
    };
    if (!requested.stepwise) return this.changeTo(unlessRemoved(target), permitted, deadline);
    const present = member.core.configuration;
    const fresh = voters.filter((id) => !isMember(present, id));
    if (fresh.length > 0) {
      const joined = { voters: present.voters, learners: [...present.learners, ...fresh] };
      const outcome = await this.changeTo(unlessRemoved(joined), permitted, deadline);
      if (outcome !== 'done') return outcome;
    }
    return this.changeWithRetries(unlessRemoved(target), permitted, deadline, deadline);
  }

  private isAsExpected({ expected }: ChangeMembership): boolean {
    if (!expected) return true;
    const { core, machine } = this.member;
    const matchSlots = (members: readonly MemberId[], slots: readonly number[]) =>
      members.length === slots.length && members.every((id) => slots.includes(slotOf(id)));
    return (
      (machine.settings.current?.revision ?? 0n) <= expected.settingsRevision &&
      matchSlots(core.configuration.voters, expected.voters) &&
      matchSlots(core.configuration.learners, expected.learners)
    );
  }

  /** A new leader may not have applied the entries that allow or forbid this yet. */
  private async refusal(permitted: Permitted, deadline: number): Promise<ChangeOutcome | null> {
    if (this.member.core.isUpToDateLeader && permitted() === null) return null;
    const outcome = await this.confirmLeadership(deadline);
    return outcome === 'done' ? permitted() : outcome;
  }

  /**
   * If no majority of the new voters responds, they could not even commit the end of this change,
   * and a caller's mistake would lose the group. Each new voter must respond itself, because a
   * leader that was idle has outdated knowledge of its learners. Slots that are not members yet
   * have just responded.
   */
  private async obstacleTo({
    voters,
  }: MembershipTarget): Promise<'LearnerNotReady' | 'Unhealthy' | null> {
    const present = this.member.core.configuration;
    const members = voters.filter((id) => isMember(present, id));
    const obstacleWith = (responsive: readonly MemberId[]) => {
      const unresponsive = members.filter((id) => !responsive.includes(id));
      if (unresponsive.some((id) => !isVoter(present, id))) return 'LearnerNotReady';
      return 2 * unresponsive.length < voters.length ? null : 'Unhealthy';
    };
    // Do not wait for dead members: together they take longer than etcd's clients wait.
    const isEnough = (responsive: readonly MemberId[]) => obstacleWith(responsive) === null;
    return obstacleWith(await this.slots.responsiveMembers(members, isEnough));
  }

  /**
   * Retries until `retryUntil` while it waits for a new leader's first commit, for another change,
   * or for a learner to catch up. A change that has been appended is never retried.
   */
  async changeWithRetries(
    targetOf: TargetOf,
    permitted: Permitted,
    deadline: number,
    retryUntil: number,
  ): Promise<ChangeOutcome> {
    for (;;) {
      const refused = await this.refusal(permitted, deadline);
      if (refused) return refused;
      const present = this.member.core.configuration;
      const target = targetOf(present);
      // If the voters stay the same, no member has to be queried, and a dead member costs no time.
      const changesVoters = target && !sameMembers(target.voters, present.voters);
      // Checked each time, because a learner may need half a minute to get the log.
      const obstacle = changesVoters ? await this.obstacleTo(target) : null;
      if (obstacle === 'Unhealthy') return obstacle;
      const outcome = obstacle ?? (await this.changeTo(targetOf, permitted, deadline));
      const maySucceed = outcome === 'LearnerNotReady' || outcome === 'Unhealthy';
      if (!maySucceed || this.platform.now() + retryDelayMs > retryUntil) return outcome;
      await this.pause();
    }
  }

  private async changeTo(
    targetOf: TargetOf,
    permitted: Permitted,
    deadline: number,
  ): Promise<ChangeOutcome> {
    const { member } = this;
    let target = targetOf(member.core.configuration);
    const tryChange = () =>
      member.withCore((core, now) => {
        target = targetOf(core.configuration);
        return target ? core.changeMembership(target, now) : overtaken;
      });
    let result = await tryChange();
    // A leader that was idle until now must be confirmed by a quorum before it changes anything.
    const isNotReady = result && !result.ok && result.reason === 'notReady';
    if (isNotReady && (await member.hasQuorum(deadline))) {
      const refused = permitted();
      if (refused) return refused;
      result = await tryChange();
    }
    if (result === null) return 'notLeader';
    if (!result.ok) {
      const { reason } = result;
      return reason === 'noChange' ? this.confirmLeadership(deadline) : refusals[reason];
    }
    const { index, term } = result;
    let isDone = false;
    const isFinished = () => {
      // Checked in the turn itself, because the next change may begin at once.
      const isSettled = this.isSettledAfter(index);
      isDone ||= isSettled && target !== null && isTarget(member.core.configuration, target);
      return isDone || isSettled || member.core.term !== term;
    };
    await member.waitUntil(isFinished, deadline);
    return isDone ? 'done' : 'unknown';
  }

  /**
   * Returns 'done' if a quorum confirms that this member still leads. Otherwise another leader may
   * have replaced it and changed the members.
   */
  private async confirmLeadership(deadline: number): Promise<ChangeOutcome> {
    const { core } = this.member;
    const { term } = core;
    const outcome = await this.member.readPoint(deadline);
    switch (outcome) {
      case 'ready':
        return core.role === 'leader' && core.term === term ? 'done' : 'notLeader';
      case 'timeout':
        return 'Timeout';
      case 'overloaded':
        return 'TooManyRequests';
      case 'notLeader':
        return 'notLeader';
    }
  }

  private async pause(): Promise<void> {
    await this.member.waitUntil(() => false, this.platform.now() + retryDelayMs);
  }

  private isSettledAfter(index: number): boolean {
    const { core } = this.member;
    return core.isConfigurationSettled && core.appliedIndex > index;
  }

  /** Returns 'done' once the member in that slot is known to lead. */
  async transfer(slot: number, permitted: Permitted, deadline: number): Promise<ChangeOutcome> {
    const { member } = this;
    const refused = await this.refusal(permitted, deadline);
    if (refused) return refused;
    const to = allMembers(member.core.configuration).find((id) => slotOf(id) === slot);
    if (!to) return 'BadLeaderTransferee';
    if (leaderRegionOf(member.machine.settings.current) !== '') {
      if (to === member.self) pinTerm(this.platform, member.core.term);
      else await this.slots.pinNextTerm(to);
    }
    return this.transferTo(to, deadline);
  }

  async transferTo(to: MemberId, deadline: number): Promise<ChangeOutcome> {
    const { member } = this;
    const { core } = member;
    // Writes wait during a transfer, so it begins only when the successor has almost caught up.
    const isBehind = () => core.configuration.voters.includes(to) && core.isCatchingUp(to);
    if (isBehind() && !(await member.waitUntil(() => !isBehind(), deadline))) return 'Timeout';
    const result = await member.withCore((core, now) => core.transferLeader(to, now));
    if (result === null) return 'notLeader';
    if (result !== 'ok') return transferRefusals[result];
    if (to === member.self) return this.confirmLeadership(deadline);
    const isFinished = () => core.leader === to || !core.isTransferring || isBehind();
    await member.waitUntil(isFinished, deadline);
    // A leader that was idle learns only now how much the successor lacks.
    if (core.isTransferring && isBehind() && !member.isStopped) {
      await member.withCore((_, now) => core.transferLeader(member.self, now));
      return this.transferTo(to, deadline);
    }
    // The successor is campaigning, and has not announced itself yet.
    if (core.leader !== to)
      await member.waitUntil(() => core.leader === to || core.role === 'leader', deadline);
    return core.leader === to ? 'done' : 'Timeout';
  }
}

function isTarget({ voters, learners }: Configuration, requested: MembershipTarget): boolean {
  return sameMembers(voters, requested.voters) && sameMembers(learners, requested.learners);
}
