/**
 * Keeps the databases of a self-hosted node from using up its open files (self-hosted/worker/routing/README.md).
 * workerd opens a database before any code of its member runs, so the caller has to hold back.
 */
import { dateMs, sleep, steadyMs } from '../../src/common/runtime/clock.ts';
import { perIsolate } from '../../src/common/runtime/isolate.ts';
import { type FilesReport, reportedFilesMax } from './spare-files.ts';

/** SQLite's database, its write-ahead log and that log's index. */
const filesPerMember = 3;
/** workerd evicts no member sooner after its last call. A charge whose request has died expires then too. */
const idleMs = 10_000;
const waitMs = 1_000;
const pollMs = 100;
/** The notes that may be written at once: `min`, or this share of the files that databases leave. */
const noteWrites = { min: 4, share: 1 / 8 };

/** Members are identified by the names of their objects. */
class DatabaseRoom {
  private report: FilesReport | null = null;
  private readonly calledMs = new Map<string, number>();
  /** The members whose files the report lacks. `openedAt` is by the report's clock. */
  private readonly uncounted = new Map<string, { sinceMs: number; openedAt: number | null }>();
  /** The members that a call in progress may wake next. */
  private readonly expected = new Map<string, { sinceMs: number }>();
  private readonly writes = new Map<unknown, { sinceMs: number }>();

  get isLimited(): boolean {
    return this.report !== null && this.report.free <= reportedFilesMax;
  }

  record(report: FilesReport): void {
    this.report = report;
    for (const [member, { openedAt }] of this.uncounted)
      if (openedAt !== null && openedAt < report.countedAt) this.uncounted.delete(member);
    for (const member of this.calledMs.keys())
      if (!this.isInMemory(member)) this.calledMs.delete(member);
  }

  /** A member reports each call that it receives. */
  noteCall(member: string): void {
    if (!this.isLimited && this.report?.evictsIdle !== false) return;
    this.calledMs.set(member, steadyMs());
    const charge = this.uncounted.get(member);
    if (charge) charge.openedAt ??= dateMs();
  }

  isInMemory(member: string): boolean {
    const calledMs = this.calledMs.get(member);
    return calledMs !== undefined && (!this.report?.evictsIdle || steadyMs() - calledMs < idleMs);
  }

  /**
   * Makes a call that wakes `member`, or returns null if its files do not fit. New work also needs room for the
   * `peers` that the member will call, or a burst would leave every group without a majority. Other calls pass null.
   */
  async wake<T>(
    member: string,
    peers: readonly string[] | null,
    call: () => Promise<T>,
  ): Promise<T | null> {
    const untilMs = steadyMs() + waitMs;
    while (!this.fits(member, peers)) {
      if (this.uncounted.size + this.expected.size === 0 || steadyMs() >= untilMs) return null;
      await sleep(pollMs);
    }
    if (this.isOpen(member)) return call();
    const sinceMs = steadyMs();
    this.expected.delete(member);
    this.uncounted.set(member, { sinceMs, openedAt: null });
    const next = this.uncharged(peers ?? []);
    for (const peer of next) this.expected.set(peer, { sinceMs });
    try {
      return await call();
    } finally {
      for (const peer of next) this.expected.delete(peer);
    }
  }

  /** Writing a note takes files for a moment, and all new members of a burst write one. */
  async writeNote(write: () => Promise<Response>): Promise<Response> {
    if (!this.isLimited) return write();
    const left = () => this.freeFiles() - this.expected.size * filesPerMember;
    while (Math.max(noteWrites.min, noteWrites.share * left()) <= this.writes.size)
      await sleep(pollMs);
    this.writes.set(write, { sinceMs: steadyMs() });
    return write().finally(() => this.writes.delete(write));
  }

  private freeFiles(): number {
    const nowMs = steadyMs();
    for (const charges of [this.uncounted, this.expected, this.writes] as (typeof this.writes)[])
      for (const [name, { sinceMs }] of charges) {
        if (nowMs - sinceMs < idleMs) break;
        charges.delete(name);
      }
    return (this.report as FilesReport).free - this.uncounted.size * filesPerMember;
  }

  private fits(member: string, peers: readonly string[] | null): boolean {
    const left = this.freeFiles() - filesPerMember;
    if (this.isOpen(member)) return true;
    const { margin } = this.report as FilesReport;
    if (peers === null || this.expected.has(member)) return left >= margin / 2;
    return left - (this.expected.size + this.uncharged(peers).length) * filesPerMember >= margin;
  }

  private isOpen(member: string): boolean {
    return this.uncounted.has(member) || this.isInMemory(member);
  }

  private uncharged(members: readonly string[]): string[] {
    return members.filter((member) => !this.isOpen(member) && !this.expected.has(member));
  }
}

export const databaseRoom = perIsolate(() => new DatabaseRoom());
