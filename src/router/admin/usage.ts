/**
 * GET /admin/usage: each tenant's daily usage. The data comes from the registry, so no tenant is
 * contacted. With `fresh`, the first pages bring that data up to date, and may have no items.
 */

import { usageDaysMax } from '../../common/protocol/limits.ts';
import type { TenantId } from '../../common/protocol/member.ts';
import { type Admin, dailyUsage } from '../../common/protocol/responses/admin.ts';
import { dayOpenMs } from '../../common/reports/usage.ts';
import { dateMs } from '../../common/runtime/clock.ts';
import { configOf } from '../../common/settings/config.ts';
import { spelled } from '../../common/settings/variable-names.ts';
import { dayMs, parsePointInTime } from '../../common/util/parse-time.ts';
import { type InvalidRow, parseEach } from '../../control/parse-row.ts';
import { keyAfter, prefixEnd, type Row, readRows } from '../../control/registry.ts';
import { parseUsageHistory, usedKey } from '../../control/rows/used.ts';
import { dayOf } from '../../control/usage/daily.ts';
import { formatDay, itemsOf } from '../../control/usage/days.ts';
import {
  isRefreshPosition,
  type Refreshed,
  refreshTenant,
  refreshTenants,
} from '../../control/usage/refresh.ts';
import { prefers } from '../http/accept.ts';
import { type Call, json } from '../routing/call.ts';
import { nextLink } from '../routing/next-link.ts';
import { choice, flag, param, type QueryOf, timeout } from '../routing/params.ts';
import { Refusal } from '../routing/problems.ts';
import { invalidField } from './invalid-rows.ts';

const rowsMax = 10_000;
/** Each tenant's row can be about 20 kB. */
const tenantsPerRead = 100;
const tenantsMax = 1_000;

const day = param(
  { type: 'string', format: 'date' },
  (text) => {
    const point = parsePointInTime(text, dateMs());
    if (point === null || 'revision' in point) return null;
    // Usage is counted by UTC day, so any other time of day would have to be rounded.
    return point.timeMs % dayMs === 0 ? dayOf(point.timeMs) : null;
  },
  'a day in UTC, like 2026-12-21, today or yesterday',
);

const idPattern = /^[a-z0-9_-]{1,63}$/;

export const usageQuery = {
  from: day,
  to: day,
  id: param({ type: 'string' }, (text) => (idPattern.test(text) ? text : null), 'a tenant ID'),
  as: choice('json', 'csv'),
  fresh: flag,
  cursor: param(
    { type: 'string' },
    (text) => (idPattern.test(text) || isRefreshPosition(text) ? text : null),
    'the next_cursor of the previous page',
  ),
  timeout,
};

type Query = QueryOf<typeof usageQuery>;
type Item = Admin['usage']['items'][number];

const idOf = ({ key }: Row) => key.slice(usedKey('').length);

/**
 * Returns usage sorted by tenant, then by day. `from` and `to` are inclusive UTC days, and default
 * to today.
 */
export async function readUsage(call: Call, query: Query): Promise<Response> {
  const today = dayOf(dateMs());
  const to = query.to ?? Math.max(today, query.from ?? today);
  const from = query.from ?? to;
  if (from > to) throw new Refusal('bad-request', 'from must not be after to');
  if (to - from >= usageDaysMax)
    throw new Refusal('bad-request', `from and to must be at most ${usageDaysMax} days apart`);
  const last = Math.min(to, today);
  const { keepUsageDays } = configOf(call.env);
  let deletedUntil = keepUsageDays < usageDaysMax ? today - keepUsageDays : -Infinity;
  const itemsIn = (row: Row) => {
    const history = parseUsageHistory(row);
    // The setting may have been raised since.
    deletedUntil = Math.max(deletedUntil, history.deletedUntil ?? -Infinity);
    return itemsOf(idOf(row), history, from, last);
  };
  const { next, missed } = await refresh(call, query);
  const unknown = `the usage of ${missed.join(', ')} may be incomplete, because a member did not respond or runs an older version`;
  // A bill must not be short without anyone noticing, and programs that read CSV seldom read headers.
  if (missed.length > 0 && isCsv(call, query.as))
    throw new Refusal('not-ready', `${unknown}. Try again, or omit fresh`);
  const firstOpenDay = dayOf(dateMs() - dayOpenMs);
  const withWarning = (response: Response) => {
    const warnings = [
      from <= deletedUntil &&
        `usage before ${formatDay(deletedUntil + 1)} may be incomplete, because ${spelled('KEEP_USAGE_DAYS')} has shortened the history`,
      !query.fresh &&
        (to >= firstOpenDay
          ? `usage from ${formatDay(Math.max(from, firstOpenDay))} on may be incomplete, because tenants report a day until 06:00 UTC on the next. To query them now, pass --fresh (fresh=true)`
          : 'the usage may be incomplete, because it omits any member that has not reached the registry. To query the members, pass --fresh (fresh=true)'),
      missed.length > 0 && unknown,
    ].filter(Boolean);
    if (warnings.length > 0) response.headers.set('kv-warning', warnings.join('; '));
    return response;
  };
  if (next !== null) return withWarning(usageResponse(call, query.as, [], next));
  if (query.id !== null) {
    const rows = await readRows(call, usedKey(query.id), '', 1);
    return withWarning(usageResponse(call, query.as, rows.flatMap(itemsIn), null));
  }
  const tenantLimit = Math.min(tenantsMax, Math.floor(rowsMax / (to - from + 1)));
  const items: Item[] = [];
  const invalid: InvalidRow[] = [];
  let cursor = isRefreshing(query) ? null : query.cursor;
  for (let left = tenantLimit; left > 0;) {
    const limit = Math.min(left, tenantsPerRead);
    const after = cursor === null ? usedKey('') : keyAfter(usedKey(cursor));
    const rows = await readRows(call, after, prefixEnd(usedKey('')), limit);
    const parsed = parseEach(rows, itemsIn);
    items.push(...parsed.valid.flat());
    invalid.push(...parsed.invalid);
    cursor = rows.map(idOf).at(-1) ?? cursor;
    left -= limit;
    if (rows.length < limit) cursor = null;
    if (cursor === null) break;
  }
  return withWarning(usageResponse(call, query.as, items, cursor, invalid));
}

const isRefreshing = ({ fresh, cursor }: Query) =>
  cursor === null ? fresh : isRefreshPosition(cursor);

async function refresh(call: Call, query: Query): Promise<Refreshed> {
  if (!isRefreshing(query)) return { next: null, missed: [] };
  if (query.id === null) return refreshTenants(call, query.cursor);
  const isComplete = await refreshTenant(call.env, query.id as TenantId);
  return { next: null, missed: isComplete ? [] : [query.id] };
}

const isCsv = (call: Call, as: Query['as']) =>
  as === null ? prefers(call.request, 'text/csv', 'application/json') : as === 'csv';

function usageResponse(
  call: Call,
  as: Query['as'],
  items: readonly Item[],
  next_cursor: string | null,
  invalid: readonly InvalidRow[] = [],
): Response {
  const headers = { vary: 'accept', ...nextLink(call, next_cursor) };
  if (!isCsv(call, as)) return json({ items, next_cursor, ...invalidField(invalid) }, headers);
  // CSV cannot report that a tenant is missing, and a bill must not omit one silently.
  if (invalid[0]) throw invalid[0];
  const names = Object.keys(dailyUsage.entries) as (keyof Item)[];
  const lines = [names, ...items.map((row) => names.map((name) => cellOf(row[name])))];
  const type = { 'content-type': 'text/csv; charset=utf-8' };
  return new Response(lines.map((cells) => `${cells.join()}\r\n`).join(''), {
    headers: { ...headers, ...type },
  });
}

/**
 * Escapes a name that begins with a hyphen, which a spreadsheet would treat as a formula. Names
 * contain no commas or quotes.
 */
function cellOf(value: string | number): string {
  return typeof value === 'string' && value.startsWith('-') ? `'${value}` : String(value);
}
