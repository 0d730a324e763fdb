// @module-tag long
/** Members are upgraded from the last release one at a time, and rolled back, while calls wait and tasks run. */
import { expect, it } from 'vitest';
import { connect } from '../../../client/index.ts';
import { baseRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { mixedWorker, type Stage } from '../../support/mixed-worker.ts';
import { withServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

/** The members that run the release, and the leader. Each version leads beside the other, in both directions. */
const stages = [
  [[1, 2, 3], 1],
  [[2, 3], 1],
  [[3], 3],
  [[], 3],
  [[1], 2],
  [[1, 2, 3], 2],
] as const;
const callsPerStage = 6;

/** Each stage ends while its task `slow` is running. */
const application = (worker: string) => `import { procedure, task } from 'quorate/client';
  import service, { openTenant, withProcedures } from '${worker}';
  const notify = task('notify', async (_, { id, db, idempotencyKey, attempt }) => {
    await db.put('keys/' + id + '/' + idempotencyKey, '');
    if (id.startsWith('failing') && attempt === 1) throw new Error('planned');
    console.log('began:' + id);
    await scheduler.wait(id.startsWith('slow') ? 1500 : 10);
    await db.put('sent/' + id, '');
  }, { timeout: '3s' });
  const release = procedure('release', (tx, _, { id }) => {
    tx.increment('released/' + id);
    tx.schedule(notify, undefined, { id });
  });
  export class RaftNode extends withProcedures(release, notify) {}
  export default { async fetch(request, env, ctx) {
    const [, stage] = request.url.split('/schedule/');
    if (!stage) return service.fetch(request, env, ctx);
    await openTenant(env, 'default', { timeout: '1m' }).transaction((tx) => {
      for (const [kind, ms] of Object.entries({ now: 0, failing: 0, slow: 200, soon: 1000, next: 2500, later: 5000 }))
        tx.schedule(release, undefined, { id: kind + stage, after: ms + 'ms' });
    });
    return new Response();
  } };`;

it('each procedure commits once, and no task is lost', { timeout: 300_000 }, async () => {
  let stage: Stage = { released: stages[0][0], router: 'released' };
  const worker = () => mixedWorker(stage, application('quorate/worker'), application('release'));
  await withServer({ worker }, async (server) => {
    const db = connect(server.url, { timeout: '1m' });
    const post = (path: string, body: object) =>
      fetch(server.url + path, { method: 'POST', body: JSON.stringify(body) });
    for (const [n, [released, leader]] of stages.entries()) {
      stage = { released, router: released.length > 1 ? 'released' : 'present' };
      if (n > 0) await server.restart();
      await db.put('stage', n);
      await expect.poll(async () => (await post('/v1/leader', { to: leader })).ok).toBe(true);
      expect((await fetch(`${server.url}/schedule/${n}`)).status).toBe(200);
      await expect.poll(() => server.log(), { timeout: waits.job }).toContain(`began:slow${n}`);
    }

    const isDone = async () => (await db.scheduled.list().next()).done;
    await expect.poll(isDone, { timeout: waits.job, interval: 250 }).toBe(true);
    const valuesOf = async (prefix: string) =>
      (await db.list({ prefix })).items.map((item) => item.text());
    const count = stages.length * callsPerStage;
    expect(await valuesOf('released/')).toEqual(Array(count).fill('1'));
    // Each task has had one idempotency key, whichever versions have run its attempts.
    expect([await valuesOf('sent/'), await valuesOf('keys/')]).toEqual(
      Array(2).fill(Array(count).fill('')),
    );
    const { members } = await (await fetch(`${server.url}/v1/status`)).json<{
      members: { rules: { applied: number } }[];
    }>();
    expect(members.map(({ rules }) => rules.applied)).toEqual(Array(3).fill(baseRulesVersion));
  });
});

it("members of both versions store a call's new fields alike", async () => {
  const stage: Stage = { released: [2, 3], router: 'present' };
  const failing = (worker: string) =>
    application(worker).replace("throw new Error('planned')", 'return { error: 1 }');
  const worker = () => mixedWorker(stage, failing('quorate/worker'), failing('release'));
  await withServer({ worker }, async (server) => {
    const db = connect(server.url, { timeout: '1m' });
    expect((await fetch(`${server.url}/schedule/0`)).status).toBe(200);
    const states = async () =>
      (await Array.fromAsync(db.scheduled.list())).map(({ state }) => state);
    await expect.poll(states).toEqual(['failed']);
    const hashAt = async (slot: number) => {
      const request = { method: 'POST', body: '{}', headers: { 'kv-via': `place=${slot}` } };
      const response = await fetch(`${server.url}/v3/maintenance/hash`, request);
      return (await response.json<{ hash: number }>()).hash;
    };
    await expect
      .poll(async () => [...new Set(await Promise.all([1, 2, 3].map(hashAt)))])
      .toEqual([expect.any(Number)]);
  });
});
