// @module-tag nightly
/** The console changes only what its user has seen and confirmed, even if the user is in a hurry. */
import type { Page } from 'playwright-core';
import { describe, expect, it } from 'vitest';
import { isBrowserMissing } from '../../support/browser.ts';
import { button, confirm, goTo, holdResponse, useConsoleSite } from '../../support/console-site.ts';

const transfer = async (page: Page, action: string) => {
  await button(page, /^Copy.* import keys…$/).click();
  await button(page, action).click();
};
const valueField = (page: Page) => page.getByRole('textbox', { name: 'Value' });

describe.skipIf(isBrowserMissing)('what the console changes', () => {
  const { callApi, fill, keysOf, open } = useConsoleSite();

  it('ends a preview and a confirmation with their view, however late they are', async () => {
    const users = Object.fromEntries(Array.from({ length: 10 }, (_, n) => [`users/${n}`, 'x']));
    await fill('big', users);
    await fill('prod', { 'users/0': 'kept' });
    await open('console/#/t/big/keys/users/', async (page) => {
      const deletion = button(page, 'Delete 10 keys');
      const leaveBefore = async (response: {
        held: Promise<unknown>;
        release(): Promise<void>;
      }) => {
        await response.held;
        await goTo(page, 't/prod/keys/users/');
        await page.getByPlaceholder('Search 1 key').waitFor();
        await response.release();
        expect(await deletion.count()).toBe(0);
        await page.goBack();
      };
      await page.getByRole('treeitem').nth(10).waitFor();
      const list = await holdResponse(page, /t\/big\/v1\/kv\?(?!.*value_bytes)/);
      await button(page, 'Delete…').click();
      await leaveBefore(list);

      const guard = await holdResponse(page, /production=1/);
      await button(page, 'Delete…').click();
      await deletion.click();
      await leaveBefore(guard);

      await goTo(page, 't/big/keys/users/0');
      await goTo(page, 't/big/keys/users/');
      await button(page, 'Delete…').click();
      await deletion.dblclick();
      await page.getByRole('dialog').getByText('Tenant: big').waitFor();
      await page.goBack();
      await button(page, 'Duplicate').waitFor();
      expect(await deletion.count()).toBe(0);
    });
    expect([await keysOf('big'), await keysOf('prod')]).toEqual([users, { 'users/0': 'kept' }]);
  });

  it('leaves an unticked key where it is, also if the folders of the move overlap', async () => {
    await fill('moves', { 'm/a': '1', 'm/b': '2', 'n/a': '3', 'n/in/a': '4', 'n/c': '5' });
    await open('console/#/t/moves/keys/', async (page) => {
      for (const [from, to, unticked, rows] of [
        ['m/', 'm2', /^m2\/b/, 2],
        ['n/', 'n/in', /^n\/in\/in\/a/, 3],
      ] as const) {
        await goTo(page, `t/moves/keys/${from}`);
        await transfer(page, 'Move or rename');
        await page.getByLabel('Destination folder').fill(to);
        await button(page, 'Preview changes').click();
        await page.getByRole('checkbox', { name: unticked }).uncheck();
        expect(await page.getByRole('checkbox').count()).toBe(rows);
        await button(page, 'Delete 1 key, write 1').click();
        await confirm(page, 'Delete 1 key, write 1');
        await page.getByRole('heading', { name: `${to}/`, exact: true }).waitFor();
      }
    });
    const expected = { 'm2/a': '1', 'm/b': '2', 'n/a': '3', 'n/in/a': '4', 'n/in/c': '5' };
    expect(await keysOf('moves')).toEqual(expected);
  });

  it('imports an export under its own names, and keeps the form behind the preview', async () => {
    const exported = { 'données/': 'folder', 'données/port': '80' };
    await fill('exporter', exported);
    await fill('importer', { port: 'unrelated' });
    await open('console/#/t/exporter/keys/données/', async (page) => {
      const saved = page.waitForEvent('download');
      await button(page, 'Export').click();
      const file = await (await saved).path();
      await goTo(page, 't/importer/keys/');
      await transfer(page, 'Import a file');
      await page.getByLabel('JSON, YAML or .env file').setInputFiles(file);
      await page.getByLabel('Overwrite existing keys').check();
      await page.getByLabel('Destination folder').fill('elsewhere');
      await button(page, 'Preview changes').click();
      await page.getByText('elsewhere/port').waitFor();
      await button(page, 'Back').click();
      expect(await page.getByLabel('Overwrite existing keys').isChecked()).toBe(true);
      await page.getByLabel('Destination folder').clear();
      await button(page, 'Preview changes').click();
      await button(page, 'Write 2 changes').click();
      await page.getByText('Imported.').waitFor();
    });
    expect(await keysOf('importer')).toEqual({ ...exported, port: 'unrelated' });
  });

  it('asks before the API reference destroys data, and sends a key as it was typed', async () => {
    await callApi('PUT', '/admin/tenants/acme', {});
    await fill('acme', { greeting: 'kept' });
    await open('docs/#/t/acme/putV1KvKey/', async (page) => {
      await page.getByLabel('key', { exact: true }).fill('greeting');
      await page.getByRole('textbox', { name: 'Body' }).fill('new');
      await button(page, 'Send').click();
      await page.getByRole('dialog').getByText('Tenant: acme').waitFor();
      await confirm(page, 'Cancel');
      await page.getByLabel('key', { exact: true }).fill('x/../greeting');
      await button(page, 'Send').click();
      await confirm(page, 'Send request');
      await page.getByRole('status', { name: 'Response' }).waitFor();
      await page.getByLabel('key', { exact: true }).fill('..');
      await button(page, 'Send').click();
      await page.getByRole('alert').getByText('cannot be empty').waitFor();
      for (const [operation, tenant] of [
        ['postAdminTenantsNameReplace', 'acme'],
        ['postAdminErasures', 'acme-yesterday'],
      ] as const) {
        await goTo(page, `t/default/${operation}/`);
        await button(page, 'Send').click();
        await page.getByText(`Type ${tenant} to confirm`).waitFor();
        expect(await button(page, 'Send request').isDisabled()).toBe(true);
      }
    });
    expect(await keysOf('acme')).toEqual({ greeting: 'kept', 'x/../greeting': 'new' });
  });

  it('keeps each staged edit until it is written or discarded', async () => {
    await fill('staging', { 'f/json': '{"a":1,"b":1}', 'f/later': '1' });
    await open('console/#/t/staging/keys/', async (page) => {
      for (const [key, from, to] of [
        ['json', '"a": 1', '"a": 2'],
        ['json', '"b": 1', '"b": 2'],
        ['later', '1', '2'],
      ] as const) {
        await goTo(page, `t/staging/keys/f/${key}`);
        await button(page, /^Edit/).click();
        await valueField(page).fill((await valueField(page).inputValue()).replace(from, to));
        await button(page, 'Add to transaction').click();
      }
      await goTo(page, 't/staging/keys/f/');
      await button(page, 'Delete…').click();
      await button(page, 'Discard').click();
      await button(page, 'Review and save').click();
      await page.getByRole('checkbox', { name: 'f/later' }).uncheck();
      await button(page, 'Write 1 change').click();
      await page.getByText('1 change saved.').waitFor();
      await page.getByText('1 change in the transaction').waitFor();
    });
    expect(await keysOf('staging')).toEqual({ 'f/json': '{"a":2,"b":2}', 'f/later': '1' });
  });

  it('keeps drafts across a sign-in with the same token, and ends them with the session', async () => {
    const issue = async (tenant: string) => {
      await callApi('PUT', `/admin/tenants/${tenant}`, {});
      const path = `/t/${tenant}/v1/tokens`;
      return (await callApi<{ token: string }>('POST', path, { scope: 'write' })).token;
    };
    const [ann, bob] = [await issue('desk'), await issue('desk'), await issue('foreign')];
    await fill('desk', { plan: 'old' });
    const signIn = async (page: Page, token: string) => {
      await page.getByLabel('Token').fill(token);
      await page.getByLabel('Stay signed in').check();
      await button(page, 'Sign in').click();
    };
    const leaveDrafts = async (page: Page) => {
      await button(page, /^Edit/).click();
      await valueField(page).fill('staged');
      await button(page, 'Add to transaction').click();
      await button(page, /^Edit/).click();
      await valueField(page).fill('draft');
      await button(page, 'New key').click();
      await page.getByLabel('Name').fill('note');
    };
    const expectNoDrafts = async (page: Page) => {
      await button(page, /^Edit/).waitFor();
      expect(await page.getByText(/in the transaction|not been created/).count()).toBe(0);
    };
    const inBothTabs = async (page: Page) => {
      await leaveDrafts(page);
      const other = await page.context().newPage();
      await other.goto(page.url());
      // A tenant that refuses the token shows the sign-in form.
      const signInAgain = async (tab: Page, token: string) => {
        await goTo(tab, 't/foreign/keys/');
        await signIn(tab, token);
        await goTo(tab, 't/desk/keys/plan');
      };
      await signInAgain(other, ann);
      await signInAgain(page, ann);
      await page.getByText('1 change in the transaction').waitFor();
      expect(await valueField(page).inputValue()).toBe('draft');
      await button(page, 'Sign out').click();
      await page.getByRole('dialog').getByText('You have unsaved changes').waitFor();
      await confirm(page, 'Cancel');

      await button(other, 'Sign out').click();
      await signIn(page, bob);
      await expectNoDrafts(page);
      await other.close();

      await leaveDrafts(page);
      await signInAgain(page, ann);
      await expectNoDrafts(page);
    };
    await open('console/#/t/desk/keys/plan', inBothTabs, ann);
  });

  it("keeps the import form and a tenant's settings while the user selects something else", async () => {
    await callApi('PUT', '/admin/tenants/forms', {});
    await fill('forms', { other: '1' });
    await open('console/#/t/forms/keys/', async (page) => {
      const folder = page.getByLabel('Destination folder');
      const fileField = page.getByLabel('JSON, YAML or .env file');
      const reopen = () => button(page, /^Copy.* import keys…$/).click();
      await reopen();
      await folder.fill('typed');
      const buffer = Buffer.from('{"a":"1"}');
      await fileField.setInputFiles({ name: 'a.json', mimeType: 'text/plain', buffer });
      await page.getByRole('treeitem').click();
      await page.goBack();
      await reopen();
      expect(await folder.inputValue()).toBe('typed');
      expect(await fileField.inputValue()).toMatch(/a\.json$/);
      await button(page, 'Preview changes').click();
      await button(page, 'Write 1 change').click();
      await page.getByText('Imported.').waitFor();
      await goTo(page, 't/forms/keys/');
      await reopen();
      expect(await folder.inputValue()).toBe('');

      const rate = page.getByLabel('Requests per second');
      const select = async (name: string) => {
        await goTo(page, `tenants/${name}`);
        await page.getByRole('heading', { name, exact: true }).waitFor();
      };
      await select('forms');
      await rate.fill('500');
      await select('default');
      await select('forms');
      await page.getByText('These changes have not been saved yet').waitFor();
      expect(await rate.inputValue()).toBe('500');
      await button(page, 'Discard changes').click();
      await expect.poll(() => rate.inputValue()).toBe('');
    });
    expect(await keysOf('forms')).toEqual({ other: '1', 'typed/a': '1' });
  });

  it('does not write a staged edit to the next tenant of the same name', async () => {
    await callApi('PUT', '/admin/tenants/reused', {});
    await fill('reused', { plan: 'first' });
    await open('console/#/t/reused/keys/plan', async (page) => {
      await button(page, /^Edit/).click();
      await valueField(page).fill('edited');
      await button(page, 'Add to transaction').click();
      await goTo(page, 'tenants/');
      await callApi('POST', '/admin/tenants/reused/replace', {});
      await fill('reused', { plan: 'second' });
      await page.goBack();
      await button(page, 'Review and save').click();
      await button(page, 'Write 1 change').click();
      await page.getByText('plan has changed since you edited it').waitFor();
    });
    expect(await keysOf('reused')).toEqual({ plan: 'second' });
  });

  it('does not apply a confirmation to the next tenant of the same name', async () => {
    await callApi('PUT', '/admin/tenants/passed-on', {});
    await fill('passed-on', { 'f/a': 'first' });
    await open('console/#/t/passed-on/keys/f/', async (page) => {
      await button(page, 'Delete…').click();
      await button(page, 'Delete 1 key').click();
      await page.getByRole('dialog').waitFor();
      await callApi('DELETE', '/admin/tenants/passed-on');
      await callApi('PUT', '/admin/tenants/passed-on', {});
      await fill('passed-on', { 'f/a': 'second' });
      await confirm(page, 'Delete 1 key');
      await page.getByText('Nothing was written').waitFor();
    });
    expect(await keysOf('passed-on')).toEqual({ 'f/a': 'second' });
  });

  it('removes a staged edit that the user has undone', async () => {
    await fill('undoing', { plan: 'saved' });
    await open('console/#/t/undoing/keys/plan', async (page) => {
      for (const [text, action] of [
        ['mistake', 'Add to transaction'],
        ['saved', 'Remove from transaction'],
      ] as const) {
        await button(page, /^Edit/).click();
        await valueField(page).fill(text);
        await button(page, action).click();
      }
      await button(page, /^Edit/).waitFor();
      expect(await button(page, 'Review and save').count()).toBe(0);
    });
  });

  it('shows the role root, and does not grant it at one keystroke', async () => {
    await callApi('POST', '/t/roles/v3/auth/user/add', { name: 'ann', password: 'secret' });
    await callApi('POST', '/t/roles/v3/auth/role/add', { name: 'root' });
    await open('console/#/t/roles/access/users', async (page) => {
      await page.getByRole('row', { name: /^root full access/ }).waitFor();
      await page.getByLabel('Grant a role to ann').press('ArrowDown');
      await button(page, 'Grant role root to ann').waitFor();
      await confirm(page, 'Cancel');
    });
    const user = await callApi('POST', '/t/roles/v3/auth/user/get', { name: 'ann' });
    expect(user).not.toHaveProperty('roles');
  });

  it("closes a dialog at the browser's Back", async () => {
    await open('console/#/tenants/', async (page) => {
      await page.getByRole('link', { name: 'default', exact: true }).click();
      await button(page, /^New tenant/).click();
      await page.getByRole('dialog').waitFor();
      await page.goBack();
      await page.getByRole('dialog').waitFor({ state: 'detached' });
    });
  });

  it("does not show one tenant's response under another's request in the API reference", async () => {
    await fill('queried', { greeting: 'hello' });
    await open('docs/#/t/queried/getV1KvKey/', async (page) => {
      const response = page.getByRole('status', { name: 'Response' });
      await button(page, 'Send').click();
      await response.waitFor();
      await page.getByLabel('Tenant', { exact: true }).fill('other');
      await page.keyboard.press('Enter');
      await response.waitFor({ state: 'detached' });
    });
  });

  it('refuses to sync from a mistyped tenant or folder', async () => {
    await fill('synced', { 'app/a': '1' });
    await open('console/#/t/synced/keys/app/', async (page) => {
      await transfer(page, 'Sync from a tenant');
      await page.getByLabel('Also delete').check();
      for (const [tenant, folder, reason] of [
        ['stagign', 'app/', 'stagign does not exist'],
        ['synced', 'ap', 'synced has no keys in ap/'],
      ] as const) {
        await page.getByLabel('Source tenant').fill(tenant);
        await page.getByLabel('Source folder').fill(folder);
        await button(page, 'Preview changes').click();
        await page.getByRole('alert').getByText(reason).waitFor();
      }
    });
  });

  it('is not misled by the case of a label, or by spaces around a label or a prefix', async () => {
    await callApi('PUT', '/admin/tenants/live', { labels: { stage: ' Production' } });
    await open('console/#/tenants/live', async (page) => {
      await button(page, 'Suspend').click();
      await page.getByText('Type live to confirm').waitFor();
      await confirm(page, 'Cancel');
      await button(page, 'Grant access…').click();
      await page.getByLabel('Key prefixes').fill('orders/ \n');
      await confirm(page, 'Create');
      await page.getByLabel('Secret').waitFor();
    });
    const listed = await callApi('GET', '/t/live/v1/tokens');
    expect(listed).toMatchObject({ tokens: [{ prefixes: ['orders/'] }] });
  });

  it('keeps typed text after Escape, a click on a key, or a drag out of a dialog', async () => {
    await fill('typing', { other: '1' });
    await open('console/#/t/typing/keys/', async (page) => {
      await button(page, 'New key').click();
      await page.getByLabel('Name').fill('note');
      await valueField(page).fill('a long text');
      await page.keyboard.press('Escape');
      await page.getByRole('treeitem').click();
      await page.getByText('has not been created yet').waitFor();
      await button(page, 'New key').click();
      expect(await valueField(page).inputValue()).toBe('a long text');
      await button(page, 'Discard').click();

      await goTo(page, 'tenants/');
      await button(page, /^New tenant/).click();
      const name = page.getByLabel('Name', { exact: true });
      await name.fill('typed');
      await name.hover();
      await page.mouse.down();
      await page.mouse.move(5, 5);
      await page.mouse.up();
      await page.mouse.click(5, 5);
      expect(await name.inputValue()).toBe('typed');
    });
  });
});
