// @module-tag nightly
/**
 * The API reference at /docs/ in a browser, for a deployment that requires a token and has no
 * console.
 */
import type { Browser, Locator, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import type { OpenApi } from '../../../src/router/openapi/document.ts';
import {
  accessibilityViolations,
  isBrowserMissing,
  openBrowser,
  withPage,
} from '../../support/browser.ts';
import { type Server, startServer } from '../../support/server.ts';

const env = { API_TOKEN: 's3cret', CONSOLE: 'off' };
let server: Server;
let browser: Browser;

describe.skipIf(isBrowserMissing)('the reference', () => {
  beforeAll(async () => {
    [server, browser] = await Promise.all([startServer({ members: 1, env }), openBrowser()]);
  });
  afterAll(() => Promise.all([server?.stop(), browser?.close()]));

  it('lists all calls, finds one by search, and sends it with the entered values', async () => {
    const { paths } = (await (await fetch(`${server.url}/openapi.json`)).json()) as OpenApi;
    const operations = Object.values(paths).flatMap((one) => Object.values(one));
    await withPage(browser, `${server.url}/docs`, async (page) => {
      const links = page.getByRole('navigation', { name: 'Contents' }).getByRole('link');
      await page.getByRole('link', { name: 'API', exact: true }).click();
      await page.getByRole('heading', { name: 'Quorate API' }).waitFor();
      expect(await links.count()).toBe(operations.length);
      expect(await accessibilityViolations(page)).toEqual([]);
      await page.keyboard.press('/');
      await page.keyboard.type('value-too-large write');
      await page.keyboard.press('Enter');
      await page.getByRole('heading', { name: 'Write a key', exact: true }).waitFor();
      await page.getByLabel('key', { exact: true }).fill('a b/c');
      await page.getByRole('textbox', { name: 'Body' }).fill('from the reference');

      const response = page.getByRole('status', { name: 'Response' });
      const send = page.getByRole('button', { name: 'Send' });
      await send.click();
      await page.getByLabel('Token').fill(env.API_TOKEN);
      await page.keyboard.press('Enter');
      await send.click();
      await page.getByRole('button', { name: 'Send request' }).click();
      await response.getByText('201 Created').waitFor();
      expect(await accessibilityViolations(page)).toEqual([]);

      // The document lists a get's raw format only in an extension field.
      await page.keyboard.press('/');
      await page.keyboard.press('ControlOrMeta+A');
      await page.keyboard.type('read a key');
      await page.getByRole('link', { name: 'Read a key' }).click();
      await page.getByRole('heading', { name: 'Example response (200)' }).waitFor();
      await page.getByLabel('key', { exact: true }).fill('a b/c');
      await page.getByLabel('accept').selectOption('application/octet-stream');
      await send.click();
      await response.getByText('from the reference').waitFor();
    });
    const headers = { authorization: `Bearer ${env.API_TOKEN}` };
    const kept = await fetch(`${server.url}/v1/kv/a%20b/c`, { headers });
    expect(await kept.text()).toBe('from the reference');
  });

  it('offers a sign-in after a request without a token', async () => {
    await withPage(browser, `${server.url}/docs/#/t/default/getV1KvKey/`, async (page) => {
      const response = page.getByRole('status', { name: 'Response' });
      await page.getByRole('button', { name: 'Send' }).click();
      await response.getByText('unauthenticated').waitFor();
      await response.getByRole('button', { name: 'Use a token' }).click();
      await page.getByLabel('Token').waitFor();
    });
  });

  it('opens with its contents on a phone, returns to the results, and scrolls to the current section', () =>
    withPage(browser, `${server.url}/docs/`, async (page) => {
      await page.setViewportSize({ width: 390, height: 800 });
      const contents = page.getByRole('navigation', { name: 'Contents' });
      await contents.getByRole('link', { name: 'Scheduled work', exact: true }).waitFor();
      await page.getByRole('searchbox').fill('take a lock');
      const result = contents.getByRole('link', { name: /^Take a lock/ }).first();
      await result.click();
      await result.waitFor({ state: 'hidden' });
      await page.goBack();
      await result.click();
      await page.setViewportSize({ width: 1280, height: 800 });
      const heading = page.locator('#take-a-lock');
      await heading.and(page.locator(':focus')).waitFor();
      await page.getByRole('main').evaluate((main) => main.scrollTo(0, 0));
      await result.click();
      await expect.poll(async () => (await heading.boundingBox())?.y).toBeLessThan(400);
    }));

  it("describes a parameter in its route's own words", async () => {
    const { paths } = await (await fetch(`${server.url}/openapi.json`)).json<OpenApi>();
    const textOf = (path: string, method: string, name: string) =>
      paths[path]?.[method]?.parameters.find((each) => each.name === name)?.description;
    expect(textOf('/admin/tenants/{name}', 'patch', 'if-match')).toContain("tenant's record");
    expect(textOf('/admin/usage', 'get', 'from')).toBe('The first day, in UTC');
  });

  it('reports an unknown address', async () => {
    await withPage(browser, `${server.url}/docs/#/no-such-page/`, async (page) => {
      await page.getByRole('heading', { level: 1, name: 'Page not found' }).waitFor();
    });
  });

  it.each([390, 1280])(
    'opens a link at its target, and Back at the last position (%i px)',
    async (width) => {
      const use = async (page: Page) => {
        const topOf = async (target: Locator) => (await target.boundingBox())?.y ?? Number.NaN;
        const expectNearTop = (target: Locator) =>
          expect.poll(async () => Math.abs((await topOf(target)) - 150)).toBeLessThan(150);
        await page.getByText('(examples/customers/page.js)').waitFor();
        const next = page.getByRole('main').getByRole('link', { name: 'customer recipes' });
        await next.scrollIntoViewIfNeeded();
        await page.evaluate('new Promise(requestAnimationFrame)');
        const before = await topOf(next);
        await next.click();
        await expectNearTop(page.getByRole('heading', { level: 1 }));
        await page.goBack();
        await expect.poll(() => topOf(next)).toBe(before);

        const results = page.getByRole('navigation', { name: 'Contents' });
        await page.getByRole('searchbox').fill('lock');
        await expect.poll(() => results.getByRole('heading').first().textContent()).toBe('Guide');
        await results.getByRole('link', { name: /^POST/ }).first().click();
        await expectNearTop(page.getByRole('heading', { level: 1 }));
        await page.getByRole('searchbox').fill('how do I take a lock?');
        await results.getByRole('link', { name: /^Take a lock/ }).click();
        await expectNearTop(page.getByRole('heading', { name: 'Take a lock' }));
      };
      await withPage(browser, `${server.url}/docs/#/customers/`, use, {
        viewport: { width, height: 800 },
      });
    },
  );

  it.each(['deploy', 'concepts'])('ends %s with one link to a next page', async (name) => {
    await withPage(browser, `${server.url}/docs/#/${name}/`, async (page) => {
      await page.getByRole('heading', { level: 1 }).waitFor();
      expect(await page.getByText(/^Next: /).count()).toBe(1);
    });
  });

  it('has the guide, whose pages link to each other, and searches it', async () => {
    const response = await fetch(`${server.url}/docs/book.json`);
    const chapters = (await response.json()) as { title: string; group: string }[];
    const [first, last] = [chapters[0]?.title ?? '', chapters.at(-1)?.title ?? ''];
    await withPage(browser, `${server.url}/docs/`, async (page) => {
      const titled = (name: string) => page.getByRole('heading', { level: 1, name }).waitFor();
      await titled(first);
      const groups = page.getByRole('navigation', { name: 'Contents' }).getByRole('heading');
      expect(await groups.allTextContents()).toEqual([
        ...new Set(chapters.map(({ group }) => group)),
      ]);
      expect(await accessibilityViolations(page)).toEqual([]);
      const link = page.getByRole('main').locator('a[href^="#"]').first();
      const target = (await link.getAttribute('href')) ?? '';
      await link.click();
      await expect.poll(() => page.url()).toContain(target);
      await page.keyboard.press('/');
      await page.keyboard.type(last);
      await page.getByRole('link', { name: last, exact: true }).click();
      await titled(last);
    });
  });

  it('fits a phone screen in dark mode, and shows a stream as it arrives', async () => {
    const phone = { viewport: { width: 390, height: 800 }, hasTouch: true };
    const watch = `${server.url}/t/acme/docs`;
    await withPage(
      browser,
      watch,
      async (page) => {
        expect(page.url()).toBe(`${server.url}/docs/#/t/acme/`);
        await page.getByRole('button', { name: 'Sign in' }).click();
        await page.getByLabel('Token').fill(env.API_TOKEN);
        await page.keyboard.press('Enter');
        await page.getByRole('link', { name: 'API', exact: true }).click();
        await page.getByRole('link', { name: 'Watch keys' }).click();
        await page.getByLabel('from').fill('');
        await page.getByLabel('progress').selectOption('true');
        await page.getByRole('button', { name: 'Send' }).click();
        await page.getByRole('status', { name: 'Response' }).getByText('event: progress').waitFor();
        await page.getByRole('button', { name: 'Stop' }).click();
        await page.getByRole('button', { name: 'Send' }).waitFor();
        const split = page.locator('.ref-split');
        expect(await split.evaluate((part) => part.scrollWidth > part.clientWidth)).toBe(false);
        expect(await accessibilityViolations(page)).toEqual([]);
      },
      { ...phone, colorScheme: 'dark' },
    );
  });
});
