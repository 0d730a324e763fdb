// @module-tag nightly
/**
 * The Overview page, the diagram of members and the banner on every page, against the real service.
 */

import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Browser, Page } from 'playwright-core';
import * as v from 'valibot';
import { afterAll, beforeAll, describe, expect, it, vi } from 'vitest';
import { type Overview, overviewSchema } from '../../../src/common/protocol/responses/overview.ts';
import {
  checkPage,
  isBrowserMissing,
  openBrowser,
  tabTo,
  withPage,
} from '../../support/browser.ts';
import { withNodes } from '../../support/nodes.ts';
import { type Server, startServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const secret = 's3cret';
const slow = { timeout: waits.recovery };
let server: Server;
let backups: string;
let reader: string;

function send(method: string, path: string, body?: unknown, token = secret, { url } = server) {
  const headers = { authorization: `Bearer ${token}` };
  return fetch(url + path, { method, headers, body: body ? JSON.stringify(body) : null });
}

async function callApi<T>(...request: Parameters<typeof send>): Promise<T> {
  const response = await send(...request);
  const text = await response.text();
  expect(response.ok, `${request[1]}: ${text}`).toBe(true);
  return JSON.parse(text) as T;
}

const overviewOf = async (path: string, token = secret): Promise<Overview> =>
  v.parse(overviewSchema, await callApi('GET', `${path}/v1/overview`, null, token));

const readerOf = async (tenant: string, at = server): Promise<string> =>
  (
    await callApi<{ token: string }>(
      'POST',
      `/t/${tenant}/v1/tokens`,
      { scope: 'read' },
      secret,
      at,
    )
  ).token;

beforeAll(async () => {
  backups = mkdtempSync(join(tmpdir(), 'quorate-backups-'));
  const env = { API_TOKEN: secret, OPEN_TENANTS: 'false', BACKUP_TO: backups, BACKUP_EVERY: '1m' };
  server = await startServer({ members: 1, chaos: true, env });
  await callApi('PUT', '/admin/tenants/acme', { labels: { stage: 'production', confirm: 'no' } });
  reader = await readerOf('acme');
  for (let key = 0; key < 40; key++) await callApi('PUT', `/t/acme/v1/kv/app/${key % 8}`, { key });
});
afterAll(async () => {
  await server?.stop();
  rmSync(backups, { recursive: true, force: true });
});

describe('GET /v1/overview', () => {
  it("shows a tenant's token only its own tenant, and counts requests and errors", async () => {
    const totals = async () => {
      const { minutes } = await overviewOf('', reader);
      const sum = (name: 'requests' | 'errors') =>
        minutes.reduce((all, minute) => all + minute[name], 0);
      return [sum('requests'), sum('errors')];
    };
    // The overview leaves out a member or a registry that does not respond within two seconds.
    await expect.poll(totals).toEqual([40, 0]);
    expect((await send('PUT', '/v1/kv/a', 'x', reader)).status).toBe(403);
    await send('POST', '/chaos/evict?tenant=acme&place=1');
    expect((await send('GET', '/v1/kv/missing', null, reader)).status).toBe(404);
    await expect.poll(totals).toEqual([42, 1]);
    await expect
      .poll(() => overviewOf('', reader))
      .toMatchObject({
        tenant: 'acme',
        production: true,
        problems: [],
        leader: 1,
        storage: { revision: 41 },
        backups: { scheduled: true },
      });
    expect((await send('GET', '/t/default/v1/overview', null, reader)).status).toBe(401);
    expect((await send('GET', '/t/acme/v1/overview', null, 'wrong')).status).toBe(401);
    await expect
      .poll(() => overviewOf(''))
      .toMatchObject({ problems: [], storage: null, days: null });
  });
});

describe.skipIf(isBrowserMissing)('the console', () => {
  let browser: Browser;
  beforeAll(async () => {
    browser = await openBrowser();
  });
  afterAll(() => browser?.close());

  const open = (route: string, token: string, use: (page: Page) => Promise<void>, at = server) =>
    withPage(
      browser,
      `${at.url}/console/#/${route}`,
      async (page) => {
        await page.getByLabel('Token').fill(token);
        await page.keyboard.press('Enter');
        await page.getByLabel('Token').waitFor({ state: 'detached' });
        await use(page);
      },
      { permissions: ['clipboard-read', 'clipboard-write'] },
    );
  const banner = (page: Page, text: string) => page.getByRole('banner').getByText(text);
  const press = async (page: Page, name: string) => {
    await tabTo(page.getByRole('button', { name, exact: true }));
    await page.keyboard.press('Enter');
  };

  it('shows a reader the overview by keyboard, and lets the idle tenant sleep', async () => {
    // So few requests would be reported only at night.
    await callApi('GET', '/admin/usage?fresh=true');
    await open('t/acme/keys/', reader, async (page) => {
      const urls: string[] = [];
      page.on('request', (request) => urls.push(request.url()));
      await page.clock.install();
      await banner(page, 'production').waitFor();
      await page.keyboard.press('1');
      await page.getByText('Healthy').waitFor();
      const requests = page.getByRole('slider', { name: 'Requests by minute' });
      await tabTo(requests);
      expect(urls.filter((url) => /\/chart-\w+\.js$/.test(url))).toHaveLength(1);
      await press(page, '1 hour');
      await requests.focus();
      await page.keyboard.press('Home');
      await page.getByText(/\d\d:\d\d: no data/).waitFor();
      await press(page, '30 days');
      await page.getByRole('slider', { name: 'Storage by day' }).waitFor();
      await press(page, '1 hour');
      await press(page, 'kube-apiserver');
      await press(page, 'Copy');
      await page.getByText('Copied.').waitFor();
      const copied = await page.evaluate<string>('navigator.clipboard.readText()');
      expect(copied).toContain(`--target ${server.url} --tenant acme`);
      expect(copied).toContain('TOKEN needs the scope admin');
      expect(copied).not.toContain(reader);
      await checkPage(page, 'overview');

      const paused = page.getByText('Updates are paused');
      for (const key of ['4', '1']) {
        await page.keyboard.press(key);
        await page.getByText('Live', { exact: true }).waitFor();
        const isPaused = () => page.clock.fastForward(10_000).then(() => paused.isVisible());
        await expect.poll(isPaused, slow).toBe(true);
        await page.waitForLoadState('networkidle');
        await page.clock.runFor(1_000);
        const polls = () => urls.filter((url) => /v1\/(overview|status)/.test(url)).length;
        const before = polls();
        await page.clock.fastForward(3_600_000);
        expect(polls()).toBe(before);
        const wakesOnWrite = () =>
          callApi('PUT', '/t/acme/v1/kv/a', 1).then(() => paused.isHidden());
        await expect.poll(wakesOnWrite, { ...slow, interval: 500 }).toBe(true);
      }
    });
  });

  it('marks leased keys, elections, and a tenant that is full or suspended', async () => {
    await callApi('PUT', '/admin/tenants/shop', { quota_bytes: 1_048_576, history: 'all' });
    await callApi('POST', '/t/shop/v1/locks/job', { owner: 'worker-1', ttl: '60m' });
    await callApi('POST', '/t/shop/v1/elections/scheduler/campaign', {
      value: '<b>node-7</b>',
      ttl: '60m',
    });
    await callApi('PUT', '/t/shop/v1/kv/plain', 1);
    await open('t/shop/locks/', await readerOf('shop'), async (page) => {
      await page.getByRole('table', { name: 'locks' }).getByText('worker-1').waitFor();
      await page.getByRole('table', { name: 'elections' }).getByText('<b>node-7</b>').waitFor();
      await checkPage(page, 'locks');
      expect(await banner(page, 'production').count()).toBe(0);
      await page.keyboard.press('2');
      await page.getByRole('button', { name: 'List', exact: true }).click();
      await page.getByRole('treeitem').filter({ hasText: 'plain' }).waitFor();
      expect(await page.getByRole('img', { name: 'Expires with its lease' }).count()).toBe(2);
      await page
        .getByRole('region', { name: 'Revisions' })
        .getByText(/\d\d:\d\d/)
        .first()
        .waitFor();

      await callApi('PATCH', '/admin/tenants/shop', { state: 'suspended' });
      await banner(page, 'Suspended by an operator').waitFor();
      await callApi('PATCH', '/admin/tenants/shop', { state: 'active' });
      await banner(page, 'Suspended by an operator').waitFor({ state: 'detached' });

      const fill = async () => (await send('PUT', '/t/shop/v1/kv/big', 'x'.repeat(200_000))).status;
      await expect.poll(fill, slow).toBe(507);
      await page.keyboard.press('1');
      await page.getByRole('main').getByText('Writes that add data are rejected').waitFor();
      await page.keyboard.press('2');
      await banner(page, 'This tenant is full').waitFor();
      await banner(page, 'Only an operator can raise the quota').waitFor();
      await checkPage(page, 'full');
    });
  });

  it('makes a full tenant writable by compacting its history or raising its quota', async () => {
    await callApi('PUT', '/admin/tenants/tight', { quota_bytes: 1_048_576, history: 'all' });
    const write = async () => (await send('PUT', '/t/tight/v1/kv/a', 'x'.repeat(200_000))).status;
    const fill = () => expect.poll(write, slow).toBe(507);
    await fill();
    await open('t/tight/overview/', secret, async (page) => {
      await page.getByText(/^(195|200)\S*\s\w+ live data · .* history and overhead$/).waitFor();
      await press(page, 'Compact history…');
      await press(page, 'Compact and delete history');
      await banner(page, 'This tenant is full').waitFor({ state: 'detached' });
      await expect.poll(write, slow).toBe(200);

      await fill();
      await page.keyboard.press('2');
      await page.reload();
      await press(page, 'Raise quota…');
      await press(page, 'Raise quota');
      await banner(page, 'This tenant is full').waitFor({ state: 'detached' });
      await expect.poll(write, slow).toBe(200);
    });
    expect(await callApi('GET', '/admin/tenants/tight')).toMatchObject({ quota_bytes: 2_097_152 });
  });

  /** A note disappears after a few seconds, so the wait starts before the key press. */
  const pressForNote = (page: Page, name: string, note: string) =>
    Promise.all([page.getByText(note).waitFor(), press(page, name)]);

  it('reports only what it has verified when a compaction or a new quota is interrupted', async () => {
    const path = '/admin/tenants/cramped';
    await vi.waitFor(() => callApi('PUT', path, { quota_bytes: 1_048_576, history: 'all' }), slow);
    const write = () => send('PUT', '/t/cramped/v1/kv/a', 'x'.repeat(200_000));
    await expect.poll(async () => (await write()).status, slow).toBe(507);
    await open('t/cramped/overview/', secret, async (page) => {
      const confirm = 'Compact and delete history';
      await page.route('**/v1/compact', (route) => route.abort(), { times: 1 });
      await press(page, 'Compact history…');
      await pressForNote(page, confirm, 'may or may not have succeeded');

      await page.route('**/v1/compact', (route) => route.fulfill({ json: {} }));
      await page.route('**/maintenance/alarm', (route) =>
        route.request().postData()?.includes('DEACTIVATE') ? route.abort() : route.fallback(),
      );
      await press(page, 'Compact history…');
      await pressForNote(page, confirm, 'Compacted the history, but cramped');

      await page.route(`**${path}`, (route) => route.fulfill({ status: 202, json: {} }));
      await press(page, 'Raise quota…');
      await pressForNote(page, 'Raise quota', 'has not taken effect yet');
    });
  });

  it('creates a tenant in chosen regions, and shows its move to others', async () => {
    await open('tenants/', secret, async (page) => {
      await page.getByRole('button', { name: 'New tenant' }).click();
      await page.getByLabel('Name', { exact: true }).fill('mobile');
      await page.getByRole('combobox', { name: 'Members' }).selectOption('3');
      for (const [index, region] of ['weur', 'eeur', 'enam'].entries())
        await page.getByLabel(`Region ${index + 1}`).selectOption(region);
      await checkPage(page, 'new-tenant');
      await press(page, 'Create');
      await page.getByText('Regions: weur, eeur, enam').waitFor();

      await page.goto(`${server.url}/console/#/t/mobile/members/`);
      await page.locator('.picture').getByText('Eastern North America').waitFor();
      await press(page, 'Change regions…');
      await page.getByLabel('Region 3').selectOption('apac');
      await press(page, 'Change regions');
      await press(page, 'Move tenant');
      await page.getByText(/Member \d+ \(apac\) joined/).waitFor({ timeout: waits.job });
      await checkPage(page, 'move');
      await page.getByText('Member 3 (enam) left').waitFor({ timeout: waits.job });
      await page.locator('.picture').getByText('Asia-Pacific').waitFor();
    });
  });

  it('adds replicas and local reads, and shows them among the members', async () => {
    await callApi('PUT', '/admin/tenants/near', { size: 3, regions: ['weur', 'eeur', 'enam'] });
    await callApi('PUT', '/t/near/v1/kv/flag', 1);
    await open('tenants/near', secret, async (page) => {
      await press(page, 'Change replicas…');
      for (const name of ['(apac)', '(oc)', 'Local reads (experimental)'])
        await page.getByRole('checkbox', { name }).check();
      await checkPage(page, 'replicas-dialog');
      await press(page, 'Change replicas');
      await press(page, 'Turn on local reads');
      await page.getByText('Replicas: apac, oc').waitFor({ timeout: waits.job });

      await page.goto(`${server.url}/console/#/t/near/members/`);
      await page.getByRole('row', { name: /877 replica/ }).waitFor({ timeout: waits.job });
      await vi.waitFor(async () => {
        await callApi('GET', '/t/near/v1/kv/flag');
        await page
          .getByText(/[1-9]\d*% of linearizable reads were local/)
          .waitFor({ timeout: 250 });
      }, slow);
      await checkPage(page, 'replicas');
    });
  });

  it('shows a failover as it happens, and then the loss of quorum', async () => {
    const useCluster = async (nodes: Server[]) => {
      const [a, b, c] = nodes as [Server, Server, Server];
      // The first requests also create the groups of the tenant and the registry.
      const token = await vi.waitFor(() => readerOf('default', c), slow);
      const watchFailures = async (page: Page) => {
        // A stall may have moved the leadership, or kept a member from joining the new group.
        await vi.waitFor(async () => {
          await callApi('POST', '/v1/leader', { to: 1 }, secret, c);
          expect(await callApi('GET', '/v1/status', null, secret, c)).toMatchObject({
            members: Array(3).fill({ health: 'ok' }),
          });
          await page.locator('.picture .is-leader').getByText('Node a').waitFor({ timeout: 5_000 });
        }, slow);
        await a.kill9();
        await vi.waitFor(() => callApi('PUT', '/v1/kv/after', 1, secret, c), slow);
        await page.getByText(/Member \d \([bc]\) became the leader/).waitFor();
        // A page that has never seen the member still shows its node.
        await page.reload();
        await page.locator('.picture .is-unreachable').getByText('Node a').waitFor();
        await checkPage(page, 'failover');
        await page.keyboard.press('1');
        await page.getByText('Member 1 (a) is unavailable.').waitFor();
        await page.keyboard.press('7');
        const first = page.getByRole('main').getByRole('region').first();
        await first.getByText('Node a is unreachable').waitFor();
        await page.keyboard.press('8');
        await page.getByText('Node a is unreachable').waitFor();
        await page.getByRole('link', { name: 'default', exact: true }).click();
        await page.getByRole('button', { name: 'Local reads…' }).waitFor();
        expect(await page.getByText(/regions/i).count()).toBe(0);
        await page.goto(`${c.url}/console/#/t/default/members/`);
        await page.locator('.picture').waitFor();
        await b.kill9();
        await banner(page, '1 of 3 voting members is available').waitFor();
        await checkPage(page, 'no-quorum');
      };
      await open('t/default/members/', secret, watchFailures, c);
      const seeBanner = (page: Page) => banner(page, 'This tenant has no quorum').waitFor();
      await open('t/default/keys/', token, seeBanner, c);
    };
    await withNodes(useCluster, undefined, { API_TOKEN: secret });
  });
});
