// @module-tag long
/** Transactions while routers or members run a release, as during an upgrade or a rollback. */
import { expect, it } from 'vitest';
import { type Client, connect, type Transaction } from '../../client/index.ts';
import type { MemberStatus } from '../../src/common/protocol/member.ts';
import { mixedWorker, type Stage } from '../support/mixed-worker.ts';
import { releasedClient } from '../support/released-client.ts';
import { nightlyIfOlder, type Release, releases } from '../support/released-worker.ts';
import { withServer } from '../support/server.ts';
import { waits } from '../support/waits.ts';

const rolledBack: Stage = { released: [1, 2, 3], router: 'released' };

/** Lists the seats and books the next one. `meanwhile` runs in the first attempt. */
function book(on: Pick<Client, 'transaction'>, meanwhile: () => Promise<unknown>) {
  let attempts = 0;
  return on.transaction(
    async (tx) => {
      const { items } = await tx.list({ prefix: 'seats/' });
      if (++attempts === 1) await meanwhile();
      tx.put(`seats/${items.length}`, 'new', { ttl: '1h' });
      tx.increment('credits', { by: -1, min: 0 });
      return attempts;
    },
    { timeout: '2m' },
  );
}

async function bookInEveryPairing(version: Release): Promise<void> {
  const stages: Stage[] = [
    { ...rolledBack, router: 'present' },
    { released: [], router: 'released' },
    rolledBack,
  ];
  let stage = rolledBack;
  await withServer({ worker: () => mixedWorker(version, stage) }, async (server) => {
    const [db, old] = [connect(server.url), releasedClient(version).connect(server.url)];
    await old.transaction((tx) => tx.put('credits', 12));
    for (const next of stages) {
      const deployAndBook = async () => {
        stage = next;
        await server.restart();
        await book(old, async () => {});
      };
      expect(await book(db, deployAndBook)).toBe(2);
      expect(await book(old, () => book(db, async () => {}))).toBe(2);
    }
    for (const client of [db, old])
      await expect(book(client, async () => {})).rejects.toMatchObject({ code: 'counter-limit' });
    expect((await db.list({ prefix: 'seats/' })).items).toHaveLength(12);
  });
}

for (const version of releases.slice(2))
  it(
    `transactions conflict and commit in every pairing with ${version}`,
    nightlyIfOlder(version),
    () => bookInEveryPairing(version),
  );

it('ALLOW_ROLLBACK_TO keeps every tenant usable by 0.7.0, and stored responses outlast each step', async () => {
  const upgraded: Stage = { released: [], router: 'present' };
  const env = { API_TOKEN: 'secret', ALLOW_ROLLBACK_TO: '' };
  const headers = { authorization: 'Bearer secret' };
  let stage = rolledBack;
  await withServer({ env, worker: () => mixedWorker('0.7.0', stage) }, async (server) => {
    const deploy = (next: Stage, allowed: string) => {
      [stage, env.ALLOW_ROLLBACK_TO] = [next, allowed];
      return server.restart();
    };
    const send = async (method: string, path: string, body: string | ArrayBuffer | null = null) => {
      const response = await fetch(server.url + path, { method, headers, body });
      if (!response.ok) throw new Error(`${path}: ${await response.text()}`);
      return response;
    };
    const backUp = async () => (await send('GET', '/t/old/v1/snapshot')).arrayBuffer();
    /** Each call repeats all earlier payments, which must return their first results. */
    const payUpTo = async (count: number, tenant: string, rules: number) => {
      const db = connect(`${server.url}/t/${tenant}`, { token: 'secret', timeout: '2m' });
      for (let n = 1; n <= count; n += 1)
        expect(await db.increment('paid', { once: `payment-${n}` })).toMatchObject({ value: n });
      const rulesInUse = async () => {
        const status = await send('GET', `/t/${tenant}/v1/status`);
        const { members } = (await status.json()) as { members: MemberStatus[] };
        return members.map((member) => member.rules?.applied);
      };
      await expect.poll(rulesInUse, { timeout: waits.job }).toEqual([rules, rules, rules]);
    };
    await send('PUT', '/admin/tenants/old', '{}');
    await payUpTo(33, 'old', 16);

    await deploy(upgraded, '0.7.0');
    await payUpTo(34, 'old', 18);
    const backup = await backUp();
    await send('PUT', '/admin/tenants/created', '{}');
    await send('POST', '/t/restored/v1/restore', backup);
    for (const tenant of ['created', 'restored']) await payUpTo(35, tenant, 18);

    await deploy(rolledBack, '0.7.0');
    await send('POST', '/t/saved/v1/restore', backup);
    for (const tenant of ['old', 'created', 'restored', 'saved']) await payUpTo(36, tenant, 18);

    await deploy({ ...upgraded, released: [3] }, '');
    await payUpTo(37, 'old', 18);
    await deploy(upgraded, '');
    await payUpTo(38, 'old', 19);

    await deploy(upgraded, '0.7.0');
    await payUpTo(39, 'old', 19);
    await send('POST', '/t/packed/v1/restore', await backUp());
    await payUpTo(40, 'packed', 19);
  });
}, 240_000);

it('transactions need a new router, but work with members of 0.6.0', {
  tags: 'nightly',
}, async () => {
  let stage: Stage = { ...rolledBack, router: 'present' };
  await withServer({ worker: () => mixedWorker('0.6.0', stage) }, async (server) => {
    const [db, old] = [connect(server.url), releasedClient('0.6.0').connect(server.url)];
    const take = (seat: number) => () => old.put(`seats/${seat}`, 'old', { once: true });
    await db.transaction((tx) => tx.put('credits', 10));
    expect(await book(db, take(0))).toBe(2);
    expect(await db.withLock('job', (lock) => book(lock, take(2)), { ttl: '1h' })).toBe(2);

    const rollBack = async () => {
      stage = rolledBack;
      await server.restart();
    };
    await expect(book(db, rollBack)).rejects.toMatchObject({ code: 'bad-request' });
    await expect(book(db, async () => {})).rejects.toMatchObject({
      code: 'server-too-old',
      outcome: 'not-applied',
    });
    await db.transaction((tx) => tx.increment('credits', { by: -1, min: 0 }));
    const read = (tx: Transaction) => tx.list({ prefix: '' });
    const { items } = await db.transaction(read);
    expect(items.map(({ value }) => value)).toEqual(['7', 'old', 'new', 'old', 'new']);
  });
});
