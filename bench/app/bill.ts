/** A workload's cost over the whole lifetime of its data. */

import { prices, type Usage } from '../support/cloudflare.ts';
import type { Site } from './applications.ts';

/** The usage of one request. */
export interface Bill extends Usage {
  readonly dollarsPerMillion: number;
}

/** `count` requests at an average rate. */
export interface Load {
  readonly perSecond: number;
  readonly count: number;
  /**
   * The seconds that are not counted at the start. They must exceed every TTL, so that as many keys expire
   * during the rest as are created. Without this, the count continues until the last key has expired, which
   * overstates the cost of expiry because it shares no work with requests.
   */
  readonly runInSeconds?: number;
}

/** Longer than every TTL, and than the delay of a tenant's last report to the registry. */
const idleAfterMs = 30 * 3_600_000;

/** Throws if more than `kept` keys remain. */
async function compact(site: Site, kept: number): Promise<void> {
  for (const tenant of site.tenants) {
    const { count, revision } = await site.operate<{ count: number; revision: number }>(
      'GET',
      `/t/${tenant}/v1/kv?prefix=&limit=1`,
    );
    if (count > kept) throw new Error(`${count} keys of ${tenant} have not expired`);
    await site.operate('POST', `/t/${tenant}/v3/kv/compaction`, { revision });
  }
  await site.world.pass(idleAfterMs);
  if (!site.world.isQuiet) throw new Error('the deployment has not become idle');
}

/**
 * Counts the work of all objects, including the registry's, and a final compaction of the history. `send`
 * starts the load. `kept` is the number of keys without a TTL.
 */
export async function billOf(
  site: Site,
  { count, runInSeconds = 0 }: Load,
  send: () => Promise<unknown>,
  kept = 0,
): Promise<Bill> {
  const { world } = site;
  await world.pass(idleAfterMs);
  let first = site.readUsage();
  if (runInSeconds > 0)
    world.schedule(runInSeconds * 1_000, () => {
      first = site.readUsage();
    });
  await world.settle(send());
  const sent = site.readUsage();
  await world.pass(idleAfterMs);
  const expired = site.readUsage();
  await compact(site, kept);
  const compacted = { ...site.readUsage(), workerRequests: expired.workerRequests };

  const last = runInSeconds > 0 ? sent : expired;
  const counted = last.workerRequests - first.workerRequests;
  const bill = { ...last, dollarsPerMillion: 0 };
  for (const name of Object.keys(prices) as (keyof Usage)[]) {
    bill[name] = (last[name] - first[name]) / counted + (compacted[name] - expired[name]) / count;
    bill.dollarsPerMillion += bill[name] * prices[name] * 1e6;
  }
  return bill;
}
