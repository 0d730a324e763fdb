/**
 * Tracks the deadlines of all leases while this member leads. The clock loads its rows in pages
 * when it begins or resumes a term, and then follows the applied entries
 * (src/node-do/leases/README.md).
 *
 * Rule 7: a lease that was not renewed in this term expires one TTL after the term began, or after
 * its grant was applied here. So an instance that resumes its term keeps every deadline. Leases get
 * their whole TTL again only in a new term, and after an outage of the whole service, because
 * clients could not renew them meanwhile.
 *
 * A grant needs no row while its log entry is unsaved, if the entry's timestamp leads to the same
 * alarm: the next instance applies the entry again, and finds the timestamp there. The row is
 * written when the state machine saves the lease.
 *
 * The deadlines in memory are exact, but a row may hold a later one: under many keep-alives, rows
 * are written ahead, so that most keep-alives need no write. The next instance caps such a
 * deadline, and saves the capped value.
 */
import type { Lease, LeaseChanges, StateMachine, UnsavedGrant } from '../../kv/state-machine.ts';
import type { LogIndex, Term } from '../../raft/types.ts';
import type { LocalMember } from '../local-member.ts';
import { inPages } from '../pages.ts';
import type { Platform } from '../platform.ts';
import { LeaseDeadlines, type TrackedDeadline } from './deadlines.ts';
import { type DeadlineRow, LeaseRows } from './rows.ts';

/** How far the clocks of two members, or of two instances of one member, may differ. */
export const skewAllowanceMs = 500;
/** Leases that expire close together share an alarm. */
const alarmGridMs = 500;
const leasesPerPage = 128;
/** A row that is written ahead exceeds the deadline by this many TTLs of its lease. */
const aheadTtls = 10;
/**
 * Clients renew a lease after a third of its TTL, so a row that is ahead by this share also covers the
 * next keep-alive. That delays the expiry only if the leader restarts, which is rare while the alarms
 * of such a short lease keep it from hibernating.
 */
const shortLease = { ttlMax: 12, aheadTtls: 0.4 };
/**
 * How long a superseded instance may still respond to keep-alives that it received earlier. Later
 * responses need a row, and that write fails.
 */
const lateResponseMs = 5_000;

/** A term in which this member leads, and the wall time at which the term began. */
export interface LeaderTerm {
  readonly term: Term;
  readonly beganAt: number;
}

export class LeaseClock {
  private readonly platform: Platform;
  private readonly member: Pick<LocalMember, 'core' | 'machine' | 'refusal'>;
  private readonly machine: StateMachine;
  private readonly rows: LeaseRows;
  private readonly onLoaded: () => void;
  private readonly exactRowsMax: number | undefined;
  private readonly startedAt: number;
  /** The term and the last log index when this instance started. */
  private readonly atStartup: { readonly term: Term; readonly lastIndex: LogIndex };
  /** The number of rows that keep-alives have written in this instance. */
  private rowsWritten = 0;
  private leaderTerm: LeaderTerm | null = null;
  private loading: Generator<void, void> | null = null;
  /** Leases whose deadline moved from the log to a row during the load, which may have read past that row. */
  private readonly savedWhileLoading = new Set<bigint>();
  deadlines = new LeaseDeadlines();

  /** `onLoaded` is called, outside of a turn, when the deadlines of many leases have been read. */
  constructor(
    platform: Platform,
    member: Pick<LocalMember, 'core' | 'machine' | 'refusal'>,
    onLoaded: () => void,
    exactRowsMax?: number,
  ) {
    this.platform = platform;
    this.member = member;
    this.machine = member.machine;
    this.rows = new LeaseRows(platform.sql);
    this.onLoaded = onLoaded;
    this.exactRowsMax = exactRowsMax;
    this.startedAt = platform.now();
    this.atStartup = { term: member.core.term, lastIndex: member.core.lastIndex };
  }

  get isRunning(): boolean {
    return this.leaderTerm !== null;
  }

  /** The wall time from which deadlines count, or null if this member is not the leader. */
  get beganAt(): number | null {
    return this.leaderTerm?.beganAt ?? null;
  }

  /** Whether some deadlines have yet to be read. */
  get isLoading(): boolean {
    return this.loading !== null;
  }

  /** Starts the clock for the term that this member leads. Null stops the clock. */
  setLeaderTerm(leaderTerm: LeaderTerm | null): void {
    if (leaderTerm?.term === this.leaderTerm?.term) return;
    this.leaderTerm = leaderTerm;
    this.deadlines = new LeaseDeadlines();
    this.loading = null;
    this.savedWhileLoading.clear();
    if (!leaderTerm) return;
    const loading = this.load(leaderTerm);
    if (loading.next().done) return;
    this.loading = loading;
    void this.continueLoading(loading);
  }

  /** Discards all deadlines, as at the start of a new term. Must be called within a transaction. */
  restartTtls(beganAt: number): void {
    this.rows.removeAll();
    const { leaderTerm } = this;
    if (!leaderTerm) return;
    this.setLeaderTerm(null);
    this.setLeaderTerm({ ...leaderTerm, beganAt });
  }

  /** Must be called within the transaction that contains the changes. */
  follow({ granted, ended }: LeaseChanges): void {
    const { leaderTerm, atStartup } = this;
    if (!leaderTerm) return;
    for (const lease of ended) {
      this.deadlines.remove(lease.id);
      // One entry may revoke a lease and grant it again. If it is applied again, the row is the new lease's.
      if (this.machine.lease(lease.id)?.grant !== lease.grant) this.rows.remove(lease);
    }
    for (const lease of granted) {
      if (lease.ttl === 0) this.deadlines.end(lease);
      else if (leaderTerm.term === atStartup.term && lease.grant <= atStartup.lastIndex)
        this.resume(lease, leaderTerm);
      else this.start(lease, leaderTerm);
    }
  }

  private start(lease: Lease, { term }: LeaderTerm): void {
    const { id, grant } = lease;
    const at = deadline(lease, this.platform.wallTime());
    this.deadlines.set(lease, at);
    if (deadlineInLog(lease, this.machine.grantTime(id)) !== onAlarmGrid(at))
      this.rows.save({ id, grant, at, term });
  }

  /** An earlier instance may have applied this grant, and then its TTL must not restart. */
  private resume(lease: Lease, leaderTerm: LeaderTerm): void {
    const row = rowOf(lease, leaderTerm, this.rows.find(lease.id));
    if (!row && this.machine.grantTime(lease.id) === null) this.start(lease, leaderTerm);
    else {
      const { tracked, isLimited } = this.restore(lease, row, leaderTerm, this.platform.wallTime());
      if (isLimited) this.save(tracked, tracked.at);
    }
  }

  /**
   * Restores an earlier instance's deadline, capped at what that instance can have confirmed by
   * `now`.
   */
  private restore(
    lease: Lease,
    row: DeadlineRow | undefined,
    { beganAt }: LeaderTerm,
    now: number,
  ) {
    const inLog = deadlineInLog(lease, this.machine.grantTime(lease.id));
    const stored = row?.at ?? Math.max(deadline(lease, beganAt), inLog);
    const atMost = deadline(lease, now + lateResponseMs);
    const { servingSince } = this.platform.settings;
    // A start in the future was dated by a clock that has been corrected since.
    const atLeast = servingSince > now + lateResponseMs ? 0 : deadline(lease, servingSince);
    const tracked = this.deadlines.set(lease, Math.max(Math.min(stored, atMost), atLeast));
    return { tracked, isLimited: stored > atMost };
  }

  /**
   * The entries of these grants will not be applied again, so their deadlines need rows. The term
   * is the one that this member would resume after a restart, even if the clock is not running now.
   */
  saveGrants(grants: readonly UnsavedGrant[], { term, beganAt }: LeaderTerm): void {
    for (const { lease, time } of grants) {
      if (this.isLoading) this.savedWhileLoading.add(lease.id);
      const at = deadlineInLog(lease, time);
      if (at > deadline(lease, beganAt))
        this.rows.saveIfMissing({ id: lease.id, grant: lease.grant, at, term });
    }
  }

  /**
   * Renews these leases for their whole TTL. Must be called before responding, so that the output
   * gate holds the responses until the rows are durable. `receivedAt` is when the earliest of the
   * keep-alives arrived, by the steady clock.
   */
  keepAlive(leases: readonly Lease[], receivedAt: number): void {
    const now = this.platform.wallTime();
    const isLate = this.platform.now() - receivedAt > lateResponseMs;
    const uncovered = leases
      .map((lease) => ({ lease, tracked: this.deadlines.set(lease, deadline(lease, now)) }))
      .filter(({ tracked }) => isLate || tracked.writtenTo < tracked.at);
    if (uncovered.length === 0) return;
    const { writesAhead } = this;
    this.platform.transaction(() => {
      for (const { lease, tracked } of uncovered) {
        const isShort = lease.ttl <= shortLease.ttlMax && tracked.writtenTo > 0;
        const moreTtls = writesAhead ? aheadTtls : isShort ? shortLease.aheadTtls : 0;
        this.save(tracked, tracked.at + Math.round(moreTtls * lease.ttl * 1_000));
      }
    });
    this.rowsWritten += uncovered.length;
  }

  /** Must be called within a transaction. */
  private save(tracked: TrackedDeadline, at: number): void {
    if (!this.leaderTerm) throw new Error('only the leader can renew leases');
    const { id, grant } = tracked;
    this.rows.save({ id, grant, at, term: this.leaderTerm.term });
    tracked.writtenTo = at;
  }

  /**
   * One row per second costs little, and leaves the next instance an exact deadline. A row that is
   * written ahead costs the next instance another row, so it pays off only once this instance has
   * written several rows per lease.
   */
  private get writesAhead(): boolean {
    const uptimeSeconds = (this.platform.now() - this.startedAt) / 1_000;
    return this.rowsWritten >= (this.exactRowsMax ?? 2 * this.deadlines.size + uptimeSeconds);
  }

  private async continueLoading(loading: Generator<void, void>): Promise<void> {
    const isCurrent = () => this.loading === loading;
    try {
      await inPages(this.platform, afterPause(loading), isCurrent);
    } catch (error) {
      this.platform.abort(`lease deadlines: ${String(error)}`);
      return;
    }
    if (!isCurrent()) return;
    this.loading = null;
    this.savedWhileLoading.clear();
    this.onLoaded();
  }

  private *load(leaderTerm: LeaderTerm): Generator<void, void> {
    const rows = yield* this.readRows();
    const now = this.platform.wallTime();
    for (let after: bigint | null = null; ; yield) {
      const page: Lease[] = this.machine.leasePage(after, leasesPerPage);
      for (const lease of page) {
        const { id, grant, ttl } = lease;
        const stored = this.savedWhileLoading.has(id) ? this.rows.find(id) : rows.get(id);
        const row = rowOf(lease, leaderTerm, stored);
        if (ttl === 0) this.deadlines.end(lease);
        // The row was written ahead, or the clock was set back. The capped deadline is saved,
        // because otherwise each instance would restart the TTL.
        else if (this.restore(lease, row, leaderTerm, now).isLimited)
          rows.set(id, { id, grant, at: 0, term: leaderTerm.term });
        else if (row) rows.delete(id);
      }
      after = page.at(-1)?.id ?? null;
      if (page.length < leasesPerPage) break;
    }
    if (rows.size > 0) yield* this.correct([...rows.values()]);
  }

  private *readRows(): Generator<void, Map<bigint, DeadlineRow>> {
    const rows = new Map<bigint, DeadlineRow>();
    for (let after: bigint | null = null; ; yield) {
      const page: DeadlineRow[] = this.rows.page(after, leasesPerPage);
      for (const row of page) rows.set(row.id, row);
      after = page.at(-1)?.id ?? null;
      if (page.length < leasesPerPage) return rows;
    }
  }

  private *correct(rows: readonly DeadlineRow[]): Generator<void, void> {
    // The next instance corrects the rows.
    if (this.member.refusal) return;
    for (let from = 0; from < rows.length; from += leasesPerPage) {
      // The first page runs within the turn that started the load, and corrections must not.
      yield;
      this.platform.transaction(() => {
        for (const row of rows.slice(from, from + leasesPerPage)) this.correctOne(row);
      });
    }
  }

  private correctOne(row: DeadlineRow): void {
    // The grant has yet to be applied again.
    if (row.term === this.leaderTerm?.term && row.grant > this.machine.appliedIndex) return;
    const tracked = this.deadlines.find(row.id);
    if (row.term !== this.leaderTerm?.term || row.grant !== tracked?.grant)
      this.rows.removeOld(row);
    // An earlier instance wrote this row ahead. Uncorrected, it would give the lease another TTL
    // after each restart.
    else if (tracked.writtenTo === 0) this.save(tracked, tracked.at);
  }
}

function* afterPause(pages: Generator<void, void>): Generator<void, void> {
  yield;
  yield* pages;
}

function deadline({ ttl }: Lease, from: number): number {
  return from + ttl * 1_000 + skewAllowanceMs;
}

/** The deadline that follows from the time in a grant's log entry, or 0 if that is unknown. */
function deadlineInLog(lease: Lease, time: number | null): number {
  return time === null ? 0 : onAlarmGrid(deadline(lease, time));
}

export function onAlarmGrid(at: number): number {
  return Math.ceil(at / alarmGridMs) * alarmGridMs;
}

/** A row from another term, or from another grant of this ID, is ignored (rule 7). */
function rowOf(lease: Lease, { term }: LeaderTerm, row?: DeadlineRow): DeadlineRow | undefined {
  return row?.term === term && row.grant === lease.grant ? row : undefined;
}
