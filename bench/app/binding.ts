/** The latency and the price of the binding `KV` on three continents, with the leader in Europe. */

import { prices } from '../support/cloudflare.ts';
import { applications, type Site, withSite } from './applications.ts';
import { billOf } from './bill.ts';
import { type Origin, origins } from './cloud.ts';

export interface BindingSetup {
  /** Also turns on local reads. */
  readonly replicas?: readonly string[];
  readonly vars?: Readonly<Record<string, string>>;
}

/** The latencies in milliseconds from each of `origins`. */
interface Result {
  readonly latencies: readonly number[][];
  readonly dollarsPerMillion?: number;
}

type Workload = (site: Site) => Promise<Result>;

const value = 'x'.repeat(200);
const writtenKeys = 100;

/** A binding in a new isolate. Each call returns its latency. */
function bind(site: Site, origin: Origin, props = {}) {
  const isolate = site.newIsolate(origin);
  async function call(args: object): Promise<number> {
    const startedMs = site.world.now;
    const response = await isolate('/', { headers: { call: JSON.stringify({ props, ...args }) } });
    const ms = site.world.now - startedMs;
    if ((await response.text()) !== value) throw new Error('a get returned a wrong value');
    return ms;
  }
  return {
    get: () => call({ key: 'key/0' }),
    put: (n: number) => call({ key: `key/${n}`, value }),
  };
}

/** Starts calls at random times, whether or not earlier ones have finished. */
function arrive<T>(
  site: Site,
  perSecond: number,
  seconds: number,
  call: (n: number) => Promise<T>,
) {
  const { world } = site;
  const start = (_: unknown, n: number) =>
    new Promise<T>((resolve) =>
      world.schedule(world.random() * seconds * 1_000, () => resolve(call(n))),
    );
  return Promise.all(Array.from({ length: Math.round(perSecond * seconds) }, start));
}

export function measureBinding(
  { replicas, vars }: BindingSetup,
  workload: Workload,
): Promise<Result> {
  const { binding } = applications;
  const registry = replicas && { REGISTRY_REPLICAS: replicas.join() };
  return withSite({ ...binding, vars: { ...binding.vars, ...registry, ...vars } }, async (site) => {
    await site.world.settle(bind(site, 'weur').put(0));
    if (replicas)
      await site.operate('PATCH', '/admin/tenants/default', { replicas, local_reads: true });
    await site.world.pass(600_000);
    return workload(site);
  });
}

async function priced(
  site: Site,
  load: Parameters<typeof billOf>[1],
  send: () => Promise<number[]>[],
): Promise<Result> {
  const latencies: number[][] = [];
  const run = async () => latencies.push(...(await Promise.all(send())));
  const bill = await billOf(site, load, run, writtenKeys);
  // A call through a service binding is not billed as a request.
  return { latencies, dollarsPerMillion: bill.dollarsPerMillion - prices.workerRequests * 1e6 };
}

/** `perSecond` and `count` are for each origin. The run-in lets the members' usage reports become rare. */
const gets = (perSecond: number, count: number) => (site: Site) => {
  const runInSeconds = 600;
  return priced(site, { perSecond, count: count * origins.length, runInSeconds }, () =>
    origins.map(async (origin) => {
      const { get } = bind(site, origin);
      const runIn = arrive(site, Math.min(perSecond, 0.5), runInSeconds, get);
      await new Promise<void>((resolve) => site.world.schedule(runInSeconds * 1_000, resolve));
      return (await Promise.all([arrive(site, perSecond, count / perSecond, get), runIn]))[0];
    }),
  );
};

/** Ten puts a second in total. With `readsFirst`, each member has held a read lease before. */
const puts =
  (props: object, { readsFirst = false } = {}) =>
  (site: Site) =>
    priced(site, { perSecond: 10, count: 900 }, () =>
      origins.map(async (origin) => {
        const { get, put } = bind(site, origin, props);
        if (readsFirst) await get().then(get);
        return arrive(site, 10 / origins.length, 90, (n) => put(n % writtenKeys));
      }),
    );

/** Runs `work` while each origin reads ten times a second. */
async function whileReading<T>(site: Site, seconds: number, work: () => Promise<T>) {
  const readers = origins.map((origin) => bind(site, origin));
  const read = (time: number) => Promise.all(readers.map(({ get }) => arrive(site, 10, time, get)));
  await site.world.settle(read(2));
  return site.world.settle(Promise.all([read(seconds), work()]));
}

export async function getsDuringPuts(site: Site): Promise<Result> {
  const { put } = bind(site, 'weur');
  const [latencies] = await whileReading(site, 10, () => arrive(site, 10, 10, (n) => put(n + 1)));
  return { latencies };
}

export async function firstGets(site: Site): Promise<Result> {
  const start = (origin: Origin) => arrive(site, 1, 5, () => bind(site, origin).get());
  const [, latencies] = await whileReading(site, 5, () => Promise.all(origins.map(start)));
  return { latencies };
}

const local = { replicas: ['apac'] };
const bothWays = (name: string, workload: Workload) => [
  { name, workload },
  { name: '… with local reads', workload, ...local },
];

export const bindingRows: (BindingSetup & { name: string; workload: Workload })[] = [
  ...bothWays('30 gets a second', gets(10, 600)),
  { name: '… and 10 puts a second to other keys', workload: getsDuringPuts, ...local },
  { name: "A new isolate's first get, with local reads", workload: firstGets, ...local },
  ...bothWays('A get every 10 s on each continent', gets(0.1, 100)),
  {
    name: '… and `READ_LEASE_RENEWAL=60s`',
    workload: gets(0.1, 100),
    ...local,
    vars: { READ_LEASE_RENEWAL: '60s' },
  },
  { name: '10 puts a second', workload: puts({}) },
  { name: '10 puts a second with `once: false`', workload: puts({ once: false }) },
  {
    name: '… with local reads, after the readers have left',
    workload: puts({ once: false }, { readsFirst: true }),
    ...local,
  },
];
