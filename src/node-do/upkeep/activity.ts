/**
 * The last hour's requests, errors and latency, for the console's charts. They are kept in memory and
 * updated when a call ends, so they cost no row and no timer.
 *
 * The minutes belong to the isolate, which usually outlives a member that hibernates. A minute in
 * which no instance ran in this isolate is left out, because one may have run elsewhere.
 */

import { memberName } from '../../common/protocol/member.ts';
import { type ActiveMinute, minuteMs, minutesKept } from '../../common/reports/activity.ts';
import { RecentMap } from '../../common/util/recent-map.ts';
import type { Counters } from '../counters.ts';
import type { Platform } from '../platform.ts';

interface Minutes {
  /** Oldest first. */
  past: ActiveMinute[];
  current: {
    readonly minute: number;
    requests: number;
    errors: number;
    /** The number of requests by their latency in milliseconds. */
    readonly latencies: Map<number, number>;
  };
}

/** Each member takes up to about 6 kB. */
const membersMax = 500;
const minutesByMember = new RecentMap<string, Minutes>(membersMax);

type Host = Pick<Platform, 'tenant' | 'slot' | 'wallTime'>;
type Counted = Pick<Counters, 'served' | 'limited' | 'failed'>;

export class Activity {
  private readonly platform: Host;
  private readonly counters: Counted;
  /** Null until this instance has been called. */
  private minutes: Minutes | null = null;
  /** The counters' values that the minutes already include. */
  private requests = 0;
  private errors = 0;

  constructor(platform: Host, counters: Counted) {
    this.platform = platform;
    this.counters = counters;
  }

  /**
   * Records a completed call that began at the wall time `startedMs` and served `served` requests.
   */
  record(startedMs: number, served: number): void {
    const now = this.platform.wallTime();
    const { latencies } = this.advance(now).current;
    if (served === 0) return;
    const ms = rounded(Math.max(0, now - startedMs));
    latencies.set(ms, (latencies.get(ms) ?? 0) + served);
  }

  /** Oldest first. The last minute is still in progress. */
  report(): ActiveMinute[] {
    const { past, current } = this.advance(this.platform.wallTime());
    return [...past, summaryOf(current)];
  }

  /** Moves on to the minute of `now`, and adds to it what has been counted since the last call. */
  private advance(now: number): Minutes {
    const minute = Math.floor(now / minuteMs);
    const wasRunning = this.minutes !== null;
    this.minutes ??= this.inherit(minute);
    const { minutes } = this;
    if (minute !== minutes.current.minute) {
      const oldest = minute - minutesKept + 1;
      const all = [...minutes.past, summaryOf(minutes.current)];
      if (wasRunning)
        for (let idle = Math.max(oldest, minutes.current.minute + 1); idle < minute; idle++)
          all.push(summaryOf(newMinute(idle)));
      // After the clock was set back, some minutes lie in the future.
      minutes.past = all.filter((summary) => summary.minute >= oldest && summary.minute < minute);
      minutes.current = newMinute(minute);
    }
    const { served, limited, failed } = this.counters;
    minutes.current.requests += served + limited - this.requests;
    minutes.current.errors += failed - this.errors;
    this.requests = served + limited;
    this.errors = failed;
    return minutes;
  }

  private inherit(minute: number): Minutes {
    const name = memberName(this.platform.tenant, this.platform.slot);
    return minutesByMember.getOrInsertComputed(name, () => ({
      past: [],
      current: newMinute(minute),
    }));
  }
}

function newMinute(minute: number): Minutes['current'] {
  return { minute, requests: 0, errors: 0, latencies: new Map() };
}

/** Keeps five significant bits, which bounds the number of distinct latencies at an error of 6%. */
function rounded(ms: number): number {
  const dropped = Math.max(0, 27 - Math.clz32(ms));
  return (ms >>> dropped) << dropped;
}

function summaryOf({ latencies, ...counts }: Minutes['current']): ActiveMinute {
  const sorted = [...latencies].sort(([a], [b]) => a - b);
  const total = sorted.reduce((sum, [, count]) => sum + count, 0);
  const percentile = (share: number) => {
    let seen = 0;
    for (const [ms, count] of sorted) {
      seen += count;
      if (seen >= share * total) return ms;
    }
    return null;
  };
  return { ...counts, p50Ms: percentile(0.5), p99Ms: percentile(0.99) };
}
