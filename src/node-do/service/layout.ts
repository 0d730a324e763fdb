/**
 * The group's members as a reply reports them, so that the router can choose the nearest
 * (src/group/layout.ts).
 */
import type { Server } from '../../common/gen/member_pb.js';
import { assignedRegion, isReplicaSlot } from '../../common/placement/location-hints.ts';
import { slotOf } from '../ids.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { loadCreationHint } from '../storage/region.ts';

export class Layout {
  /** Reads of this group go to the nearest member by default, so every reply names the members. */
  readonly isAlwaysSent: boolean;
  private readonly configuration: LocalMember['core']['configuration'];
  private readonly leader: LocalMember['core']['leaderHint'];
  private readonly member: LocalMember;
  private readonly platform: Platform;
  private known: Pick<Server, 'places' | 'regions' | 'leaderPlace'> | undefined;

  constructor(member: LocalMember, platform: Platform) {
    this.member = member;
    this.platform = platform;
    this.configuration = member.core.configuration;
    this.leader = member.core.leaderHint;
    const { learners, readLeaseMs = 0 } = this.configuration;
    this.isAlwaysSent = readLeaseMs > 0 || learners.some((id) => isReplicaSlot(slotOf(id)));
  }

  get isCurrent(): boolean {
    const { core } = this.member;
    return core.configuration === this.configuration && core.leaderHint === this.leader;
  }

  /** Computed on first use, because it reads the storage. */
  get fields(): Pick<Server, 'places' | 'regions' | 'leaderPlace'> {
    if (this.known) return this.known;
    const { configuration, leader, platform } = this;
    const slots = [...configuration.voters, ...configuration.learners].map(slotOf);
    const founding = this.member.machine.settings.current?.regions ?? [];
    const own = loadCreationHint(platform.sql);
    const regions = slots.map(
      (slot) => (slot === platform.slot ? own : null) ?? assignedRegion(founding, slot) ?? '',
    );
    this.known = { places: slots, regions, leaderPlace: leader === null ? 0 : slotOf(leader) };
    return this.known;
  }
}
