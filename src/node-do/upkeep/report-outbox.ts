/**
 * Sends and retries a member's reports, which have the tenant's state (usage.ts), the meter's counters (meter.ts), or
 * both. It remembers the last state in a row, so that a new instance need not repeat it.
 *
 * The row is written in the turn of the change that it reports, so it is durable before that change is
 * acknowledged. Until the registry accepts the report, the row has a time at which the alarm fires for another.
 * Counters need no such row, because the meter keeps them until the registry has them.
 */

import type { TenantUsage } from '../../common/reports/usage.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { lastReportTable } from '../storage/schema.ts';
import type { Meter } from './meter.ts';

/** Longer than an attempt may take. It doubles with each retry. */
const retryFirstMs = 15_000;
/** A longer wait would delay alerts. */
const retryMaxMs = 600_000;
/** Enough to find a leader, and shorter than a search that fails. */
const postponeMs = 3_000;

export interface Report {
  readonly usage: TenantUsage;
  readonly term: number;
  /** The revision of the tenant's settings, or '' if it has none. */
  readonly settings: string;
  /**
   * This leader has opened no snapshot since the report. The row stores this as a negative term.
   */
  readonly isUnsaved: boolean;
  /** The member's BACKUP_EVERY at the time. Version 0.13.0 omits it. */
  readonly backupEveryMs?: number | 'off';
  /** The registry has not had a report of these settings that is an hour newer than the first. */
  readonly isEarly?: boolean;
}

interface SentReport extends Report {
  /** Present until the registry has accepted the report. `at` is a wall time. */
  readonly retry?: { readonly at: number; readonly waitMs: number } | undefined;
}

export interface ReportSender extends Pick<LocalMember, 'isStopped' | 'runEmptyTurn'> {
  /** False after the storage has refused a write. Reports are then remembered only in memory. */
  readonly isWritable: boolean;
  readonly meter: Pick<Meter, 'hasNews' | 'nightlyAt' | 'takeReading'>;
}

export class ReportOutbox {
  private readonly platform: Platform;
  private readonly member: ReportSender;
  private sent: SentReport | null = null;
  private saved: SentReport | null = null;
  private nightlyRetryAt = 0;
  /** Concurrent reports of counters would conflict at the registry. */
  private isSendingCounters = false;
  /** The next state waits for this one, or a problem could reach the registry after its recovery. */
  private stateInFlight: Promise<boolean> | undefined;

  constructor(platform: Platform, member: ReportSender) {
    this.platform = platform;
    this.member = member;
    const { sql } = platform;
    if (!platform.reportUsage || !sql.first(lastReportTable.find)) return;
    const row: SentReport | null = JSON.parse(
      String(sql.first('SELECT report FROM last_report')?.[0] ?? null),
    );
    this.sent = row && { ...row, term: Math.abs(row.term), isUnsaved: row.term < 0 };
    this.saved = this.sent;
  }

  get last(): Report | null {
    return this.sent;
  }

  get retryAt(): number | null {
    return this.sent?.retry?.at ?? null;
  }

  /** When the alarm must fire. A nightly report waits for a pending retry, and travels with it. */
  get checkAt(): number | null {
    const { nightlyAt } = this.member.meter;
    return this.retryAt ?? (nightlyAt === null ? null : Math.max(nightlyAt, this.nightlyRetryAt));
  }

  get isNightlyDue(): boolean {
    const { checkAt } = this;
    return checkAt !== null && this.retryAt === null && checkAt <= this.platform.wallTime();
  }

  get areCountersDue(): boolean {
    return this.member.meter.hasNews && !this.isSendingCounters;
  }

  get isRetryDue(): boolean {
    const retry = this.sent?.retry;
    if (retry === undefined) return false;
    const leftMs = retry.at - this.platform.wallTime();
    // The clock may have been set back.
    return leftMs <= 0 || leftMs > 2 * retryMaxMs;
  }

  /** Sets the time at which a retry is due. */
  sendLater(report: Report): void {
    const factor = this.isRetryDue ? 2 : 1;
    this.sent = { ...report, retry: this.retryAfter(factor * (this.sent?.retry?.waitMs ?? 0)) };
  }

  postponeRetry(): void {
    if (!this.sent?.retry || !this.isRetryDue) return;
    const retry = { ...this.sent.retry, at: this.platform.wallTime() + postponeMs };
    this.sent = { ...this.sent, retry };
  }

  /** Sends the state, if there is one, with the counters that are due. */
  send(report: Report | null, unlessReportedBy?: number): void {
    if (report) this.sendLater(report);
    const retry = report && this.sent?.retry;
    const reading = this.takeCounters();
    const message = reading
      ? { ...reading.use, ...report?.usage }
      : report && { ...report.usage, ...(unlessReportedBy && { unlessReportedBy }) };
    if (!message) return;
    const post = () => this.platform.reportUsage?.(message) ?? Promise.resolve(false);
    const posted = (report && this.stateInFlight?.then(post, post)) ?? post();
    if (report) this.stateInFlight = posted;
    posted
      .then((isAccepted) => {
        if (this.stateInFlight === posted) this.stateInFlight = undefined;
        const { checkAt } = this;
        if (isAccepted && retry && this.sent?.retry === retry)
          this.sent = { ...this.sent, retry: undefined };
        if (reading) this.isSendingCounters = false;
        reading?.settle(isAccepted);
        const hasWork = this.sent !== this.saved || this.checkAt !== checkAt || this.areCountersDue;
        if (hasWork && !this.member.isStopped) this.member.runEmptyTurn();
      })
      .catch(() => {});
  }

  /** Remembers a report that has reached the registry without being sent from here. */
  noteStored(report: Report): void {
    this.sent = report;
  }

  noteSnapshot(): void {
    if (this.sent?.isUnsaved) this.sent = { ...this.sent, isUnsaved: false };
  }

  /** Gives up a report that the registry would ignore. */
  cancel(): void {
    if (this.sent?.retry) this.sent = null;
  }

  /** Called in each turn, before the alarm is set. */
  save(): void {
    if (this.sent === this.saved || !this.member.isWritable) return;
    const { sql } = this.platform;
    const { sent } = this;
    const row = sent && {
      ...sent,
      term: sent.isUnsaved ? -sent.term : sent.term,
      isUnsaved: undefined,
    };
    this.platform.transaction(() => {
      sql.run(lastReportTable.create);
      sql.run(
        'INSERT INTO last_report VALUES (1, ?) ON CONFLICT (one) DO UPDATE SET report = excluded.report',
        JSON.stringify(row),
      );
    });
    this.saved = sent;
  }

  private takeCounters() {
    const { meter } = this.member;
    const overdueMs = this.platform.wallTime() - (meter.nightlyAt ?? Number.POSITIVE_INFINITY);
    if (overdueMs < 0 && !this.areCountersDue) return null;
    // Waiting for as long as the report is overdue doubles the interval, even across instances.
    if (overdueMs >= 0) this.nightlyRetryAt = this.retryAfter(overdueMs).at;
    this.isSendingCounters = true;
    return meter.takeReading();
  }

  /** Up to half of a longer wait is skipped at random, so that tenants that failed together retry apart. */
  private retryAfter(wantedMs: number) {
    const waitMs = Math.min(retryMaxMs, Math.max(retryFirstMs, wantedMs));
    const skippedMs = waitMs < 2 * retryFirstMs ? 0 : (this.platform.random() * waitMs) / 2;
    return { at: Math.round(this.platform.wallTime() + waitMs - skippedMs), waitMs };
  }
}
