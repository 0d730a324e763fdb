/**
 * Ends the fixed leases of deleted keys once compaction has passed their deletes. The reclaimer calls this
 * when a tenant lacks space. Otherwise such leases stay until their deadlines.
 */
import { encodeCommand } from '../commands.ts';
import type { LocalMember } from '../local-member.ts';
import type { Clock } from '../platform.ts';

/** A search reads every lease, so it waits for one compacted revision per this many leases in use. */
const leasesPerRevision = 16;

export class LeaseReclaimer {
  private readonly platform: Clock;
  private readonly member: LocalMember;
  private search: Generator<string[], number> | null = null;
  /** The compact revision at which the last search began, and how many leases that search kept. */
  private searchedAt = 0;
  private keptCount = 0;

  constructor(platform: Clock, member: LocalMember) {
    this.platform = platform;
    this.member = member;
  }

  /** Whether `nextCommand` may find something. */
  private isDue(isLastResort: boolean): boolean {
    const { compactRevision, nextDeadline } = this.member.machine;
    const revisionsMin = isLastResort ? 0 : this.keptCount / leasesPerRevision;
    const hasCompacted = compactRevision - this.searchedAt > revisionsMin;
    return nextDeadline !== null && (this.search !== null || hasCompacted);
  }

  /** Returns the command that ends the next leases. A search that reaches the deadline resumes later. */
  async nextCommand(
    isLastResort: boolean,
    deadline: number,
  ): Promise<Uint8Array | 'none' | 'late'> {
    const { member, platform } = this;
    while (this.isDue(isLastResort)) {
      if (member.isStopped || platform.now() >= deadline) return 'late';
      if (!this.search) this.searchedAt = member.machine.compactRevision;
      this.search ??= member.machine.unusedLeases();
      const step = this.search.next();
      if (step.done) [this.search, this.keptCount] = [null, step.value];
      else if (step.value.length === 0) await platform.yieldTurn();
      else return encodeCommand({ case: 'expire', value: { unusedIds: step.value.map(BigInt) } });
    }
    return 'none';
  }

  /** Called when a command may not have been applied, so that its leases are found again. */
  restart(): void {
    [this.search, this.searchedAt] = [null, 0];
  }
}
