/**
 * A day of many quiet customers, each with a store that is opened by its ID. Every request meets a new isolate,
 * because among so many customers, an isolate seldom serves the same one twice.
 */
import { dayMs } from '../../src/api/util/parse-time.ts';
import { median } from '../support/statistics.ts';
import { applications, withSite } from './applications.ts';
import { prices } from './bill.ts';
import { bundleFile } from './bundle.ts';
import type { Operation } from './customers.worker.ts';
import type { Usage } from './object.ts';

export interface Customers {
  readonly name: string;
  readonly operation: Operation;
  /** Each customer's requests. */
  readonly perDay: number;
  readonly reports: 'continuous' | 'daily';
}

export const customerRows: readonly Customers[] = (
  [
    ['A payment an hour', 'pay', 24],
    ['A get an hour', 'get', 24],
    ['A payment a day', 'pay', 1],
  ] as const
).flatMap(([name, operation, perDay]) =>
  (['continuous', 'daily'] as const).map((reports) => ({ name, operation, perDay, reports })),
);

const worker = await bundleFile('bench/app/customers.worker.ts');
const hourMs = 3_600_000;

/** The figures are for one request. The day runs from 08:00 UTC, so it includes one night's reports. */
export function measureCustomers({ operation, perDay, reports }: Customers, count: number) {
  const vars = { ...applications.operations.vars, USAGE_REPORTS: reports };
  return withSite({ ...applications.operations, vars }, async (site) => {
    const { world } = site;
    const send = async (name: Operation, id: string) => {
      const startMs = world.now;
      await world.settle(site.newIsolate('weur', worker)(`/${name}/${id}`));
      return world.now - startMs;
    };
    await world.pass(dayMs - (Date.now() % dayMs) + 6 * hourMs);
    const ids = [];
    for (let n = 0; n < count; n += 1) {
      const { id } = await site.operate<{ id: string }>('PUT', `/admin/tenants/customer-${n}`, {});
      await send('topUp', id);
      ids.push(id);
    }
    await world.pass(2 * hourMs);

    let registryCalls = 0;
    site.onCall = (from, to) => {
      if (to.startsWith('_system/') && !from.startsWith('_system/')) registryCalls += 1;
    };
    const before = site.readUsage();
    const latencies = [];
    // Each round takes half of its interval, which keeps the daily requests before midnight.
    const halfMs = dayMs / perDay / 2;
    for (let round = 0; round < perDay; round += 1) {
      for (const id of ids) {
        latencies.push(await send(operation, id));
        await world.pass(halfMs / count);
      }
      await world.pass(halfMs);
    }
    const after = site.readUsage();
    const dollars = (Object.keys(prices) as (keyof Usage)[])
      .map((name) => (after[name] - before[name]) * prices[name])
      .reduce((sum, part) => sum + part);
    return {
      latencyMs: median(latencies),
      registryCalls: registryCalls / latencies.length,
      dollarsPerMillion: (dollars / latencies.length) * 1e6,
    };
  });
}
