/** The problems that a member reports at once (usage.ts): no leader, rate-limited requests and expiring tokens. */

import { type TenantUsage, usageEveryMs } from '../../api/usage.ts';
import type { LocalMember } from '../local-member.ts';
import type { Clock } from '../platform.ts';
import { LeaderlessDetector } from './leaderless.ts';
import type { TokenUse } from './token-use.ts';

/** While requests are being rate-limited, that is reported this often. */
const limitedEveryMs = 600_000;

/** Shorter searches for a leader resolve themselves, and are not reported. */
const searchMs = 10_000;

type ObservedMember = Pick<LocalMember, 'core' | 'counters'> & { readonly tokenUse: TokenUse };

export class ReportedHealth {
  isLeaderless: boolean;
  private readonly platform: Clock;
  private readonly member: ObservedMember;
  private readonly leaderless = new LeaderlessDetector(searchMs);
  /** An earlier instance had no leader at this commit index. Only a later commit shows that there is one. */
  private readonly leaderlessIndex: number;
  private limited = 0;
  private limitedUntil = 0;
  private isLimited = false;
  private limitedAtMs = 0;
  private tokenChanges = 0;

  /** `last` is the last report of an earlier instance. */
  constructor(platform: Clock, member: ObservedMember, last: TenantUsage | undefined) {
    this.platform = platform;
    this.member = member;
    this.isLeaderless = last?.isLeaderless === true;
    this.leaderlessIndex = this.isLeaderless ? (last?.index ?? 0) : -1;
    if (last?.limitedAtMs === undefined) return;
    const ageMs = Math.abs(platform.wallTime() - last.limitedAtMs);
    this.isLimited = true;
    this.limitedAtMs = last.limitedAtMs;
    this.limitedUntil = platform.now() + usageEveryMs - ageMs;
  }

  get hasNewRefusals(): boolean {
    return this.member.counters.limited > this.limited;
  }

  get hasTokenNews(): boolean {
    return this.tokenChanges > 0;
  }

  get report(): Partial<TenantUsage> {
    return {
      ...(this.isLeaderless && { isLeaderless: true }),
      ...(this.isLimited && { isLimited: true, limitedAtMs: this.limitedAtMs }),
      ...this.member.tokenUse.report,
    };
  }

  /** Returns true if a problem has begun or ended. */
  update(): boolean {
    const { core, counters, tokenUse } = this.member;
    const now = this.platform.now();
    this.leaderless.update(core, now);
    const { limitedAtMs } = this;
    if (this.hasNewRefusals) {
      this.limitedUntil = now + usageEveryMs;
      const wallMs = this.platform.wallTime();
      if (Math.abs(wallMs - limitedAtMs) >= limitedEveryMs) this.limitedAtMs = wallMs;
    }
    this.limited = counters.limited;
    const isLimited = now < this.limitedUntil;
    const isLeaderless = this.leaderless.isLong || core.commitIndex <= this.leaderlessIndex;
    const isNew =
      isLimited !== this.isLimited ||
      limitedAtMs !== this.limitedAtMs ||
      isLeaderless !== this.isLeaderless;
    this.isLimited = isLimited;
    this.isLeaderless = isLeaderless;
    if (core.role !== 'leader' || tokenUse.changes === this.tokenChanges) return isNew;
    this.tokenChanges = tokenUse.changes;
    return true;
  }
}
