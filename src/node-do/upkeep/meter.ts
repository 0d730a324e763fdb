/**
 * Meters the tenant's daily use, for the operator's billing (src/control/usage/daily.ts). Each
 * member that serves clients counts its own work.
 *
 * The totals are stored in a row, because most instances last only seconds. The row is written when
 * the member becomes idle and an eighth of this instance's requests is unsaved, and each minute
 * while the member is busy. A report is sent when the registry lacks an eighth of the day's
 * requests, and for each day that has ended. So a sleeping member needs no timer or alarm for this,
 * and a crash loses at most a minute, or an eighth of an instance's requests.
 *
 * A row for each instance would add a quarter to the cost of a sparse read. So a tenant that nobody
 * has registered counts only a random sample of such instances, and reports them less often.
 */
import { nodeLoad } from '../../api/cluster/node-load.ts';
import type { CountedDay, CountedUse } from '../../api/usage.ts';
import { dayMs } from '../../api/util/parse-time.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { usedDayTable } from '../storage/schema.ts';
import { reportedName } from './usage.ts';

const parts = 8;
/** An instance with fewer requests is sparse. One in this many is counted, with this weight. */
const sampleEvery = 4;
/** This many requests of each day are counted exactly. */
const exactRequests = 8;
/** A sparse instance reports only if the registry lacks this many requests. */
const sparseReportMin = 64;
const savedWithinMs = 60_000;
/** A longer pause between two turns counts as sleep. */
const pauseMs = 1_000;

type Totals = Pick<CountedDay, 'requests' | 'rowsWritten' | 'awakeMs'>;

interface Day extends CountedDay {
  /** The part of `requests` that has been reported to the registry. */
  readonly told: number;
}

type ObservedMember = Pick<
  LocalMember,
  'core' | 'counters' | 'machine' | 'stateBytes' | 'refusal' | 'isStopped' | 'isMute'
>;

export class Meter {
  private readonly platform: Platform;
  private readonly member: ObservedMember;
  /** This instance's totals when it last wrote a row. */
  private saved: Totals;
  private savedAt: number;
  private updatedAt: number;
  private awakeMs = 0;
  private isIdle = false;
  /** The stored rows, or null if this instance has not read them. */
  private days: Map<number, Day> | null = null;
  private isSaving = false;
  private hasClosed = false;
  /** Whether this member has led since it last reported everything. */
  private hasLed = false;

  constructor(platform: Platform, member: ObservedMember) {
    this.platform = platform;
    this.member = member;
    const now = platform.now();
    this.savedAt = now;
    this.updatedAt = now;
    // The member may have counted some before it was reloaded.
    this.saved = this.totals;
  }

  /** Called after each turn, and after requests, because some of them take no turn. */
  update(isIdle = this.isIdle): void {
    this.isIdle = isIdle;
    const now = this.platform.now();
    const passedMs = now - this.updatedAt;
    this.updatedAt = now;
    if (passedMs < pauseMs) this.awakeMs += passedMs;
    if (this.isSaving || !this.platform.reportUse) return;
    this.hasLed ||= this.member.core.role === 'leader';
    if (!this.isDue(now) && !this.isClosing && !this.hasLostLeadership) return;
    if (!this.name) return;
    this.isSaving = true;
    // This turn's responses are sent first, because they would otherwise wait for the row.
    void this.pause()
      .then(() => this.saveAndReport())
      // The member has already handled a refused write, and the next row will include these
      // totals.
      .catch(() => {})
      .finally(() => {
        this.isSaving = false;
      });
  }

  /** On a busy node, the row waits until requests have paused for a few seconds, or until it is overdue. */
  private pause(): Promise<void> {
    const { platform, member } = this;
    const isUrgent = () =>
      platform.now() - this.savedAt >= savedWithinMs || this.isClosing || this.hasLostLeadership;
    if (!nodeLoad().isBusy || isUrgent()) return platform.yieldTurn();
    return nodeLoad().postpone(platform, () => member.counters.served, isUrgent);
  }

  private isDue(now: number): boolean {
    const { served } = this.member.counters;
    const left = served - this.saved.requests;
    if (left === 0) return false;
    return now - this.savedAt >= savedWithinMs || (left * parts >= served && this.isIdle);
  }

  /**
   * Whether the tenant was deleted. This member will get no more requests, so it reports
   * everything.
   */
  private get isClosing(): boolean {
    return !this.hasClosed && this.member.machine.settings.refusal === 'TenantDeleted';
  }

  /** A move removes the old leader next, and deletes its rows. */
  private get hasLostLeadership(): boolean {
    return this.hasLed && this.member.core.role !== 'leader';
  }

  /** The tenant's name in the registry. */
  private get name(): string {
    return reportedName(this.platform, this.member);
  }

  private get totals(): Totals {
    const { served, rowsWritten } = this.member.counters;
    return { requests: served, rowsWritten, awakeMs: this.awakeMs };
  }

  private async saveAndReport(): Promise<void> {
    const { member, platform } = this;
    if (member.isStopped || member.isMute || member.refusal) return;
    const { isClosing, hasLostLeadership } = this;
    if (hasLostLeadership) this.hasLed = false;
    this.days ??= this.read();
    const day = Math.floor(platform.wallTime() / dayMs);
    const isSparse = !isClosing && !hasLostLeadership && this.isSparse(day);
    if (isSparse && platform.random() * sampleEvery >= 1) {
      this.saved = this.totals;
      return;
    }
    const today = this.updatedDay(day, isSparse ? sampleEvery : 1);
    const untold = today.requests - today.told;
    const isPast = [...this.days.keys()].some((known) => known < day);
    const shouldReport =
      isClosing ||
      hasLostLeadership ||
      isPast ||
      (untold * parts >= today.requests && (!isSparse || untold >= sparseReportMin));
    if (today.requests > 0)
      this.save({ ...today, told: shouldReport ? today.requests : today.told });
    this.hasClosed = isClosing;
    if (!shouldReport || this.days.size === 0) return;
    if (await this.report()) this.forget(isClosing ? day + 1 : day);
    // If the report fails, the next save repeats it.
    else this.days.set(day, { ...today, told: 0 });
  }

  private isSparse(day: number): boolean {
    const { counters, machine } = this.member;
    if (machine.settings.current !== null || counters.served >= sampleEvery) return false;
    return (this.days?.get(day)?.requests ?? 0) >= exactRequests;
  }

  /** Returns the day's row, plus what this instance has counted since it was saved. */
  private updatedDay(day: number, weight: number): Day {
    const { saved, totals: now } = this;
    const none = { requests: 0, rowsWritten: 0, awakeMs: 0, told: 0 };
    const known = this.days?.get(day) ?? { day, life: this.platform.randomId(), ...none };
    return {
      ...known,
      requests: known.requests + weight * (now.requests - saved.requests),
      rowsWritten: known.rowsWritten + weight * (now.rowsWritten - saved.rowsWritten),
      awakeMs: known.awakeMs + weight * (now.awakeMs - saved.awakeMs),
    };
  }

  private async report(): Promise<boolean> {
    const { name } = this;
    const bytes = this.member.stateBytes;
    const days = [...(this.days?.values() ?? [])].map(({ told: _, ...counted }) => counted);
    const use: CountedUse = { id: this.platform.tenant, name, bytes, days };
    return (await this.platform.reportUse?.(use)) ?? false;
  }

  private read(): Map<number, Day> {
    const { sql } = this.platform;
    if (!sql.first(usedDayTable.find)) return new Map();
    const rows = sql.all('SELECT * FROM used_day') as [number, string, ...number[]][];
    return new Map(
      rows.map(([day, life, requests = 0, rowsWritten = 0, awakeMs = 0, told = 0]) => [
        day,
        { day, life, requests, rowsWritten, awakeMs, told },
      ]),
    );
  }

  private save(today: Day): void {
    const { sql } = this.platform;
    const { day, life, requests, rowsWritten, awakeMs, told } = today;
    const { totals } = this;
    this.platform.transaction(() => {
      if (this.days?.size === 0) sql.run(usedDayTable.create);
      sql.run(
        `INSERT INTO used_day VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT (day) DO UPDATE SET
           requests = excluded.requests, rows_written = excluded.rows_written,
           awake_ms = excluded.awake_ms, told = excluded.told`,
        ...[day, life, requests, rowsWritten, awakeMs, told],
      );
    });
    this.days?.set(day, today);
    this.saved = totals;
    this.savedAt = this.platform.now();
  }

  /** Deletes the days before this one, which the registry has received. */
  private forget(before: number): void {
    const known = [...(this.days?.keys() ?? [])].filter((day) => day < before);
    if (known.length === 0 || this.member.isStopped || this.member.refusal) return;
    this.platform.transaction(() => {
      this.platform.sql.run('DELETE FROM used_day WHERE day < ?', before);
    });
    for (const day of known) this.days?.delete(day);
  }
}
