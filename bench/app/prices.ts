/** The prices of single operations in docs/reference/costs.md. */
import { systemTenant } from '../../src/common/protocol/member.ts';
import { applications, asOperator, withSite } from './applications.ts';
import { type Bill, billOf, type Load } from './bill.ts';
import type { Origin } from './cloud.ts';
import type { Operation } from './operations.worker.ts';

export interface Workload extends Load {
  readonly name: string;
  readonly operation: Operation | 'scrape' | 'plainLock';
  /** Otherwise, the operations start at random times. */
  readonly isEvenlySpaced?: boolean;
  /** The tenant's settings. */
  readonly settings?: object;
  readonly origin?: Origin;
  /** The most keys without a TTL that remain afterwards. Default: 1. */
  readonly keptKeys?: number;
}

export const writes: readonly Workload[] = [1, 10, 100].map((perMinute) => ({
  name: String(perMinute),
  operation: 'put',
  perSecond: perMinute / 60,
  count: 300,
  runInSeconds: (100 * 60) / perMinute,
  isEvenlySpaced: true,
}));

const sparse = { perSecond: 0.1, count: 250, runInSeconds: 700 };
const busy = { perSecond: 10, count: 1_200 };

export const sessionsAndLimits: readonly Workload[] = [
  { name: 'A session every 10 s', operation: 'session', ...sparse },
  { name: '10 sessions a second', operation: 'session', ...busy },
  { name: 'The same through `kvNamespace`', operation: 'kvSession', ...busy },
  { name: '10 checks a second, `fixedWindow`', operation: 'fixedWindow', ...busy },
  { name: 'The same with `slidingWindow`', operation: 'slidingWindow', ...busy },
  { name: 'The same with `tokenBucket`', operation: 'tokenBucket', ...busy },
];

const steady = { perSecond: 1, count: 400, runInSeconds: 100 };

export const locks: readonly Workload[] = [
  { name: 'A lock every second', operation: 'lock', ...steady },
  { name: '20 locks a second', operation: 'lock', perSecond: 20, count: 1_200 },
  { name: 'A lock on one plain Durable Object', operation: 'plainLock', ...steady },
  { name: '`remember`, a miss every second', operation: 'rememberMiss', ...steady },
  { name: '`remember`, a hit every second', operation: 'rememberHit', ...steady },
];

/** The 1,000 accounts, the busy one, and the key that every workload starts with. */
const keptKeys = 1_002;

export const transactions: readonly Workload[] = [
  { name: 'A transfer every second', operation: 'transfer', ...steady, keptKeys },
  { name: '10 transfers a second', operation: 'transfer', ...busy, keptKeys },
  { name: 'The same into one busy account', operation: 'busyTransfer', ...busy, keptKeys },
];

const inAsia = { perSecond: 10, count: 1_200, runInSeconds: 60, origin: 'apac' } as const;
const replicas = ['apac'];

export const reads: readonly Workload[] = [
  { name: 'Linearizable', operation: 'get', ...inAsia },
  { name: 'Session, from a replica', operation: 'sessionGet', ...inAsia, settings: { replicas } },
  {
    name: 'Linearizable, with `local_reads`',
    operation: 'get',
    ...inAsia,
    settings: { replicas, local_reads: true },
  },
];

export const scrapes: readonly Workload[] = [
  {
    name: 'A scrape of `/metrics` every 30 s',
    operation: 'scrape',
    perSecond: 1 / 30,
    count: 200,
    runInSeconds: 3_000,
    isEvenlySpaced: true,
  },
];

/** All operations go through one isolate. */
export function measurePrice(workload: Workload): Promise<Bill> {
  const { operation, perSecond, count, isEvenlySpaced, settings, origin = 'weur' } = workload;
  const isPlain = operation === 'plainLock';
  return withSite(isPlain ? applications.plainLock : applications.operations, async (site) => {
    const { world } = site;
    if (!isPlain) await site.operate('PUT', '/v1/kv/key', {});
    if (settings) await site.operate('PATCH', '/admin/tenants/default', settings);
    const isolate = site.newIsolate(origin);
    if (operation === 'rememberHit') await world.settle(isolate('/rememberHit/0'));
    async function run(n: number): Promise<void> {
      const atMs = ((isEvenlySpaced ? n : world.random() * count) * 1_000) / perSecond;
      await new Promise<void>((resolve) => world.schedule(atMs, resolve));
      const path = operation === 'scrape' ? '/quorate/metrics' : `/${operation}/${n}`;
      const { status } = await isolate(path, { headers: asOperator });
      if (status !== 200) throw new Error(`${path} returned ${status}`);
    }
    const send = () => Promise.all(Array.from({ length: count }, (_, n) => run(n)));
    return billOf(site, workload, send, workload.keptKeys ?? 1);
  });
}

/** The size of all databases of a tenant that has just been created. */
export function measureNewTenantBytes(): Promise<number> {
  return withSite({ ...applications.operations, tenants: { fresh: {} } }, async (site) => {
    await site.world.pass(60_000);
    const own = [...site.objects].filter(([name]) => !name.includes(systemTenant));
    return own.reduce((sum, [, { sql }]) => sum + sql.databaseSize, 0);
  });
}
