// @module-tag nightly
/** The operator's pages of the console: overview, backups, leases, tokens and the audit log. */
import { once } from 'node:events';
import { mkdtempSync, rmSync } from 'node:fs';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Browser, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it, onTestFinished, vi } from 'vitest';
import { backupKey } from '../../support/backup-keys.ts';
import {
  checkPage,
  isBrowserMissing,
  openBrowser,
  tabTo,
  withPage,
} from '../../support/browser.ts';
import { loseResponses } from '../../support/console-site.ts';
import { type Server, startServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const directory = mkdtempSync(join(tmpdir(), 'quorate-operator-'));
const closed = { API_TOKEN: 's3cret', OPEN_TENANTS: 'false' };
const backups = { BACKUP_EVERY: '1h', BACKUP_TO: join(directory, 'backups') };
const markup = '<img src=x onerror=alert(1)>';
const slow = { timeout: waits.job, interval: 250 };
/** Rejects every alert, so that a job fails. */
const pager = createServer((_, response) => response.writeHead(500).end());
let server: Server;
let browser: Browser;

// biome-ignore lint/suspicious/noExplicitAny: responses of many routes
async function callApi(method: string, path: string, body?: unknown): Promise<any> {
  const headers = { authorization: `Bearer ${closed.API_TOKEN}`, accept: 'application/json' };
  const sent = body === undefined ? null : JSON.stringify(body);
  const response = await fetch(server.url + path, { method, headers, body: sent });
  expect([path, response.ok]).toEqual([path, true]);
  return response.json();
}

async function restart(data: string, env: Record<string, string>): Promise<void> {
  await server?.stop();
  server = await startServer({
    dataDir: join(directory, data),
    members: 1,
    env: { ...closed, ...env },
  });
}

const open = (route: string, use: (page: Page) => Promise<void>, token = closed.API_TOKEN) =>
  withPage(browser, `${server.url}/console/#/${route}`, async (page) => {
    await page.getByLabel('Token').fill(token);
    await page.keyboard.press('Enter');
    await page.getByLabel('Token').waitFor({ state: 'detached' });
    await use(page);
  });

async function press(page: Page, name: string | RegExp, role: 'button' | 'link' = 'button') {
  await tabTo(page.getByRole(role, { name, exact: true }).last());
  await page.keyboard.press('Enter');
}

const card = (page: Page, name: string) => page.getByRole('region', { name });

describe.skipIf(isBrowserMissing)("the operator's pages", () => {
  beforeAll(async () => {
    await once(pager.listen(0, '127.0.0.1'), 'listening');
    const alerts = { ALERT_URL: `http://127.0.0.1:${(pager.address() as AddressInfo).port}/` };
    [browser] = await Promise.all([openBrowser(), restart('data', alerts)]);
    await callApi('PUT', '/admin/tenants/acme', { quota_bytes: 1_048_576 });
    await callApi('PUT', '/admin/tenants/shop');
    await callApi('PUT', '/t/acme/v1/kv/report', 'x'.repeat(900_000));
    for (let n = 0; n < 20; n++) await callApi('PUT', `/t/shop/v1/kv/orders/${n}`, n);
    const listed = (path: string, items: number) =>
      vi.waitUntil(async () => (await callApi('GET', path)).items.length >= items, slow);
    await listed('/admin/usage?fresh=true', 2);
    await listed('/admin/jobs?failing=1', 1);
    // The first round of backups starts at once, so the tenants have to exist before it.
    await restart('data', { ...alerts, ...backups });
    await callApi('PUT', '/v1/kv/a', 1);
    await listed('/admin/backups', 3);
    await vi.waitUntil(async () => (await callApi('GET', '/admin/backups/status')).registry, slow);
  });

  afterAll(async () => {
    await Promise.all([server?.stop(), browser?.close()]);
    pager.close();
    rmSync(directory, { recursive: true, force: true });
  });

  it('find the tenants that a truncated list leaves out', async () => {
    await open('deployment/', async (page) => {
      await page.route(/admin\/tenants\?limit=1000&include=implicit/, (route) =>
        route.fulfill({ json: { items: [], next_cursor: 'a' } }),
      );
      await page.goto(`${server.url}/console/#/tenants/`);
      await page.getByText('1 of 2 tenants checked need attention').waitFor();
      await page.getByRole('row', { name: /^acme/ }).waitFor();
      expect(await page.getByRole('row', { name: /^shop/ }).count()).toBe(0);
      await page.getByLabel('Search names and labels').fill('HOP');
      await page.getByRole('row', { name: /^shop/ }).waitFor();
    });
  });

  it('show the deployment and its backups without calling a tenant but default, and restore a backup', async () => {
    await open('deployment/', async (page) => {
      await card(page, 'Needs attention')
        .getByText(/^(nearly )?full$/)
        .waitFor();
      await card(page, 'Largest tenants').getByRole('link', { name: 'acme' }).waitFor();
      await card(page, 'Busiest tenants').getByRole('link', { name: 'shop' }).waitFor();
      await card(page, 'Failing jobs').getByText('Alert about acme').first().waitFor();
      await card(page, 'Health')
        .getByText(/needs? attention/)
        .waitFor();
      await card(page, 'Needs attention').getByRole('button', { name: 'Raise quota…' }).waitFor();
      await card(page, 'Largest tenants').getByRole('link', { name: 'default' }).waitFor();
      await page.getByText('all tokens will have to be reissued').waitFor();
      await checkPage(page, 'deployment');

      await page.keyboard.press('9');
      await page.getByRole('row', { name: /^shop \d+ (s|min) ago/ }).waitFor();
      await card(page, 'Schedule').getByText(backups.BACKUP_TO).waitFor();
      // The note disappears after a few seconds, so the wait starts before the key press.
      const note = page.getByText(/^Started backing up|already in progress/);
      await Promise.all([note.waitFor(), press(page, 'Back up now')]);
      await checkPage(page, 'backups');
      const called: string[] = await page.evaluate(
        `performance.getEntries().map(({ name }) => name)`,
      );
      expect(called.filter((url) => /(?<!\/t\/default)\/v[13]\//.test(url))).toEqual([]);

      await press(page, 'shop', 'link');
      await press(page, 'Verify backups');
      await page.getByRole('cell', { name: 'verified', exact: true }).first().waitFor();
      await press(page, 'Restore…');
      await page.getByLabel('Name').fill('acme');
      await page.keyboard.press('Enter');
      await page
        .getByRole('alert')
        .getByText(/^acme .*\. Choose an unused name\.$/)
        .waitFor();
      await checkPage(page, 'backups-restore');
      await page.getByLabel('Name').fill('shop-restored');
      await page.keyboard.press('Enter');
      await page.getByRole('heading', { name: 'shop-restored' }).waitFor();
    });
    expect((await callApi('GET', '/t/shop-restored/v1/kv/orders/7')).value).toBe('7');
  });

  it('create and revoke an operator token, and show that in the audit log', async () => {
    await open('operators/', async (page) => {
      await press(page, /^New token/);
      await page.keyboard.type(markup);
      await page.keyboard.press('Enter');
      const token = await page.getByLabel('Secret').inputValue();
      await page.getByRole('cell', { name: markup }).waitFor();
      await checkPage(page, 'operators');
      const asReader = async (other: Page) => {
        await other.getByRole('link', { name: 'shop', exact: true }).waitFor();
        expect(await other.getByRole('button', { name: 'Restore…' }).count()).toBe(0);
        await other.keyboard.press('0');
        await other.getByText('Your token has the scope tenants:read').waitFor();
      };
      await open('backups/', asReader, token);
      await press(page, 'Revoke');
      await press(page, 'Revoke token');
      await page.getByText('There are no operator tokens').waitFor();
      await press(page, 'Audit log');
      await page.getByText(`Created operator token ${markup}`).waitFor();
      await page.getByText('Created tenant acme').waitFor();
      await checkPage(page, 'operators-log');
    });
  });

  it('list leases, stop polling once nothing changes, and revoke one', async () => {
    await callApi('POST', '/t/shop/v1/leases', { ttl: 7_200, id: '7587883294817239041' });
    const { id } = await callApi('POST', '/t/shop/v1/leases', {
      ttl: 3_600,
      id: '7587883294817239062',
    });
    for (const key of ['workers/eu-1', markup])
      await callApi('PUT', `/t/shop/v1/kv/${encodeURIComponent(key)}?lease=${id}`, 1);
    await open('t/shop/leases/', async (page) => {
      await page.clock.install();
      await page.reload();
      await page.getByRole('link', { name: markup }).waitFor();
      await checkPage(page, 'leases');
      await page.getByRole('searchbox').fill('EU-1');
      await page.getByText('no keys').waitFor({ state: 'detached' });
      const paused = page.getByText('Updates are paused');
      await vi.waitUntil(() => page.clock.fastForward(31_000).then(() => paused.isVisible()), slow);
      await page.waitForTimeout(500);
      let lists = 0;
      page.on('request', (request) => {
        if (request.url().includes('/v1/leases?')) lists++;
      });
      await page.clock.fastForward('30:00');
      await press(page, 'Revoke');
      expect(lists).toBe(0);
      await press(page, 'Revoke lease and delete 2 keys');
      await page.getByRole('link', { name: markup }).waitFor({ state: 'detached' });
    });
    expect((await callApi('GET', '/t/shop/v1/kv?prefix=workers/')).items).toEqual([]);
  });

  it('report an empty start beside existing backups, and restore the deployment', async () => {
    await restart('empty', backups);
    await open('t/default/keys/', async (page) => {
      const notice = page.getByText('This deployment started empty');
      await notice.waitFor();
      await press(page, 'Restore from backups', 'link');
      await page.getByRole('button', { name: 'Restore all tenants…' }).waitFor();
      await checkPage(page, 'started-empty');
      await press(page, 'Restore all tenants…');
      await page
        .getByRole('dialog')
        .getByText(/reissued/)
        .first()
        .waitFor();
      await open('backups/', async (colleague) => {
        await press(colleague, 'Continue without restoring');
        await loseResponses(page, /admin\/restore$/);
        await press(page, 'Start the restore');
        await notice.waitFor({ state: 'detached' });
        await press(colleague, 'Continue without restoring');
        await colleague.getByText('someone has started a restore').waitFor();
        await card(colleague, 'Restore the deployment').waitFor({ state: 'detached' });
      });
      await page.getByRole('dialog').getByText('may or may not have succeeded').waitFor();
      await page.keyboard.press('Escape');
      await card(page, 'The restore has finished').getByText('0 failed').waitFor();
      await page.getByText('Scheduled backups are paused').waitFor({ state: 'detached' });
    });
    expect((await callApi('GET', '/t/shop/v1/kv/orders/7')).value).toBe('7');
  });

  it('finish a recovery after a client has written first, and after the notice was dismissed', async () => {
    await restart('written', backups);
    await callApi('PUT', '/admin/tenants/shop');
    await callApi('PUT', '/t/shop/v1/kv/early', 1);
    await open('deployment/', async (page) => {
      await card(page, 'Health').getByText('The backups have not been restored').waitFor();
      await page.keyboard.press('9');
      await page.getByText('not restored', { exact: true }).first().waitFor();
      await press(page, 'Continue without restoring');
      await press(page, 'Continue without restoring');
      await card(page, 'Restore the deployment').waitFor({ state: 'detached' });
      await press(page, 'Restore all tenants…');
      const dialog = page.getByRole('dialog');
      await dialog
        .getByRole('button', { name: 'Continue' })
        .or(dialog.getByRole('checkbox'))
        .waitFor();
      if (await dialog.getByLabel('Deployment').isVisible()) await press(page, 'Continue');
      await dialog.getByText('run the restore again with --replace').first().waitFor();
      await page.getByLabel('Replace tenants that have been written to').check();
      await dialog.getByText('it replaces the tenant').first().waitFor();
      await press(page, 'Start the restore');
      await page.getByLabel('Confirmation').fill('replace');
      await page.keyboard.press('Enter');
      await card(page, 'The restore has finished').getByText('0 failed').waitFor();
    });
    expect((await callApi('GET', '/t/shop/v1/kv/orders/7')).value).toBe('7');
  });

  it('show the current encryption key, and the key of each verified backup', async () => {
    const key = backupKey(1);
    const keys = { QUORATE_BACKUP_KEYS: `${key.text},none` };
    // workerd gets the keys from the environment.
    vi.stubEnv('QUORATE_BACKUP_KEYS', keys.QUORATE_BACKUP_KEYS);
    onTestFinished(() => void vi.unstubAllEnvs());
    await restart('empty', { ...backups, ...keys });
    const newest = async () =>
      (await callApi('GET', '/admin/backups?tenant=shop&check=1')).items[0];
    await expect.poll(newest, slow).toMatchObject({ key_id: key.id });
    await open('deployment/', async (page) => {
      await page.keyboard.press('9');
      await card(page, 'Schedule').getByText(key.id).waitFor();
      await page.getByRole('row', { name: /^shop/ }).getByRole('link').first().click();
      await press(page, 'Verify backups');
      for (const name of [`verified, key ${key.id}`, 'verified, not encrypted'])
        await page.getByRole('cell', { name }).first().waitFor();
    });
  });
});
