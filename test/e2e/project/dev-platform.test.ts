// @module-tag nightly
// @module-tag linux
/** Tests the server of `npm start`, which takes Cloudflare's branches on real workerd. */
import { spawnSync } from 'node:child_process';
import { mkdtempSync, rmSync, statSync } from 'node:fs';
import { request } from 'node:http';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, beforeAll, expect, it } from 'vitest';
import type { DrillReport } from '../../../cli/commands/drill/drill.ts';
import { connectAdmin } from '../../../client/entries/admin.ts';
import { connect } from '../../../client/index.ts';
import { checkPage, isBrowserMissing, openBrowser, withPage } from '../../support/browser.ts';
import { spawnDevServer } from '../../support/dev-server.ts';
import { freePort } from '../../support/free-port.ts';
import { withServer } from '../../support/server.ts';

const DATA_DIR = mkdtempSync(join(tmpdir(), 'quorate-dev-'));
let server: ReturnType<typeof spawnDevServer>;
let url: string;
let firstOutput: string;

beforeAll(async () => {
  const PORT = String(await freePort());
  server = spawnDevServer({ PORT, DATA_DIR, CORS_ORIGINS: '*', QUOTA_BYTES: 'plenty' });
  url = await server.url;
  firstOutput = server.output();
});

afterAll(async () => {
  await server.stop();
  rmSync(DATA_DIR, { recursive: true, force: true });
});

interface Status {
  leader: number;
  members: { role?: string; region?: string; health: string; lagEntries?: number }[];
}

const statusOf = async (tenant: string) =>
  (await (await fetch(`${url}/t/${tenant}/v1/status`)).json()) as Status;

/** Unlike `fetch`, this sends any Host and Origin. */
const statusCodeOf = (target: string, method: string, headers = {}) =>
  new Promise((resolve, reject) => {
    request(target, { method, headers }, (response) => resolve(response.resume().statusCode))
      .on('error', reject)
      .end();
  });

it('prints no variables and no probes, but "Ready on", warnings and requests', async () => {
  expect(firstOutput).not.toMatch(/hidden|SERVING_SINCE|GET \/|out of date/);
  await fetch(`${url}/version`);
  for (const text of [`Ready on ${url}`, 'QUOTA_BYTES=plenty is invalid', 'GET /version 200'])
    await expect.poll(server.output).toContain(text);
});

it('serves keys, transactions, watches and locks from members in three regions', async () => {
  const db = connect(`${url}/t/shop`);
  const { revision } = await db.put('stock', 2);
  expect(await db.get('stock')).toMatchObject({ value: '2' });
  await db.transaction((tx) => {
    tx.increment('stock', { by: -1, min: 0 });
    tx.create('orders/1', 'tea');
  });
  for await (const change of db.watch({ prefix: 'orders/', from: revision })) {
    expect(change).toMatchObject({ events: [{ key: 'orders/1' }] });
    break;
  }
  const rival = () => db.withLock('locks/stock', () => 'taken', { wait: '0s' });
  await db.withLock('locks/stock', () =>
    expect(rival()).rejects.toMatchObject({ code: 'lock-held' }),
  );
  expect(await rival()).toBe('taken');
  await db.delete('stock');
  expect(await db.get('stock')).toBeNull();

  const status = await statusOf('shop');
  expect(new Set(status.members.flatMap(({ region }) => region ?? [])).size).toBe(3);
  expect(status).not.toHaveProperty('region_risk');
});

it('lets only its printed token manage tenants, and takes no right from other callers', async () => {
  expect(statSync(join(DATA_DIR, 'dev-token')).mode & 0o777).toBe(0o600);
  const refused = await fetch(`${url}/admin/tenants`);
  expect([refused.status, await refused.text()]).toEqual([401, expect.stringMatching('npm start')]);
  const ticket = { method: 'POST', body: '{"scope":"snapshot"}' };
  expect((await fetch(`${url}/v1/tickets`, ticket)).status).toBe(201);

  const { tenants } = connectAdmin(url, { token: server.token() });
  await tenants.create('bank', { regions: ['apac', 'oc', 'wnam'] });
  await connect(`${url}/t/bank`).put('a', 1);
  const regions = (await statusOf('bank')).members.map(({ region }) => region);
  expect(regions).toEqual(['apac', 'oc', 'wnam']);
  await tenants.delete('bank');
  await expect(connect(`${url}/t/bank`).get('a')).rejects.toMatchObject({
    code: 'tenant-not-found',
  });
});

it('serves no keys under the name of another website', async () => {
  const host = `other.example:${new URL(url).port}`;
  expect(await statusCodeOf(`${url}/v1/kv/a`, 'PUT', { host })).toBe(403);
});

it('takes no member away for another website', async () => {
  await connect(`${url}/t/guarded`).put('a', 1);
  const away = `${url}/dev/away/guarded/leader`;
  const host = `other.example:${new URL(url).port}`;
  for (const origin of ['https://other.example', 'null', 'http://127.0.0.1:1'])
    expect(await statusCodeOf(away, 'PUT', { origin })).toBe(403);
  expect(await statusCodeOf(away, 'PUT', { host, origin: `http://${host}` })).toBe(403);
  for (const method of ['GET', 'POST']) expect(await statusCodeOf(away, method)).toBe(405);
  expect(await statusCodeOf(`${url}/dev/away/guarded/4`, 'PUT')).toBe(404);
  const { members } = await statusOf('guarded');
  expect(members.map(({ health }) => health)).toEqual(['ok', 'ok', 'ok']);
});

it('takes no member of a tenant with users away without the token', async () => {
  const post = (path: string, body: object) =>
    fetch(`${url}/t/closed/v3/auth/${path}`, { method: 'POST', body: JSON.stringify(body) });
  await post('user/add', { name: 'root', password: 'secret' });
  await post('role/add', { name: 'root' });
  await post('user/grant', { user: 'root', role: 'root' });
  expect((await post('enable', {})).status).toBe(200);
  const away = `${url}/dev/away/closed/3`;
  expect(await statusCodeOf(away, 'PUT')).toBe(401);
  expect(await statusCodeOf(away, 'PUT', { authorization: `Bearer ${server.token()}` })).toBe(200);
});

it('runs the drill to its end, without claiming Cloudflare', () => {
  const flags = ['--drill', '--json', '--token', server.token()];
  const { stdout } = spawnSync(process.execPath, [
    'test/support/quorate.ts',
    'check',
    '--deep',
    url,
    ...flags,
  ]);
  const report: DrillReport = JSON.parse(String(stdout));
  expect(report).toMatchObject({ platform: 'process', linearizable: true, lost_writes: 0 });
  // All members share one process.
  expect(report.findings.map(({ code }) => code)).toEqual(['majority', 'unavailable']);
  expect(report.assumptions.find(({ figure }) => figure === 'wake (ms)')).toMatchObject({
    measured: expect.any(Number),
    consequence: 'None: this server does not run on Cloudflare.',
  });
});

it('no variable gives another server that route', () =>
  withServer({ chaos: true, env: { QUORATE_DEV_SERVER: 'true' } }, async (other) => {
    await connect(other.url).put('a', 1);
    expect(await statusCodeOf(`${other.url}/dev/away/default/leader`, 'PUT')).toBe(404);
    expect(await (await fetch(`${other.url}/console/`)).text()).not.toContain('data-dev');
  }));

it('elects a leader, and the former one catches up although the group is idle', async () => {
  const db = connect(`${url}/t/cinema`);
  const { revision } = await db.put('seats/1', 'ann');
  const watch = db.watch({ prefix: 'seats/', from: revision })[Symbol.asyncIterator]();
  expect((await watch.next()).value).toMatchObject({ events: [{ key: 'seats/1' }] });
  const { leader } = await statusOf('cinema');
  const away = await (await fetch(`${url}/dev/away/cinema/leader`, { method: 'PUT' })).json();
  expect(away).toEqual({ member: leader, away_seconds: 10, leader: expect.any(Number) });
  expect(away).not.toMatchObject({ leader });
  await db.put('seats/2', 'bob');
  const former = async () => (await statusOf('cinema')).members[leader - 1];
  await expect.poll(former).toMatchObject({ role: 'follower', health: 'ok', lagEntries: 0 });
  expect((await db.put('seats/3', 'cy')).revision).toBe(revision + 2);
  expect((await watch.next()).value).toMatchObject({ events: [{ key: 'seats/2' }] });
  await watch.return?.();
});

it.skipIf(isBrowserMissing)(
  'the printed link lists a new tenant, whose Members page shows an election and a lost quorum',
  async ({ onTestFinished }) => {
    const db = connect(`${url}/t/theater`);
    await db.put('mine', 1);
    const browser = await openBrowser();
    onTestFinished(() => browser.close());
    const link = String(/http\S+\?token=\w+/.exec(firstOutput));
    await withPage(browser, link, async (page) => {
      const shows = (text: RegExp) => page.getByText(text).first().waitFor();
      const click = (name: string) => page.getByRole('button', { name }).click();
      await page.getByRole('row', { name: /theater/ }).waitFor();
      expect(page.url()).not.toContain(server.token());

      await page.goto(`${url}/console/#/t/theater/members/`);
      await shows(/Try a failure/);
      await checkPage(page, 'try-a-failure');
      const first = (await statusOf('theater')).leader;
      await click(`Take member ${first} away`);
      await click('Try a write');
      await shows(/The write of trial-writes\/\w+ succeeded/);
      await page.locator('button:focus', { hasText: 'Try a write' }).waitFor();
      await shows(/became the leader/);
      await click(`Take member ${(await statusOf('theater')).leader} away`);
      await click('Try a write');
      await shows(/it needs a majority of the members, and only 1 of 3 could be reached/);
      await shows(new RegExp(`Member ${first} .* caught up`));
      await shows(/3 of 3 voting members are reachable/);
    });
    expect(await db.get('mine')).toMatchObject({ value: '1', version: 1 });
    expect(server.output().replace(firstOutput, '')).not.toContain(server.token());
  },
);
