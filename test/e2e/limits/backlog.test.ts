// @module-tag nightly
/** A backlog of scheduled calls (backlog.ts) on workerd, under Cloudflare's limits (worker.ts). */
import { expect, it } from 'vitest';
import { connect } from '../../../client/index.ts';
import { withServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';
import { limitedWorker } from './build.ts';
import type { Report } from './worker.ts';

const count = 120;

it('a backlog of tasks and procedures finishes with no refused subrequest', async () => {
  await withServer({ worker: limitedWorker }, async (server) => {
    const report = async () => (await fetch(`${server.url}/limits`)).json<Report>();
    const db = connect(server.url);
    await db.put('last', '');
    expect((await fetch(`${server.url}/backlog/${count}`)).status).toBe(200);
    // A request to the tenant would begin a new invocation, so only the report is watched.
    const fetches = async () => (await report()).calls.external;
    await expect
      .poll(fetches, { timeout: waits.job, interval: 250 })
      .toBeGreaterThanOrEqual(4 * count);
    await expect.poll(async () => (await db.scheduled.list().next()).done).toBe(true);

    const { refusals, depthMax } = await report();
    expect([refusals, server.log()]).toEqual([[], expect.not.stringContaining('has failed')]);
    expect(depthMax).toBeLessThanOrEqual(8);
    for (const [prefix, keys] of Object.entries({
      ship: count,
      bill: count,
      released: 3 * count,
    })) {
      const { items } = await db.list({ prefix: `${prefix}/` });
      expect(items.map((item) => item.text())).toEqual(Array(keys).fill('1'));
    }
  });
});
