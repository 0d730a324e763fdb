/**
 * Each tenant's daily usage, as its members have counted it (src/node-do/upkeep/meter.ts).
 *
 * `used/{id}` holds all days of one tenant. It outlives the tenant's record, until KEEP_USAGE_DAYS after
 * the purge. A day keeps the highest figures of each member instance that counted on it, so a
 * repeated report counts once.
 */

import { isScratchId } from '../../common/protocol/drill.ts';
import type { CountedDay, CountedUse } from '../../common/reports/usage.ts';
import { configOf } from '../../common/settings/config.ts';
import { dayMs } from '../../common/util/parse-time.ts';
import { agreedTime } from '../agreed-time.ts';
import { dueKey, jobIds } from '../jobs/job.ts';
import {
  type ControlContext,
  type RegistryChange,
  type RowReader,
  readRow,
  tenantKey,
} from '../registry.ts';
import { mayBeImplicit } from '../rows/implicit.ts';
import { deletedKey, parseRecord, retiredKey } from '../rows/record.ts';
import {
  type DailyUsage,
  parseUsageHistory,
  type UsageHistory,
  usedKey,
  withoutOldDays,
} from '../rows/used.ts';

/**
 * Each member instance picks a counter ID for each day, and few members start and stop on one day.
 */
const instancesPerDayMax = 30;

export const dayOf = (atMs: number) => Math.floor(atMs / dayMs);

export type UsageWrites = Pick<RegistryChange, 'unchanged' | 'put'>;
export const noWrites: UsageWrites = { unchanged: [], put: [] };

/** The writes that store a report's counters. */
export async function counterWrites(
  context: ControlContext,
  read: RowReader,
  use: CountedUse,
): Promise<UsageWrites> {
  if (use.days.length === 0 || isScratchId(use.id)) return noWrites;
  const guard = await recordOf(read, use);
  // The registry does not know the tenant, or has wiped it.
  if (guard === null) return noWrites;
  const key = usedKey(use.id);
  const row = await read(key);
  const today = dayOf(await agreedTime(context));
  const history = withReport(row && parseUsageHistory(row), use, today);
  const text = JSON.stringify(withoutOldDays(context.env, history, today));
  if (text === row?.text) return noWrites;
  return { unchanged: [guard, [key, row?.modRevision ?? 0n]], put: [[key, text]] };
}

async function recordOf(
  read: RowReader,
  { id, name }: CountedUse,
): Promise<readonly [key: string, modRevision: bigint] | null> {
  const holder = await read(tenantKey(name));
  if (holder && parseRecord(holder).tenant.id === id) return [holder.key, holder.modRevision];
  const isImplicit = holder === null && mayBeImplicit({ id, name });
  if (isImplicit && (await read(retiredKey(name))) === null) return [retiredKey(name), 0n];
  const deleted = await read(deletedKey(id));
  return deleted && [deleted.key, deleted.modRevision];
}

function withReport(
  stored: UsageHistory | null,
  { name, bytes, days }: CountedUse,
  today: number,
): UsageHistory {
  const all = new Map(stored?.days.map((usage) => [usage.day, usage]));
  const last = Math.max(...days.map(({ day }) => day));
  for (const counted of days) {
    const { day } = counted;
    // That member's clock was wrong.
    if (day > today + 1) continue;
    const before = all.get(day);
    all.set(day, {
      ...before,
      day,
      bytes: before === undefined || day === last ? bytes : before.bytes,
      lives: withInstanceCounters(before?.lives ?? {}, counted),
    });
  }
  const { wipedOn: _, ...rest } = stored ?? {};
  return { ...rest, name, days: [...all.values()].sort((a, b) => a.day - b.day) };
}

function withInstanceCounters(
  instances: DailyUsage['lives'],
  { life: instance, requests, rowsWritten, awakeMs }: CountedDay,
): DailyUsage['lives'] {
  const stored = instances[instance];
  if (stored === undefined && Object.keys(instances).length >= instancesPerDayMax) return instances;
  const [a, b, c] = stored ?? [0, 0, 0];
  return {
    ...instances,
    [instance]: [Math.max(a, requests), Math.max(b, rowsWritten), Math.max(c, awakeMs)],
  };
}

/** The writes that close a purged tenant's usage, and schedule its expiry. */
export async function closeUsageWrites(context: ControlContext, id: string): Promise<UsageWrites> {
  const key = usedKey(id);
  const row = await readRow(context, key);
  if (row === null) return { unchanged: [[key, 0n]], put: [] };
  const now = await agreedTime(context);
  const ended: UsageHistory = { ...parseUsageHistory(row), wipedOn: dayOf(now) };
  const keptMs = configOf(context.env).keepUsageDays * dayMs;
  const expiryJob = [dueKey(now + keptMs, jobIds.expiry(key)), ''] as const;
  return {
    unchanged: [[key, row.modRevision]],
    put: [[key, JSON.stringify(ended)], expiryJob],
  };
}
