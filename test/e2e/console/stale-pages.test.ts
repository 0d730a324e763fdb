// @module-tag nightly
/** Pages act on the tenant, the token and the settings that they have shown. */
import type { Page, Route } from 'playwright-core';
import { describe, expect, it } from 'vitest';
import { checkPage, isBrowserMissing } from '../../support/browser.ts';
import {
  button,
  confirm,
  goTo,
  loseResponses,
  useConsoleSite,
} from '../../support/console-site.ts';

const shows = (page: Page, text: string | RegExp) => page.getByText(text).waitFor();
const focusIsIn = (page: Page, selector: string) =>
  page.locator(`${selector}:focus-within`).waitFor();

describe.skipIf(isBrowserMissing)('a page that is out of date', () => {
  const { open, callApi, fill, clientOf } = useConsoleSite();
  const recordOf = (name: string) => callApi('GET', `/admin/tenants/${name}`);

  it('ends the session of a link that was used after the list had loaded', async () => {
    await callApi('PUT', '/admin/tenants/team', {});
    await callApi('POST', '/t/team/v1/tokens', { name: 'shop', scope: 'read' });
    const links = await Promise.all(
      ['ann', 'bob'].map((name) =>
        callApi<{ token: string }>('POST', '/t/team/v1/tokens', {
          name,
          scope: 'read',
          link: true,
        }),
      ),
    );
    await open('console/#/t/team/access/', async (page) => {
      const row = (name: RegExp) => page.getByRole('row', { name });
      await row(/^shop API token/).waitFor();
      await row(/^ann unused link/)
        .getByRole('button', { name: 'Revoke' })
        .click();
      for (const { token } of links) await callApi('POST', '/t/team/v1/sign-in', { link: token });
      await confirm(page, 'Revoke token');
      await shows(page, 'Revoked token ann.');
      await row(/^bob signed in by link/).waitFor();
      await checkPage(page, 'token-types');
    });
    const { tokens } = await callApi<{ tokens: { name: string }[] }>('GET', '/t/team/v1/tokens');
    expect(tokens.map(({ name }) => name).sort()).toEqual(['bob', 'shop']);
  });

  it("keeps a token's prefixes, and lists it after a lost response", async () => {
    await callApi('PUT', '/admin/tenants/tokens', {});
    await open('console/#/t/tokens/access/', async (page) => {
      await button(page, /^New token/).click();
      await page.getByLabel('Name').fill('narrow');
      await page.getByLabel('Key prefixes').fill('orders/');
      for (const scope of ['admin', 'write'])
        await page.getByLabel('Permissions').selectOption(scope);
      await loseResponses(page, /v1\/tokens/);
      await button(page, 'Create').press('Enter');
      await shows(page, 'may or may not have succeeded');
      await focusIsIn(page, 'dialog');
      await confirm(page, 'Cancel');
      await page.getByRole('row', { name: /^narrow .* orders\/…/ }).waitFor();
    });
  });

  it('does nothing to the next customer of the same name', async () => {
    const suspended = async () => {
      await callApi('PUT', '/admin/tenants/acme', {});
      return callApi<{ revision: number }>('PATCH', '/admin/tenants/acme', { state: 'suspended' });
    };
    await suspended();
    await open('console/#/tenants/acme', async (page) => {
      await button(page, 'Resume').waitFor();
      // The list must stay as it is.
      await page.route(/admin\/tenants\?/, () => {});
      await callApi('DELETE', '/admin/tenants/acme');
      const next = await suspended();
      const refusal = page.getByText('acme is now another tenant');
      for (const [opener, submit] of [
        ['Grant access…', 'Create'],
        ['Clone tenant…', 'Clone'],
      ] as const) {
        await button(page, opener).click();
        await confirm(page, submit);
        await refusal.waitFor();
        await confirm(page, 'Cancel');
      }
      await button(page, 'Resume').click();
      await refusal.waitFor();
      const [note, panel] = await Promise.all(
        ['.note', '.tenants-side'].map((part) => page.locator(part).boundingBox()),
      );
      expect(note && panel && note.x + note.width < panel.x).toBe(true);
      await button(page, 'Dismiss').click();
      await page.getByLabel('Requests per second').fill('5');
      await button(page, 'Save').click();
      await refusal.waitFor();
      expect(await recordOf('acme')).toMatchObject({ state: 'suspended', revision: next.revision });
    });
  });

  it("gives the next customer of a name neither the last one's token nor their import", async () => {
    const passOn = async () => {
      await callApi('DELETE', '/admin/tenants/passed');
      await callApi('PUT', '/admin/tenants/passed', {});
    };
    await callApi('PUT', '/admin/tenants/passed', {});
    await open('console/#/t/passed/access/', async (page) => {
      const refusal = 'Nothing was written, because passed has been restored or replaced';
      await button(page, /^New token/).click();
      await passOn();
      await confirm(page, 'Create');
      await shows(page, refusal);
      await page.getByRole('dialog').waitFor({ state: 'detached' });
      expect(await callApi('GET', '/t/passed/v1/tokens')).toEqual({ tokens: [] });

      // The watch would close the preview, unless it is reconnecting.
      await page.routeWebSocket(/watch/, () => {});
      await goTo(page, 't/passed/keys/');
      await page.reload();
      const preview = async () => {
        await button(page, 'Import a file').click();
        const file = { name: 'a.json', mimeType: 'text/plain', buffer: Buffer.from('{"a":"1"}') };
        await page.getByLabel('JSON, YAML or .env file').setInputFiles(file);
        await button(page, 'Preview changes').click();
        await button(page, 'Write 1 change').waitFor();
      };
      await preview();
      await passOn();
      await button(page, 'Write 1 change').click();
      await shows(page, refusal);
      expect(await clientOf('passed').get('a')).toBeNull();
      await preview();
      await button(page, 'Write 1 change').click();
      await shows(page, /^Imported\./);
    });
  });

  it('keeps unsaved settings and the focus through a suspension, and asks before a quota stops writes', async () => {
    await open('console/#/tenants/', async (page) => {
      await button(page, /^New tenant/).press('Enter');
      await page.getByLabel('Name', { exact: true }).fill('shop');
      await page.keyboard.press('Enter');
      await focusIsIn(page, 'aside');
      for (const key of ['a', 'b']) await fill('shop', { [key]: 'x'.repeat(900_000) });
      await page.getByLabel('Quota (MiB)').fill('1');
      await button(page, 'Suspend').press('Enter');
      await confirm(page, 'Suspend tenant');
      await button(page, 'Resume').waitFor();
      await focusIsIn(page, 'aside');
      await button(page, 'Resume').press('Enter');
      await button(page, 'Suspend').waitFor();
      expect(await page.getByLabel('Quota (MiB)').inputValue()).toBe('1');
      await button(page, 'Save').click();
      await shows(page, 'it will reject writes that add data');
      await confirm(page, 'Cancel');
      expect(await recordOf('shop')).toMatchObject({ quota_bytes: null });
      await button(page, 'Delete').press('Enter');
      await confirm(page, 'Delete tenant');
      await page.locator('aside').waitFor({ state: 'detached' });
      await focusIsIn(page, 'main');
    });
  });

  it('lets an operator token lower a quota, and asks it too', async () => {
    await callApi('PUT', '/admin/tenants/managed', {});
    for (const key of ['a', 'b']) await fill('managed', { [key]: 'x'.repeat(900_000) });
    const { token } = await callApi<{ token: string }>('POST', '/admin/tokens', {
      scope: 'tenants:write',
    });
    const use = async (page: Page) => {
      await page.getByLabel('Quota (MiB)').fill('1');
      await button(page, 'Save').click();
      await shows(page, 'it will reject writes that add data');
      await page.getByLabel('Tenant name').fill('managed');
      await confirm(page, 'Change quota');
      await shows(page, 'Saved the settings of managed.');
    };
    await open('console/#/tenants/managed', use, token);
  });

  it('confirms settings that are saved again after a lost response', async () => {
    await callApi('PUT', '/admin/tenants/again', { labels: { old: '1' } });
    await open('console/#/tenants/again', async (page) => {
      await page.getByLabel('Requests per second').fill('500');
      await page.getByRole('textbox', { name: 'Labels' }).fill('plan=gold');
      await loseResponses(page, /admin\/tenants\/again$/);
      await button(page, 'Save').click();
      await shows(page, 'may or may not have succeeded');
      await page.unrouteAll();
      await button(page, 'Save').click();
      await shows(page, 'Saved the settings of again.');
    });
  });

  it('lists users and roles after a lost response, and finishes a new role', async () => {
    await callApi('PUT', '/admin/tenants/staff', {});
    await open('console/#/t/staff/access/users', async (page) => {
      await loseResponses(page, /user\/(add|delete)|role\/grant/);
      await button(page, 'New user').press('Enter');
      await page.getByLabel('Name').fill('ann');
      await page.getByLabel('Password').fill('secret');
      await page.keyboard.press('Enter');
      await shows(page, 'may or may not have succeeded');
      await page.keyboard.press('Escape');
      await button(page, 'Delete').press('Enter');
      await confirm(page, 'Delete user');
      await shows(page, 'The request to delete user ann may or may not have succeeded');

      await button(page, 'New role').press('Enter');
      await page.getByLabel('Name').fill('editor');
      await page.keyboard.press('Enter');
      await shows(page, 'Add a permission to editor');
      await focusIsIn(page, 'dialog');
      await page.unrouteAll();
      await confirm(page, 'Add');
      await page.getByRole('dialog').waitFor({ state: 'detached' });
      await shows(page, 'read all keys');
    });
  });

  it('skips a user that is deleted while the list loads, and admits an incomplete or outdated list', async () => {
    await callApi('POST', '/t/churn/v3/auth/user/add', { name: 'ann', password: 'secret' });
    await open('console/#/t/churn/access/', async (page) => {
      const listed = (json: object) => (route: Route) => route.fulfill({ json });
      await page.route(/user\/list/, listed({ users: ['ann', 'gone'] }));
      await page.route(/role\/list/, listed({ roles: ['gone', ...Array(100).fill('root')] }));
      await button(page, 'Users and roles').click();
      await shows(page, '1 more role not shown');
      expect(await page.getByText('gone').count()).toBe(0);
      await page.route(/user\/list/, (route) => route.fulfill({ status: 429, json: {} }));
      await button(page, 'Delete').first().click();
      await confirm(page, 'Delete user');
      await shows(page, 'This page may be out of date');
    });
  });

  it('guards a replacing restore in the API reference, and doubts a lost response', async () => {
    await callApi('PUT', '/admin/tenants/doomed', {});
    await open('docs/#/t/default/postAdminRestore/', async (page) => {
      await page.getByRole('textbox', { name: 'Body' }).fill('{"replace":true}');
      await button(page, 'Send').click();
      await page.getByRole('dialog').getByText('{"replace":true}').waitFor();
      await shows(page, 'Type replace to confirm');
      expect(await button(page, 'Send request').isDisabled()).toBe(true);
      await goTo(page, 't/default/deleteAdminTenantsName/');
      await focusIsIn(page, 'main');
      await page.getByLabel('name', { exact: true }).fill('doomed');
      await loseResponses(page, /admin\/tenants\/doomed/);
      await button(page, 'Send').click();
      await page.getByLabel('Tenant name').fill('doomed');
      await confirm(page, 'Send request');
      await shows(page, 'The request may or may not have succeeded');
    });
  });

  it("finds any key of a lease, and shows a lock's whole name among the locks", async () => {
    const db = clientOf('held');
    const { id: lease } = await callApi<{ id: string }>('POST', '/t/held/v1/leases', { ttl: '1h' });
    const keys = Array.from({ length: 120 }, (_, at) => `workers/${1_000 + at}`);
    await Promise.all(keys.map((key) => db.put(key, '', { lease })));
    const name = 'locks/billing/invoices/2027/acme-holdings-gmbh';
    await callApi('POST', `/t/held/v1/locks/${name}`, { ttl: '1h' });
    await db.put('customers/42/profile', 'data', { ttl: '1h' });
    const waiter = { lease: '7', queue: true, ttl: '60m', owner: 'ann' };
    await callApi('POST', '/t/held/v1/locks/customers/42', waiter);
    await open('console/#/t/held/leases/', async (page) => {
      await page.getByRole('searchbox').fill('workers/1119');
      await page.getByRole('link', { name: 'workers/1119' }).waitFor();
      await goTo(page, 't/held/locks/');
      const cell = page.getByRole('cell', { name });
      expect(await cell.evaluate((td) => td.scrollWidth <= td.clientWidth)).toBe(true);
      await shows(page, 'Blocked by the key');
      expect(await page.getByRole('heading', { name: /^Elections/ }).count()).toBe(0);
    });
  });
});
