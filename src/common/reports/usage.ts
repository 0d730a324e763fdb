/**
 * The usage report that a tenant's leader sends to the registry, and the rule for when it is worth
 * storing.
 */

import { type TokenReport, tokenState } from '../auth/expiring-tokens.ts';
import type { CallProblem } from '../protocol/scheduled.ts';

export interface TenantUsage extends TokenReport {
  readonly id: string;
  readonly name: string;
  /** The leader's wall time. */
  readonly atMs: number;
  /** The slots of all members, including learners. */
  readonly members: readonly number[];
  /** The slots of the learners. Absent if unknown. */
  readonly learners?: readonly number[];
  /**
   * Present on Cloudflare. The control plane fills in the regions that the tenant's record does not determine,
   * by slot. Null means that the voter itself does not know its region.
   */
  readonly regions?: Readonly<Record<string, string | null>>;
  /** The group has read leases on. */
  readonly hasLocalReads?: true;
  /** The reporting member's commit index, which orders reports that overtake each other. */
  readonly index?: number;
  /** The reporting member does not lead, so its view of the members may be outdated. */
  readonly isFromFollower?: true;
  /** A follower's report of a change, in case the leader's is lost. It only brings the stored time and revision up to date. */
  readonly isReminder?: true;
  /** The size of the database without the log. The quota applies to this. */
  readonly bytes: number;
  /** Present if the tenant is nearly full and reclaims space by itself: about how much its live data takes. */
  readonly neededBytes?: number;
  readonly revision: number;
  /** Older code omits this and the following fields. */
  readonly quotaBytes?: number;
  /** etcd's names for the alarms that block writes: NOSPACE, CORRUPT. */
  readonly alarms?: readonly string[];
  /** The slots that have stopped replying to the leader. */
  readonly silent?: readonly number[];
  /** Present if the reporting member cannot find a leader. */
  readonly isLeaderless?: true;
  /** Present if scheduled calls need attention. */
  readonly callProblems?: readonly CallProblem[];
  /** Present if requests were rate limited in the last hour. */
  readonly isLimited?: true;
  /**
   * With `isLimited`, the time of the last rejected request, to within ten minutes. Older code
   * omits it.
   */
  readonly limitedAtMs?: number;
  /** The registry adds the reasons for attention that the webhook knows of, if there are any. */
  readonly alerted?: readonly string[];
}

/**
 * A member's usage counters for one day. The counters with the same `life` only grow, so the
 * registry keeps the largest values that it has seen, and a duplicate report does no harm.
 */
export interface CountedDay {
  /** Days since the epoch, in UTC. */
  readonly day: number;
  /** A random ID for this series of counters. */
  readonly life: string;
  readonly requests: number;
  readonly rowsWritten: number;
  readonly awakeMs: number;
}

export interface CountedUse extends Pick<TenantUsage, 'id' | 'name' | 'bytes'> {
  readonly days: readonly CountedDay[];
}

/** A member's response to `memberPaths.currentUse`. */
export interface CurrentUse extends CountedUse {
  readonly revision: number;
}

/** A member's one kind of message to the registry. It has the tenant's state, the member's counters, or both. */
export type MemberReport = (CountedUse | (TenantUsage & Partial<CountedUse>)) & {
  /** The report is only a reminder, and is not needed if the leader in this slot has just reported. */
  readonly unlessReportedBy?: number;
};

export const usageEveryMs = 3_600_000;
/** Nightly reports are spread over this time after midnight. */
export const nightMs = 5 * 3_600_000;
/** A day's usage has arrived this long after its end, which leaves an hour for retries. */
export const dayOpenMs = nightMs + 3_600_000;

/**
 * Whether a registered tenant reports a change only once between two snapshots, instead of every hour. Each round of
 * backups then wakes the idle tenants, in case the registry has lost that report, which frequent rounds cannot afford.
 */
export const reportsOnce = (backupEveryMs: number | 'off') =>
  backupEveryMs === 'off' || backupEveryMs > usageEveryMs;

/** A smaller relative change is stored only with the hourly report. */
const changeMin = 0.1;
export const nearlyFull = 0.9;
/** The size varies from write to write, so it is reported at once only this far below a threshold. */
const marginShare = 0.02;

export const usedShareOf = ({ bytes, neededBytes = bytes, quotaBytes }: TenantUsage) =>
  neededBytes / (quotaBytes ?? Number.POSITIVE_INFINITY);

export function votersOf({ members, learners = [] }: TenantUsage): number[] {
  return members.filter((slot) => !learners.includes(slot));
}

/**
 * A report may stay the latest one for a long time, so its reader checks whether the hour has
 * passed.
 */
export function wasLimited({ isLimited, limitedAtMs }: TenantUsage, nowMs: number): boolean {
  return isLimited === true && nowMs - (limitedAtMs ?? nowMs) < usageEveryMs;
}

export function isWorthStoring(last: TenantUsage | null, next: TenantUsage): boolean {
  if (last === null || last.id !== next.id) return true;
  const isOld = Math.abs(next.atMs - last.atMs) >= usageEveryMs;
  const differs = (from: number, to: number) => Math.abs(to - from) > changeMin * from;
  const [before, after] = [usedShareOf(last), usedShareOf(next)];
  const crosses = (share: number) =>
    before < share ? after >= share : after < share - marginShare;
  const hasSizeChanged =
    [nearlyFull, 1].some(crosses) ||
    differs(last.bytes, next.bytes) ||
    differs(last.neededBytes ?? last.bytes, next.neededBytes ?? next.bytes);
  const isFirstData = last.revision === 1 && next.revision > 1;
  return isOld || hasSizeChanged || isFirstData || stateOf(last) !== stateOf(next);
}

function stateOf(usage: TenantUsage): string {
  const { members, quotaBytes, alarms, silent, isLeaderless, isLimited } = usage;
  return JSON.stringify([
    members,
    votersOf(usage),
    usage.hasLocalReads,
    usage.regions,
    quotaBytes,
    alarms,
    silent,
    isLeaderless,
    isLimited,
    usage.limitedAtMs,
    usage.callProblems,
    tokenState(usage),
  ]);
}
