// @module-tag long
/**
 * The console's Locks, Members, Access and Tenants pages, in a deployment that requires a token.
 */
import type { Browser, BrowserContextOptions, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import {
  accessibilityViolations,
  isBrowserMissing,
  openBrowser,
  withPage,
} from '../../support/browser.ts';
import { type Server, startServer } from '../../support/server.ts';
import { waits } from '../../support/waits.ts';

const env = { API_TOKEN: 's3cret', OPEN_TENANTS: 'false' };
const phone = { viewport: { width: 390, height: 800 }, hasTouch: true };
const dark = { colorScheme: 'dark' } as const;
const slow = { timeout: waits.recovery };
/** A name from an untrusted user. */
const markup = '<img src=x onerror=alert(1)>';
let server: Server;
let browser: Browser;

async function callApi<T>(method: string, path: string, body?: unknown): Promise<T> {
  const headers = { authorization: `Bearer ${env.API_TOKEN}` };
  const sent = body === undefined ? null : JSON.stringify(body);
  const response = await fetch(server.url + path, { method, headers, body: sent });
  expect([path, response.ok]).toEqual([path, true]);
  return (await response.json()) as T;
}

const issueToken = async (rights: object): Promise<string> =>
  (await callApi<{ token: string }>('POST', '/t/acme/v1/tokens', rights)).token;

/** Opens `#/{route}` and signs in with the token. */
function open(
  route: string,
  use: (page: Page) => Promise<void>,
  options: BrowserContextOptions = {},
  token = env.API_TOKEN,
): Promise<void> {
  return withPage(
    browser,
    `${server.url}/console/#/${route}`,
    async (page) => {
      await page.getByLabel('Token').fill(token);
      await page.keyboard.press('Enter');
      await page.getByLabel('Token').waitFor({ state: 'detached' });
      await use(page);
    },
    options,
  );
}

const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });

const isTooWide = (page: Page): Promise<boolean> =>
  page.locator('.page').evaluate((part) => part.scrollWidth > part.clientWidth);

describe.skipIf(isBrowserMissing)('the console', () => {
  beforeAll(async () => {
    [server, browser] = await Promise.all([startServer({ members: 1, env }), openBrowser()]);
    await callApi('PUT', '/admin/tenants/acme', { size: 3 });
  });
  afterAll(() => Promise.all([server?.stop(), browser?.close()]));

  it('shows a lock as soon as it is acquired, and releases it', async () => {
    const acquire = (name: string, owner: string) =>
      callApi('POST', `/t/acme/v1/locks/${encodeURIComponent(name)}`, { ttl: '60m', owner });
    await open('t/acme/locks/', async (page) => {
      await page.getByText('No locks are held').waitFor();
      await acquire(markup, '<b>me</b>');
      const row = page.getByRole('row').filter({ hasText: markup });
      await row.getByText('<b>me</b>').waitFor();
      await acquire('job/nightly', 'worker');
      await page.getByText('job/nightly').waitFor();
      expect(await accessibilityViolations(page)).toEqual([]);
      await page.keyboard.press('/');
      await page.keyboard.type('<img');
      await page.getByText('job/nightly').waitFor({ state: 'detached' });
      await row.getByRole('button', { name: 'Release' }).focus();
      await page.keyboard.press('Enter');
      await button(page, 'Release lock').click();
      await page.getByText('No locks match').waitFor();
    });
    const checkRestrictedView = async (page: Page) => {
      await page.getByText('job/nightly').waitFor();
      expect(await page.getByRole('button', { name: 'Release' }).count()).toBe(0);
      expect([await isTooWide(page), await accessibilityViolations(page)]).toEqual([false, []]);
    };
    await open(
      't/acme/locks/',
      checkRestrictedView,
      { ...phone, ...dark },
      await issueToken({ scope: 'read' }),
    );
  });

  it('names the key that blocks a lock, and offers no release', async () => {
    await callApi('PUT', '/t/acme/v1/kv/customers/42/profile', { plan: 'secret' });
    await callApi('POST', '/t/acme/v1/locks/customers/42', { lease: '7', queue: true, ttl: '60m' });
    await open('t/acme/locks/', async (page) => {
      const row = page
        .getByRole('row')
        .filter({ hasText: 'Blocked by the key customers/42/profile' });
      expect(await row.textContent()).not.toContain('secret');
      expect(await row.getByRole('button').count()).toBe(0);
      expect(await accessibilityViolations(page)).toEqual([]);
    });
    await callApi('DELETE', '/t/acme/v1/leases/7');
    await callApi('DELETE', '/t/acme/v1/kv/customers/42/profile');
  });

  it('shows the leader, transfers leadership, and stops polling an idle tenant', async () => {
    await open('t/acme/locks/', async (page) => {
      await page.clock.install();
      let statusRequests = 0;
      page.on('request', (request) => {
        if (request.url().endsWith('/v1/status')) statusRequests++;
      });
      await page.keyboard.press('4');
      const leader = page.getByRole('heading', { name: /Member \d is the leader/ });
      const before = await leader.textContent();
      await page.getByText('Quorum confirmation').waitFor();
      await page.getByRole('button', { name: 'Transfer leadership' }).first().click();
      await page
        .getByRole('status')
        .getByText(/^Member \d is now the leader/)
        .waitFor();
      await expect.poll(() => leader.textContent()).not.toBe(before);
      expect(await accessibilityViolations(page)).toEqual([]);
      const pausedNotice = page.getByText('Updates are paused');
      await expect
        .poll(async () => {
          await page.clock.fastForward(3_000);
          return pausedNotice.isVisible();
        }, slow)
        .toBe(true);
      // The browser reports requests in order, so the last poll is counted after this one.
      await page.evaluate(() => fetch('/version').then(({ status }) => status));
      const requestsBefore = statusRequests;
      await page.clock.fastForward(600_000);
      expect(statusRequests).toBe(requestsBefore);

      // With the clock stopped, the note cannot expire.
      await page.clock.pauseAt((await page.evaluate(() => Date.now())) + 600_000);
      await page.getByRole('button', { name: 'Transfer leadership' }).first().click();
      await button(page, 'Undo').waitFor();
      await page.getByRole('link', { name: 'Tenants' }).click();
      await page.getByText(/^acme: Member \d is now the leader/).waitFor();
      expect(await button(page, 'Undo').count()).toBe(0);
    });
    const checkRestrictedView = async (page: Page) => {
      await page.getByText('Quorum confirmation').waitFor();
      expect(await page.getByRole('button', { name: 'Transfer leadership' }).count()).toBe(0);
      expect([await isTooWide(page), await accessibilityViolations(page)]).toEqual([false, []]);
    };
    await open(
      't/acme/members/',
      checkRestrictedView,
      { ...phone, ...dark },
      await issueToken({ scope: 'admin' }),
    );
  });

  it('creates tokens that are shown once, users and roles, and lists that in the audit log', async () => {
    let token = '';
    await open('t/acme/access/', async (page) => {
      const row = page.getByRole('row').filter({ hasText: markup });
      await page.getByRole('button', { name: 'New token' }).waitFor();
      await page.keyboard.press('n');
      await page.getByLabel('Name').fill(markup);
      await page.getByLabel('Permissions').selectOption('read and write');
      await page.getByLabel('Key prefixes').fill('orders/\nstock/');
      expect(await accessibilityViolations(page)).toEqual([]);
      await page.getByRole('button', { name: 'Create' }).click();
      token = await page.getByLabel('Secret').inputValue();
      await row.getByText('orders/… stock/…').waitFor();
      await page.getByRole('button', { name: 'Done' }).click();
      expect(await page.getByLabel('Secret').count()).toBe(0);

      await page.getByRole('button', { name: 'Users and roles' }).click();
      await page.getByRole('button', { name: 'New role' }).click();
      await page.getByLabel('Name').fill('editor');
      await page.getByLabel('Key prefix').fill('config/');
      await page.keyboard.press('Enter');
      await page.getByText('read config/…').waitFor();
      await page.getByRole('button', { name: 'New user' }).click();
      await page.getByLabel('Name').fill('ann');
      await page.getByLabel('Password').fill('secret');
      await page.keyboard.press('Enter');
      await page.getByLabel('Grant a role to ann').selectOption('editor');
      await button(page, 'Grant role editor to ann').click();
      await page.getByRole('button', { name: 'Revoke role editor from ann' }).waitFor();
      expect(await accessibilityViolations(page)).toEqual([]);
      expect(await callApi('POST', '/t/acme/v3/auth/user/get', { name: 'ann' })).toMatchObject({
        roles: ['editor'],
      });

      await page.getByRole('button', { name: 'Audit log' }).click();
      await page.getByRole('row', { name: /Granted role editor to user ann/ }).waitFor();
      expect(await accessibilityViolations(page)).toEqual([]);
      await page.goBack();
      await page.goBack();
      await row.getByRole('button', { name: 'Revoke' }).click();
      await button(page, 'Revoke token').click();
      await row.waitFor({ state: 'detached' });
    });
    const headers = { authorization: `Bearer ${token}` };
    expect((await fetch(`${server.url}/v1/me`, { headers })).status).toBe(401);
    const checkRestrictedView = async (page: Page) => {
      await page.getByText('Your token “shop” can read a/…, b/… until').waitFor();
      expect(await page.getByRole('button', { name: /New|Revoke|Users/ }).count()).toBe(0);
      expect([await isTooWide(page), await accessibilityViolations(page)]).toEqual([false, []]);
    };
    const shop = await issueToken({ name: 'shop', scope: 'read', prefixes: ['a/', 'b/'] });
    await open('t/acme/access/', checkRestrictedView, { ...phone, ...dark }, shop);
  });

  it('keeps a dialog with its tenant when a clone finishes, and cancels it on navigation', async () => {
    for (const name of ['source', 'other']) await callApi('PUT', `/admin/tenants/${name}`);
    await open('tenants/source', async (page) => {
      const release = Promise.withResolvers<void>();
      await page.route('**/clone', (route) => release.promise.then(() => route.continue()));
      await button(page, 'Clone tenant…').click();
      await button(page, 'Clone').click();
      await button(page, 'Cancel').click();
      await page.getByRole('link', { name: 'other' }).click();
      await page.getByRole('heading', { name: 'other' }).waitFor();
      await button(page, 'Suspend').click();
      const confirmation = page.getByRole('dialog').getByText('other will reject requests');
      await confirmation.waitFor();
      release.resolve();
      await page.getByText('source-clone', { exact: true }).waitFor();
      expect([page.url().split('#')[1], await confirmation.count()]).toEqual(['/tenants/other', 1]);
      await page.goBack();
      await confirmation.waitFor({ state: 'detached' });

      await page.keyboard.press('Control+k');
      await page.getByLabel('Page or tenant').fill('source-cl');
      await button(page, 'Tenant: source-clone').waitFor();
      expect(await accessibilityViolations(page)).toEqual([]);
      await page.keyboard.press('Enter');
      await page.getByText('This tenant has no keys yet').waitFor();
      expect(page.url()).toContain('#/t/source-clone/overview/');
      expect(await page.getByRole('heading', { level: 2 }).first().textContent()).toBe('Connect');
    });
    expect(await callApi('GET', '/admin/tenants/other')).toMatchObject({ state: 'active' });
  });

  it('keeps a dialog open when the record of its tenant changes', async () => {
    await callApi('PUT', '/admin/tenants/saved');
    await open('tenants/saved', async (page) => {
      await page.getByLabel('Requests per second').fill('500');
      const release = Promise.withResolvers<void>();
      await page.route('**/admin/tenants?*', (route) =>
        release.promise.then(() => route.continue()),
      );
      await button(page, 'Save').click();
      await page.getByText('Saved the settings of saved').waitFor();
      await button(page, 'Grant access…').click();
      await page.getByLabel('Name', { exact: true }).fill('customer');
      release.resolve();
      await page.getByText('500/s').waitFor({ state: 'attached' });
      expect(await page.getByLabel('Name', { exact: true }).inputValue()).toBe('customer');
    });
  });

  it('creates, limits, suspends, deletes and undeletes a tenant, and grants its customer access', async () => {
    let link = '';
    await callApi('PUT', '/admin/tenants/packed', { quota_bytes: 1_048_576 });
    for (const key of [1, 2, 3, 4])
      await callApi('PUT', `/t/packed/v1/kv/${key}`, 'x'.repeat(226_000));
    // The tenant's leader reports when it becomes idle.
    const reported = () => callApi<{ items: object[] }>('GET', '/admin/tenants?attention=1');
    await expect.poll(async () => (await reported()).items.length, slow).toBe(1);
    await open('tenants/', async (page) => {
      const state = (text: string) =>
        page.getByRole('row').filter({ hasText: 'shop' }).getByText(text, { exact: true });
      const confirmByName = async (what: string) => {
        await page.getByLabel('Tenant name').fill('shop');
        await page.keyboard.press('Enter');
        const doneOrPending = new RegExp(`${what}|The change to shop was saved`);
        await page.getByRole('status').getByText(doneOrPending).waitFor();
      };
      await page.getByRole('link', { name: 'acme' }).waitFor();
      expect(await page.getByRole('row').nth(1).textContent()).toMatch(/^packednearly full/);
      await page.getByRole('link', { name: 'default', exact: true }).waitFor();
      await page.getByRole('link', { name: 'acme' }).click();
      await page.getByText('This month').waitFor();
      await button(page, 'Clone tenant…').click();
      expect(await accessibilityViolations(page)).toEqual([]);
      await button(page, 'Clone').click();
      await page.getByRole('heading', { name: 'acme-clone' }).waitFor();
      await button(page, 'Close').click();
      await page.keyboard.press('n');
      await page.getByLabel('Name', { exact: true }).fill('shop');
      await page.getByRole('combobox', { name: 'Members' }).selectOption('1 (no redundancy)');
      await page
        .getByRole('textbox', { name: 'Labels' })
        .fill('stage=production\nplan=<b>gold</b>');
      expect(await accessibilityViolations(page)).toEqual([]);
      await button(page, 'Create').click();
      await page.getByRole('heading', { name: 'shop' }).waitFor();
      await callApi('PATCH', '/admin/tenants/shop', { quota_bytes: 500_000_000 });
      await page.reload();
      expect(await page.getByLabel('Quota').inputValue()).toBe('476.8');
      await page.getByLabel('Requests per second').fill('500');
      await page.getByLabel('History').fill('all');
      await button(page, 'Save').click();
      await page.getByText('Saved the settings of shop').waitFor();
      expect(await callApi('GET', '/admin/tenants/shop')).toMatchObject({
        size: 1,
        requests_per_second: 500,
        history: 'all',
        quota_bytes: 500_000_000,
        labels: { stage: 'production', plan: '<b>gold</b>' },
      });
      await button(page, 'Grant access…').click();
      await button(page, 'Create').click();
      link = await page.getByLabel('Secret').inputValue();
      expect(await accessibilityViolations(page)).toEqual([]);

      await button(page, 'Suspend').click();

      await confirmByName('Suspended shop');
      await state('suspended').waitFor();
      await button(page, 'Resume').click();
      await state('active').waitFor();
      await button(page, 'Delete').click();

      await confirmByName('Deleted shop');
      await state('active').waitFor({ state: 'detached' });
      await page.getByRole('button', { name: 'Deleted 1' }).click();
      await page.keyboard.press('ArrowDown');
      await button(page, 'Undelete tenant').click();
      await page.getByRole('button', { name: 'Deleted 0' }).waitFor();
    });
    await withPage(browser, link, async (page) => {
      await page.getByText('No keys yet').waitFor();
      expect(await page.getByRole('link', { name: 'Tenants' }).count()).toBe(0);
    });
    const checkRestrictedView = async (page: Page) => {
      await page.getByRole('link', { name: 'shop' }).click();
      await page.getByRole('heading', { name: 'shop' }).waitFor();
      expect(await page.getByRole('button', { name: /New|Save|Delete$|Grant/ }).count()).toBe(0);
      expect(await accessibilityViolations(page)).toEqual([]);
      await button(page, 'Close').click();
      expect([await isTooWide(page), await accessibilityViolations(page)]).toEqual([false, []]);
    };
    const { token } = await callApi<{ token: string }>('POST', '/admin/tokens', {
      scope: 'tenants:read',
    });
    await open('tenants/', checkRestrictedView, { ...phone, ...dark }, token);
  });

  it('does not suspend a tenant that took over the name while the confirmation was open', async () => {
    await callApi('PUT', '/admin/tenants/reused');
    await open('tenants/reused', async (page) => {
      await button(page, 'Suspend').click();
      await page.getByRole('dialog').getByText('reused will reject requests').waitFor();
      await callApi('DELETE', '/admin/tenants/reused');
      await callApi('PUT', '/admin/tenants/reused');
      await button(page, 'Suspend tenant').click();
      await page.getByText('reused is now another tenant, so nothing was changed').waitFor();
    });
    expect(await callApi('GET', '/admin/tenants/reused')).toMatchObject({ state: 'active' });
  });

  it('keeps the focus and the tenant on the Members page, and admits a failed measurement', async () => {
    await callApi('PUT', '/admin/tenants/moved', { size: 3 });
    await open('t/moved/members/', async (page) => {
      await button(page, 'Measure again').waitFor();
      await page.route(/keys_only/, (route) => route.abort());
      await button(page, 'Measure again').press('Enter');
      await page.getByText('The last measurement failed').waitFor();

      await button(page, 'Change replicas…').press('Enter');
      const localReads = page.getByLabel('Local reads (experimental)');
      await localReads.press('Space');
      await localReads.press('Enter');
      await button(page, 'Turn on local reads').press('Escape');
      await localReads.and(page.locator(':focus')).waitFor();
      await page.keyboard.press('Escape');

      for (const [action, refusal] of [
        ['Download a snapshot', 'Nothing was downloaded'],
        ['Transfer leadership', 'Nothing was written'],
      ] as const) {
        await button(page, action).first().waitFor();
        await callApi('POST', '/admin/tenants/moved/replace', {});
        await button(page, action).first().press('Enter');
        await page.getByText(`${refusal}, because moved has been restored or replaced`).waitFor();
      }
    });
  });
});
