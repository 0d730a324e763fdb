import type { Client } from 'quorate/client';
import type { Admin } from 'quorate/client/admin';

/**
 * Writes one report a day, however often the cron trigger fires. The lock keeps runs from overlapping, and
 * the report marks the day as done. If a run fails, the next trigger repeats it.
 */
export async function writeDailyReport(db: Client, admin: Admin, time: Date): Promise<void> {
  const key = `reports/${time.toISOString().slice(0, 10)}`;
  await db.withLock('locks/daily-report', async (lock) => {
    if (await db.get(key)) return;
    const report = { customers: 0, bytes: 0 };
    for await (const { usage } of admin.tenants.list({ label: 'customer', signal: lock.signal })) {
      report.customers += 1;
      report.bytes += usage?.bytes ?? 0;
    }
    // This fails if another run has taken over the lock.
    await lock.put(key, report);
  });
}
