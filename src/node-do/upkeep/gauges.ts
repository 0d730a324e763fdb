/** Keeps a member's gauges current, so that a scrape of its node need not wake it (self-hosted/common/local-members.ts). */

import { AlarmType } from '../../common/gen/maintenance_pb.js';
import { systemTenant, tenantPattern } from '../../common/protocol/member.ts';
import type { MemberGauges } from '../../common/reports/gauges.ts';
import type { Component } from '../component.ts';
import type { LocalMember } from '../local-member.ts';
import type { Peers } from '../peers/peers.ts';
import type { Platform } from '../platform.ts';
import { neededBytesOf } from './history-policy.ts';
import { quotaBytesOf } from './quota.ts';

/** Measuring the size reads the database, so most turns skip it. */
const measureEveryMs = 1_000;
const growthBytesMax = 256 * 1_024;

type Observed = Pick<LocalMember, 'birth' | 'core' | 'machine' | 'stateBytes'> & {
  readonly isIdle: boolean;
  readonly peers: Peers;
  readonly scheduled: { readonly firstDueMs: number };
};

export class Gauges implements Component {
  private readonly platform: Platform;
  private readonly member: Observed;
  private readonly gauges: MemberGauges;
  /** The total number of bytes that were ever appended to the log. */
  private readonly logBytes: () => number;
  private settings: unknown;
  private alarms: unknown;
  private readonly measured: { at: number; logBytes: number; compactRevision: number };

  constructor(platform: Platform, member: Observed, gauges: MemberGauges, logBytes: () => number) {
    this.platform = platform;
    this.member = member;
    this.gauges = gauges;
    this.logBytes = logBytes;
    const { compactRevision } = member.machine;
    this.measured = { at: Number.NEGATIVE_INFINITY, logBytes: logBytes(), compactRevision };
    this.copyFromMemory();
  }

  afterTurn(): void {
    const { member, gauges } = this;
    const { core, machine } = member;
    this.copyFromMemory();
    const { role } = core;
    const isSearching = core.isSuspecting || role === 'preCandidate' || role === 'candidate';
    // An idle member has stopped searching, and would not notice that a leader is available again.
    gauges.isLeaderless = isSearching && !member.isIdle;
    const { commitMs } = member.peers.slowness;
    if (commitMs !== null) gauges.commitSeconds = commitMs / 1_000;
    gauges.firstCallDueMs = member.scheduled.firstDueMs;
    const { raised } = machine.alarms;
    if (raised !== this.alarms) {
      this.alarms = raised;
      gauges.alarms = [...new Set(raised.map(({ alarm }) => AlarmType[alarm]))];
    }
    this.measureIfDue();
  }

  stop(): void {
    this.gauges.hasStopped = true;
  }

  private copyFromMemory(): void {
    const { member, gauges, platform } = this;
    const { settings, revision } = member.machine;
    gauges.isLeader = member.core.role === 'leader';
    gauges.revision = revision;
    if (settings.current === this.settings) return;
    this.settings = settings.current;
    const { tenant } = platform;
    const isIdName = tenant === systemTenant || tenantPattern.test(tenant);
    const name = settings.current?.name || (isIdName ? tenant : null);
    gauges.name = settings.closed === 'TenantDeleted' ? null : name;
    gauges.quotaBytes = quotaBytesOf(member, platform);
  }

  private measureIfDue(): void {
    const { member, gauges, measured } = this;
    const { appliedIndex, compactRevision } = member.machine;
    const now = this.platform.now();
    const logBytes = this.logBytes();
    const growthMax = Math.min(growthBytesMax, gauges.quotaBytes / 100);
    const hasGrown =
      logBytes - measured.logBytes >= growthMax && appliedIndex === member.core.lastIndex;
    // A compaction has freed its space once the member is idle again.
    const hasShrunk = compactRevision !== measured.compactRevision && member.isIdle;
    if (now - measured.at < measureEveryMs && !hasGrown && !hasShrunk) return;
    const { stateBytes } = member;
    const { neededBytes = stateBytes } = neededBytesOf(member, this.platform);
    gauges.sizeBytes = stateBytes;
    gauges.reclaimableBytes = stateBytes - neededBytes;
    gauges.slowLinkSeconds = Math.max(0, ...member.peers.slowLinks.map(([, ms]) => ms / 1_000));
    measured.at = now;
    if (hasGrown) measured.logBytes = logBytes;
    if (hasShrunk) measured.compactRevision = compactRevision;
  }
}
