/** The application of the limited Worker: a backlog of scheduled calls that make many subrequests. */
import { type Client, procedure, task } from '../../../client/index.ts';
import { openTenant } from '../../../src/embed/open-tenant.ts';

const release = procedure('release', (tx, _: undefined, context) => {
  tx.increment(`released/${context?.id}`);
});

/** `bill` opens its own tenant, as a function that it shares with the Worker would. */
const tasks = ['ship', 'bill'].map((name) =>
  task(
    name,
    async (_: undefined, { id, env, db: given }) => {
      const db = name === 'bill' ? openTenant(env, 'default') : given;
      const WAREHOUSE: Pick<Fetcher, 'fetch'> = Object(env).WAREHOUSE;
      await db.get(`released/${id}`);
      await WAREHOUSE.fetch('https://warehouse.example.com/orders');
      await db.transaction(async (tx) => {
        await tx.get(`${name}/${id}`);
        tx.increment(`${name}/${id}`);
        tx.schedule(release, undefined, { id: `${name}-${id}` });
      });
      await WAREHOUSE.fetch('https://warehouse.example.com/receipts');
      await db.put('last', id);
    },
    { concurrency: 16 },
  ),
);

export const functions = [release, ...tasks];

/** Schedules `count` calls of each function, which all become due after the last commit. */
export async function scheduleBacklog(db: Client, count: number): Promise<Response> {
  const at = Date.now() + 3_000;
  for (const work of functions)
    await db.transaction((tx) => {
      for (let id = 0; id < count; id++) tx.schedule(work, undefined, { id, at });
    });
  return new Response();
}
