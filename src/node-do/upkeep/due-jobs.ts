/**
 * Wakes the registry's members for unfinished jobs (src/control/tenants/steps.ts). The registry has
 * a key `due/{wall time}/…` for each job, so the first such key gives the time to wake. Other
 * tenants have no jobs.
 *
 * The leader goes first. The others check a minute later, and find nothing if the leader has done
 * the work.
 */
import { create } from '@bufbuild/protobuf';
import { RangeRequestSchema } from '../../api/gen/rpc_pb.js';
import { systemTenant } from '../../api/member.ts';
import { drain } from '../../kv/reads/range.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';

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

export class DueJobs {
  private readonly platform: Platform;
  private readonly member: Pick<LocalMember, 'core' | 'machine'>;
  private revision = 0;
  private dueAt: number | null = null;
  private dueKey = '';
  private tried = { key: '', at: Number.NEGATIVE_INFINITY };

  constructor(platform: Platform, member: Pick<LocalMember, 'core' | 'machine'>) {
    this.platform = platform;
    this.member = member;
  }

  /** When the alarm must fire for the next job, or null if there is none. */
  get checkAt(): number | null {
    if (this.platform.tenant !== systemTenant) return null;
    this.readDue();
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
    this.tried = { key: this.dueKey, at: now };
    this.platform.runJobs();
  }

  private readDue(): void {
    const { machine } = this.member;
    if (machine.revision === this.revision) return;
    this.revision = machine.revision;
    const found = drain(machine.range(firstDue, false));
    const key = found.ok ? found.response.kvs[0]?.key : undefined;
    this.dueKey = key === undefined ? '' : decoder.decode(key);
    this.dueAt = key === undefined ? null : Number(this.dueKey.split('/')[1]);
  }
}
