/**
 * Decides whether a read of keys can be served under this member's read lease, and renews the lease
 * while such reads arrive (docs/decisions/read-leases.md). An unused lease simply expires.
 */
import type { LocalMember } from '../local-member.ts';
import type { Clock } from '../platform.ts';

interface LeaseHolder extends Pick<LocalMember, 'core' | 'canServe' | 'isStopped' | 'readPoint'> {
  catchUp(): void;
}

export class LocalReads {
  private readonly platform: Clock;
  private readonly member: LeaseHolder;
  private isRenewing = false;

  constructor(platform: Clock, member: LeaseHolder) {
    this.platform = platform;
    this.member = member;
  }

  /**
   * Returns true if the state here has everything that was committed before the read arrived. Must be
   * called in an event that arrived on this instance (docs/decisions/host.md).
   *
   * `routerTimeMs` is the router's clock when it sent the read, or 0 if the request does not have it.
   */
  useLease(routerTimeMs: number): boolean {
    const { member } = this;
    const { core } = member;
    const leftMs = routerTimeMs > 0 ? this.leftMs(routerTimeMs) : 0;
    if (leftMs === 0) return false;
    member.catchUp();
    if (member.isStopped || !member.canServe || core.appliedIndex < core.commitIndex) return false;
    const { readLeaseMs = 0 } = core.configuration;
    if (leftMs < readLeaseMs / 2) this.renew(readLeaseMs);
    return true;
  }

  /** The member's clock may be behind, so the lease must also be valid by the router's clock. */
  private leftMs(routerTimeMs: number): number {
    const { platform } = this;
    // On Cloudflare, the clock does not advance past a timer that has yet to fire.
    if (platform.isTimerDue()) return 0;
    const routerAheadMs = Math.max(0, routerTimeMs - platform.wallTime());
    return this.member.core.leaseLeftMs(platform.now() + routerAheadMs);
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
