/**
 * Measures this member's commits. A leader whose commits stay slow hands over if a majority of the
 * voters is clearly faster (src/node-do/peers/README.md).
 */
import { slowCommitMs } from '../../common/protocol/limits.ts';
import type { MemberId } from '../../raft/types.ts';
import type { Component } from '../component.ts';
import type { LocalMember } from '../local-member.ts';
import type { Peers } from '../peers/peers.ts';
import type { Platform } from '../platform.ts';

const measureEveryMs = 100;
const fasterFactor = 3;
/** This many commits in a row must be slow, for at least `handOverAfterMs`, so that a stall moves nothing. */
const slowCommitsMin = 3;
const handOverAfterMs = 3_000;
/** If a leader becomes slow this soon after it has relieved a slow one, the load is the likely cause. */
const relapseMs = 30_000;
const handOverAfterRelapseMs = 600_000;

export class SlowStorage implements Component {
  private readonly platform: Platform;
  private readonly member: LocalMember;
  private readonly peers: Peers;
  private readonly storage: { readonly isBootSaved: boolean };
  private position: number;
  private measureAt = Number.NEGATIVE_INFINITY;
  /** This leader's slow commits since its last fast one. */
  private streak: { count: number; handOverAt: number } | null = null;

  constructor(
    platform: Platform,
    member: LocalMember,
    peers: Peers,
    storage: { readonly isBootSaved: boolean },
  ) {
    this.platform = platform;
    this.member = member;
    this.peers = peers;
    this.storage = storage;
    this.position = this.currentPosition();
  }

  afterTurn(): void {
    const position = this.currentPosition();
    if (position === this.position) return;
    this.position = position;
    const { slowness } = this.peers;
    const now = this.platform.now();
    if (slowness.isMeasuring || now < this.measureAt) return;
    this.measureAt = now + measureEveryMs;
    slowness
      .measure(this.platform.whenDurable())
      .then((ms) => this.onMeasured(ms))
      // A failed commit or turn has already reset the object.
      .catch(() => {});
  }

  /** Changes only in a turn that has written. Any other turn would look like a fast commit. */
  private currentPosition(): number {
    const { lastIndex, term } = this.member.core;
    return lastIndex + term + Number(this.storage.isBootSaved);
  }

  private async onMeasured(ms: number): Promise<void> {
    const { member, platform } = this;
    platform.load().recordCommit(ms);
    if (ms < slowCommitMs || member.core.role !== 'leader' || member.isStopped) {
      this.streak = null;
      return;
    }
    const now = platform.now();
    const isRelapse = now - this.peers.slowness.relievedAt < relapseMs;
    const waitMs = isRelapse ? handOverAfterRelapseMs : handOverAfterMs;
    this.streak ??= { count: 0, handOverAt: now + waitMs };
    this.streak.count += 1;
    if (this.streak.count < slowCommitsMin || now < this.streak.handOverAt) return;
    const successor = this.successorFor(ms);
    if (successor === undefined) return;
    // Writes wait during a transfer, so one that fails is not repeated soon.
    this.streak.handOverAt = now + relapseMs;
    platform.log(`transferring leadership, because commits take ${Math.round(ms)} ms here`);
    await member.withCore((core, at) => core.transferLeader(successor, at));
  }

  /** The preferred or else the nearest of the faster voters, if they are a majority and so can commit without this member. */
  private successorFor(ms: number): MemberId | undefined {
    const { peers } = this;
    const { core } = this.member;
    if (core.isTransferring || !core.isConfigurationSettled) return undefined;
    const { voters } = core.configuration;
    const faster = voters.filter(
      (id) =>
        fasterFactor * (peers.slowness.commitMsOf(id) ?? Number.POSITIVE_INFINITY) < ms &&
        peers.isResponsive(id) &&
        core.isReadyToVote(id),
    );
    if (2 * faster.length <= voters.length) return undefined;
    // Any other voter would soon pass leadership on to the preferred one.
    const preferred = core.preferredOrder.find(
      (id) => faster.includes(id) && !peers.slowness.isSlower(id),
    );
    // A link may have slowed down since its fastest call.
    const slowLinks = new Map(peers.slowLinks);
    const tripMs = (id: MemberId) => slowLinks.get(id) ?? peers.quickestMs(id);
    return preferred ?? faster.sort((a, b) => tripMs(a) - tripMs(b))[0];
  }
}
