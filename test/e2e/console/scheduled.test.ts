// @module-tag nightly
/** The console's page of scheduled calls. The server has no application code, so its calls come from a backup. */
import type { Route } from 'playwright-core';
import { beforeAll, describe, expect, it, vi } from 'vitest';
import { Application, send } from '../../control/calls.ts';
import { minute } from '../../sim/disaster.ts';
import { checkPage, isBrowserMissing } from '../../support/browser.ts';
import { button, confirm, useConsoleSite } from '../../support/console-site.ts';
import { restoreClock } from '../../support/real-clock.ts';

const markup = '<img src=x onerror=alert(1)>';

async function backupWithCalls() {
  const site = new Application();
  site.failure = markup;
  await site.schedule('default', 'order-7', '1s');
  await site.withStore('default', (db) =>
    db.transaction((tx) => {
      const input = { to: markup, password: 'hunter2' };
      tx.schedule(send, input, { id: 'digest', every: '24h' });
    }),
  );
  await site.world.pass(minute);
  await site.backUp();
  restoreClock();
  vi.restoreAllMocks();
  const name = site.bucket.names('default/').find((file) => file.endsWith('.snapshot'));
  return site.bucket.objects.get(name ?? '') as Uint8Array<ArrayBuffer>;
}

describe.skipIf(isBrowserMissing)('the page of scheduled calls', () => {
  const site = useConsoleSite();
  let backup: Uint8Array<ArrayBuffer>;
  beforeAll(async () => {
    backup = await backupWithCalls();
  });

  it('is linked from a tenant that needs attention, and retries, cancels and resumes', async () => {
    await site.callApi('POST', '/t/copy/v1/restore', backup);
    const { scheduled } = site.clientOf('copy');
    await site.open('console/#/tenants/copy', async (page) => {
      await page.getByText('calls failed').first().waitFor();
      await page.getByRole('link', { name: 'Show scheduled calls' }).click();
      const row = (id: string) => page.getByRole('row').filter({ hasText: id });
      expect(await row('order-7').textContent()).toContain(markup);
      expect(await row('digest').textContent()).toContain(markup);
      expect(await row('digest').textContent()).not.toContain('hunter2');
      expect(await page.locator('main img').count()).toBe(0);
      await checkPage(page, 'scheduled');
      await button(page, 'Reveal').click();
      await page.getByText('hunter2').waitFor();

      await button(page, 'With errors').click();
      await row('digest').waitFor({ state: 'detached' });
      await row('order-7').waitFor();
      await button(page, 'Failed').click();
      await button(page, 'Retry').click();
      await page.getByText('There are no failed calls.').waitFor();
      await button(page, 'All').click();

      await row('digest').getByRole('button', { name: 'Delete' }).click();
      expect(await scheduled.get('send', 'digest')).not.toBeNull();
      await confirm(page, 'Delete call');
      await row('digest').waitFor({ state: 'detached' });
      expect(await scheduled.get('send', 'digest')).toBeNull();

      await button(page, 'Resume').click();
      await confirm(page, 'Resume calls');
      await button(page, 'Resume').waitFor({ state: 'detached' });
      expect(await scheduled.get('send', 'order-7')).toMatchObject({ state: 'waiting' });
    });
  });

  it('finds a call by its function and ID, and cancels only the call that it has shown', async () => {
    await site.callApi('POST', '/t/raced/v1/restore', backup);
    const { scheduled } = site.clientOf('raced');
    await site.open('console/#/t/raced/scheduled/', async (page) => {
      // The page sees an earlier call of this ID, which the application has replaced since.
      const seen = async (route: Route) => {
        const json = await (await route.fetch()).json();
        json.calls = json.calls.map((call: { version: number }) => ({
          ...call,
          input: 'x'.repeat(5_000),
          version: call.version + 1,
        }));
        await route.fulfill({ json });
      };
      await page.route(/v1\/scheduled\?/, seen);
      await page.getByLabel('Function').fill('send');
      await page.getByLabel('Call ID').fill('digest');
      await page.getByRole('row').filter({ hasText: 'order-7' }).waitFor({ state: 'detached' });
      await button(page, 'Show all').waitFor();
      await button(page, 'Delete').click();
      await page.unrouteAll({ behavior: 'wait' });
      await confirm(page, 'Delete call');
      await page.getByText('the application has replaced it').waitFor();
    });
    expect(await scheduled.get('send', 'digest')).not.toBeNull();
  });

  it('does not retry a call of the next tenant of the same name', async () => {
    await site.callApi('POST', '/t/again/v1/restore', backup);
    await site.open('console/#/t/again/scheduled/', async (page) => {
      await button(page, 'Retry').waitFor();
      await site.callApi('POST', '/t/again/v1/restore?replace=1', backup);
      await button(page, 'Retry').press('Enter');
      await page.getByText('again has been restored or replaced').waitFor();
    });
    const { scheduled } = site.clientOf('again');
    expect(await scheduled.get('send', 'order-7')).toMatchObject({ state: 'failed' });
  });

  it('offers only what the token allows', async () => {
    await site.callApi('POST', '/t/other/v1/restore', backup);
    const tokenOf = async (scope: string) =>
      (await site.callApi<{ token: string }>('POST', '/t/other/v1/tokens', { scope })).token;
    const path = 'console/#/t/other/scheduled/';
    await site.open(
      path,
      (page) => page.getByText('sign in with an admin token').waitFor(),
      await tokenOf('write'),
    );
    await site.open(
      path,
      async (page) => {
        await button(page, 'Retry').waitFor();
        expect(await button(page, 'Resume').count()).toBe(0);
      },
      await tokenOf('admin'),
    );
  });
});
