/** Live memory of an isolate that holds the router and 201 busy members, measured after full collections. */
import { cpSync } from 'node:fs';
import { setTimeout as sleep } from 'node:timers/promises';
import { expect, it } from 'vitest';
import { backupKey } from '../../support/backup-keys.ts';
import { type Deployment, deploy } from './deployment.ts';

const ceilingMiB = 96;
const tenants = Array.from({ length: 67 }, (_, n) => `/t/tenant-${n}`);
const [listed = ''] = tenants;
const outOfMemory = 'Terminating Worker isolate due to memory pressure';
const longTimeout = 'timeout=60s';
const filled = (length: number) => new Uint8Array(length).fill(120);

async function forEachConcurrently<T>(
  items: readonly T[],
  concurrency: number,
  work: (item: T) => Promise<unknown>,
) {
  const queue = [...items];
  const worker = async () => {
    for (let item = queue.shift(); item !== undefined; item = queue.shift()) await work(item);
  };
  await Promise.all(Array.from({ length: concurrency }, worker));
}

const upTo = (length: number) => Array.from({ length }, (_, n) => n);

async function expectOk(deployment: Deployment, ...request: Parameters<Deployment['call']>) {
  const { status, json } = await deployment.call(...request);
  expect(status, JSON.stringify(json)).toBeLessThan(300);
}

/** Samples the isolate during `load`, and writes to every tenant so that no member hibernates. */
async function peakMiB(deployment: Deployment, load: Promise<unknown>): Promise<number> {
  let isRunning = true;
  let peak = 0;
  const sample = async () => {
    const { members } = await deployment.liveMemory();
    peak = Math.max(peak, members);
  };
  const touch = (base: string) =>
    expectOk(deployment, 'PUT', `${base}/v1/kv/awake?${longTimeout}`, 'v');
  const repeat = async (work: () => Promise<unknown>, pauseMs: number) => {
    while (isRunning) await Promise.all([work(), Promise.race([sleep(pauseMs), load])]);
  };
  const stopped = load.finally(() => {
    isRunning = false;
  });
  await Promise.all([
    stopped,
    repeat(sample, 1_500),
    repeat(() => forEachConcurrently(tenants, 8, touch), 6_000),
  ]);
  await sample();
  return Math.round(peak);
}

/** Fills the log cache, the memtable, the pages and the caches of recent keys. */
async function keepBusy(deployment: Deployment, base: string): Promise<void> {
  for (const round of upTo(4)) {
    const puts = upTo(128).map((n) => ({
      type: 'put',
      key: `small/${round}/${n}`,
      value: 'v'.repeat(100),
    }));
    await expectOk(deployment, 'PUT', `${base}/v1/kv/large?${longTimeout}`, filled(128 * 1024));
    // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
    await expectOk(deployment, 'POST', `${base}/v1/txn?${longTimeout}`, { then: puts });
  }
}

async function listSlowly(deployment: Deployment): Promise<void> {
  const response = await deployment.fetch('GET', `${listed}/v1/kv?prefix=list/&${longTimeout}`);
  let bytes = 0;
  for await (const chunk of response.body ?? []) {
    bytes += chunk.length;
    await sleep(chunk.length / 20_000);
  }
  expect([response.status, bytes > 15_000_000]).toEqual([200, true]);
}

async function heldByRequests(deployment: Deployment): Promise<number> {
  const { json: text } = await deployment.call('GET', `${listed}/metrics`);
  return Number(/^quorate_router_memory_used_bytes\{.*"requests".*\} (\d+)$/m.exec(text)?.[1]);
}

it('stays below 96 MiB with 201 busy members, large puts and large lists', {
  tags: 'nightly',
  timeout: 600_000,
}, async () => {
  const vars = { OPEN_TENANTS: 'true', MEMBERS: '3' };
  const deployment = await deploy({ vars, sharesIsolate: true, latencyMs: 0, creationMs: 0 });
  await forEachConcurrently(tenants, 4, (base) =>
    expectOk(deployment, 'PUT', `${base}/v1/kv/awake?${longTimeout}`, 'v'),
  );
  const peakOf = (load: Promise<unknown>) => peakMiB(deployment, load);

  const busy = await peakOf(forEachConcurrently(tenants, 8, (base) => keepBusy(deployment, base)));
  const putLarge = (n: number) => {
    const path = n < 10 ? `${listed}/v1/kv/list/${n}` : `${tenants[n]}/v1/kv/huge`;
    return expectOk(deployment, 'PUT', `${path}?${longTimeout}`, filled(1_500_000));
  };
  const puts = await peakOf(forEachConcurrently(upTo(32), 32, putLarge));
  const lists = await peakOf(forEachConcurrently(upTo(8), 8, () => listSlowly(deployment)));
  console.log(`Peak live memory in MiB: ${JSON.stringify({ busy, puts, lists })}`);
  expect(Math.max(busy, puts, lists)).toBeLessThan(ceilingMiB);

  const abandoned = await deployment.fetch('GET', `${listed}/v1/kv?prefix=list/&${longTimeout}`);
  expect(await heldByRequests(deployment)).toBeGreaterThan(0);
  await abandoned.body?.cancel();
  await expect.poll(() => heldByRequests(deployment)).toBe(0);
  const objects = Object.values(await deployment.objects());
  expect(objects.flatMap(({ aborts }) => aborts)).toEqual([]);
  expect(deployment.log()).not.toContain(outOfMemory);
  expect(deployment.log()).not.toMatch(/uncaught|different request/i);
});

it('workerd restarts an isolate that exceeds 128 MB', { tags: 'long' }, async () => {
  const deployment = await deploy({ sharesIsolate: true });
  for (const _ of upTo(16)) await deployment.call('GET', '/platform/hold-16-mib');
  await expect.poll(deployment.log).toContain(outOfMemory);
});

it('backs up and recovers eight large tenants with encryption', {
  tags: 'nightly',
  timeout: 600_000,
}, async () => {
  const vars = { MEMBERS: '1', BACKUP_EVERY: '1d', QUORATE_BACKUP_KEYS: backupKey(1).text };
  const options = { vars, sharesIsolate: true, latencyMs: 0, creationMs: 0 };
  const names = upTo(8).map((n) => `tenant-${n}`);
  const polling = { timeout: 300_000, interval: 500 };
  const lost = await deploy(options);
  await forEachConcurrently(names, 2, async (name) => {
    await expectOk(lost, 'PUT', `/admin/tenants/${name}`, {});
    for (const n of upTo(20))
      await expectOk(lost, 'PUT', `/t/${name}/v1/kv/${n}?${longTimeout}`, filled(1_500_000));
  });
  const nextRound = async () =>
    (await lost.call('GET', '/admin/backups/status')).json.schedule?.next_round_at;
  await expect.poll(nextRound, polling).toBeTruthy();
  await expectOk(lost, 'POST', '/admin/backups');
  await expect.poll(nextRound, polling).toBeTruthy();

  const next = await deploy(options);
  cpSync(lost.backups, next.backups, { recursive: true });
  await expectOk(next, 'POST', '/admin/restore', {});
  let peak = 0;
  const report = async () => {
    peak = Math.max(peak, (await next.liveMemory()).members);
    return (await next.call('GET', '/admin/restore')).json;
  };
  await expect.poll(report, polling).toMatchObject({ state: 'done' });
  console.log(`Peak live memory of the recovery in MiB: ${Math.round(peak)}`);
  expect(await report()).toMatchObject({ incomplete: false, counts: { restored: 8 } });
  for (const name of names)
    expect((await next.call('GET', `/t/${name}/v1/kv/19`)).json).toHaveLength(1_500_000);
  expect(peak).toBeLessThan(ceilingMiB);
  expect(lost.log() + next.log()).not.toContain(outOfMemory);
});
