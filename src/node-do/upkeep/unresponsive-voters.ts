/**
 * Notifies the control plane when a voter or a read replica stops responding, so that it can replace a
 * member that is lost for good (src/control/members/replacement.ts). The leader notices this only while it has
 * work or repairs, so a healthy idle tenant is never woken for it.
 */

import type { Component } from '../component.ts';
import { isReplica } from '../ids.ts';
import type { LocalMember } from '../local-member.ts';
import type { Clock, Reports } from '../platform.ts';
import type { AlarmPlan } from '../storage/identity.ts';

/** The control plane keeps watching by itself. Repeating only covers a report or a job that was lost. */
const repeatMs = 60_000;

export class UnresponsiveVoters implements Component {
  private readonly platform: Clock & Reports;
  private readonly member: Pick<LocalMember, 'core' | 'machine'>;
  private quietUntil = Number.NEGATIVE_INFINITY;

  constructor(
    platform: Clock & Reports,
    member: Pick<LocalMember, 'core' | 'machine'>,
    plan: AlarmPlan,
  ) {
    this.platform = platform;
    this.member = member;
    // An earlier instance has reported. Otherwise every request of a quiet tenant would call the registry.
    if (plan.repairMs > 0)
      this.quietUntil = platform.now() + Math.min(repeatMs, plan.repairAt - platform.wallTime());
  }

  afterTurn(): void {
    const { core, machine } = this.member;
    if (!core.hasUnresponsiveMember(isReplica) || this.platform.now() < this.quietUntil) return;
    this.quietUntil = this.platform.now() + repeatMs;
    if (machine.settings.refusal === 'TenantDeleted') return;
    this.platform.reportUnresponsiveVoter(machine.settings.current?.name ?? '');
  }
}
