// @module-tag nightly
/** The router wakes a sleeping tenant's follower together with its leader. Waking takes time in this emulation. */
import { expect, it } from 'vitest';
import { applications, asOperator, type Site, withSite } from '../../bench/app/applications.ts';
import { bundleFile } from '../../bench/app/bundle.ts';
import type { Isolate } from '../../bench/app/cloud.ts';
import { idealDelays } from '../../bench/support/cloudflare.ts';

const wakeMs = 250;
const [ownWorker, application] = await Promise.all([
  bundleFile('src/index.ts'),
  bundleFile('bench/app/customers.worker.ts'),
]);

/** Lets the tenants fall asleep, but not the registry. */
async function fallAsleep(site: Site): Promise<void> {
  for (const object of site.objects.values())
    if (object.name.startsWith('_system/')) object.stayAwake();
  await site.world.pass(120_000);
}

/** Returns the followers in slot 2 that Workers call during `work`. */
async function wakeCallsOf(site: Site, work: () => Promise<unknown>): Promise<string[]> {
  const called: string[] = [];
  site.onCall = (from, to) => from === '' && /^[^_].*\/2$/.test(to) && called.push(to);
  await site.world.settle(work());
  return called;
}

it('a request by name, by ID or with a token pays for one wake, and a busy tenant for no call', () =>
  withSite(applications.operations, async (site) => {
    await site.operate('PUT', '/admin/tenants/ann', {});
    const body = { name: 'app', scope: 'write' };
    const { token } = await site.operate<{ token: string }>('POST', '/t/ann/v1/tokens', body);
    const put = (path: string, headers: HeadersInit) => (isolate: Isolate) =>
      isolate(path, { method: 'PUT', headers, body: 'x' });
    const asAnn = { authorization: `Bearer ${token}` };
    const requests = [
      ['by name', ownWorker, put('/t/ann/v1/kv/a', asOperator)],
      ['by ID', application, (isolate: Isolate) => isolate('/topUp/ann')],
      ['with a token', ownWorker, put('/v1/kv/a', asAnn)],
      ['with a token and a name', ownWorker, put('/t/ann/v1/kv/a', asAnn)],
    ] as const;
    site.delays = { ...idealDelays, wakeMs };
    for (const [how, bundle, send] of requests) {
      await fallAsleep(site);
      const isolate = site.newIsolate('weur', bundle);
      const startMs = site.world.now;
      const succeed = async () => expect((await send(isolate)).ok, how).toBe(true);
      expect(await wakeCallsOf(site, succeed), how).toEqual(['ann/2']);
      expect(Math.floor((site.world.now - startMs) / wakeMs), how).toBe(1);
      for (let count = 0; count < 5; count++) {
        await site.world.pass(5_000);
        expect(await wakeCallsOf(site, succeed), how).toEqual([]);
      }
    }
  }));

it('a name without a record causes no call, which could create an object in the wrong region', () =>
  withSite(
    {
      ...applications.operations,
      vars: { QUORATE_API_TOKEN: 'secret', QUORATE_OPEN_TENANTS: 'true' },
    },
    async (site) => {
      const init = { method: 'PUT', headers: asOperator };
      const put = () => site.newIsolate('apac', ownWorker)('/t/new/v1/kv/a', init);
      expect(await wakeCallsOf(site, put)).toEqual([]);
    },
  ));

it.for([
  [{ LOCATION_HINTS: '1=weur,2=eeur,3=enam' }, 1],
  [{ LOCATION_HINTS: '' }, 2],
] as const)('with %o, the number of wakes for `default` in a new isolate is %i', ([vars, wakes]) =>
  withSite(
    { ...applications.operations, vars: { QUORATE_API_TOKEN: 'secret', ...vars } },
    async (site) => {
      await site.operate('PUT', '/v1/kv/a', {});
      site.delays = { ...idealDelays, wakeMs };
      await fallAsleep(site);
      const startMs = site.world.now;
      const init = { method: 'PUT', headers: asOperator };
      const response = await site.world.settle(
        site.newIsolate('weur', ownWorker)('/v1/kv/a', init),
      );
      expect([response.ok, Math.floor((site.world.now - startMs) / wakeMs)]).toEqual([true, wakes]);
    },
  ),
);

it("an application's isolate sends a burst of 20 calls and then one a second", () =>
  withSite(applications.operations, async (site) => {
    const names = Array.from({ length: 24 }, (_, at) => `c${at}`);
    for (const name of names) await site.operate('PUT', `/admin/tenants/${name}`, {});
    const getAll = (isolate: Isolate) => Promise.all(names.map((name) => isolate(`/get/${name}`)));
    await fallAsleep(site);
    const isolate = site.newIsolate('weur', application);
    expect(await wakeCallsOf(site, () => getAll(isolate))).toHaveLength(20);
    await site.world.pass(12_000);
    expect(await wakeCallsOf(site, () => getAll(isolate))).toHaveLength(12);

    await fallAsleep(site);
    const own = site.newIsolate('weur', ownWorker);
    const get = (name: string) => own(`/t/${name}/v1/kv/a`, { headers: asOperator });
    expect(await wakeCallsOf(site, () => Promise.all(names.map(get)))).toHaveLength(24);
  }));
