/**
 * Makes each call of the library once, on every platform that it supports: Node, workerd and a
 * browser. It uses only the library, and returns the results.
 */
import type { Client } from '../../client/index.ts';

export async function useAll(db: Client): Promise<Record<string, unknown>> {
  const results: Record<string, unknown> = {};
  const { revision } = await db.put('greeting', 'hello');
  const item = await db.get('greeting');
  results.text = item?.text();
  if (item) await db.put('greeting', 'hi', { ifRevision: item.revision });
  results.conflict = await db.put('greeting', 'hey', { ifRevision: revision }).then(
    () => null,
    (error) => [error.name, error.code, error.item?.text()],
  );
  const counts = [1, 2, 3].map(() => db.update('visits', (n: number = 0) => n + 1));
  await Promise.all(counts);
  results.visits = (await db.get('visits'))?.json();
  await db.put('bytes', new Uint8Array([0, 255, 10]));
  results.bytes = [...((await db.get('bytes'))?.bytes ?? [])].join();
  const list = await db.list({ prefix: '' });
  results.keys = list.items.map(({ key }) => key).join();

  const changes: string[] = [];
  const from = list.revision + 1;
  await db.put('flags/beta', false);
  await db.put('flags/beta', true);
  for await (const { events } of db.watch({ prefix: 'flags/', from })) {
    changes.push(...events.map((event) => (event.type === 'put' ? event.item.text() : 'gone')));
    if (changes.length === 2) break;
  }
  results.changes = changes.join();

  const past: unknown[] = [];
  for await (const { time, events } of db.changes({ prefix: 'flags/', from, limit: 1 }))
    past.push(time instanceof Date, ...events.map(({ key }) => key));
  results.past = past.join();
  results.scope = (await db.me()).scope;

  results.locked = await db.withLock(
    'locks/report',
    async (lock) => {
      await lock.put('report', 'done');
      return lock.isHeld && !lock.signal.aborted;
    },
    { ttl: '30s' },
  );
  for await (const term of db.elect('locks/scheduler', 'node-7')) {
    results.leader = (await db.elect('locks/scheduler', '').leader())?.value;
    await term.put('plan', 'x');
    break;
  }

  const flags = await db.config<{ beta: boolean }>('flags/');
  const changed = new Promise<boolean>((resolve) => flags.on('change', (now) => resolve(now.beta)));
  results.before = flags.get('beta');
  await db.put('flags/beta', false);
  results.after = await changed;
  flags.close();

  const lease = await db.leases.grant('30s');
  await db.put('instance', 'up', { lease });
  await lease.end();
  results.instance = await db.get('instance');
  return results;
}

export const expected = {
  text: 'hello',
  conflict: ['Conflict', 'precondition-failed', 'hi'],
  visits: 3,
  bytes: '0,255,10',
  keys: 'bytes,greeting,visits',
  changes: 'false,true',
  past: 'true,flags/beta',
  scope: 'operator',
  locked: true,
  leader: 'node-7',
  before: true,
  after: false,
  instance: null,
};
