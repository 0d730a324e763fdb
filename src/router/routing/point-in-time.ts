/** Parameters and fields that name a point in the history of the keys: a revision or a time. */
import { dateMs } from '../../common/runtime/clock.ts';
import { endOfRange, type PointInTime, parsePointInTime } from '../../common/util/parse-time.ts';
import { param } from './params.ts';
import { Refusal } from './problems.ts';

const expected =
  'a revision like 42, or a time like 2026-12-21T10:00Z, 2026-12-21T11:00+01:00, 2026-12-21 (in UTC), yesterday, 2h (ago) or @1797847200 (Unix time)';

/** The largest expected difference between the clocks of a client, the router and the leader. */
const skewMs = 60_000;

export const pointInTimeParam = param<PointInTime>(
  { type: 'string' },
  (text) => parsePointInTime(text, dateMs()),
  expected,
);

/** Parses the `at` field of a body. Throws Refusal. */
export function requirePointInTime(at: string | number): PointInTime {
  const point = parsePointInTime(String(at), dateMs());
  if (point === null) throw new Refusal('bad-request', `at must be ${expected}`);
  return point;
}

export function refuseFuture(timeMs: number): void {
  if (timeMs > dateMs() + skewMs)
    throw new Refusal('future-revision', `${new Date(timeMs).toISOString()} is in the future`);
}

/**
 * The inclusive range that `from` and `to` name. Throws Refusal if it cannot contain a change, because
 * an empty list would claim that nothing changed.
 */
export function pointInTimeRange(from: PointInTime | null, last: PointInTime | null) {
  const to = last && endOfRange(last);
  if (from && 'timeMs' in from) refuseFuture(from.timeMs);
  if (from && to && isReversed(from, to)) {
    const detail = `from (${textOf(from)}) is after to (${textOf(to)}), so the range is empty; swap them`;
    throw new Refusal('bad-request', detail);
  }
  return { from, to };
}

function isReversed(from: PointInTime, to: PointInTime): boolean {
  if ('timeMs' in from) return 'timeMs' in to && from.timeMs > to.timeMs;
  // A client that polls from its last revision + 1 up to the current one may have nothing to read.
  return 'revision' in to && from.revision > to.revision + 1;
}

function textOf(point: PointInTime): string {
  return 'timeMs' in point ? new Date(point.timeMs).toISOString() : `revision ${point.revision}`;
}
