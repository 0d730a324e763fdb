/**
 * Runs the console in Debian's Chromium. A test fails if its page throws an error or contacts
 * another host.
 */
import { existsSync } from 'node:fs';
import { join } from 'node:path';
import axe from 'axe-core';
import {
  type Browser,
  type BrowserContextOptions,
  chromium,
  type Locator,
  type Page,
} from 'playwright-core';
import { expect } from 'vitest';

/** The same engine without the browser's own windows, which take more CPU time than the console. */
const headlessShell = '/usr/bin/chromium-headless-shell';
const executablePath =
  process.env.CHROMIUM || (existsSync(headlessShell) ? headlessShell : '/usr/bin/chromium');
export const isBrowserMissing = !existsSync(executablePath);
if (isBrowserMissing)
  console.warn(
    `${executablePath} does not exist, so tests of the console are skipped. Install Debian's chromium, or name another one by CHROMIUM.`,
  );

/** Drawing directly in software is cheaper than emulating a GPU. */
export const openBrowser = (): Promise<Browser> =>
  chromium.launch({ executablePath, args: ['--no-sandbox', '--disable-gpu'] });

/** Opens a page with its own storage, and closes it when `use` has finished. */
export async function withPage(
  browser: Browser,
  url: string,
  use: (page: Page) => Promise<void>,
  options: BrowserContextOptions = {},
): Promise<void> {
  const context = await browser.newContext(options);
  const faults: string[] = [];
  try {
    const page = await context.newPage();
    page.setDefaultTimeout(60_000);
    page.on('pageerror', (error) => faults.push(String(error.stack)));
    page.on('request', (request) => {
      if (!/^(blob|data):/.test(request.url()) && new URL(request.url()).host !== new URL(url).host)
        faults.push(`asks ${request.url()}`);
    });
    await page.goto(url);
    await use(page);
    expect(faults).toEqual([]);
  } finally {
    await context.close();
  }
}

/** Returns the accessibility violations that axe finds. */
export async function accessibilityViolations(page: Page): Promise<string[]> {
  if (!(await page.evaluate(() => 'axe' in globalThis))) await page.evaluate(axe.source);
  // Every rule runs. Describing the elements that pass, and copying them out of the page, is slow.
  const violations = await page.evaluate(async () => {
    const { run } = (globalThis as unknown as { axe: typeof axe }).axe;
    return (await run({ resultTypes: ['violations'] })).violations;
  });
  return violations.flatMap(({ id, nodes }) =>
    nodes.map(({ html, failureSummary }) => `${id}: ${html} ${failureSummary}`),
  );
}

const desktop = { width: 1280, height: 800 };
const phone = { width: 390, height: 800 };

/**
 * Checks the page as it is now with axe, in light on a desktop and in dark on a phone, and checks that
 * nothing sticks out sideways. With SCREENSHOTS=directory, it also saves both sizes in both themes.
 */
export async function checkPage(page: Page, name: string): Promise<void> {
  const before = page.viewportSize() ?? desktop;
  const directory = process.env.SCREENSHOTS;
  const variants = [
    ['light', desktop],
    ['dark', phone],
    ...(directory ? ([['dark', desktop] as const, ['light', phone] as const] as const) : []),
  ] as const;
  for (const [colorScheme, size] of variants) {
    const label = `${name}-${colorScheme}-${size.width}`;
    await page.emulateMedia({ colorScheme });
    await page.setViewportSize(size);
    // Charts and lists adapt to a new size one frame later.
    await expect.poll(() => page.evaluate(overflowing), { message: label }).toEqual([]);
    if (directory) await page.screenshot({ path: join(directory, `${label}.png`) });
    expect(await accessibilityViolations(page), label).toEqual([]);
  }
  await page.emulateMedia({ colorScheme: null });
  await page.setViewportSize(before);
}

const overflowing = `[...document.querySelectorAll('html, .top, .tabs, .page, dialog[open]')]
  .filter((part) => part.scrollWidth > part.clientWidth)
  .map((part) => part.className || part.tagName)`;

/** Presses Tab until `target` has the focus, as a user without a mouse would. */
export async function tabTo(target: Locator): Promise<void> {
  await target.waitFor();
  const focused = target.and(target.page().locator(':focus'));
  for (let presses = 0; presses < 100; presses++) {
    if ((await focused.count()) > 0) return;
    await target.page().keyboard.press('Tab');
  }
  throw new Error(`The Tab key does not reach ${target}`);
}
