// @module-tag nightly
/** The page of examples/customers in Chromium, under lost responses, second tabs and ended sessions. */
import type { Miniflare } from 'miniflare';
import type { Browser, Cookie, Page, Route } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { checkPage, isBrowserMissing, openBrowser, withPage } from '../../support/browser.ts';
import { pay, signIn, startCustomersSite } from '../../support/customers-site.ts';
import { Random } from '../../support/random.ts';
import { seedsFor } from '../../support/seed.ts';
import { scaled } from '../../support/settings.ts';

let site: Miniflare;
let browser: Browser;
let url: string;

const payments = '**/my/payments*';
const shows = (page: Page, text: string | RegExp) => page.getByText(text).waitFor();
const click = (page: Page, name: string, clickCount = 1) =>
  page.getByRole('button', { name }).click({ clickCount });
const customerOf = (page: Page) => page.evaluate<string>('localStorage.customer');

const cookieOf = async (page: Page) => (await page.context().cookies())[0] as Cookie;

function withCustomer(use: (page: Page, accountKey: string) => Promise<void>): Promise<void> {
  return withPage(browser, url, async (page) => use(page, await signIn(page, 'Ann')));
}

async function openTab(page: Page): Promise<Page> {
  const tab = await page.context().newPage();
  await tab.goto(url);
  return tab;
}

async function operate(method: string, path: string, body?: unknown): Promise<string> {
  const headers = { authorization: 'Bearer sesame' };
  const init = { method, headers, body: JSON.stringify(body) ?? null };
  const response = await fetch(`${url}quorate/${path}`, init);
  expect(response.ok).toBe(true);
  return response.text();
}
const creditsPath = (customer: string) => `t/${customer}/v1/kv/account/credits`;
const creditsOf = async (customer: string) => Number(await operate('GET', creditsPath(customer)));

async function loseResponse(route: Route): Promise<void> {
  await route.fetch();
  await route.abort();
}

async function payAndLoseResponse(page: Page, amount: number): Promise<void> {
  await page.route(payments, loseResponse, { times: 1 });
  await pay(page, amount);
  await shows(page, 'did not confirm');
}

describe.skipIf(isBrowserMissing)('the page of examples/customers', () => {
  beforeAll(async () => {
    [site, browser] = await Promise.all([startCustomersSite(), openBrowser()]);
    url = (await site.ready).href;
  });
  afterAll(() => Promise.all([site?.dispose(), browser?.close()]));

  it('sends one payment for a double click, and reports whether it was paid', () =>
    withCustomer(async (page) => {
      let requests = 0;
      page.on('request', (request) => (requests += Number(request.method() === 'POST')));
      await pay(page, 30, 2);
      await shows(page, 'Paid 30 credits.');
      expect(requests).toBe(1);
      await pay(page, 71);
      await shows(page, 'Not paid: your balance does not cover 71 credits.');
      await pay(page, 1e20);
      await shows(page, /Not paid: \d+ is not a valid amount/);
      await shows(page, 'you have 70 credits');
    }));

  it('keeps an unsettled payment in a new tab and after a sign-in, and settles it before another', () =>
    withCustomer(async (first, accountKey) => {
      await payAndLoseResponse(first, 30);
      // The balance's update must not erase the message.
      await shows(first, 'you have 70 credits');
      expect(await first.getByRole('alert').textContent()).toContain('did not confirm');
      await checkPage(first, 'customers-unsettled');
      const page = await openTab(first);
      await first.close();
      await shows(page, 'Your payment of 30 credits is not confirmed');
      expect(await page.getByLabel('Amount').isDisabled()).toBe(true);

      await page.context().clearCookies();
      await click(page, 'Retry');
      await shows(page, 'Your session has ended');
      expect(await page.locator('main').textContent()).not.toContain('Ann');
      await signIn(page, 'Ann', accountKey);
      await click(page, 'Retry', 2);
      await shows(page, 'Paid 30 credits.');
      expect(await creditsOf(await customerOf(page))).toBe(70);
      await pay(page, 30);
      await shows(page, 'you have 40 credits');
    }));

  it('stops asking for a retry once another tab has settled the payment', () =>
    withCustomer(async (page) => {
      await payAndLoseResponse(page, 30);
      await click(await openTab(page), 'Retry');
      await shows(page, 'Paid 30 credits.');
      expect(await page.getByRole('alert').textContent()).toBe('');
    }));

  it("gives the next person neither the previous customer's account nor their payment", () =>
    withCustomer(async (page) => {
      await payAndLoseResponse(page, 30);
      await page.context().clearCookies();
      await page.reload();
      await signIn(page, 'Dan');
      await shows(page, 'Dan, you have 100 credits');
      expect(await page.getByRole('button', { name: 'Retry' }).count()).toBe(0);

      const tab = await openTab(page);
      await shows(tab, 'Dan, you have');
      await click(page, 'Sign out');
      for (const each of [page, tab]) await each.getByLabel('Invitation code').waitFor();
      expect(await page.locator('main').textContent()).not.toContain('Dan');
      expect((await page.request.get(`${url}my/export`)).status()).toBe(401);
    }));

  it('charges nobody from a tab that shows another customer than the session', () =>
    withCustomer(async (page) => {
      const ann = await customerOf(page);
      const data = { accountKey: crypto.randomUUID(), name: 'Dan' };
      const headers = { authorization: 'Bearer welcome' };
      const dan = await (await page.request.post(`${url}signup`, { data, headers })).json();
      const link = await page.getByRole('link', { name: 'Export' }).getAttribute('href');
      expect((await page.request.get(new URL(link ?? '', url).href)).status()).toBe(401);
      await pay(page, 30);
      await shows(page, 'Your session has ended');
      expect([await creditsOf(ann), await creditsOf(dan.id)]).toEqual([100, 100]);
    }));

  it('marks a stale balance, and recovers even if the store was unreachable at its load', () =>
    withCustomer(async (page) => {
      let isDown = false;
      let disconnect = async () => {};
      await page.route('**/my/store/**', (route) =>
        isDown ? route.fulfill({ status: 500, body: 'Error 1101' }) : route.continue(),
      );
      await page.routeWebSocket(/my\/store/, (socket) => {
        if (isDown) return socket.close();
        socket.connectToServer();
        disconnect = () => socket.close();
      });
      await page.reload();
      await shows(page, 'you have 100 credits');
      await pay(page, 1);
      await shows(page, 'you have 99 credits');
      const stale = page.getByText('Your current balance is unavailable');
      isDown = true;
      await disconnect();
      await stale.waitFor();
      await page.reload();
      await stale.waitFor();
      expect(await page.locator('main').textContent()).not.toContain('1101');
      isDown = false;
      await shows(page, 'you have 99 credits');
      await stale.waitFor({ state: 'hidden' });
    }));

  it('signs in once for a double click, with a key that was pasted carelessly', () =>
    withCustomer(async (page, accountKey) => {
      const ann = await customerOf(page);
      await click(page, 'Sign out');
      const held: Route[] = [];
      await page.route('**/signin', (route) => void held.push(route));
      await page.getByLabel('Account key').fill(` ${accountKey.toUpperCase()} `);
      await click(page, 'Sign in', 2);
      await shows(page, 'Signing in…');
      await expect.poll(() => held.length).toBeGreaterThan(0);
      await held[0]?.continue();
      await shows(page, 'Ann, you have');
      expect([held.length, await customerOf(page)]).toEqual([1, ann]);
    }));

  it('opens no account for a mistyped key, nor for that of a deleted account', () =>
    withCustomer(async (page, accountKey) => {
      const tenant = `admin/tenants/${await customerOf(page)}`;
      await operate('DELETE', tenant);
      await shows(page, 'This account has been deleted.');
      const before = await operate('GET', 'admin/tenants');
      for (const key of [
        accountKey.replace(/.$/, (last) => (last === '0' ? '1' : '0')),
        accountKey,
      ]) {
        await page.getByLabel('Account key').fill(key);
        await click(page, 'Sign in');
        await shows(page, 'No account has this key.');
      }
      expect(JSON.parse(await operate('GET', 'admin/tenants')).items).toHaveLength(
        JSON.parse(before).items.length,
      );
      await operate('POST', `${tenant}/undelete`, { id: tenant.split('/').at(-1) });
      await signIn(page, 'Ann', accountKey);
    }));

  it('retries a lost sign-up with its key, but gives the next person another account', () =>
    withPage(browser, url, async (page) => {
      const keys: string[] = [];
      page.on('request', (request) => {
        if (request.url().endsWith('/signup')) keys.push(request.postDataJSON().accountKey);
      });
      await page.route('**/signup', loseResponse, { times: 2 });
      await page.getByLabel('Name').fill('Ann');
      await page.getByLabel('Invitation code').fill('welcome');
      for (const _ of ['first', 'retry']) {
        await click(page, 'Sign up');
        await shows(page, 'did not confirm');
      }
      const dansKey = await signIn(page, 'Dan');
      expect(keys).toEqual([keys[0], keys[0], dansKey]);
      expect(dansKey).not.toBe(keys[0]);
    }));

  it('refuses a copy of the cookie after a sign-out', () =>
    withCustomer(async (page) => {
      const { name, value, expires } = await cookieOf(page);
      expect(expires).toBeGreaterThan(Date.now() / 1_000);
      const statuses = () =>
        Promise.all(
          ['my/export', 'my/store/v1/kv/account/credits'].map(
            async (path) =>
              (await fetch(url + path, { headers: { cookie: `${name}=${value}` } })).status,
          ),
        );
      expect(await statuses()).toEqual([200, 200]);
      await click(page, 'Sign out');
      await shows(page, 'You are signed out.');
      expect(await statuses()).toEqual([401, 401]);
    }));

  it('says so if a suspended account could not end the session', () =>
    withCustomer(async (page) => {
      await operate('PATCH', `admin/tenants/${await customerOf(page)}`, { state: 'suspended' });
      await click(page, 'Sign out');
      await shows(page, 'A copy of its session may work for up to 24 hours.');
      expect(await page.context().cookies()).toEqual([]);
    }));

  it('reports a deletion whose response was lost', () =>
    withCustomer(async (page) => {
      const { name, value } = await cookieOf(page);
      await page.route('**/my/account*', async (route) => {
        await fetch(route.request().url(), {
          method: 'DELETE',
          headers: { cookie: `${name}=${value}` },
        });
        await route.abort();
      });
      page.once('dialog', (dialog) => void dialog.accept());
      await click(page, 'Delete my account');
      await shows(page, 'This account has been deleted.');
    }));

  it('shows a new key in every tab until it is saved, and asks before a sign-out forgets it', () =>
    withPage(browser, url, async (first) => {
      await first.getByLabel('Name').fill('W'.repeat(100));
      await first.getByLabel('Invitation code').fill('welcome');
      await click(first, 'Sign up');
      await shows(first, 'you have 100 credits');
      await checkPage(first, 'customers-new');
      const accountKey = await first.locator('#new-key').innerText();
      const page = await openTab(first);
      await first.close();
      await shows(page, accountKey);
      page.once('dialog', (dialog) => void dialog.dismiss());
      await click(page, 'Sign out');
      await shows(page, accountKey);
      page.once('dialog', (dialog) => void dialog.accept());
      await click(page, 'Sign out');
      await shows(page, 'You are signed out.');
      expect(
        await page.evaluate('JSON.stringify(localStorage) + document.body.textContent'),
      ).not.toContain(accountKey);
    }));

  it('keeps the focus after a payment, and reports a failed export', () =>
    withCustomer(async (page) => {
      await page.getByLabel('Amount').fill('99');
      await page.keyboard.press('Enter');
      await shows(page, 'you have 1 credit.');
      await page.locator('[name=amount]:focus').waitFor();
      const link = page.getByRole('link', { name: 'Export' });
      await page.route('**/my/export*', (route) => route.fulfill({ status: 503 }), { times: 1 });
      await link.click();
      await shows(page, 'did not confirm');
      const [download] = await Promise.all([page.waitForEvent('download'), link.click()]);
      expect(download.suggestedFilename()).toBe('account.json');
    }));

  it('stops calling an account suspended once it is resumed', () =>
    withCustomer(async (page) => {
      const tenant = `admin/tenants/${await customerOf(page)}`;
      await operate('PATCH', tenant, { state: 'suspended' });
      await page.reload();
      await shows(page, 'This account is suspended.');
      await operate('PATCH', tenant, { state: 'active' });
      await shows(page, 'you have 100 credits');
      expect(await page.locator('#message').textContent()).toBe('');
    }));

  it('explains a wrong invitation code, a failure and an unfinished erasure', () =>
    withPage(browser, url, async (page) => {
      await page.getByLabel('Name').fill('Ann');
      await page.getByLabel('Invitation code').fill('wrong');
      await click(page, 'Sign up');
      await shows(page, 'The invitation code is wrong.');
      await signIn(page, 'Ann');
      await page.route(payments, (route) => route.fulfill({ status: 429, body: '<html>' }));
      await pay(page, 1);
      await shows(page, 'The service did not confirm your request.');
      await shows(page, 'Your payment of 1 credit is not confirmed');
      await page.route('**/my/account*', (route) => route.fulfill({ status: 202 }));
      page.once('dialog', (dialog) => void dialog.accept());
      await click(page, 'Delete my account');
      await shows(page, 'some of its data is not deleted yet');
    }));

  it.each(seedsFor(scaled(20)))(
    'charges once what it called paid, and nothing that it called failed (seed %i)',
    { tags: 'scaled' },
    (seed) => withCustomer((page, accountKey) => payUnderFaults(page, accountKey, seed)),
  );
});

/** Each amount is another power of four, so the sum of the charges shows how often each payment was charged. */
async function payUnderFaults(first: Page, accountKey: string, seed: number): Promise<void> {
  const random = new Random(seed);
  const context = first.context();
  const customer = await customerOf(first);
  const plenty = 4 ** 12;
  let page = first;
  let paid = 0;
  let fault = 'none';
  let handled = 0;
  /** Requests that the page has given up on, and that arrive after all the others. */
  const delayed: (() => Promise<unknown>)[] = [];
  await context.route(payments, async (route) => {
    const request = route.request();
    const now = fault;
    const headers = { cookie: (await context.cookies()).map((c) => `${c.name}=${c.value}`).join() };
    const send = async () => {
      const response = await fetch(request.url(), {
        method: 'POST',
        headers,
        body: request.postData(),
      });
      return { status: response.status, body: await response.text() };
    };
    if (now === 'delayed request') delayed.push(send);
    const response = now === 'delayed request' ? null : await send();
    if (response && now === 'none') await route.fulfill(response);
    else await (now === 'gateway error' ? route.fulfill({ status: 502 }) : route.abort());
    handled += 1;
  });

  for (let round = 0; round < 6; round++) {
    const amount = 4 ** round;
    const canAfford = random.next() < 0.7;
    const credits = canAfford ? plenty - paid : 0;
    await operate('PUT', creditsPath(customer), credits);
    const receipt = () => page.getByText(new RegExp(`^(Paid|Not paid: .*) ${amount} credit`));
    for (let attempt = 0; !(await receipt().isVisible()); attempt++) {
      fault = random.pick(['none', 'none', 'lost response', 'gateway error', 'delayed request']);
      const [hasSession, clicks, before] = [random.next() < 0.8, random.integer(1, 2), handled];
      if (!hasSession) await context.clearCookies();
      if (attempt === 0) await pay(page, amount, clicks);
      // Both clicks come before any response, so each sends a request.
      else await page.evaluate("document.getElementById('retry').click();".repeat(clicks));
      await expect
        .poll(() => handled, { interval: 10 })
        .toBe(before + (attempt === 0 ? 1 : clicks));
      if (fault === 'none' && hasSession) await receipt().waitFor();

      const next = random.pick(['stay', 'reload', 'second tab', 'reopened tab']);
      const previous = page;
      if (next.endsWith('tab')) page = await openTab(page);
      if (next === 'reopened tab') await previous.close();
      if (next === 'reload' || !hasSession) await page.reload();
      if (!hasSession) await signIn(page, 'Ann', accountKey);
      await receipt()
        .or(page.getByRole('button', { name: 'Retry' }))
        .waitFor();
    }
    const isPaid = await page.getByText(/^Paid/).isVisible();
    expect(isPaid).toBe(canAfford);
    expect(await creditsOf(customer)).toBe(isPaid ? credits - amount : credits);
    if (isPaid) paid += amount;
  }
  await operate('PUT', creditsPath(customer), plenty);
  for (const send of delayed) await send();
  expect(await creditsOf(customer)).toBe(plenty);
  const stored = await (await page.request.get(`${url}my/export`)).json();
  const charges = Object.entries<{ amount: number; declined?: true }>(stored)
    .filter(([key, { declined }]) => key.startsWith('payments/') && !declined)
    .map(([, { amount }]) => amount);
  expect(charges.reduce((sum, amount) => sum + amount, 0)).toBe(paid);
  await context.unrouteAll({ behavior: 'wait' });
}
