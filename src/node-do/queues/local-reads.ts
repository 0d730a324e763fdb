/**
 * Decides whether a read of keys can be served under this member's read lease, and renews the lease
 * while such reads arrive (docs/decisions/read-leases.md). An unused lease simply expires.
 */
import type { Needs } from '../../kv/access/needs.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { type Deadlines, mayAffect } from './pending-writes.ts';

interface LeaseHolder extends Pick<LocalMember, 'core' | 'canServe' | 'isStopped' | 'readPoint'> {
  catchUp(): void;
  readonly leases: { readonly keys: Deadlines };
}

/**
 * While a leader waits for holders, its clock catches up after each timer, and `useReadLease` fails meanwhile. This
 * resolves when that is over, which is sooner than a round to the quorum. Otherwise it returns null: a due timer
 * is rare then, and may have stopped for good.
 */
export function clockForLease(
  platform: Platform,
  { core }: Pick<LocalMember, 'core'>,
): Promise<void> | null {
  return core.isWaitingForHolders ? platform.refreshClock() : null;
}

export class LocalReads {
  private readonly platform: Platform;
  private readonly member: LeaseHolder;
  private isRenewing = false;
  /** Null unless `keepWarm` is running. */
  private warmUntil: number | null = null;

  constructor(platform: Platform, member: LeaseHolder) {
    this.platform = platform;
    this.member = member;
  }

  /**
   * Returns true if the state here has everything that was committed before the read arrived. Must be
   * called in an event that arrived on this instance (docs/decisions/host.md).
   *
   * `routerTimeMs` is the router's clock when it sent the read, or 0 if the request does not have it.
   * With `only`, the result holds for those keys alone, and the revision may be outdated (consensus rule 24).
   */
  useReadLease(routerTimeMs: number, only: Needs | null): boolean {
    const { member } = this;
    const { core } = member;
    if (routerTimeMs === 0) return false;
    const { readLeaseMs = 0 } = core.configuration;
    if (this.platform.settings.readLeaseRenewalMs > 0) this.keepWarm(readLeaseMs).catch(() => {});
    const leftMs = this.leftMs(routerTimeMs, only !== null);
    if (leftMs === 0) return false;
    member.catchUp();
    if (member.isStopped || !member.canServe || core.appliedIndex < core.commitIndex) return false;
    const pending = only && core.pendingEntries();
    if (only && (!pending || mayAffect(pending, only, member.leases.keys))) return false;
    if (leftMs < readLeaseMs / 2) this.renew(readLeaseMs);
    return true;
  }

  /** The member's clock may be behind, so the lease must also be valid by the router's clock. */
  private leftMs(routerTimeMs: number, allowsPending: boolean): number {
    const { platform } = this;
    // On Cloudflare, the clock does not advance past a timer that has yet to fire.
    if (platform.isTimerDue()) return 0;
    const routerAheadMs = Math.max(0, routerTimeMs - platform.wallTime());
    return this.member.core.leaseLeftMs(platform.now() + routerAheadMs, allowsPending);
  }

  /** Renews the lease until READ_LEASE_RENEWAL has passed since the last call. */
  private async keepWarm(leaseMs: number): Promise<void> {
    const { platform, member } = this;
    const isRunning = this.warmUntil !== null;
    this.warmUntil = platform.now() + platform.settings.readLeaseRenewalMs;
    if (isRunning) return;
    // The member's own timer would keep it from becoming idle, which is when it saves and repairs.
    while (member.core.configuration.readLeaseMs && platform.now() < this.warmUntil) {
      await platform.yieldTurn(leaseMs / 2);
      if (member.isStopped) break;
      this.renew(leaseMs);
    }
    this.warmUntil = null;
  }

  /** Every read point requests a lease. */
  private renew(timeoutMs: number): void {
    if (this.isRenewing) return;
    this.isRenewing = true;
    void this.member.readPoint(this.platform.now() + timeoutMs).then(() => {
      this.isRenewing = false;
    });
  }
}
