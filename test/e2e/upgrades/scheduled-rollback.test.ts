// @module-tag long
/** A tenant that has adopted rules 22, across a rollback to the last release and the next upgrade. */
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { connect } from '../../../client/index.ts';
import { mixedWorker, type Stage } from '../../support/mixed-worker.ts';
import { withServer } from '../../support/server.ts';

const upgraded: Stage = { released: [], router: 'present' };
const rolledBack: Stage = { released: [1, 2, 3], router: 'released' };
/** Two of the calls become due during the rollback. */
const dueMs = 10_000;

const application = `import { procedure, task } from 'quorate/client';
  import service, { openTenant, withProcedures } from 'quorate/worker';
  const release = procedure('release', (tx, _, { id }) => void tx.increment('released/' + id));
  const notify = task('notify', (_, { id, db }) => db.put('notified/' + id, 1));
  export class RaftNode extends withProcedures(release, notify) {}
  export default { async fetch(request, env, ctx) {
    if (!request.url.endsWith('/schedule')) return service.fetch(request, env, ctx);
    await openTenant(env, 'default', { timeout: '1m' }).transaction((tx) => {
      tx.put('held', 'ann');
      tx.schedule(release, undefined, { id: 'soon', after: '${dueMs}ms' });
      tx.schedule(notify, undefined, { id: 'soon', after: '${dueMs}ms' });
      tx.schedule(release, undefined, { id: 'later', after: '1h' });
    });
    return new Response();
  } };`;

it('the last release keeps the data and calls of a tenant that it cannot serve', async () => {
  let stage = upgraded;
  const options = { worker: () => mixedWorker(stage, application), env: { OPEN_TENANTS: 'true' } };
  await withServer(options, async (server) => {
    const [db, other] = [connect(server.url), connect(server.url, { tenant: 'other' })];
    await db.put('before', 1);
    await other.put('before', 1);
    expect((await fetch(`${server.url}/schedule`)).status).toBe(200);
    const { revision } = await db.put('after', 2);
    // A revert adopts rules 22.
    await db.revert({ key: 'after', at: revision });

    stage = rolledBack;
    await server.restart();
    const read = () => fetch(`${server.url}/v1/kv/before`).then(({ status }) => status);
    const [status] = await Promise.all([read(), sleep(dueMs)]);
    expect([503, 504]).toContain(status);
    expect(await other.increment('before')).toMatchObject({ value: 2 });

    stage = upgraded;
    await server.restart();
    const calls = async () => {
      const ids: string[] = [];
      for await (const { id } of db.scheduled.list()) ids.push(id);
      return ids;
    };
    await expect.poll(calls).toEqual(['later']);
    const { items } = await db.list({ start: '\0' });
    expect(Object.fromEntries(items.map((item) => [item.key, item.text()]))).toEqual({
      after: '2',
      before: '1',
      held: 'ann',
      'notified/soon': '1',
      'released/soon': '1',
    });
  });
});
