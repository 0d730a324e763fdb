/**
 * Sends a member's reports (usage.ts), and remembers the last one in a row, so that a new instance need not
 * repeat it.
 *
 * The row is written in the turn of the change that it reports, so it is durable before that change is
 * acknowledged. Until the registry accepts the report, the row has a time at which the alarm fires for another.
 */

import type { TenantUsage } from '../../api/usage.ts';
import type { LocalMember } from '../local-member.ts';
import type { Platform } from '../platform.ts';
import { lastReportTable } from '../storage/schema.ts';

/** Longer than an attempt may take. It doubles with each retry. */
const retryFirstMs = 15_000;
const retryMaxMs = 600_000;

export interface Report {
  readonly usage: TenantUsage;
  readonly term: number;
  /** The revision of the tenant's settings, or '' if it has none. */
  readonly settings: string;
}

interface SentReport extends Report {
  /** Present until the registry has accepted the report. `at` is a wall time. */
  readonly retry?: { readonly at: number; readonly waitMs: number } | undefined;
}

export interface ReportSender extends Pick<LocalMember, 'isStopped' | 'runEmptyTurn'> {
  /** False after the storage has refused a write. Reports are then remembered only in memory. */
  readonly isWritable: boolean;
}

export class ReportOutbox {
  private readonly platform: Platform;
  private readonly member: ReportSender;
  private sent: SentReport | null = null;
  private saved: SentReport | null = null;

  constructor(platform: Platform, member: ReportSender) {
    this.platform = platform;
    this.member = member;
    const { sql } = platform;
    if (!platform.reportUsage || !sql.first(lastReportTable.find)) return;
    this.sent = JSON.parse(String(sql.first('SELECT report FROM last_report')?.[0] ?? null));
    this.saved = this.sent;
  }

  get last(): Report | null {
    return this.sent;
  }

  get retryAt(): number | null {
    return this.sent?.retry?.at ?? null;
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
    const waitMs = Math.min(retryMaxMs, factor * (this.sent?.retry?.waitMs ?? retryFirstMs));
    this.sent = { ...report, retry: { at: this.platform.wallTime() + waitMs, waitMs } };
  }

  send(report: Report): void {
    this.sendLater(report);
    const { sent } = this;
    this.platform
      .reportUsage?.(report.usage)
      .then((isAccepted) => {
        if (!isAccepted || this.sent !== sent) return;
        this.sent = report;
        if (!this.member.isStopped) this.member.runEmptyTurn();
      })
      // A turn that throws has already aborted the object and logged why.
      .catch(() => {});
  }

  /** Gives up a report that the registry would ignore. */
  cancel(): void {
    if (this.sent?.retry) this.sent = null;
  }

  /** Called in each turn, before the alarm is set. */
  save(): void {
    if (this.sent === this.saved || !this.member.isWritable) return;
    const { sql } = this.platform;
    this.platform.transaction(() => {
      sql.run(lastReportTable.create);
      sql.run(
        'INSERT INTO last_report VALUES (1, ?) ON CONFLICT (one) DO UPDATE SET report = excluded.report',
        JSON.stringify(this.sent),
      );
    });
    this.saved = this.sent;
  }
}
