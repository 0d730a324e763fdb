// @module-tag nightly
/** Three real nodes that get more lists than they can serve, through all of them. */
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it, vi } from 'vitest';
import { connect } from '../../../client/index.ts';
import { Gateway } from '../../support/gateway.ts';
import { withNodes } from '../../support/nodes.ts';
import { NodesLoad } from '../../support/nodes-load.ts';
import { waits } from '../../support/waits.ts';

const env = { OPEN_TENANTS: 'true' };

it('an overload and a killed leader apply no refused write, and cost no lock', {
  timeout: 4 * waits.job,
}, async () => {
  await withNodes(
    async (servers) => {
      const urls = servers.map(({ url }) => url);
      const db = connect(urls, { tenant: 'heavy', timeout: '60s' });
      for (let page = 0; page < 10; page += 1) {
        const put = (_: unknown, n: number) =>
          ({ type: 'put', key: `k/${page}-${n}`, value: 'x'.repeat(200) }) as const;
        const then = Array.from({ length: 100 }, put);
        await db.txn({ then }, { once: true });
      }
      const load = new NodesLoad(urls, 50);
      await load.untilWritten();

      const outcomes = new Map<string, 'applied' | 'refused'>();
      const refused = () =>
        [...outcomes].flatMap(([key, outcome]) => (outcome === 'refused' ? key : []));
      const status = new Gateway(urls[0] as string);
      let isOver = false;
      const gateways = urls.map((url) => new Gateway(url, 'heavy'));
      const flood = async (_: unknown, client: number) => {
        const gateway = gateways[client % 3] as Gateway;
        for (let n = 0; !isOver; n += 1) {
          const key = `w/${client}-${n}`;
          const request =
            client % 10 > 0
              ? gateway.send('GET', '/v1/kv?prefix=k/&limit=1000&timeout=2s')
              : gateway.send('PUT', `/v1/kv/${key}?timeout=2s`, '1');
          const { status: code, text } = await request.catch(() => ({ status: 0, text: '' }));
          if (code === 201) outcomes.set(key, 'applied');
          if (client % 10 === 0 && text.includes('the node is overloaded'))
            outcomes.set(key, 'refused');
          if (code !== 200) await sleep(500);
        }
      };
      const untilRefusals = (before = refused().length) =>
        vi.waitUntil(() => refused().length > before + 20, waits.job);

      await db.withLock(
        'locks/job',
        async (lock) => {
          const clients = Array.from({ length: 900 }, flood);
          try {
            await untilRefusals();
            await load.untilWritten();
            const leader = await vi.waitUntil(async () => {
              const { members } = await status.status();
              return servers[members.findIndex(({ role }) => role === 'leader')];
            }, waits.recovery);
            await leader.kill9();
            await load.untilWritten();
            await untilRefusals();
            await leader.restart();
          } finally {
            isOver = true;
            await Promise.all(clients);
          }
          expect(lock.isHeld).toBe(true);
        },
        { ttl: '30s' },
      );
      await vi.waitUntil(() => load.history.operations.length > 100, waits.job);
      await load.finish();
      const stored = new Set(
        (await (gateways[0] as Gateway).all('w/', 1_000)).map(({ key }) => `${key}`),
      );
      const wrong = [...outcomes].filter(
        ([key, outcome]) => stored.has(key) !== (outcome === 'applied'),
      );
      expect(wrong).toEqual([]);
      for (const gateway of [status, ...gateways]) gateway.close();
    },
    undefined,
    env,
  );
});
