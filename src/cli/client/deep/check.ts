/**
 * `quorate check --deep`: uses a deployment as several clients would, while its leader moves, and
 * prints a report. It writes below a prefix of its own, with a lease that ends the keys.
 */
import { randomBytes } from 'node:crypto';
import { QuorateError } from '../../../client/index.ts';
import type { Duration } from '../../../client/time.ts';
import type { Connection } from '../connection.ts';
import { letLead } from './leaders.ts';
import { clients, Load } from './load.ts';
import { rowsOfPut, statusOrNull } from './members.ts';
import { type Limits, printReport, reportOf } from './report.ts';

export interface DeepOptions extends Limits {
  readonly forMs: number;
  readonly everyMs: number;
  readonly version: string | null;
}

const leaseMinMs = 300_000;

/** Returns the exit code. Throws QuorateError if the service refuses the first write. */
export async function checkDeeply(connection: Connection, options: DeepOptions): Promise<number> {
  const { forMs, everyMs } = options;
  const { db } = connection;
  const prefix = `quorate-check/${randomBytes(6).toString('hex')}/`;
  // Not renewed while the clients run: a renewal that fails would end their keys.
  const ttl: Duration = `${Math.ceil(Math.max(leaseMinMs, 4 * forMs) / 1_000)}s`;
  const requests = clients * Math.ceil(forMs / everyMs);
  console.error(
    `This check wakes the tenant, or creates it. ${clients} clients will send up to ${requests} requests in ` +
      `${Math.ceil(forMs / 1_000)} s.\nHalf of the requests are writes, all under ${prefix}. These keys ` +
      `expire within ${ttl}.\nIf your token can transfer leadership, each member takes a turn as leader.`,
  );
  const lease = await db.leases.grant(ttl);
  try {
    const put = (n: number) => db.put(`${prefix}rows`, String(n), { lease });
    await put(0);
    const rows = await rowsOfPut(connection, put).catch((error) => {
      if (error instanceof QuorateError) return error.code;
      throw error;
    });
    const untilMs = performance.now() + forMs;
    const load = new Load(db, { prefix, lease: lease.id, everyMs, untilMs });
    const leaders = await letLead(connection, untilMs);
    const operations = await load.finish();
    const status = await statusOrNull(connection);
    // The end of the lease deletes keys, which the history does not have.
    const isLeaseKept = !lease.signal.aborted;
    const found = { operations, codes: load.codes, isLeaseKept, leaders, rows, status };
    const report = reportOf(found, options);
    printReport(connection.isJson, report);
    return report.ok ? 0 : 1;
  } finally {
    await lease
      .end()
      .catch(() => console.error(`Could not delete the test keys. They expire within ${ttl}.`));
  }
}
