/** Single requests to a tenant that is awake, for the README's table. The leader, or the plain object, is in Europe. */
import { median } from '../support/statistics.ts';
import { applications, withSite } from './applications.ts';
import { bundleFile } from './bundle.ts';
import type { Origin } from './cloud.ts';
import type { Operation } from './customers.worker.ts';

const worker = await bundleFile('bench/app/customers.worker.ts');

/** Each tenant's settings. The plain object has none. */
export const stores = {
  'Three members': { size: 3 },
  'One member': { size: 1 },
  'Plain Durable Object': undefined,
};

/** Returns the median latencies of a get and a payment from Europe, and of a payment from Asia. */
export const measureRequests = (settings: object | undefined) =>
  withSite(settings ? applications.operations : applications.plainCustomers, async (site) => {
    const { world } = site;
    const { id } = settings
      ? await site.operate<{ id: string }>('PUT', '/admin/tenants/shop', settings)
      : { id: 'shop' };
    async function msOf(operation: Operation, origin: Origin, count = 9): Promise<number> {
      const isolate = site.newIsolate(origin, settings && worker);
      const times: number[] = [];
      while (times.length < count) {
        await world.pass(1_000);
        const sinceMs = world.now;
        await world.settle(isolate(`/${operation}/${id}`));
        times.push(world.now - sinceMs);
      }
      return median(times);
    }
    await msOf('topUp', 'weur', 1);
    return [await msOf('get', 'weur'), await msOf('pay', 'weur'), await msOf('pay', 'apac')];
  });
