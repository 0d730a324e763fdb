import { expect, it } from 'vitest';
import { waits } from '../../support/waits.ts';
import { type Deployment, deploy } from './deployment.ts';

const memoryCeilingMiB = 96;
const acme = '/t/acme/v1';

/** Returns a function for the text that the watch has delivered so far. */
async function watch(deployment: Deployment, path: string): Promise<() => string> {
  const { body } = await deployment.fetch('GET', path);
  let text = '';
  const decoder = new TextDecoder();
  const write = (chunk: Uint8Array) => {
    text += decoder.decode(chunk, { stream: true });
  };
  // The stream breaks when the deployment stops.
  body?.pipeTo(new WritableStream({ write })).catch(() => {});
  return () => text;
}

it('serves, moves, backs up and restores a tenant on Cloudflare', { tags: 'long' }, async () => {
  const deployment = await deploy();
  const { call } = deployment;
  const regions = ['weur', 'eeur', 'enam'];
  expect((await call('PUT', '/admin/tenants/acme', { regions })).status).toBe(201);

  // Writes, reads and a watch.
  const watched = await watch(deployment, `${acme}/watch?prefix=k`);
  const keys = Array.from({ length: 20 }, (_, at) => `k${10 + at}`);
  const puts = await Promise.all(keys.map((key) => call('PUT', `${acme}/kv/${key}`, key)));
  expect(puts.map(({ status }) => status)).toEqual(keys.map(() => 201));
  for (const query of ['via=follower', 'via=nearest', 'via=leader']) {
    const { json } = await call('GET', `${acme}/kv?prefix=k&${query}`, undefined, { from: 'apac' });
    expect(json.count, query).toBe(keys.length);
  }
  const stale = await call('GET', `${acme}/kv/k10?consistency=serializable&max_staleness=1s`);
  expect(stale.status).toBe(200);
  const watchedKeys = () => [...watched().matchAll(/"key":"(\w+)"/g)].map(([, key]) => key).sort();
  await expect.poll(watchedKeys).toEqual(keys);

  // A lock passes to a waiting client when its lease expires.
  const first = await call('POST', `${acme}/locks/job`, { ttl: '6s' });
  expect((await call('POST', `${acme}/locks/job`, { ttl: '6s' })).status).toBe(409);
  const second = await call('POST', `${acme}/locks/job`, { ttl: '60s', wait: '30s' });
  expect(second.json.token).toBeGreaterThan(first.json.token);

  // A move, during which the watch stays open.
  const target = ['apac', 'oc', 'wnam'];
  expect((await call('PATCH', '/admin/tenants/acme', { regions: target })).status).toBe(202);
  const move = async () => (await call('GET', '/admin/tenants/acme')).json.move;
  await expect.poll(move, { timeout: waits.job, interval: 250 }).toBeUndefined();
  expect((await call('PUT', `${acme}/kv/k99`, 'moved')).status).toBe(201);
  await expect.poll(watchedKeys).toEqual([...keys, 'k99']);
  // The status has no region for a member that does not respond within two seconds.
  const reportedRegions = async () => {
    const { members } = (await call('GET', `${acme}/status`)).json;
    return members.map(({ region }: { region: string }) => region).sort();
  };
  await expect.poll(reportedRegions).toEqual(target);

  await expectHealthy(deployment);

  // The first round of backups starts as soon as they are turned on.
  const next = await deployment.redeploy({ BACKUP_EVERY: '1d' });
  expect((await next.call('GET', `${acme}/kv/k99`)).json).toBe('moved');
  const backups = async () =>
    (await next.call('GET', '/admin/backups?tenant=acme&check=1')).json.items;
  await expect
    .poll(backups, { timeout: waits.job, interval: 250 })
    .toContainEqual(expect.objectContaining({ check: 'ok' }));
  const [{ backup }] = await backups();
  expect((await next.call('POST', '/admin/tenants/copy/restore', { backup })).status).toBeLessThan(
    300,
  );
  const restored = async () => (await next.call('GET', '/t/copy/v1/kv?prefix=k')).json.items;
  await expect
    .poll(restored, { timeout: waits.recovery })
    .toEqual((await next.call('GET', `${acme}/kv?prefix=k`)).json.items);
  await expectHealthy(next);
});

async function expectHealthy(deployment: Deployment): Promise<void> {
  const objects = Object.entries(await deployment.objects());
  expect(objects.filter(([, { hint, aborts }]) => hint === null || aborts.length > 0)).toEqual([]);
  expect(deployment.log()).not.toMatch(/error/i);
  for (const used of Object.values(await deployment.liveMemory())) {
    expect(used).toBeGreaterThan(1);
    expect(used).toBeLessThan(memoryCeilingMiB);
  }
}
