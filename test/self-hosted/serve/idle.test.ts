// @module-tag long
// @module-tag linux
/**
 * An idle service costs nothing. After a burst of writes it sends no message, writes no row or file
 * and uses no CPU time until the next request.
 *
 *   IDLE_SECONDS  20  how long to observe (a full run: 60)
 */
import { globSync, statSync } from 'node:fs';
import { join } from 'node:path';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { processStat } from '../../../cli/system/processes.ts';
import type { MemberStatus } from '../../../src/common/protocol/member.ts';
import { Gateway } from '../../support/gateway.ts';
import { membersInSync } from '../../support/members-in-sync.ts';
import { startServer, withServer } from '../../support/server.ts';
import { numberFromEnvironment } from '../../support/settings.ts';

const idleSeconds = numberFromEnvironment('IDLE_SECONDS', 20);
const timeoutMs = 300_000 + idleSeconds * 1_000;
const quietWithinMs = 3_000;
/** A tick is 10 ms. */
const ticksAllowed = Math.max(3, Math.ceil(idleSeconds / 10));
const burstWrites = 200;
const tenants = ['default', ...Array.from({ length: 9 }, (_, index) => `tenant-${index}`)];

it(
  `an idle service does nothing for ${idleSeconds} s`,
  async () => {
    // The runtime's own CPU use depends on the machine's load, so an empty server runs as a
    // baseline.
    const empty = await startServer();
    await withServer({ members: 3 }, async (server) => {
      for (const tenant of tenants) await burst(server.url, tenant);
      await sleep(quietWithinMs);

      const first = await statusOfAll(server.url);
      const before = await statusOfAll(server.url);
      await sleep(100); // The status responses must be the last activity before the measurement.
      const filesBefore = databaseFiles(server.dataDir);
      const ticksBefore = cpuTicks(server.pid);
      const emptyBefore = cpuTicks(empty.pid);
      expect(Object.keys(filesBefore).length).toBeGreaterThanOrEqual(tenants.length * 3);

      await sleep(idleSeconds * 1_000);

      const ticks = cpuTicks(server.pid) - ticksBefore;
      const emptyTicks = cpuTicks(empty.pid) - emptyBefore;
      expect(databaseFiles(server.dataDir)).toEqual(filesBefore);
      const after = await statusOfAll(server.url);
      expect(after.said).toEqual(before.said);
      // Each status request reads some rows.
      expect(after.rowsRead - before.rowsRead).toBe(before.rowsRead - first.rowsRead);
      console.log(
        `${tenants.length} idle tenants, ${idleSeconds} s: ${ticks} ticks of 10 ms; none: ${emptyTicks}`,
      );
      expect(ticks).toBeLessThanOrEqual(ticksAllowed + 2 * emptyTicks);
      for (const members of before.said.values()) {
        for (const member of members) expect(member).toMatchObject({ atRest: true });
      }
    }).finally(() => empty.stop());
  },
  timeoutMs,
);

async function burst(url: string, tenant: string): Promise<void> {
  const gateway = new Gateway(url, tenant);
  const writes = Array.from({ length: burstWrites / tenants.length }, (_, index) =>
    gateway.put(`idle/${index}`, 'x'),
  );
  for (const outcome of await Promise.all(writes)) expect(outcome.acknowledged).toBe(true);
  await gateway.range({ key: 'idle/0' });
  await membersInSync(gateway);
  gateway.close();
}

interface StatusSnapshot {
  /** The members' status by tenant, without the counters that the status request itself changes. */
  readonly said: ReadonlyMap<string, readonly Partial<MemberStatus>[]>;
  readonly rowsRead: number;
}

async function statusOfAll(url: string): Promise<StatusSnapshot> {
  const said = new Map<string, Partial<MemberStatus>[]>();
  let rowsRead = 0;
  for (const tenant of tenants) {
    const gateway = new Gateway(url, tenant);
    const { members } = await gateway.status();
    expect(members.length).toBe(3);
    gateway.close();
    said.set(tenant, members.map(withoutStatusCounters));
    for (const { counters } of members) rowsRead += counters.rowsRead;
  }
  return { said, rowsRead };
}

function withoutStatusCounters(member: MemberStatus): Partial<MemberStatus> {
  // A slow commit is forgotten by the clock alone. The counters would show a new one.
  const { counters, commitMs: _, ...rest } = member;
  const requestsIn = { ...counters.requestsIn, status: 0 };
  return { ...rest, counters: { ...counters, requestsIn, rowsRead: 0 } };
}

/** Size and time of the last write of every file of every database. */
function databaseFiles(dataDir: string): Record<string, string> {
  const directory = join(dataDir, 'objects');
  const files = globSync('**/*.sqlite*', { cwd: directory });
  return Object.fromEntries(
    files.sort().map((file) => {
      const { size, mtimeMs } = statSync(join(directory, file));
      return [file, `${size} bytes, written at ${mtimeMs}`];
    }),
  );
}

/** User and system time of the process (proc(5): fields 14 and 15; the list starts at the third). */
function cpuTicks(pid: number): number {
  const fields = processStat(pid);
  if (fields === null) throw new Error(`no process ${pid}`);
  return Number(fields[11]) + Number(fields[12]);
}
