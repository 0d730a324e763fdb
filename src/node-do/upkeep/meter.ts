/**
 * Meters the tenant's daily use, for the operator's billing (src/control/usage/daily.ts). Each
 * member that serves clients counts its own work.
 *
 * The totals are stored in a row, because most instances last only seconds. The row is written when
 * the member becomes idle and an eighth of this instance's requests is unsaved, and each minute
 * while the member is busy. So a crash loses at most a minute, or an eighth of an instance's requests.
 *
 * The rows travel with the member's reports (report-outbox.ts). They are due when the registry lacks an eighth of
 * the day's requests and at least 64 of them. The rest is due in the following night.
 *
 * A row for each instance would add a quarter to the cost of a sparse read. So a tenant that nobody
 * has registered counts only a random sample of such instances.
 */
import { systemTenant } from '../../common/protocol/member.ts';
import { type CountedDay, type CountedUse, nightMs } from '../../common/reports/usage.ts';
import { dayMs } from '../../common/util/parse-time.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { usedDayTable } from '../storage/schema.ts';

const parts = 8;
/** An instance with fewer requests is sparse. One in this many is counted, with this weight. */
const sampleEvery = 4;
/** This many requests of each day are counted exactly. */
const exactRequests = 8;
/** Fewer unreported requests wait for the nightly report. */
const quietRequests = 64;
/** How long a purge waits for the registry to store the last counters. */
export const lastReportMs = 1_000;
const savedWithinMs = 60_000;
/** A longer pause between two turns counts as sleep. */
const pauseMs = 1_000;

type Totals = Pick<CountedDay, 'requests' | 'rowsWritten' | 'awakeMs'>;

interface Day extends CountedDay {
  /**
   * The part of `requests` that has been reported to the registry. The row stores it as a negative number, without
   * which version 0.13.0 may not report the day at night.
   */
  readonly told: number;
}

/** The counters for one report. */
export interface Reading {
  readonly use: CountedUse;
  settle(isAccepted: boolean): void;
}

type ObservedMember = Pick<
  LocalMember,
  | 'core'
  | 'counters'
  | 'machine'
  | 'stateBytes'
  | 'refusal'
  | 'isStopped'
  | 'isMute'
  | 'runEmptyTurn'
>;

/** The name under which a tenant reports, or '' if it has nothing to report. */
export function reportedName({ tenant }: Platform, { machine }: Pick<LocalMember, 'machine'>) {
  return (
    machine.settings.current?.name || (tenant !== systemTenant && machine.isUsed ? tenant : '')
  );
}

export class Meter {
  /** Whether the counters should be reported at once. */
  hasNews = false;
  /** The wall time of the next nightly report, or null if no day is waiting for one. */
  nightlyAt: number | null = null;
  private readonly platform: Platform;
  private readonly member: ObservedMember;
  /** This instance's totals when it last wrote a row. */
  private saved: Totals;
  private savedAt: number;
  private updatedAt: number;
  private awakeMs = 0;
  /** A serializable read may wake the member without a turn. A day is complete only if that read is saved too. */
  private isIdle = true;
  /** The stored rows. */
  private readonly days: Map<number, Day>;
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
    this.days = platform.reportUsage ? this.read() : new Map();
    this.planNightly();
  }

  /** Returns the saved counters. The caller must send them. */
  takeReading(): Reading {
    this.hasNews = false;
    return this.reading();
  }

  /** Returns all counters, after saving the newest. */
  freshUse(): CountedUse {
    if (this.name && this.member.counters.served > this.saved.requests) this.saveTotals();
    return this.reading().use;
  }

  /** Whether a day that has ended is waiting for its nightly report. */
  get hasFinishedDay(): boolean {
    return [...this.days.keys()].some((day) => day < this.today);
  }

  /** Returns the saved counters, which stay due. */
  reading(): Reading {
    const { tenant: id } = this.platform;
    const rows = [...this.days.values()];
    const finished = rows.filter(({ day }) => this.hasClosed || day < this.today);
    const days = rows.map(({ told: _told, ...counted }) => counted);
    return {
      // An implicit tenant may have become empty since it was metered.
      use: { id, name: this.name || id, bytes: this.member.stateBytes, days },
      settle: (isAccepted) => {
        if (isAccepted) this.forget(finished);
        // The next save repeats the report.
        else for (const [day, row] of this.days) this.days.set(day, { ...row, told: 0 });
      },
    };
  }

  /** Reports everything before a purge deletes the rows. */
  async reportAll(): Promise<void> {
    const { platform } = this;
    if (!platform.reportUsage || !this.name) return;
    if (!this.hasClosed) this.saveTotals(true);
    if (this.days.size === 0) return;
    // This may repeat a report that is still in flight, which the registry counts once.
    const report = platform.reportUsage(this.takeReading().use);
    await Promise.race([report, platform.yieldTurn(lastReportMs)]);
  }

  /** Called after each turn, and after requests, because some of them take no turn. */
  update(isIdle = this.isIdle): void {
    this.isIdle = isIdle;
    const now = this.platform.now();
    const passedMs = now - this.updatedAt;
    this.updatedAt = now;
    if (passedMs < pauseMs) this.awakeMs += passedMs;
    if (this.isSaving || !this.platform.reportUsage) return;
    this.hasLed ||= this.member.core.role === 'leader';
    if (!this.isDue(now) && !this.isClosing && !this.hasLostLeadership) return;
    if (!this.name) return;
    this.isSaving = true;
    // This turn's responses are sent first, because they would otherwise wait for the row.
    void this.pause()
      .then(() => this.saveTotals())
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
    if (!platform.load().isBusy || isUrgent()) return platform.yieldTurn();
    return platform.load().postpone(platform, () => member.counters.served, isUrgent);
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

  private get today(): number {
    return Math.floor(this.platform.wallTime() / dayMs);
  }

  private saveTotals(isClosing = this.isClosing): void {
    const { member, platform } = this;
    if (member.isStopped || member.isMute || member.refusal) return;
    const { hasLostLeadership, nightlyAt, today: day } = this;
    if (hasLostLeadership) this.hasLed = false;
    const isSparse = !isClosing && !hasLostLeadership && this.isSparse(day);
    if (isSparse && platform.random() * sampleEvery >= 1) {
      this.saved = this.totals;
      return;
    }
    const today = this.updatedDay(day, isSparse ? sampleEvery : 1);
    const untold = today.requests - today.told;
    const isDue = untold >= quietRequests && untold * parts >= today.requests;
    const shouldReport = isClosing || hasLostLeadership || isDue;
    if (today.requests > 0)
      this.save({ ...today, told: shouldReport ? today.requests : today.told });
    this.hasClosed = isClosing;
    this.hasNews ||= shouldReport && this.days.size > 0;
    // The turn sends the report, or sets the alarm, which becomes durable with the row.
    if (this.hasNews || this.nightlyAt !== nightlyAt) member.runEmptyTurn();
  }

  private isSparse(day: number): boolean {
    const { counters, machine } = this.member;
    if (machine.settings.current !== null || counters.served >= sampleEvery) return false;
    return (this.days.get(day)?.requests ?? 0) >= exactRequests;
  }

  /** Returns the day's row, plus what this instance has counted since it was saved. */
  private updatedDay(day: number, weight: number): Day {
    const { saved, totals: now } = this;
    const none = { requests: 0, rowsWritten: 0, awakeMs: 0, told: 0 };
    const known = this.days.get(day) ?? { day, life: this.platform.randomId(), ...none };
    return {
      ...known,
      requests: known.requests + weight * (now.requests - saved.requests),
      rowsWritten: known.rowsWritten + weight * (now.rowsWritten - saved.rowsWritten),
      awakeMs: known.awakeMs + weight * (now.awakeMs - saved.awakeMs),
    };
  }

  /** A row's random ID gives every instance the same time. */
  private planNightly(): void {
    const times = [...this.days.values()].map(
      ({ day, life }) => (day + 1) * dayMs + (Number.parseInt(life.slice(0, 12), 16) % nightMs),
    );
    this.nightlyAt = times.length > 0 ? Math.min(...times) : null;
  }

  private read(): Map<number, Day> {
    const { sql } = this.platform;
    if (!sql.first(usedDayTable.find)) return new Map();
    const rows = sql.all('SELECT * FROM used_day') as [number, string, ...number[]][];
    return new Map(
      rows.map(([day, life, requests = 0, rowsWritten = 0, awakeMs = 0, told = 0]) => [
        day,
        {
          day,
          life,
          requests,
          rowsWritten,
          awakeMs,
          told: Math.max(told, -1 - told),
        },
      ]),
    );
  }

  private save(today: Day): void {
    const { sql } = this.platform;
    const { day, life, requests, rowsWritten, awakeMs, told } = today;
    const { totals } = this;
    this.platform.transaction(() => {
      if (this.days.size === 0) sql.run(usedDayTable.create);
      sql.run(
        `INSERT INTO used_day VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT (day) DO UPDATE SET
           life = excluded.life, requests = excluded.requests, rows_written = excluded.rows_written,
           awake_ms = excluded.awake_ms, told = excluded.told`,
        ...[day, life, requests, rowsWritten, awakeMs, -1 - told],
      );
    });
    this.days.set(day, today);
    this.saved = totals;
    this.savedAt = this.platform.now();
    this.planNightly();
  }

  /** Deletes the rows that the registry has received, unless they have changed since. */
  private forget(rows: readonly Day[]): void {
    const received = rows.filter((row) => this.days.get(row.day) === row);
    for (const { day } of received) this.days.delete(day);
    this.planNightly();
    // A row that remains is reported again by the next instance, which does no harm.
    if (received.length === 0 || this.member.isStopped || this.member.refusal) return;
    this.platform.transaction(() => {
      for (const { day } of received)
        this.platform.sql.run('DELETE FROM used_day WHERE day = ?', day);
    });
  }
}
