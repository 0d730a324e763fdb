/**
 * Returns leadership to the tenant's first region after an election has put it elsewhere.
 *
 * The leader transfers as soon as a voter in that region has caught up and responds, whether the tenant is
 * busy or not. It never wakes for this: a member that was down is caught up by the repair alarm anyway.
 * Each further attempt of one instance waits twice as long, so a member that keeps failing does not make
 * leadership flap. A voter with slow storage is passed over until it is fast again.
 *
 * PREFERRED_LEADERS takes precedence, and the Raft core handles it. So does a transfer that a client has
 * requested: it pins the term that it begins, and the pin ends with the next election.
 */
import type { TenantSettings } from '../../common/gen/tenant_pb.js';
import { assignedRegion } from '../../common/placement/location-hints.ts';
import type { Configuration, MemberId } from '../../raft/types.ts';
import type { Component } from '../component.ts';
import { slotOf } from '../ids.ts';
import type { LocalMember } from '../local-member.ts';
import type { Peers } from '../peers/peers.ts';
import { SlotClient } from '../peers/slot-client.ts';
import type { Platform } from '../platform.ts';
import { leaderPinTable } from '../storage/schema.ts';
import { writeRefusal } from '../write-refusals.ts';

const pauseMinMs = 1_000;
const pauseMaxMs = 600_000;
/** An idle leader does not stay awake for a longer pause. Its next request or instance tries again. */
const awakeMaxMs = 20_000;

/** Empty if the tenant has no regions. Without a `leaderRegion`, the first founding region leads. */
export function leaderRegionOf(settings: TenantSettings | null): string {
  return settings?.leaderRegion ?? settings?.regions[0] ?? '';
}

/** If this member leads in this term, it stays the leader wherever it is. */
export function pinTerm(platform: Platform, term: number): void {
  try {
    platform.transaction(() => {
      platform.sql.run(leaderPinTable.create);
      platform.sql.run('INSERT OR REPLACE INTO leader_pin VALUES (1, ?)', term);
    });
  } catch (error) {
    // A member that cannot write does not lead for long.
    if (!writeRefusal(error)) throw error;
  }
}

export class HomeRegion implements Component {
  private readonly platform: Platform;
  private readonly member: LocalMember;
  private readonly peers: Peers;
  /** The voters that should lead instead of this member, and what they were derived from. */
  private successors: readonly MemberId[] = [];
  private configuration: Configuration | null = null;
  private settings: TenantSettings | null = null;
  private pinnedTerm = 0;
  private dueAt: number | null = null;
  private triedAt = Number.NEGATIVE_INFINITY;
  private pauseMs = pauseMinMs;

  constructor(platform: Platform, member: LocalMember, peers: Peers) {
    this.platform = platform;
    this.member = member;
    this.peers = peers;
  }

  wakeAt(): number | null {
    const { dueAt } = this;
    return dueAt !== null && dueAt - this.platform.now() <= awakeMaxMs ? dueAt : null;
  }

  afterTurn(): void {
    const successor = this.readySuccessor();
    if (successor === undefined) {
      this.dueAt = null;
      return;
    }
    const now = this.platform.now();
    if (this.dueAt === null && this.isPinned()) return;
    // A member that has just woken reports its commit time only in its second response.
    if (this.dueAt === null && this.peers.slowness.commitMsOf(successor) === undefined)
      this.peers.ping(successor);
    // A member that has handed leadership back may be slow only under a leader's load.
    const pauseMs = this.peers.slowness.relievedAt > this.triedAt ? pauseMaxMs : this.pauseMs;
    this.dueAt ??= Math.max(now + pauseMinMs, this.triedAt + pauseMs);
    if (now < this.dueAt) return;
    const isRepeated = now - this.triedAt < 2 * pauseMaxMs;
    this.pauseMs = isRepeated ? Math.min(pauseMaxMs, 2 * this.pauseMs) : 2 * pauseMinMs;
    this.triedAt = now;
    this.dueAt = null;
    this.transferTo(successor).catch(() => {});
  }

  /** Writes wait during a transfer, so none begins unless the successor has just responded. */
  private async transferTo(successor: MemberId): Promise<void> {
    const { member } = this;
    const responsive = await new SlotClient(this.platform, member).responsiveMembers([successor]);
    if (responsive.length === 0 || member.isStopped) return;
    if (this.readySuccessor() !== successor || this.isPinned()) return;
    await member.withCore((core, now) => core.transferLeader(successor, now));
  }

  private readySuccessor(): MemberId | undefined {
    const { core, machine } = this.member;
    if (core.role !== 'leader' || core.term === this.pinnedTerm) return undefined;
    const settings = machine.settings.current;
    if (settings !== this.settings || core.configuration !== this.configuration) {
      this.settings = settings;
      this.configuration = core.configuration;
      this.successors = this.votersAtHome(settings, core.configuration);
    }
    if (this.successors.length === 0) return undefined;
    if (core.isTransferring || !core.isConfigurationSettled) return undefined;
    return this.successors.find(
      (id) => core.isReadyToVote(id) && !this.peers.slowness.isSlower(id),
    );
  }

  private votersAtHome(settings: TenantSettings | null, { voters }: Configuration): MemberId[] {
    if (voters.some((id) => this.platform.preferredSlots.includes(slotOf(id)))) return [];
    const home = leaderRegionOf(settings);
    const atHome = voters.filter(
      (id) => assignedRegion(settings?.regions ?? [], slotOf(id)) === home,
    );
    return atHome.includes(this.member.self) ? [] : atHome;
  }

  private isPinned(): boolean {
    const { sql } = this.platform;
    if (sql.first(leaderPinTable.find))
      this.pinnedTerm = Number(sql.first('SELECT term FROM leader_pin')?.[0] ?? 0);
    return this.pinnedTerm === this.member.core.term;
  }
}
