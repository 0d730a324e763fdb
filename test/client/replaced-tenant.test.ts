// biome-ignore-all lint/suspicious/noThenProperty: a field of a transaction's body; nobody awaits it.
/** Revisions and fencing tokens repeat after a tenant is deleted, so the client must not rely on them alone. */
import { expect, test, vi } from 'vitest';
import { type Client, connect } from '../../client/index.ts';
import { follow } from '../support/follow.ts';
import { type Simulated, simulated } from './simulated.ts';

async function empty({ api, direct }: Simulated): Promise<void> {
  expect((await api('DELETE', '/admin/tenants/default')).status).toBeLessThan(300);
  await direct.get('a');
}

/** Returns a watch and a configuration that were disconnected during `change`. */
async function watchAcross({ db, proxy, fleet }: Simulated, change: () => Promise<unknown>) {
  await db.put('flags/old', 1);
  const config = await db.config('flags/');
  const watch = follow(db.watch({ prefix: 'flags/' }));
  await fleet.sleep(500);
  proxy.answer = () => new Response('', { status: 502 });
  proxy.cut();
  await change();
  proxy.answer = undefined;
  await fleet.sleep(10_000);
  config.close();
  return { watch, config };
}

test('a watch fails and a configuration reloads, although the new tenant is further ahead', () =>
  simulated(async (site) => {
    const { watch, config } = await watchAcross(site, async () => {
      await empty(site);
      for (const name of 'abc') await site.direct.put(`flags/${name}`, 2);
    });
    expect(watch).toEqual({ keys: [], error: 'history-replaced' });
    expect([config.values, config.error]).toEqual([{ a: 2, b: 2, c: 2 }, null]);
  }));

test('a watch reports `compacted` after a restore', () =>
  simulated(async (site) => {
    const { watch, config } = await watchAcross(site, async () => {
      const headers = { authorization: 'Bearer secret' };
      const base = 'https://quorate/t/default/v1';
      const body = await (await site.serve(`${base}/snapshot`, { headers })).arrayBuffer();
      await site.serve(`${base}/restore?replace=1`, { method: 'POST', headers, body });
    });
    expect([watch.error, config.values, config.error]).toEqual(['compacted', { old: 1 }, null]);
  }));

test('a former holder does not renew the next lock with its token', () =>
  simulated(async (site) => {
    const { db, fleet, serve } = site;
    const old = await db.acquireLock('locks/job');
    await empty(site);
    const next = await db.acquireLock('locks/job', { ttl: '30s' });
    expect(next.token).toBe(old.token);
    await fleet.sleep(5_000);
    await expect(db.heldLock(old).renew()).rejects.toMatchObject({ code: 'lock-lost' });
    expect((await db.leases.list())[0]?.ttl).toBeLessThan(27);
    // A gateway may drop the preference.
    const fetch = (url: string, init: RequestInit = {}) =>
      serve(url, { ...init, headers: { ...init.headers, prefer: '' } });
    const renewal = connect({ fetch }, { token: 'secret' }).heldLock(old).renew();
    await expect(renewal).rejects.toMatchObject({ code: 'lock-lost' });
  }));

test('a leader steps down if the next tenant has a leader with its token', () =>
  simulated(async (site) => {
    for await (const term of site.db.elect('locks/job', 'old')) {
      await empty(site);
      expect((await site.direct.acquireLock('locks/job')).token).toBe(term.token);
      await site.fleet.sleep(11_000);
      expect(term.isHeld).toBe(false);
      break;
    }
  }));

/** Fills the tenant with `old`. Before the second request of the returned client, a tenant with `new` replaces it. */
async function replacedMidway(
  site: Simulated,
  fill: (db: Client, value: string) => Promise<unknown>,
) {
  await fill(site.direct, 'old');
  let count = 0;
  const fetch = async (url: string, init?: RequestInit) => {
    if (++count === 2) await empty(site).then(() => fill(site.direct, 'new'));
    return site.serve(url, init);
  };
  return connect({ fetch }, { token: 'secret' });
}

test.each([undefined, '1h'] as const)('update starts again (TTL: %s)', (ttl) =>
  simulated(async (site) => {
    const db = await replacedMidway(site, (db, value) => db.put('a', [value], { ttl }));
    expect(await db.update<string[]>('a', (list = []) => [...list, 'x'])).toEqual(['new', 'x']);
  }),
);

test("update works through a proxy that drops the tenant's ID", () =>
  simulated(async (site) => {
    await empty(site);
    await site.direct.put('a', 1);
    const fetch = async (url: string, init?: RequestInit) => {
      const { body, status } = await site.serve(url, init);
      return new Response(body, { status });
    };
    const change = vi.fn(() => 2);
    expect(await connect({ fetch }, { token: 'secret' }).update('a', change)).toBe(2);
    expect(change).toHaveBeenCalledOnce();
  }));

test('remember replaces only the result that was rejected', () =>
  simulated(async (site) => {
    const db = await replacedMidway(site, (db, value) => db.remember('a', () => value));
    expect(await db.remember('a', () => 'again', { reject: () => true })).toBe('new');
  }));

const keys = Array.from({ length: 1_001 }, (_, at) => `k${at}`);

async function fillMany(db: Client, value: string): Promise<void> {
  for (let at = 0; at < keys.length; at += 128)
    await db.txn({
      then: keys.slice(at, at + 128).map((key) => ({ type: 'put', key, value }) as const),
    });
}

test('getMany starts again', { tags: 'long' }, () =>
  simulated(async (site) => {
    const items = await (await replacedMidway(site, fillMany)).getMany(keys.slice(0, 129));
    expect(new Set(items.map((item) => item?.text()))).toEqual(new Set(['new']));
  }),
);

test.for(['list', 'changes'] as const)('%s fails between two pages', { tags: 'long' }, (method) =>
  simulated(async (site) => {
    const db = await replacedMidway(site, fillMany);
    const reading = async () => {
      for await (const _ of db[method]({ prefix: 'k' }));
    };
    await expect(reading()).rejects.toMatchObject({ code: 'history-replaced' });
  }),
);
