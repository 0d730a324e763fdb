/** Reads the stored usage (daily.ts) as one item for each day. */
import { dayMs } from '../../common/util/parse-time.ts';
import { type ControlContext, readRow } from '../registry.ts';
import { type DailyUsage, parseUsageHistory, type UsageHistory, usedKey } from '../rows/used.ts';

interface UsageItem {
  readonly day: string;
  readonly name: string;
  readonly id: string;
  readonly requests: number;
  readonly rows_written: number;
  readonly awake_seconds: number;
  readonly bytes: number;
}

/** One tenant's usage from the day `from` to the day `last`. */
export async function usageOf(
  context: ControlContext,
  id: string,
  from: number,
  last: number,
): Promise<UsageItem[]> {
  const row = await readRow(context, usedKey(id));
  return row ? itemsOf(id, parseUsageHistory(row), from, last) : [];
}

/** A day without a report has no activity, and the same data size as the day before. */
export function itemsOf(
  id: string,
  { name, wipedOn, days }: UsageHistory,
  from: number,
  last: number,
): UsageItem[] {
  const items: UsageItem[] = [];
  const byDay = new Map(days.map((entry) => [entry.day, entry]));
  let bytes = days.findLast((entry) => entry.day < from)?.bytes;
  for (let day = from; day <= Math.min(last, wipedOn ?? last); day += 1) {
    const used = byDay.get(day);
    bytes = used?.bytes ?? bytes;
    if (bytes === undefined) continue;
    const [requests, rows_written, awakeMs] = sumOf(used);
    const awake_seconds = awakeMs / 1_000;
    items.push({ day: formatDay(day), name, id, requests, rows_written, awake_seconds, bytes });
  }
  return items;
}

function sumOf(used: DailyUsage | undefined): readonly [number, number, number] {
  return Object.values(used?.lives ?? {}).reduce<[number, number, number]>(
    ([a, b, c], entry) => [a + entry[0], b + entry[1], c + entry[2]],
    [0, 0, 0],
  );
}

export const formatDay = (day: number) => new Date(day * dayMs).toISOString().slice(0, 10);
