/**
 * A day of customers on three continents, each with a nearby store that is opened by its ID. The schedules of
 * reports and backups are those of examples/customers, unless a row says otherwise.
 */

import { retained } from '../../src/backup/rule.ts';
import { backupsIn, nameOf } from '../../src/backup/saved.ts';
import { parseRule, type Rule } from '../../src/common/settings/settings.ts';
import { dayMs } from '../../src/common/util/parse-time.ts';
import { Bucket } from '../../test/sim/disaster.ts';
import {
  bucketPrices,
  type Delays,
  dollarsOf,
  reportedDelays,
  storagePrices,
} from '../support/cloudflare.ts';
import { median } from '../support/statistics.ts';
import { type Application, applications, type Site, withSite } from './applications.ts';
import { bundleFile } from './bundle.ts';
import { type Isolate, type Origin, origins } from './cloud.ts';
import type { Operation } from './customers.worker.ts';

export interface Customers {
  readonly operation: Operation;
  /** Each customer's requests. */
  readonly perDay: number;
  /**
   * The requests come a second apart, through one isolate. Otherwise, they are spread over the day, and each meets a
   * new isolate, because among many quiet customers, an isolate seldom serves the same one twice.
   */
  readonly isBusy?: boolean;
  readonly hasBackups?: boolean;
  /** The payments that each customer has made at sign-up. */
  readonly earlierPayments?: number;
  readonly isPlain?: boolean;
  /** The settings of a store whose customer is in this region. */
  readonly layout?: (origin: Origin) => object;
  /** The registry never hibernates, as in a large deployment. */
  readonly hasBusyRegistry?: boolean;
  /** The delays after the sign-ups. */
  readonly delays?: Delays;
}

/** A store packs its responses into fewer rows once it has stored 32. */
const usual = {
  operation: 'pay',
  hasBackups: true,
  earlierPayments: 40,
} as const;
const hourly = { ...usual, perDay: 24, count: 6 };
const daily = { ...usual, perDay: 1, count: 15 };
const busy = { ...usual, perDay: 600, isBusy: true, count: 3 };
const alone = { layout: () => ({ size: 1 }) };

export const customerRows: readonly (Customers & { name: string; count: number })[] = [
  { name: 'A payment a second', ...busy },
  { name: '… with one member', ...busy, ...alone },
  { name: 'A payment an hour', ...hourly },
  { name: '… without backups', ...hourly, hasBackups: false },
  { name: 'A payment a day', ...daily },
  { name: '… in a new store', ...daily, earlierPayments: 0 },
  { name: '… without backups', ...daily, hasBackups: false },
  { name: 'A get an hour', ...hourly, operation: 'get', earlierPayments: 0 },
  { name: 'A payment on one plain Durable Object', ...hourly, isPlain: true },
];

const inOneRegion = { layout: (origin: Origin) => ({ regions: [origin, origin, origin] }) };

/** `count` is the number of customers that are added to a deployment with one. */
const added: typeof customerRows = [
  { name: 'Idle', ...usual, perDay: 0, earlierPayments: 0, count: 9 },
  { name: 'A payment an hour', ...hourly, count: 3 },
  { name: '… with three members in one region', ...hourly, ...inOneRegion, count: 3 },
  { name: '… with one member', ...hourly, ...alone, count: 3 },
  { name: '… on a plain Durable Object', ...hourly, isPlain: true, count: 3 },
  { name: 'A payment a day', ...daily, count: 9 },
  { name: '… with one member', ...daily, ...alone, count: 9 },
  { name: 'A get an hour', ...hourly, operation: 'get', earlierPayments: 0, count: 3 },
];

export const marginalRows = added.map((row) => ({ ...row, delays: reportedDelays }));

const keep = '7 daily, 4 weekly';
const filesPerPage = 1_000;
const worker = await bundleFile('bench/app/customers.worker.ts');

function applicationOf({ isPlain, hasBackups }: Customers, bucket: Bucket): Application {
  if (isPlain) return applications.plainCustomers;
  const { operations } = applications;
  if (!hasBackups) return operations;
  const backups = {
    BACKUP_EVERY: '1d',
    BACKUP_KEEP: keep,
    QUORATE_BACKUP_KEYS: Buffer.alloc(32, 1).toString('base64'),
  };
  return { ...operations, vars: { ...operations.vars, ...backups }, bucket };
}

interface Customer {
  readonly origin: Origin;
  /** Returns the latency. */
  request(): Promise<number>;
}

async function signUp(site: Site, row: Customers, number: number): Promise<Customer> {
  const { world } = site;
  const origin = origins[number % origins.length] as Origin;
  const name = `customer-${number}`;
  const { id } = row.isPlain
    ? { id: name }
    : await site.operate<{ id: string }>(
        'PUT',
        `/admin/tenants/${name}`,
        row.layout?.(origin) ?? {},
        origin,
      );
  const newIsolate = () => site.newIsolate(origin, row.isPlain ? undefined : worker);
  const send = async (isolate: Isolate, operation: Operation) => {
    const startMs = world.now;
    await isolate(`/${operation}/${id}`);
    return world.now - startMs;
  };
  const first = newIsolate();
  await world.settle(send(first, 'topUp'));
  for (let n = 0; n < (row.earlierPayments ?? 0); n += 1) await world.settle(send(first, 'pay'));
  return { origin, request: () => send(row.isBusy ? first : newIsolate(), row.operation) };
}

/** Each round of requests takes half of its interval, which keeps the daily ones before midnight. */
async function runDay(
  { world }: Site,
  customers: readonly Customer[],
  { perDay, isBusy }: Customers,
) {
  const intervalMs = isBusy ? 1_000 : dayMs / perDay;
  const requests = customers.flatMap(({ origin, request }, at) =>
    Array.from({ length: perDay }, async (_, round) => {
      const startMs = (round + at / customers.length / 2) * intervalMs;
      await new Promise<void>((resolve) => world.schedule(startMs, resolve));
      return { origin, ms: await request() };
    }),
  );
  return (await Promise.all([Promise.all(requests), world.pass(dayMs)]))[0];
}

/** Copies each store's newest backup to the earlier days that the retention rule would have kept. */
function fillRetention(bucket: Bucket, count: number): void {
  for (let n = 0; n < count; n += 1) {
    const folder = `customer-${n}`;
    const names = bucket.names(`${folder}/`);
    const [newest] = backupsIn(names.map((name) => ({ name, bytes: 0 })));
    if (!newest) throw new Error(`${folder} has no backup`);
    const data = bucket.objects.get(newest.name) as Uint8Array;
    for (const name of names) bucket.objects.delete(name);
    const days = Array.from({ length: 35 }, (_, ago) => ({
      ...newest,
      atMs: newest.atMs - ago * dayMs,
    }));
    for (const backup of retained(days, parseRule(keep) as Rule))
      bucket.objects.set(nameOf(folder, backup), data);
  }
}

function storageDollarsPerMonth(site: Site, bucket: Bucket): number {
  let dollars = 0;
  for (const { sql } of site.objects.values()) dollars += sql.databaseSize * storagePrices.object;
  for (const { length } of bucket.objects.values()) dollars += length * storagePrices.bucket;
  return dollars;
}

/** Measures the cost of one more customer as the difference between two deployments, in which the fixed costs cancel out. */
export async function measureMarginal(row: Customers, count: number) {
  const few = await measureCustomers({ ...row, hasBusyRegistry: true }, 1);
  const more = await measureCustomers({ ...row, hasBusyRegistry: true }, 1 + count);
  const each = (name: keyof typeof few.totals) => (more.totals[name] - few.totals[name]) / count;
  // Both buckets fit into one page, so the customer's share of a page is missing from the difference.
  const listing = (each('files') / filesPerPage) * bucketPrices.list;
  return {
    latencyMs: more.latencyMs,
    dollarsPerDay: each('dollars') + listing,
    storageDollarsPerMonth: each('storageDollarsPerMonth'),
  };
}

/**
 * The figures are for one request. They cover the second day from 08:00 UTC, which includes one night's reports and
 * one round of backups, but no work that the sign-ups have caused.
 */
export function measureCustomers(row: Customers, count: number) {
  const bucket = new Bucket();
  bucket.pageSize = filesPerPage;
  return withSite(applicationOf(row, bucket), async (site) => {
    const { world } = site;
    // Jobs run in the order of their keys, which needs timestamps of 13 digits.
    world.now = Date.parse('2027-01-01T06:00Z');
    const customers = [];
    for (let n = 0; n < count; n += 1) customers.push(await signUp(site, row, n));
    await world.pass(Date.parse('2027-01-01T08:00Z') - world.now);
    site.delays = row.delays ?? site.delays;
    if (row.hasBusyRegistry)
      for (const object of site.objects.values())
        if (object.name.startsWith('_system/')) object.stayAwake();
    await runDay(site, customers, { ...row, perDay: Math.min(row.perDay, 1) });
    if (row.hasBackups && !row.isPlain) fillRetention(bucket, count);

    let registryCalls = 0;
    site.onCall = (from, to) => {
      if (to.startsWith('_system/') && !from.startsWith('_system/')) registryCalls += 1;
    };
    let bucketCalls = 0;
    let dollars = -dollarsOf(site.readUsage());
    bucket.before = (operation) => {
      bucketCalls += 1;
      dollars += bucketPrices[operation as keyof typeof bucketPrices];
    };
    const earlier = new Set(bucket.names(''));
    const requests = await runDay(site, customers, row);
    dollars += dollarsOf(site.readUsage());
    return {
      latencyMs: (from: Origin) =>
        median(requests.filter(({ origin }) => origin === from).map(({ ms }) => ms)),
      registryCalls: registryCalls / requests.length,
      bucketCalls: bucketCalls / requests.length,
      /** The files that the day has added to the bucket. */
      backups: bucket.names('').filter((name) => !earlier.has(name)),
      dollarsPerMillion: (dollars / requests.length) * 1e6,
      totals: {
        dollars,
        files: bucket.objects.size,
        storageDollarsPerMonth: storageDollarsPerMonth(site, bucket),
      },
    };
  });
}
