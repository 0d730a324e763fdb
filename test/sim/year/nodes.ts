/** Three self-hosted nodes with default settings and a small quota. A node runs one slot of every group. */
import { systemTenant } from '../../../src/common/protocol/member.ts';
import type { Cluster } from '../cluster.ts';
import { Fleet } from '../fleet.ts';

export const quotaBytes = 512 * 1024;
/** With its default limit, the Raft log would take many rounds to level off. */
const tuning = { storage: { keptBytes: quotaBytes / 4 } };
export const slots = [1, 2, 3];

export class Nodes extends Fleet {
  private wrongClock = { slot: 1, aheadMs: 0 };

  constructor(seed: number) {
    super(seed, {}, { groups: { tellsClockSet: true, settings: { quotaBytes }, tuning } });
    this.world.now = Date.parse('2027-01-01T00:00:00Z');
    // As in a real runtime. A tiny fraction of a millisecond would not advance a time as large as this.
    const wait = setTimeout;
    const waitWholeMs = (run: () => void, ms = 0, ...args: []) => wait(run, Math.ceil(ms), ...args);
    Object.assign(globalThis, { setTimeout: waitWholeMs });
  }

  get tenant(): Cluster {
    return this.group('default');
  }

  override group(tenant: string): Cluster {
    const isNew = !this.groups.has(tenant);
    const group = super.group(tenant);
    const { slot, aheadMs } = this.wrongClock;
    if (isNew && aheadMs !== 0) group.skew(slot, aheadMs);
    // A real node finds this out from the registry's leader.
    if (isNew && tenant !== systemTenant)
      group.overrides = (instance) => ({
        isClockWrong: async () => Math.abs(group.now(instance.slot) - this.world.now) > 2_000,
      });
    return group;
  }

  setClock(slot: number, aheadMs: number): void {
    this.wrongClock = { slot, aheadMs };
    for (const group of this.groups.values()) group.skew(slot, aheadMs);
  }

  /** The rows that the tenant's members have read and written so far. */
  get rows(): number {
    const counters = slots.map((slot) => this.tenant.sql(slot).counters);
    return counters.reduce((sum, { rowsRead, rowsWritten }) => sum + rowsRead + rowsWritten, 0);
  }

  /** The size of the tenant's largest database, including its log. */
  get storedBytes(): number {
    return Math.max(...slots.map((slot) => this.tenant.sql(slot).bytesInUse));
  }

  /** Drops what the simulator itself has recorded, so that it does not look like a leak. */
  clearRecords(): void {
    for (const group of this.groups.values()) {
      for (const list of [group.traffic, group.responses, group.log]) list.length = 0;
      for (const slot of group.slots) group.alarms(slot).set.length = 0;
    }
  }
}
