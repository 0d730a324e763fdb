// @module-tag nightly
/** The console reports only what has happened, and offers the next step. */
import { mkdtempSync, rmSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { afterAll, describe, expect, it, vi } from 'vitest';
import type { Admin } from '../../../src/common/protocol/responses/admin.ts';
import { checkPage, isBrowserMissing } from '../../support/browser.ts';
import {
  button,
  confirm,
  goTo,
  holdResponse,
  loseResponses,
  useConsoleSite,
} from '../../support/console-site.ts';
import { waits } from '../../support/waits.ts';

interface Issued {
  readonly id: string;
  readonly token: string;
}

const slow = { timeout: waits.job, interval: 250 };
const backups = mkdtempSync(join(tmpdir(), 'quorate-reports-'));
afterAll(() => rmSync(backups, { recursive: true, force: true }));

describe.skipIf(isBrowserMissing)('what the console reports', () => {
  const site = useConsoleSite({ BACKUP_EVERY: '1h', BACKUP_TO: backups });
  const { callApi, fill, keysOf, open } = site;

  it('refuses a taken name and a conflicting edit, and undeletes over another tenant', async () => {
    await callApi('PUT', '/admin/tenants/acme', {});
    await fill('acme', { a: 'first' });
    await callApi('POST', '/admin/tenants/acme/replace', {});
    await open('console/#/tenants/acme', async (page) => {
      await page.getByLabel('Requests per second').fill('500');
      await callApi('PATCH', '/admin/tenants/acme', { requests_per_second: 900 });
      await button(page, 'Save').click();
      await page.getByText('the settings of acme have changed in the meantime').waitFor();
      await expect.poll(() => page.getByLabel('Requests per second').inputValue()).toBe('900');
      await button(page, 'Dismiss').click();

      await button(page, /^New tenant/).click();
      await page.getByLabel('Name', { exact: true }).fill('acme');
      await confirm(page, 'Create');
      await page.getByRole('alert').getByText('acme already exists. Choose another').waitFor();
      await confirm(page, 'Cancel');

      await button(page, 'Deleted 1').click();
      const row = page.getByRole('row', { name: /Deleted .*, ID acme/ });
      await row.getByRole('link').click();
      expect(await row.textContent()).not.toContain('failing');
      await checkPage(page, 'deleted-tenants');
      await button(page, 'Undelete tenant').click();
      await page.getByLabel('Tenant name').fill('acme');
      await confirm(page, 'Undelete and replace');
      await page.getByText(/Undeleted acme|change to acme was saved/).waitFor();
    });
    await expect.poll(() => keysOf('acme')).toEqual({ a: 'first' });
  });

  it('does not report a restored or deleted tenant as a problem, or as another tenant', async () => {
    const backedUp = async (revision: number) => {
      await callApi('POST', '/admin/backups');
      const { items } = await callApi<Admin['backups']>('GET', '/admin/backups?tenant=shop');
      return items.find((item) => item.owner === 'current' && (item.revision ?? 0) >= revision);
    };
    await callApi('PUT', '/admin/tenants/shop', {});
    // The second restore replaces a tenant whose ID is no longer the original one.
    for (const value of ['1', '2']) {
      const { revision } = await site.clientOf('shop').put('a', value);
      const { backup } = await vi.waitUntil(() => backedUp(revision), slow);
      await callApi('POST', '/admin/tenants/shop/restore', { backup, replace: true });
    }
    await open('console/#/backups/shop', async (page) => {
      await page.getByText('earlier data').nth(1).waitFor();
      expect(await page.getByText('previous tenant').count()).toBe(0);

      await callApi('DELETE', '/admin/tenants/shop');
      await callApi('PUT', '/admin/tenants/shop', {});
      await page.reload();
      await page.getByText('previous tenant').nth(1).waitFor();
      expect(await page.getByText('earlier data').count()).toBe(0);

      await goTo(page, 'tenants/?show=deleted');
      await page.getByText('backup pending').first().waitFor();
      await button(page, /^Needs attention/).click();
      await page.getByText('backup pending').first().waitFor({ state: 'detached' });
      expect(await page.getByRole('row', { name: /^shop/ }).count()).toBe(0);
    });
  });

  it('shows the progress of backup actions, and does not advise a second copy after a lost response', async () => {
    await callApi('PUT', '/admin/tenants/saved', {});
    await fill('saved', { a: '1' });
    await open('console/#/backups/', async (page) => {
      const isFocusedAndBusy = async (name: string) =>
        button(page, name).and(page.locator(':focus[aria-disabled=true]')).waitFor();
      await button(page, 'Back up now').waitFor();
      const round = await holdResponse(page, /admin\/backups$/);
      await button(page, 'Back up now').press('Enter');
      await isFocusedAndBusy('Back up now');
      await round.release();
      const list = () => callApi<Admin['backups']>('GET', '/admin/backups?tenant=saved');
      await vi.waitUntil(async () => (await list()).items.length, slow);

      await goTo(page, 'backups/saved');
      for (let checks = 0; checks < 2; checks++) {
        const check = await holdResponse(page, /check=1/);
        await button(page, 'Verify backups').press('Enter');
        await isFocusedAndBusy('Verifying…');
        await check.release();
      }

      await loseResponses(page, /restore$/);
      await button(page, 'Restore…').first().press('Enter');
      await confirm(page, 'Restore');
      await page.getByText('may or may not have succeeded').waitFor();
      await page.unrouteAll();
      await confirm(page, 'Restore');
      await page.getByText('your earlier request may have created it').waitFor();
    });
  });

  it('does not report a change as failed if only its response was lost', async () => {
    await callApi('PUT', '/admin/tenants/lost', {});
    await open('console/#/tenants/lost', async (page) => {
      await page.route(/admin\/tenants\/lost$/, async (route) => {
        if (route.request().method() === 'GET') return route.fallback();
        await route.fetch();
        await route.abort();
      });
      await page.getByLabel('Requests per second').fill('500');
      await button(page, 'Save').click();
      await page.getByRole('alert').getByText('may or may not have succeeded').waitFor();
      await button(page, 'Delete').click();
      await confirm(page, 'Delete tenant');
      await page.getByText('The request to change lost may or may not have succeeded').waitFor();
    });
  });

  it("does not mistake the user's own slow write for someone else's", async () => {
    await fill('own', { first: '1' });
    await open('console/#/t/own/keys/', async (page) => {
      const value = page.getByRole('textbox', { name: 'Value' });
      const slowly = async (text: string, write: () => Promise<void>) => {
        await value.fill(text);
        const response = await holdResponse(page, /v1\/txn/, /"put"/);
        await write();
        await response.held;
        await page.getByRole('treeitem').filter({ hasText: text }).waitFor();
        await value.press('Control+Enter');
        expect(await page.getByText(/already exists|Someone|Nothing was/).count()).toBe(0);
        await response.release();
      };
      await button(page, 'New key').click();
      await page.getByLabel('Name').fill('note');
      await slowly('one', () => button(page, /^Create/).dblclick());
      await page.getByText('Created.').waitFor();
      await button(page, /^Edit/).click();
      await slowly('two', () => button(page, /^Save/).click());
      await page.getByText(/^Saved\./).waitFor();

      await button(page, 'Delete').click();
      await confirm(page, 'Delete 1 key');
      await button(page, 'View its last value').waitFor();
      const undone = await holdResponse(page, /v1\/txn/, /"put"/);
      await button(page, 'Undo').click();
      await page.getByText('Undoing… 0 of 1 change').waitFor();
      await undone.release();
    });
    expect(await keysOf('own')).toEqual({ first: '1', note: 'two' });
  });

  it("lists a history row's keys, and those that a revert skips", async () => {
    const db = site.clientOf('past');
    await db.put('f/expiring', 'old', { ttl: '1h' });
    await fill('past', { 'f/a': '1', 'f/b': '1' });
    await db.put('f/expiring', 'new', { ttl: '1h' });
    await open('console/#/t/past/keys/f/', async (page) => {
      await page.setViewportSize({ width: 360, height: 700 });
      const row = page.getByRole('button', { name: /2 keys changed/ });
      await row.getByText('by operator').waitFor();
      await checkPage(page, 'history');
      await row.click();
      await page.getByRole('heading', { name: '2 keys changed by revision 3' }).waitFor();
      await goTo(page, 't/past/keys/f/?at=2');
      await button(page, 'f/expiring has a lease, so a revert keeps it').waitFor();
      await button(page, 'Revert: delete 2 keys').waitFor();
    });
  });

  it('shows why a search or an import has failed, for as long as that matters', async () => {
    await fill('failing', { needle: '1' });
    await open('console/#/t/failing/keys/', async (page) => {
      const json = { code: 'no-leader', detail: 'there is no leader' };
      await page.route(/contains=/, (route) => route.fulfill({ status: 503, json }));
      await page.getByRole('searchbox').fill('needle');
      await page.getByRole('alert').getByText(json.detail).waitFor();
      await page.unrouteAll();
      await page.getByRole('alert').waitFor({ state: 'detached' });

      await button(page, 'Copy or import keys…').click();
      const file = { name: 'a.json', mimeType: 'text/plain', buffer: Buffer.from('{"a":') };
      await page.getByLabel('JSON, YAML or .env file').setInputFiles(file);
      await button(page, 'Preview changes').click();
      await page.locator('form').getByRole('alert').getByText('a.json:1').waitFor();
    });
  });

  it('follows a colleague from a sign-in link to the revocation of the token', async () => {
    await callApi('PUT', '/admin/tenants/team', {});
    const rights = { name: 'ann', scope: 'write', prefixes: ['orders/'], link: true };
    const link = await callApi<Issued>('POST', '/t/team/v1/tokens', rights);
    const { id, token } = await callApi<Issued>('POST', '/t/team/v1/sign-in', { link: link.token });
    await open('console/#/t/team/access/log', async (page) => {
      const entry = page.getByRole('row', { name: /Signed in as ann/ });
      expect(await entry.textContent()).not.toContain('operator');
      await page.getByText(`Used the sign-in link ${link.id}`).waitFor();
    });
    await open(
      'console/#/t/team/overview/',
      async (page) => {
        await button(page, 'TypeScript').click();
        await page.getByText("db.put('orders/greeting'").waitFor();
        await page.getByRole('link', { name: 'Install quorate-client' }).waitFor();
        await goTo(page, 't/team/keys/');
        await page.locator('.is-live').waitFor();
        await callApi('DELETE', `/t/team/v1/tokens/${id}`);
        await page.getByText('Sign in to team').waitFor();
        expect(await page.getByText('No connection').count()).toBe(0);
      },
      token,
    );
  });

  it('takes an operator token from the manual back to the tenants', async () => {
    const { token } = await callApi<Issued>('POST', '/admin/tokens', { scope: 'tenants:read' });
    await open(
      'docs/',
      async (page) => {
        await page.getByRole('link', { name: 'Console', exact: true }).click();
        await page.getByRole('heading', { name: 'Tenants' }).waitFor();
      },
      token,
    );
  });

  it('shows a new lease on an open page, whose heading fits a phone', async () => {
    await open('console/#/t/leased/leases/', async (page) => {
      await page.setViewportSize({ width: 320, height: 700 });
      await page.getByText('There are no leases').waitFor();
      expect((await page.getByRole('heading').boundingBox())?.height).toBeLessThan(40);
      await site.clientOf('leased').put('worker', '1', {
        lease: (await callApi<Issued>('POST', '/t/leased/v1/leases', { ttl: 600 })).id,
      });
      await page.getByRole('link', { name: 'worker' }).waitFor();
    });
  });
});
