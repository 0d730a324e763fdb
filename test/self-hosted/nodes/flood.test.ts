// @module-tag nightly
// @module-tag linux
/** The gate's signal depends on how workerd schedules its work, so only real nodes can test it. */
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { connect } from '../../../client/index.ts';
import { limitCpu } from '../../support/cpu-quota.ts';
import { Gateway } from '../../support/gateway.ts';
import { withNodes } from '../../support/nodes.ts';
import type { Server } from '../../support/server.ts';

const clients = 300;
const coreShare = 0.15;
/** The gate refuses nothing early until a load has lasted for some seconds. */
const onsetMs = 12_000;
const lockTtlMs = 20_000;
const list = '/v1/kv?prefix=k/&limit=1000';

async function fill(urls: string[], tenant: string): Promise<void> {
  const db = connect(urls, { tenant, timeout: '60s' });
  for (let page = 0; page < 10; page += 1) {
    const put = (_: unknown, n: number) =>
      ({ type: 'put', key: `k/${page}-${n}`, value: 'x'.repeat(200) }) as const;
    const then = Array.from({ length: 100 }, put);
    await db.txn({ then }, { once: true });
  }
  // Each router learns the leader and the size of a list.
  for (const url of urls) await (await fetch(`${url}/t/${tenant}${list}`)).arrayBuffer();
}

function startFlood(servers: Server[], tenants: string[]) {
  const gateways = tenants.flatMap((tenant) => servers.map(({ url }) => new Gateway(url, tenant)));
  const lifts = servers.map(({ pid }) => limitCpu(pid, coreShare));
  const statuses: number[] = [];
  let isOver = false;
  const running = Array.from({ length: clients }, async (_, client) => {
    const gateway = gateways[client % gateways.length] as Gateway;
    while (!isOver) {
      const request =
        client % 10 > 0
          ? gateway.send('GET', `${list}&timeout=2s`)
          : gateway.send('PUT', `/v1/kv/w/${client}?timeout=2s`, '1');
      const { status } = await request.catch(() => ({ status: 0 }));
      statuses.push(status);
      if (status !== 200) await sleep(500);
    }
  });
  async function stop() {
    isOver = true;
    for (const lift of lifts) lift();
    await Promise.all(running);
    for (const gateway of gateways) gateway.close();
  }
  return { statuses, stop };
}

it.for([1, 8])(
  'nodes keep serving while %i tenants flood them, and a modest tenant keeps its lock, and its leader after the onset',
  async (length) => {
    async function run(servers: Server[]) {
      const urls = servers.map(({ url }) => url);
      const tenants = Array.from({ length }, (_, n) => `heavy-${n}`);
      for (const tenant of tenants) await fill(urls, tenant);
      const modest = connect(urls, { tenant: 'modest', timeout: '60s' });
      const term = async () => {
        const init = { method: 'POST', body: JSON.stringify({ key: btoa('a') }) };
        const response = await fetch(`${urls[0]}/t/modest/v3/kv/range`, init);
        expect(response.status).toBe(200);
        return ((await response.json()) as { header: { raft_term: string } }).header.raft_term;
      };
      await modest.withLock(
        'locks/job',
        async (lock) => {
          let firstTerm: string;
          const { statuses, stop } = startFlood(servers, tenants);
          try {
            await sleep(onsetMs);
            // The requests that are admitted before any load shows can stall a leader until it is replaced.
            firstTerm = await term();
            statuses.length = 0;
            await sleep(lockTtlMs);
            const count = (code: number) => statuses.filter((status) => status === code).length;
            expect(count(200)).toBeGreaterThan(15);
            expect(count(504)).toBeLessThan(count(503) + count(429));
            await lock.put('fenced', '', { once: true });
          } finally {
            await stop();
          }
          expect(await term()).toBe(firstTerm);
        },
        { ttl: `${lockTtlMs}ms` },
      );
    }
    await withNodes(run, undefined, { OPEN_TENANTS: 'true' });
  },
);
