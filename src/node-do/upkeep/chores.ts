/**
 * Unfinished steps in the life of tenants (src/control/tenants/steps.ts). The registry has a key
 * `due/{wall time}/…` for each, so the first of these keys says when the members of the registry
 * have to wake. Other tenants have no such work.
 *
 * The leader goes first. The others look a minute later, and find nothing if the leader was there.
 */
import { create } from '@bufbuild/protobuf';
import { RangeRequestSchema } from '../../api/gen/rpc_pb.js';
import { systemTenant } from '../../api/member.ts';
import { drain } from '../../kv/reads/range.ts';
import type { Group } from '../group.ts';
import type { Platform } from '../platform.ts';

/** After a try of the same step, and for a member that does not lead. */
const laterMs = 60_000;

const encoder = new TextEncoder();
const decoder = new TextDecoder();
const firstDue = create(RangeRequestSchema, {
  key: encoder.encode('due/'),
  rangeEnd: encoder.encode('due0'),
  limit: 1n,
  keysOnly: true,
});

export class Chores {
  private readonly platform: Platform;
  private readonly group: Pick<Group, 'core' | 'machine'>;
  private revision = 0;
  private dueAt: number | null = null;
  private dueKey = '';
  private tried = { key: '', at: Number.NEGATIVE_INFINITY };

  constructor(platform: Platform, group: Pick<Group, 'core' | 'machine'>) {
    this.platform = platform;
    this.group = group;
  }

  /** When the alarm has to ring for them; null: there is nothing to do. */
  get lookAt(): number | null {
    if (this.platform.tenant !== systemTenant) return null;
    this.readDue();
    if (this.dueAt === null) return null;
    const isFirst = this.group.core.role === 'leader';
    const at = this.dueAt + (isFirst ? 0 : laterMs);
    return this.tried.key === this.dueKey ? Math.max(at, this.tried.at + laterMs) : at;
  }

  /** An alarm has rung, for this or for something else. */
  look(): void {
    const now = this.platform.wallTime();
    const at = this.lookAt;
    if (at === null || at > now) return;
    this.tried = { key: this.dueKey, at: now };
    this.platform.doChores?.();
  }

  private readDue(): void {
    const { machine } = this.group;
    if (machine.revision === this.revision) return;
    this.revision = machine.revision;
    const found = drain(machine.range(firstDue, false));
    const key = found.ok ? found.response.kvs[0]?.key : undefined;
    this.dueKey = key === undefined ? '' : decoder.decode(key);
    this.dueAt = key === undefined ? null : Number(this.dueKey.split('/')[1]);
  }
}
