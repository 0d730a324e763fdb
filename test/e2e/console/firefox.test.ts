// @module-tag nightly
/**
 * A smoke test of the console, the manual and examples/customers in Debian's Firefox. It uses
 * Puppeteer, because Playwright sends commands that Firefox ESR does not support.
 */
import { existsSync } from 'node:fs';
import type { Miniflare } from 'miniflare';
import { type Browser, launch, type Page } from 'puppeteer-core';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import { startCustomersSite } from '../../support/customers-site.ts';
import { type Server, startServer } from '../../support/server.ts';

const executablePath = process.env.FIREFOX || '/usr/bin/firefox-esr';
let site: Miniflare;
let server: Server;
let browser: Browser;

/** The test fails if the page throws an error. */
async function open(url: string): Promise<Page> {
  const page = await browser.newPage();
  const errors: unknown[] = [];
  page.on('pageerror', (error) => errors.push(error));
  onTestFinished(() => expect(errors).toEqual([]));
  await page.goto(url);
  return page;
}

const shows = (page: Page, text: string) =>
  expect.poll(() => page.evaluate('document.body.innerText')).toContain(text);

async function type(page: Page, selector: string, text: string): Promise<void> {
  await page.locator(selector).click();
  await page.keyboard.type(text);
}

describe.skipIf(!existsSync(executablePath))('in Firefox', () => {
  beforeAll(async () => {
    [site, server, browser] = await Promise.all([
      startCustomersSite(),
      startServer({ members: 1, env: { API_TOKEN: 'sesame' } }),
      launch({ browser: 'firefox', executablePath, timeout: 90_000 }),
    ]);
  });
  afterAll(() => Promise.all([site?.dispose(), server?.stop(), browser?.close()]));

  it('a customer signs up, pays in a second tab, signs out of both, and signs in again', async () => {
    const page = await open((await site.ready).href);
    await type(page, '[name=name]', 'Ann');
    await type(page, '[name=invitation]', 'welcome\n');
    await shows(page, 'Ann, you have 100 credits');
    const tab = await open(page.url());
    await type(tab, '[name=amount]', '30\n');
    for (const each of [tab, page]) {
      await shows(each, 'Paid 30 credits.');
      await shows(each, 'you have 70 credits');
    }
    const accountKey = await tab.evaluate("document.getElementById('new-key').textContent");
    await tab.locator('#saved').click();
    await tab.locator('#sign-out').click();
    await shows(page, 'Invitation code');
    await type(tab, '[name=key]', `${accountKey}\n`);
    await shows(page, 'Ann, you have 70 credits');
  });

  it('an operator signs in to the console, follows a key, and searches the manual', async () => {
    const put = async (body: string) => {
      const init = { method: 'PUT', headers: { authorization: 'Bearer sesame' }, body };
      expect((await fetch(`${server.url}/v1/kv/greeting`, init)).ok).toBe(true);
    };
    await put('first value');
    const page = await open(`${server.url}/console/#/t/default/keys/greeting`);
    await type(page, '[type=password]', 'sesame\n');
    await shows(page, 'first value');
    await put('second value');
    await shows(page, 'second value');

    await page.goto(`${server.url}/docs/`);
    await type(page, '#search', 'take a lock\n');
    await expect.poll(() => page.url()).toContain('take-a-lock');
  });
});
