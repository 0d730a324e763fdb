/** Limits how many calls one request makes while it searches for the leader, and how fast. */
import { jitteredBackoffMs } from '../common/runtime/clock.ts';

const callsMax = 8;
/**
 * Calls that are not failed attempts, and so do not count towards `callsMax`: hops from a former
 * member, calls to a member that knows the leader but is too busy to relay, and calls while the
 * group is being founded.
 */
const refundsMax = 16;
const backoffFirstMs = 40;
const backoffMaxMs = 800;

export class CallBudget {
  private callsLeft = callsMax;
  private refundsLeft = refundsMax;
  private backoffs = 0;

  get isExhausted(): boolean {
    return this.callsLeft <= 0;
  }

  get isMostlySpent(): boolean {
    return this.callsLeft < callsMax / 2;
  }

  spend(): void {
    this.callsLeft -= 1;
  }

  refund(): void {
    if (this.refundsLeft === 0) return;
    this.refundsLeft -= 1;
    this.callsLeft += 1;
  }

  nextBackoffMs(): number {
    return jitteredBackoffMs(this.backoffs++, backoffFirstMs, backoffMaxMs);
  }
}
