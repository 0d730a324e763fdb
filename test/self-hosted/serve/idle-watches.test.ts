// @module-tag nightly
/**
 * The cost of watches and leases: 1,000 watchers and 1,000 one-hour leases cost nothing while there
 * are no requests, a keep-alive writes one row at the leader, and they add no cost to a put of an
 * unwatched key. (test/node-do/idle-costs.test.ts counts the cost of alarms over hours.)
 *
 *   IDLE_WATCH_SECONDS  15  how long to observe (a full run: 60)
 */
import { setTimeout as sleep } from 'node:timers/promises';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { Gateway } from '../../support/gateway.ts';
import { idleCounters, putRequestsMax, usageBetween } from '../../support/idle-usage.ts';
import { type Server, startServer } from '../../support/server.ts';
import { numberFromEnvironment } from '../../support/settings.ts';

const idleSeconds = numberFromEnvironment('IDLE_WATCH_SECONDS', 15);
const watcherCount = 1_000;
const ttlSeconds = 3_600;
const batchSize = 50;
const setUpMs = 120_000;
const puts = 100;

let server: Server;
let gateway: Gateway;
let leases: string[] = [];
const streams = new AbortController();

beforeAll(async () => {
  server = await startServer({ members: 3 });
  gateway = new Gateway(server.url);
  expect(await gateway.put('birth', '1')).toMatchObject({ acknowledged: true });
  leases = await inBatches(watcherCount, grant);
  await inBatches(watcherCount, watch);
}, setUpMs);

afterAll(async () => {
  streams.abort();
  gateway.close();
  await server.stop();
});

/** Makes `count` calls in concurrent batches. */
async function inBatches<T>(count: number, call: (n: number) => Promise<T>): Promise<T[]> {
  const all: T[] = [];
  for (let n = 0; n < count; n += batchSize)
    all.push(...(await Promise.all(Array.from({ length: batchSize }, (_, k) => call(n + k)))));
  return all;
}

async function post(path: string, body: object): Promise<string> {
  const { status, text } = await gateway.send('POST', path, JSON.stringify(body));
  expect([status, text]).toEqual([200, text]);
  return text;
}

async function grant(): Promise<string> {
  return (JSON.parse(await post('/v3/lease/grant', { TTL: ttlSeconds })) as { ID: string }).ID;
}

/** Resolves when the watch is created. It stays open until the tests finish. */
async function watch(n: number): Promise<void> {
  const { body } = await fetch(`${server.url}/v3/watch`, {
    method: 'POST',
    body: JSON.stringify({ create_request: { key: btoa(`watched/${n}`) } }),
    signal: streams.signal,
  });
  const first = await body?.getReader().read();
  expect(Buffer.from(first?.value ?? []).toString()).toContain('"created":true');
}

const zeroUsage = { requests: 0, watchMessages: 0, rows: 0, alarms: 0 };

describe('1,000 watchers and 1,000 leases', () => {
  it(
    `cost nothing during ${idleSeconds} s without requests`,
    async () => {
      const before = await idleCounters(gateway);
      await sleep(idleSeconds * 1_000);
      const after = await idleCounters(gateway);
      expect(usageBetween(before, after)).toEqual([zeroUsage, zeroUsage, zeroUsage]);
      const { members } = await gateway.status();
      const open = members.reduce((sum, { watches }) => sum + watches.watches, 0);
      expect(open).toBe(watcherCount);
    },
    idleSeconds * 1_000 + 300_000,
  );

  it('cost one row at the leader for each keep-alive, and none at the followers', async () => {
    const before = await idleCounters(gateway);
    const startMs = performance.now();
    for (let n = 0; n < puts; n += 1) await post('/v3/lease/keepalive', { ID: leases[n] });
    const costs = usageBetween(before, await idleCounters(gateway));
    const rows = costs.map((cost) => cost.rows).sort((a, b) => a - b);
    // A member that has served a client also saves the tenant's usage, at most once a minute.
    const usageRowsMax = Math.ceil((performance.now() - startMs) / 60_000);
    expect(rows[1]).toBeLessThanOrEqual(usageRowsMax);
    expect(rows[2]).toBeGreaterThanOrEqual(puts);
    expect(rows[2]).toBeLessThanOrEqual(puts + usageRowsMax);
    expect(costs.map(({ alarms, watchMessages }) => alarms + watchMessages)).toEqual([0, 0, 0]);
  });

  it('add no cost to a put of an unwatched key', async () => {
    const before = await idleCounters(gateway);
    for (let n = 0; n < puts; n += 1)
      expect((await gateway.put(`unwatched/${n}`, 'x')).acknowledged).toBe(true);
    const costs = usageBetween(before, await idleCounters(gateway));
    const requests = costs.reduce((sum, cost) => sum + cost.requests, 0) / puts;
    console.log(`${requests} object requests a put; rows ${costs.map(({ rows }) => rows / puts)}`);
    expect(requests).toBeLessThanOrEqual(putRequestsMax);
    for (const { rows } of costs) expect(rows / puts).toBeLessThanOrEqual(4.05);
    expect(costs.map(({ alarms, watchMessages }) => alarms + watchMessages)).toEqual([0, 0, 0]);
  });
});
