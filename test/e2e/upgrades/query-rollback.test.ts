// @module-tag long
/** A tenant that has queried, across a rollback to the last release and the next upgrade. */
import { expect, it } from 'vitest';
import { connect, table } from '../../../client/index.ts';
import { mixedWorker, type Stage } from '../../support/mixed-worker.ts';
import { withServer } from '../../support/server.ts';

const upgraded: Stage = { released: [], router: 'present' };
const rolledBack: Stage = { released: [1, 2, 3], router: 'released' };

/** Its copy is larger than the quota. */
const notes = table('notes/', {
  columns: { a: 'string', b: { type: 'string', from: 'a' } },
  indexes: [['a'], ['b'], ['a', 'b']],
});

it('the last release serves a tenant whose copies were dropped, and queries work again afterwards', async () => {
  let stage = upgraded;
  const options = { worker: () => mixedWorker(stage), env: { QUOTA_BYTES: `${3 << 20}` } };
  await withServer(options, async (server) => {
    const db = connect(server.url, { timeout: '1m' });
    const count = async () => (await db.aggregate(notes)).count;
    const lead = async (to: number) => {
      const init = { method: 'POST', body: JSON.stringify({ to }) };
      await expect.poll(async () => (await fetch(`${server.url}/v1/leader`, init)).ok).toBe(true);
    };
    const value = { a: 'x'.repeat(4_000) };
    await db.transaction((tx) => {
      for (let n = 0; n < 120; n++) tx.put(`notes/${n}`, value);
    });
    for (const slot of [1, 2, 3]) {
      await lead(slot);
      expect(await count()).toBe(120);
    }
    const dropped = await fetch(`${server.url}/v1/copies`, { method: 'DELETE' });
    expect(await dropped.json()).toEqual({ members: [1, 2, 3] });

    stage = rolledBack;
    await server.restart();
    for (const slot of [1, 2, 3]) {
      await lead(slot);
      await db.put(`notes/by-${slot}`, value);
    }

    stage = { ...rolledBack, router: 'present' };
    await server.restart();
    await expect(connect(server.url, { timeout: '3s' }).aggregate(notes)).rejects.toThrow('0.14.0');

    stage = upgraded;
    await server.restart();
    expect(await count()).toBe(123);
  });
});
