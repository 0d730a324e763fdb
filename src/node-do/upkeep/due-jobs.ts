/**
 * Wakes the registry's members for unfinished jobs (src/control/tenants/steps.ts). The registry has
 * a key `due/{wall time}/…` for each job, so the first such key gives the time to wake. Other
 * tenants have no jobs.
 *
 * The leader goes first. The others check a minute later, and find nothing if the leader has done
 * the work.
 *
 * Each run also checks the registry's health (src/control/alerts/registry.ts). So while the registry is
 * crowded, its leader starts a run after changes, even if no job is due.
 */

import { create } from '@bufbuild/protobuf';
import { RangeRequestSchema } from '../../common/gen/rpc_pb.js';
import { systemTenant } from '../../common/protocol/member.ts';
import { drain } from '../../kv/reads/range.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { fitShare } from './history-policy.ts';
import { quotaBytesOf } from './quota.ts';

/** The delay after an attempt of the same job, and for a member that is not the leader. */
const delayMs = 60_000;

const encoder = new TextEncoder();
const decoder = new TextDecoder();
const firstDue = create(RangeRequestSchema, {
  key: encoder.encode('due/'),
  rangeEnd: encoder.encode('due0'),
  limit: 1n,
  keysOnly: true,
});

type Member = Pick<LocalMember, 'core' | 'machine' | 'stateBytes'>;

export class DueJobs {
  private readonly platform: Platform;
  private readonly member: Member;
  private revision = 0;
  private dueAt: number | null = null;
  private dueKey = '';
  private usedShare = 0;
  private tried = { key: '', at: Number.NEGATIVE_INFINITY, usedShare: 0 };

  constructor(platform: Platform, member: Member) {
    this.platform = platform;
    this.member = member;
  }

  /** When the alarm must fire for the next run, or null if none is needed. */
  get checkAt(): number | null {
    if (this.platform.tenant !== systemTenant) return null;
    this.readDue();
    const { jobAt, usedShare, tried } = this;
    const isNews = usedShare !== tried.usedShare && Math.max(usedShare, tried.usedShare) > fitShare;
    if (!isNews || this.member.core.role !== 'leader') return jobAt;
    return Math.min(jobAt ?? Number.POSITIVE_INFINITY, Math.max(0, tried.at) + delayMs);
  }

  private get jobAt(): number | null {
    if (this.dueAt === null) return null;
    const isLeader = this.member.core.role === 'leader';
    const at = this.dueAt + (isLeader ? 0 : delayMs);
    return this.tried.key === this.dueKey ? Math.max(at, this.tried.at + delayMs) : at;
  }

  /** Called for every alarm, whatever it was set for. */
  onAlarm(): void {
    const now = this.platform.wallTime();
    const at = this.checkAt;
    if (at === null || at > now) return;
    const { usedShare } = this;
    const isJobDue = (this.jobAt ?? Number.POSITIVE_INFINITY) <= now;
    this.tried = { key: isJobDue ? this.dueKey : '', at: now, usedShare };
    const isLeader = this.member.core.role === 'leader';
    this.platform.runJobs({ usedShare: isLeader ? usedShare : null, firstDueMs: this.dueAt });
  }

  private readDue(): void {
    const { machine } = this.member;
    if (machine.revision === this.revision) return;
    this.revision = machine.revision;
    this.usedShare = this.member.stateBytes / quotaBytesOf(this.member, this.platform);
    const found = drain(machine.range(firstDue, false));
    const key = found.ok ? found.response.kvs[0]?.key : undefined;
    this.dueKey = key === undefined ? '' : decoder.decode(key);
    this.dueAt = key === undefined ? null : Number(this.dueKey.split('/')[1]);
  }
}
