/** One server and one browser for a file of console tests, in which each test has its own tenants. */
import { setTimeout as sleep } from 'node:timers/promises';
import type { Browser, Page, Request } from 'playwright-core';
import { afterAll, beforeAll, expect } from 'vitest';
import { connect } from '../../client/index.ts';
import { openBrowser, withPage } from './browser.ts';
import { type Server, startServer } from './server.ts';

const apiToken = 's3cret';

/** Call it inside `describe`. */
export function useConsoleSite(env: Readonly<Record<string, string>> = {}) {
  let server: Server;
  let browser: Browser;
  beforeAll(async () => {
    const settings = {
      members: 1,
      env: { API_TOKEN: apiToken, OPEN_TENANTS: 'true', ...env },
    } as const;
    [server, browser] = await Promise.all([startServer(settings), openBrowser()]);
  });
  afterAll(() => Promise.all([server?.stop(), browser?.close()]));
  const clientOf = (tenant: string) => connect(`${server.url}/t/${tenant}`, { token: apiToken });
  return {
    clientOf,
    /** Writes keys in one revision, and returns the tenant's client. */
    async fill(tenant: string, keys: Readonly<Record<string, string>>) {
      const puts = Object.entries(keys).map(
        ([key, value]) => ({ type: 'put', key, value }) as const,
      );
      // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
      await clientOf(tenant).txn({ then: puts });
      return clientOf(tenant);
    },
    /** Runs `job` while an application keeps writing `keys`. */
    async besideWriter(tenant: string, keys: readonly string[], job: () => Promise<void>) {
      let isDone = false;
      const write = async () => {
        for (let beat = 0; !isDone; beat++) {
          for (const key of keys) await clientOf(tenant).put(key, beat);
          await sleep(100);
        }
      };
      await Promise.all([write(), job().finally(() => (isDone = true))]);
    },
    async keysOf(tenant: string): Promise<Record<string, string>> {
      const { items } = await clientOf(tenant).list({ prefix: '' });
      return Object.fromEntries(items.map((item) => [item.key, item.text()]));
    },
    async callApi<T>(method: string, path: string, body?: object): Promise<T> {
      const headers = { authorization: `Bearer ${apiToken}` };
      const sent =
        body instanceof Uint8Array ? new Uint8Array(body) : body ? JSON.stringify(body) : null;
      const response = await fetch(server.url + path, { method, headers, body: sent });
      expect([path, response.ok]).toEqual([path, true]);
      return (await response.json()) as T;
    },
    /** Opens a path such as `console/#/tenants/` in a new tab that is signed in. */
    open: (path: string, use: (page: Page) => Promise<void>, token = apiToken) =>
      withPage(browser, `${server.url}/${path}`, use, {
        storageState: {
          cookies: [],
          origins: [
            { origin: server.url, localStorage: [{ name: 'quorate-token', value: token }] },
          ],
        },
      }),
  };
}

export const button = (page: Page, name: string | RegExp) =>
  page.getByRole('button', { name, exact: true });

export const confirm = (page: Page, name: string | RegExp) =>
  page.getByRole('dialog').getByRole('button', { name, exact: true }).click();

/** Navigates within the console, without loading it again. */
export const goTo = (page: Page, route: string) =>
  page.goto(new URL(`#/${route}`, page.url()).href);

/** Lets the next matching request reach the server, and holds its response until `release` is called. */
export async function holdResponse(page: Page, url: RegExp, body = /^/) {
  const matches = (request: Request) =>
    url.test(request.url()) && body.test(request.postData() ?? '');
  let isTaken = false;
  const [held, released, delivered] = [
    Promise.withResolvers<void>(),
    Promise.withResolvers<void>(),
    Promise.withResolvers<void>(),
  ];
  await page.route(url, async (route) => {
    if (isTaken || !matches(route.request())) return route.fallback();
    isTaken = true;
    const response = await route.fetch();
    held.resolve();
    await released.promise;
    await route.fulfill({ response });
    delivered.resolve();
  });
  return {
    // Unlike the promise, the wait for the request has a timeout.
    held: Promise.all([page.waitForRequest(matches), held.promise]),
    /** Returns once the page has had time to react. */
    async release() {
      released.resolve();
      await delivered.promise;
      await page.waitForTimeout(300);
    },
  };
}

/** Lets the matching requests other than GETs take effect, and drops their responses until `page.unrouteAll`. */
export const loseResponses = (page: Page, url: RegExp) =>
  page.route(url, async (route) => {
    if (route.request().method() === 'GET') return route.fallback();
    await route.fetch();
    await route.abort();
  });
