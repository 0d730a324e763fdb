// @module-tag nightly
/** The Keys page with a real kube-apiserver's data, other protobuf values, and secrets. */
import type { Browser, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import {
  checkPage,
  isBrowserMissing,
  openBrowser,
  tabTo,
  withPage,
} from '../../support/browser.ts';
import { readSample, samplePassword } from '../../support/kubernetes-sample.ts';
import { type Server, startServer } from '../../support/server.ts';

const markup = '<img src=x onerror=alert(1)>';
/** Every secret in this file. */
const secrets = new RegExp(`${samplePassword}|${btoa(samplePassword)}|hunter`);
let server: Server;
let browser: Browser;

async function put(key: string, body: string | Buffer): Promise<number> {
  const url = `${server.url}/v1/kv/${encodeURIComponent(key)}`;
  const response = await fetch(url, { method: 'PUT', body });
  return ((await response.json()) as { revision: number }).revision;
}

/** A length-delimited protobuf field, with a length of two bytes. */
const field = (number: number, content: Buffer | string) => {
  const { length } = Buffer.from(content);
  const head = Buffer.of((number << 3) | 2, (length & 0x7f) | 0x80, length >> 7);
  return Buffer.concat([head, Buffer.from(content)]);
};

const open = (path: string, use: (page: Page) => Promise<void>) =>
  withPage(browser, `${server.url}/console/#/t/default/keys/${path}`, use);
const goToKey = (page: Page, path: string) =>
  page.goto(`${server.url}/console/#/t/default/keys/${path}`);
const button = (page: Page, name: string) => page.getByRole('button', { name, exact: true });
const detail = (page: Page, text: string | RegExp) =>
  page.getByRole('region', { name: 'Selected' }).getByText(text).first().waitFor();

async function press(page: Page, name: string): Promise<void> {
  await tabTo(button(page, name));
  await page.keyboard.press('Enter');
}

/** The markup includes attributes, such as tooltips. */
const expectHidden = async (page: Page) => expect(await page.content()).not.toMatch(secrets);

describe.skipIf(isBrowserMissing)('values in the console', () => {
  beforeAll(async () => {
    [server, browser] = await Promise.all([startServer({ members: 1 }), openBrowser()]);
    for (const { key, value } of readSample()) await put(key, Buffer.from(value, 'base64'));
  });
  afterAll(() => Promise.all([server?.stop(), browser?.close()]));

  it('warns of an unfinished move from Workers KV, and explains its folder', async () => {
    await put('users/\0move/keys/ann', '');
    await open('users/%00move/', async (page) => {
      await detail(page, '"users/" is unfinished');
      await detail(page, 'Do not change these keys');
    });
    await fetch(`${server.url}/v1/kv?prefix=users/`, { method: 'DELETE' });
  });

  it('shows Kubernetes objects as YAML, and their history field by field', async () => {
    await open('/registry/deployments/shop/web', async (page) => {
      await page.getByRole('treeitem').getByText('Deployment shop/web').waitFor();
      await detail(page, 'image: registry.example.com/checkout/storefront/web:v2');
      const change = page.getByRole('button', {
        name: /image: …\/web:v1 → …\/web:v2 \d+ (s|min) ago$/,
      });
      await change.waitFor();
      expect(await page.getByRole('button', { name: /^Edit/ }).isDisabled()).toBe(true);
      await checkPage(page, 'kubernetes');
      await tabTo(page.getByLabel('Show managed fields'));
      await page.keyboard.press('Space');
      await detail(page, 'managedFields:');
      await tabTo(page.getByRole('button', { name: /created Deployment/ }));
      await page.keyboard.press('Enter');
      await page.locator('.compare mark').getByText('v1').waitFor();
      if (process.env.SCREENSHOTS) await checkPage(page, 'kubernetes-compare');

      await goToKey(page, '/registry/configmaps/shop/settings');
      await detail(page, `banner: ${markup}`);
      await press(page, 'Bytes');
      await detail(page, /^000000 {2}6b 38 73 00/);
      await goToKey(page, '/registry/example.com/widgets/shop/blue');
      await page.getByRole('treeitem').getByText('Widget shop/blue').waitFor();
      await detail(page, 'size: 3');
      expect(await page.locator('main img').count()).toBe(0);
    });
  });

  it('shows other protobuf values as a tree, and as bytes if they are malformed or too deep', async () => {
    let deep = Buffer.of(8, 1);
    for (let depth = 0; depth < 5_000; depth++) deep = field(1, deep);
    const item = Buffer.concat([field(1, markup), Buffer.of(0x10, 0x96, 1)]);
    await put('orders/1', Buffer.concat([Buffer.of(8, 42), field(2, 'Zürich'), field(3, item)]));
    await put('orders/deep', deep);
    await put('orders/cut', Buffer.from('k8s\0\x0a\x09\x0a\x02v1\x12\x03Pod\x12\x02\x0a\x7f'));
    await put('orders/sealed', 'k8s:enc:aescbc:v1:key1:\x01\x02');
    await open('orders/1', async (page) => {
      await page.locator('.field-tree').getByText(`1: "${markup}"`).waitFor();
      await checkPage(page, 'protobuf');
      await tabTo(page.getByText('3: 2 fields'));
      await page.keyboard.press('Enter');
      await page.getByText('2: 150', { exact: true }).waitFor({ state: 'hidden' });
      await goToKey(page, 'orders/deep');
      await detail(page, /^000000 {2}0a/);
      await goToKey(page, 'orders/cut');
      await detail(page, /^000000 {2}6b 38 73 00/);
      await goToKey(page, 'orders/sealed');
      await detail(page, 'encrypted this value with the provider aescbc');
    });
  });

  it('hides secrets in every view until they are revealed', async () => {
    const first = await put('app/db-password', 'hunter1');
    await put('app/db', '{"host":"db1","password":"hunter1"}');
    await open('/registry/secrets/shop/db', async (page) => {
      await detail(page, 'login: ••••••••');
      await expectHidden(page);
      await checkPage(page, 'secret');
      await press(page, 'Bytes');
      await page.locator('.value.is-hidden').waitFor();
      await press(page, 'YAML');
      await press(page, 'Reveal');
      await detail(page, `login: ${btoa(samplePassword)}`);

      // The live feed, the tree, and the keys that differ from an earlier revision.
      await goToKey(page, 'app/');
      await put('app/db-password', 'hunter2');
      await put('app/db', '{"host":"db2","password":"hunter2"}');
      await detail(page, 'secret value changed');
      await detail(page, 'password: changed');
      await expectHidden(page);
      await goToKey(page, `app/?at=${first}`);
      await detail(page, 'will change: secret value changed');
      await expectHidden(page);

      await goToKey(page, `app/db-password?at=${first}`);
      await button(page, 'Restore the old value').waitFor();
      await expectHidden(page);
      await press(page, 'Reveal');
      await page.locator('.compare').getByText('hunter2').waitFor();

      await goToKey(page, 'app/db');
      await detail(page, '"••••••••"');
      await page.keyboard.press('e');
      await page.getByLabel('Search keys and values').fill('hunt');
      await expect.poll(() => page.getByRole('treeitem').count()).toBe(2);
      await expectHidden(page);

      await goToKey(page, 'app/');
      await button(page, 'Copy, move or import keys…').click();
      await button(page, 'Import a file').click();
      const items = [{ key: 'app/api-token', value: 'hunter3' }];
      const buffer = Buffer.from(JSON.stringify({ prefix: 'app/', items }));
      await page
        .locator('[type=file]')
        .setInputFiles({ name: 'a.json', mimeType: 'application/json', buffer });
      await button(page, 'Preview changes').click();
      await detail(page, 'will be created');
      await expectHidden(page);
      await press(page, 'Reveal');
      await detail(page, 'hunter3');
    });
  });
});
