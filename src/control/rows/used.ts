/** The row that holds a tenant's daily usage (usage/daily.ts). */
import * as v from 'valibot';
import { usageDaysMax } from '../../common/protocol/limits.ts';
import { configOf } from '../../common/settings/config.ts';
import type { ControlEnv } from '../env.ts';
import { parseRow } from '../parse-row.ts';
import type { Row } from '../registry.ts';

export const usedKey = (id: string) => `used/${id}`;

type UsageCounters = readonly [requests: number, rowsWritten: number, awakeMs: number];

export interface DailyUsage {
  readonly day: number;
  /** The size of the database without the log, at the last report of the day. */
  readonly bytes: number;
  readonly lives: Readonly<Record<string, UsageCounters>>;
}

export interface UsageHistory {
  readonly name: string;
  /** The day on which the tenant's data was wiped. Absent while it still has data. */
  readonly wipedOn?: number;
  /** The last day that a KEEP_USAGE_DAYS below the default has deleted. */
  readonly deletedUntil?: number | undefined;
  /** The days that have a report, in ascending order. */
  readonly days: readonly DailyUsage[];
}

const counters = v.tuple([v.number(), v.number(), v.number()]);
const usedSchema: v.GenericSchema<UsageHistory> = v.object({
  name: v.string(),
  wipedOn: v.exactOptional(v.number()),
  days: v.array(
    v.object({ day: v.number(), bytes: v.number(), lives: v.record(v.string(), counters) }),
  ),
});

/** Throws InvalidRow. */
export const parseUsageHistory = (row: Row) => parseRow(usedSchema, row);

export function withoutOldDays(
  env: ControlEnv,
  history: UsageHistory,
  today: number,
): UsageHistory {
  const { keepUsageDays } = configOf(env);
  // One older day is kept, because it gives the size of the data until the next report.
  const oldest = history.days.findLast(({ day }) => day <= today - keepUsageDays);
  if (oldest === undefined || oldest === history.days[0]) return history;
  const days = history.days.filter(({ day }) => day >= oldest.day);
  return {
    ...history,
    days,
    ...(keepUsageDays < usageDaysMax && { deletedUntil: oldest.day - 1 }),
  };
}
