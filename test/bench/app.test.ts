// @module-tag nightly
/** A small form of `npm run bench:app`, and checks of the platform that it emulates. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { type Application, applications, withSite } from '../../bench/app/applications.ts';
import { firstGets, getsDuringPuts, measureBinding } from '../../bench/app/binding.ts';
import type { Bundle } from '../../bench/app/bundle.ts';
import { Cloud } from '../../bench/app/cloud.ts';
import { measureCustomers } from '../../bench/app/customers.ts';
import {
  measureFlood,
  measureHighestRate,
  measureSteadyLoad,
} from '../../bench/app/measurements.ts';
import { EmulatedObject } from '../../bench/app/object.ts';
import { locks, measurePrice, sessionsAndLimits, writes } from '../../bench/app/prices.ts';
import { measureRush, shops } from '../../bench/app/rush.ts';
import { expectSuccess, Visitors } from '../../bench/app/visitors.ts';
import { commitMs, threadMs } from '../../bench/support/cloudflare.ts';
import { median } from '../../bench/support/statistics.ts';

const { sessionWorker, homes, plain } = applications;

it('bills plain Durable Objects for the requests, rows and alarms that they are known to need', async () => {
  const setup = { application: plain, isolates: 3 };
  const { bill } = await measureSteadyLoad(setup, { perSecond: 1, count: 100 });
  // For a visitor's ten requests: 20 calls and 2 alarms; 10 counts, a session, 2 alarms and 2 deletions.
  expect(bill).toMatchObject({ workerRequests: 1, objectRequests: 2.2, rowsWritten: 1.5 });
  expect(bill.dollarsPerMillion).toBeCloseTo(2.14, 1);
});

it.each([
  ['read', 'SELECT 1', 1_000],
  ['write', 'INSERT INTO item VALUES (1)', 500],
])('caps the requests to an object that %s', async (_, query, perSecond) => {
  const cloud = new Cloud(plain);
  const instance = { fetch: () => new Response(null), alarm() {} };
  const object = new EmulatedObject(cloud, 'one', 'weur', () => instance);
  object.sql.exec('CREATE TABLE item (value)');
  let served = 0;
  for (let n = 0; n < 2_000; n += 1)
    void object.serve(() => {
      object.sql.exec(query);
      served += 1;
    });
  await cloud.world.pass(999);
  expect(served).toBe(perSecond);
});

it('holds messages until the writes before them are confirmed, but keeps serving', async () => {
  const cloud = new Cloud(plain);
  const { world } = cloud;
  const instance = { fetch: () => new Response(null), alarm() {} };
  const object = new EmulatedObject(cloud, 'one', 'weur', () => instance);
  object.sql.exec('CREATE TABLE item (value)');
  const startMs = world.now;
  const sentMs: number[] = [];
  const write = 'INSERT INTO item VALUES (1)';
  for (const query of ['SELECT 1', write, 'SELECT 1', write])
    void object.serve(() => {
      object.sql.exec(query);
      object.afterWork(0, () => sentMs.push(world.now - startMs));
    });
  await world.pass(100);
  const { request, commit } = threadMs;
  const confirmedMs = 2 * request + commitMs;
  expect(sentMs).toEqual([request, confirmedMs, confirmedMs, 4 * request + commit + commitMs]);
});

it.each([
  ['in a new isolate', firstGets, 20],
  // A round trip between continents takes at least 90 ms.
  ['while other keys are written', getsDuringPuts, 80],
])('serves the binding locally on every continent %s', async (_, workload, msMax) => {
  const { latencies } = await measureBinding({ replicas: ['apac'] }, workload);
  expect(Math.max(...latencies.flat())).toBeLessThan(msMax);
});

it('serves an embedded kvNamespace locally while other keys are written', async () => {
  const setup = { replicas: ['apac'], vars: { EMBEDDED: 'true' } };
  const { latencies } = await measureBinding(setup, getsDuringPuts);
  expect(Math.max(...latencies.flat())).toBeLessThan(80);
});

async function latencyFromAsia(application: Application): Promise<number> {
  return withSite(application, async (site) => {
    const visitors = new Visitors(site, 3);
    await visitors.warmUp();
    const outcomes = await site.world.settle(visitors.arrive(10, 30));
    expectSuccess(outcomes);
    return median(outcomes.filter(({ origin }) => origin === 'apac').map(({ ms }) => ms));
  });
}

it('the session Worker takes one round trip from Asia, and homes halve its latency', async () => {
  const one = await latencyFromAsia(sessionWorker);
  // One round trip to the leader in Europe, and one to its nearest follower, each with a commit to confirm
  expect(one).toBeLessThan(300 + 2 * (commitMs - threadMs.commit));
  expect(await latencyFromAsia(homes)).toBeLessThan(one / 2);
});

it('the session Worker leaves no key behind, and its bill includes the cleanup', async () => {
  const setup = { application: sessionWorker, isolates: 1 };
  const { bill } = await measureSteadyLoad(setup, { perSecond: 100, count: 100 });
  expect(bill.dollarsPerMillion).toBeGreaterThan(2);
  expect(bill.dollarsPerMillion).toBeLessThan(8);
});

it("a refused visitor at 2,000 requests a second makes no other visitor's request fail", async () => {
  const setup = { application: sessionWorker, isolates: 8 };
  const flood = await measureFlood(setup, 1);
  expect(flood).toMatchObject({ admitted: 20, others: 100, othersFailed: 0 });
  // Until its isolate has seen a refusal, each write peeks up to three times.
  expect(flood.objectRequests).toBeLessThan(1_200);
  // After that, the objects get little more than the other visitors' 100 requests a second.
  const longer = await measureFlood(setup, 2);
  expect(longer.objectRequests - flood.objectRequests).toBeLessThan(200);
});

it('finds the rate at which a shared object saturates', async () => {
  // Every request writes to the same object, which can take 500 a second.
  const bundle: Bundle = (globals) => {
    const fetch = (_: Request, { SESSIONS }: { SESSIONS: DurableObjectNamespace }) =>
      SESSIONS.get(SESSIONS.idFromName('one')).fetch('https://object/', { method: 'POST' });
    return { ...plain.bundle(globals), default: { fetch } };
  };
  const rate = await measureHighestRate({ application: { ...plain, bundle }, isolates: 1 }, 370);
  expect(rate).toBeGreaterThan(400);
  expect(rate).toBeLessThan(525);
});

it.each([...writes.slice(1, 2), ...sessionsAndLimits.slice(3, 4), ...locks.slice(2, 4)])(
  'the manual has the price of $operation',
  async (workload) => {
    const page = readFileSync('docs/reference/costs.md', 'utf8');
    const published = page.split(`\n| ${workload.name} |`)[1]?.split('|')[3];
    const { dollarsPerMillion } = await measurePrice(workload);
    expect(
      Math.abs(Number(published) / dollarsPerMillion - 1),
      `${dollarsPerMillion}`,
    ).toBeLessThan(0.15);
  },
);

it('quiet customers seldom call the registry', async () => {
  const row = { operation: 'pay', perDay: 24 } as const;
  const { registryCalls } = await measureCustomers(row, 1);
  expect(registryCalls).toBeGreaterThan(0);
  expect(registryCalls).toBeLessThanOrEqual(0.25);
});

it("a customer's day includes one backup of the store, and one of the registry", async () => {
  const row = { operation: 'pay', perDay: 1, hasBackups: true } as const;
  const { backups } = await measureCustomers(row, 1);
  expect(backups.map((name) => name.split('/')[0])).toEqual(['_registry', 'customer-0']);
});

it.each(shops)('sells every ticket in a rush, and fails no buyer: $name', async (shop) => {
  expect(await measureRush(shop, 30)).toMatchObject({ sold: 10, failed: 0 });
});
