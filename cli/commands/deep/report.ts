/**
 * The report of a deep check. It contains no token, no address, and none of the tenant's keys or
 * values.
 */
import { checkLinearizability, explanation } from '../../linearizability/check.ts';
import {
  type CompletedOperation,
  isCompleted,
  type Operation,
} from '../../linearizability/history.ts';
import { memberTable, print } from '../output.ts';
import { percentile } from '../percentile.ts';
import type { Leaders, Span } from './leaders.ts';
import type { Status } from './members.ts';

export interface Limits {
  /** The fraction of requests that may fail. */
  readonly errors: number;
  readonly p99Ms?: number | undefined;
}

interface ReportOptions extends Limits {
  readonly version: string | null;
}

interface Findings {
  readonly operations: readonly Operation[];
  readonly codes: Readonly<Record<string, number>>;
  readonly isLeaseKept: boolean;
  readonly leaders: Leaders;
  /** The rows written per put, or the reason why that is unknown. */
  readonly rows: number | string;
  readonly status: Status | null;
}

/** A field is null if its value is unknown. */
export interface Report {
  readonly ok: boolean;
  readonly at: string;
  /** The version of the program `quorate`, not of the service. */
  readonly version: string | null;
  readonly linearizable: boolean | null;
  /** The contradiction, or the reason why nothing is known. */
  readonly contradiction?: string;
  readonly answers: number;
  readonly errors: number;
  /** Writes whose outcome is unknown. They count in neither `answers` nor `errors`. */
  readonly unknown: number;
  readonly codes: Readonly<Record<string, number>>;
  readonly p50_ms: number | null;
  readonly p99_ms: number | null;
  readonly leader_moves: number;
  readonly slowest_while_moving_ms: number | null;
  /** The rows that all members together write for a put with a lease. */
  readonly rows_per_put: number | null;
  readonly members: readonly MemberReport[] | null;
  readonly notes: readonly string[];
}

interface MemberReport {
  readonly place: number;
  readonly region: string | null;
  readonly round_trips_ms: Readonly<Record<string, number>>;
  /** The median latencies while this member was the leader. */
  readonly get_p50_ms: number | null;
  readonly put_p50_ms: number | null;
}

export function reportOf(
  findings: Findings,
  { version, errors: share, p99Ms }: ReportOptions,
): Report {
  const { operations, codes, leaders, rows, status } = findings;
  const succeeded = operations.filter(isCompleted);
  const errors = operations.filter(({ outcome }) => outcome.type === 'failed').length;
  const judged = judge(findings);
  const p99 = latencyOf(succeeded, 0.99);
  const isFastEnough = p99 !== null && p99 <= (p99Ms ?? Number.POSITIVE_INFINITY);
  const hasFewErrors = errors <= share * (succeeded.length + errors);
  return {
    ok: judged.linearizable === true && isFastEnough && hasFewErrors,
    at: new Date().toISOString(),
    version,
    ...judged,
    answers: succeeded.length,
    errors,
    unknown: operations.length - succeeded.length - errors,
    codes,
    p50_ms: latencyOf(succeeded, 0.5),
    p99_ms: p99,
    leader_moves: leaders.moves.length,
    slowest_while_moving_ms: latencyOf(succeeded.filter(isDuring(leaders.moves)), 1),
    rows_per_put: typeof rows === 'number' ? rounded(rows) : null,
    members: status?.members.map((member) => memberReport(member, succeeded, leaders)) ?? null,
    notes: notesOn(findings),
  };
}

export function emptyReport(options: ReportOptions): Report {
  const leaders = { moves: [], tenures: [], notes: [] };
  const none = { operations: [], codes: {}, isLeaseKept: true, leaders, rows: '', status: null };
  return { ...reportOf(none, options), linearizable: null, notes: [] };
}

function notesOn({ leaders, rows, status }: Findings): string[] {
  return [
    ...leaders.notes,
    ...(typeof rows === 'string' ? [`Unknown: rows written per put (${rows}).`] : []),
    ...(status === null ? ['Unknown: the members (their status is unavailable).'] : []),
  ];
}

export function judge({ operations, isLeaseKept }: Pick<Findings, 'operations' | 'isLeaseKept'>) {
  if (!isLeaseKept)
    return { linearizable: null, contradiction: 'the test keys may have expired during the check' };
  const verdict = checkLinearizability({ operations });
  if (verdict.verdict === 'linearizable') return { linearizable: true };
  const isDecided = verdict.verdict === 'not linearizable';
  return { linearizable: isDecided ? false : null, contradiction: explanation(verdict) };
}

function memberReport(
  { place, region = null, roundTrips = [] }: Status['members'][number],
  succeeded: readonly CompletedOperation[],
  { tenures }: Leaders,
): MemberReport {
  const own = tenures.filter((tenure) => tenure.slot === place);
  const during = succeeded.filter(({ invokedMs, completedMs }) =>
    own.some(({ sinceMs, untilMs }) => invokedMs >= sinceMs && completedMs <= untilMs),
  );
  const median = (kind: 'get' | 'put') => {
    const isAlike = ({ call }: Operation) =>
      call.compares.length === 0 && call.success[0]?.kind === kind;
    return latencyOf(during.filter(isAlike), 0.5);
  };
  return {
    place,
    region,
    get_p50_ms: median('get'),
    put_p50_ms: median('put'),
    round_trips_ms: Object.fromEntries(roundTrips.map((trip) => [trip.place, trip.ms])),
  };
}

/** Returns a predicate for the requests that were in flight during one of these spans. */
function isDuring(spans: readonly Span[]) {
  return ({ invokedMs, completedMs }: Operation) =>
    spans.some(({ sinceMs, untilMs }) => invokedMs <= untilMs && completedMs >= sinceMs);
}

/** Returns this percentile of the operations' latency, or null if there are none. */
function latencyOf(succeeded: readonly CompletedOperation[], share: number): number | null {
  const times = succeeded.map(({ invokedMs, completedMs }) => completedMs - invokedMs);
  return times.length > 0 ? rounded(percentile(times, share)) : null;
}

function rounded(value: number): number {
  return Math.round(value * 10) / 10;
}

export function printReport(isJson: boolean, report: Report): void {
  if (isJson) {
    print(true, report, []);
    return;
  }
  const { linearizable, contradiction, members, notes, codes, ...rest } = report;
  const verdictText = linearizable === null ? 'not known' : linearizable ? 'yes' : 'NO';
  const figures = Object.entries(rest).map(([name, value]) => [name, value ?? 'not known']);
  print(false, null, [['linearizable', verdictText], ...figures]);
  for (const [code, count] of Object.entries(codes)) console.log(`${count} x ${code}`);
  if (members) {
    const rows = members.map((member) => ({
      ...member,
      round_trips_ms: Object.entries(member.round_trips_ms)
        .map(([place, ms]) => `to ${place}: ${ms}`)
        .join(', '),
    }));
    const fields = ['region', 'get_p50_ms', 'put_p50_ms', 'round_trips_ms'];
    print(false, null, [[], ...memberTable(rows, fields)]);
  }
  console.log(`\n${[...notes, ...(contradiction ? [contradiction] : [])].join('\n')}`);
}
