// @module-tag nightly
/** The Keys page finishes its jobs beside an application, and writes what its previews say. */
import { mkdtempSync, rmSync, utimesSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import type { Page } from 'playwright-core';
import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { checkPage, isBrowserMissing } from '../../support/browser.ts';
import {
  button,
  confirm,
  goTo,
  loseResponses,
  useConsoleSite,
} from '../../support/console-site.ts';
import { waits } from '../../support/waits.ts';

const folderOf = (folder: string, length: number) =>
  Object.fromEntries(Array.from({ length }, (_, at) => [`${folder}${at}`, `value ${at}`]));
const shows = (page: Page, text: string | RegExp) => page.getByText(text).waitFor();
const chooseFile = (page: Page, content: unknown) =>
  page.getByLabel('JSON, YAML or .env file').setInputFiles({
    name: 'keys.json',
    mimeType: 'application/json',
    buffer: Buffer.from(JSON.stringify(content)),
  });

async function preview(page: Page, action: string, destination: string): Promise<void> {
  await button(page, 'Copy, move or import keys…').click();
  await button(page, action).click();
  await page.getByLabel('Destination folder').fill(destination);
  await button(page, 'Preview changes').click();
}

describe.skipIf(isBrowserMissing)('the Keys page on a live tenant', () => {
  const { open, callApi, fill, keysOf, clientOf, besideWriter } = useConsoleSite();
  const expiryOf = (tenant: string, key: string) =>
    vi.waitUntil(async () => (await clientOf(tenant).get(key)) === null, waits.recovery);

  it('moves, imports, deletes and reverts while keys between its own are written', async () => {
    const db = await fill('busy', folderOf('drafts/', 67));
    const countOf = async (prefix: string) => (await db.list({ prefix })).items.length;
    const use = async (page: Page) => {
      await preview(page, 'Move or rename', 'published/');
      await button(page, 'Delete 67 keys, write 67').click();
      await confirm(page, 'Delete 67 keys, write 67');
      await shows(page, /^Moved\./);
      expect([await countOf('drafts/'), await countOf('published/')]).toEqual([0, 67]);

      await goTo(page, 't/busy/keys/');
      await button(page, 'Copy or import keys…').click();
      await chooseFile(page, { ...folderOf('a', 101), ...folderOf('published/new', 100) });
      await button(page, 'Preview changes').click();
      await button(page, 'Write 201 changes').click();
      await shows(page, /^Imported\./);

      await goTo(page, 't/busy/keys/published/');
      await button(page, 'Delete…').click();
      await button(page, 'Delete 167 keys').click();
      await confirm(page, 'Delete 167 keys');
      await shows(page, /^Deleted\./);
      expect(await countOf('published/')).toBe(0);

      await page.getByRole('button', { name: /167 keys changed/ }).click();
      await button(page, 'Revert: restore 167 keys').click();
      await confirm(page, 'Revert: restore 167 keys');
      await shows(page, 'Reverted to revision');
    };
    await besideWriter('busy', ['heartbeat', 'a5-between'], () =>
      open('console/#/t/busy/keys/drafts/', use),
    );
    expect([await countOf('published/'), await countOf('a')]).toEqual([167, 102]);
  });

  it('writes none of a large change if one of its keys has changed or is gone', async () => {
    const db = await fill('raced', folderOf('drafts/', 120));
    await open('console/#/t/raced/keys/drafts/', async (page) => {
      for (const interfere of [() => db.put('drafts/99', 'new'), () => db.delete('drafts/98')]) {
        await preview(page, 'Move or rename', 'published/');
        await button(page, 'Delete 120 keys, write 120').click();
        await interfere();
        await confirm(page, 'Delete 120 keys, write 120');
        await shows(page, 'One of these keys changed in the meantime. Nothing was written.');
        for (const name of ['Dismiss', 'Discard']) await button(page, name).click();
      }
    });
    expect((await db.list({ prefix: 'published/' })).items).toEqual([]);
  });

  it('says that a revert deletes a key whose old value has expired, and undoes it only in part', async () => {
    const db = clientOf('expired');
    await db.put('f/long', 'old', { ttl: '1h' });
    await db.put('f/same', 'old', { ttl: '1s' });
    const { revision } = await db.put('f/short', 'old', { ttl: '1s' });
    await fill('expired', { 'f/short': 'new', 'f/same': 'old' });
    await db.delete('f/long');
    await open(`console/#/t/expired/keys/f/?at=${revision}`, async (page) => {
      for (const key of ['f/short', 'f/same'])
        await button(page, `${key} will be deleted, because its old value has expired`).waitFor();
      await button(page, 'f/long will be restored with its old expiry').waitFor();
      await button(page, 'Revert: delete 2 keys, restore 1').click();
      await shows(page, 'This deletes f/same, f/short.');
      await confirm(page, 'Revert: delete 2 keys, restore 1');
      await button(page, 'Undo').click();
      await confirm(page, 'Revert: restore 2 keys');
      await shows(page, 'Undone in part. The revert skips 1 key with a lease.');
    });
  });

  it('keeps an existing key if the imported one expires after the preview', async () => {
    await fill('late', { session: 'existing' });
    await open('console/#/t/late/keys/', async (page) => {
      const expiration = Math.floor(Date.now() / 1_000) + 3_600;
      await button(page, 'Copy or import keys…').click();
      await chooseFile(page, [
        { key: 'session', value: 'imported', expiration },
        { key: 'other', value: 'imported' },
      ]);
      await page.getByLabel('Overwrite existing keys').check();
      await button(page, 'Preview changes').click();
      await shows(page, /session \(expires /);
      await page.clock.setFixedTime((expiration + 1) * 1_000);
      await button(page, 'Write 2 changes').click();
      await shows(page, 'Imported. Skipped 1 key that expired after the preview.');
      expect(await keysOf('late')).toEqual({ session: 'existing', other: 'imported' });
      await button(page, 'Undo').click();
      await confirm(page, 'Delete 1 key');
      await shows(page, 'Undone.');
    });
    expect(await keysOf('late')).toEqual({ session: 'existing' });
  });

  it('undoes everything except the old values that have expired since', async () => {
    const db = await fill('undone', { 'f/plain': 'old' });
    for (const key of ['session', 'f/code']) await db.put(key, 'old', { ttl: '1h' });
    await open('console/#/t/undone/keys/', async (page) => {
      const undoLater = async (text: string) => {
        await button(page, 'Undo').waitFor();
        await page.clock.setFixedTime(Date.now() + 7_200_000);
        await button(page, 'Undo').click();
        await shows(page, `${text}. Skipped 1 key whose old value has expired.`);
      };
      await button(page, 'Copy or import keys…').click();
      await chooseFile(page, { session: 'imported' });
      await page.getByLabel('Overwrite existing keys').check();
      await button(page, 'Preview changes').click();
      await button(page, 'Write 1 change').click();
      await undoLater('Nothing was written');
      await goTo(page, 't/undone/keys/f/');
      await button(page, 'Delete…').click();
      await button(page, 'Delete 2 keys').click();
      await confirm(page, 'Delete 2 keys');
      await undoLater('Undone in part');
    });
    expect(await keysOf('undone')).toEqual({ session: 'imported', 'f/plain': 'old' });
  });

  it('does not call an import done if only the values are the same', async () => {
    const db = await fill('alike', { key: 'same' });
    await open('console/#/t/alike/keys/', async (page) => {
      await button(page, 'Copy or import keys…').click();
      await chooseFile(page, [{ key: 'key', value: 'same', metadata: { owner: 'ann' } }]);
      await page.getByLabel('Overwrite existing keys').check();
      await button(page, 'Preview changes').click();
      await button(page, 'Write 1 change').waitFor();
      await db.put('key', 'same');
      await button(page, 'Write 1 change').click();
      await shows(page, 'One of these keys changed in the meantime. Nothing was written.');
    });
  });

  it('copies a deadline, leaves a lock out, and says so', async () => {
    const db = await fill('copies', { 'a/plain': '1' });
    await db.put('a/code', '2', { ttl: '1h' });
    await db.put('b/plain', '1', { ttl: '1h' });
    await callApi('POST', '/t/copies/v1/locks/a/job', { ttl: '1h' });
    await open('console/#/t/copies/keys/a/', async (page) => {
      await preview(page, 'Copy', 'b/');
      await shows(page, /b\/code \(expires /);
      await shows(page, 'b/plain (no longer expires)');
      await shows(page, '1 key belongs to a lease, as locks do, and will not be copied.');
      await button(page, 'Write 2 changes').click();
      await shows(page, /^Copied\./);
    });
    const { items } = await db.list({ prefix: 'b/' });
    expect(items.map(({ key, expiresAt }) => [key, Boolean(expiresAt)])).toEqual([
      ['b/code', true],
      ['b/plain', false],
    ]);
  });

  it('tells an expiry from a deletion during an edit, and says that the new key will not expire', async () => {
    const db = await fill('ending', { code: 'old' });
    await db.put('code', 'old', { ttl: '1h' });
    await open('console/#/t/ending/keys/code', async (page) => {
      await button(page, /^Edit/).click();
      await page.getByRole('textbox', { name: 'Value' }).fill('mine');
      await db.put('code', 'old', { ttl: '1s' });
      await expiryOf('ending', 'code');
      await shows(page, 'This key expired while you were editing.');
      await page.clock.setFixedTime(Date.now() + 7_200_000);
      await page.getByRole('textbox', { name: 'Value' }).fill('mine again');
      await shows(page, 'will never expire once it is written again');
    });
  });

  it('reads a corrected file that has the same path', async () => {
    const directory = mkdtempSync(join(tmpdir(), 'quorate-import-'));
    onTestFinished(() => rmSync(directory, { recursive: true }));
    const path = join(directory, 'keys.json');
    writeFileSync(path, '{"a":');
    utimesSync(path, 1_000, 1_000);
    await fill('corrected', { old: '1' });
    await open('console/#/t/corrected/keys/', async (page) => {
      const choose = async () => {
        const input = page.getByLabel('JSON, YAML or .env file');
        const [chooser] = await Promise.all([page.waitForEvent('filechooser'), input.click()]);
        await chooser.setFiles(path);
        await button(page, 'Preview changes').click();
      };
      await button(page, 'Copy or import keys…').click();
      await choose();
      await shows(page, 'keys.json:1');
      writeFileSync(path, '{"a":"1"}');
      await button(page, 'Preview changes').click();
      await shows(page, 'the file has changed. Choose it again.');
      await choose();
      await button(page, 'Write 1 change').waitFor();
    });
  });

  it('counts a revision that fills several pages, and steps past it', async () => {
    const db = clientOf('large');
    for (let part = 0; part < 52; part++) await fill('large', folderOf(`many/${part}-`, 100));
    const { revision } = await db.delete({ prefix: 'many/' });
    await db.put('other', 'later');
    await open('console/#/t/large/keys/many/', async (page) => {
      const deletion = page.getByRole('button', { name: /5,200 keys changed/ });
      await deletion.waitFor();
      await button(page, 'Previous change').click();
      await shows(page, `Viewing revision ${revision - 1}`);
      await button(page, 'Revert: restore 5,200 keys').waitFor();
    });
  });

  it('blames nobody for a write whose response was lost', async () => {
    await fill('lost', { note: 'old' });
    await open('console/#/t/lost/keys/note', async (page) => {
      await button(page, /^Edit/).click();
      await page.getByRole('textbox', { name: 'Value' }).fill('new');
      await page.route(/v1\/txn/, async (route) => {
        if (!route.request().postData()?.includes('"put"')) return route.fallback();
        await route.fetch();
        await route.fulfill({ status: 504, json: { code: 'timeout', outcome: 'unknown' } });
      });
      await button(page, /^Save/).click();
      await shows(page, 'The key now has your value.');
      await page.unrouteAll();

      await fill('lost', folderOf('f/', 120));
      await goTo(page, 't/lost/keys/f/');
      await preview(page, 'Move or rename', 'g/');
      await loseResponses(page, /v3\/kv\/txn/);
      for (const text of ['The write may or may not have succeeded', 'has already been made']) {
        await button(page, 'Delete 120 keys, write 120').click();
        await confirm(page, 'Delete 120 keys, write 120');
        await shows(page, text);
      }
    });
  });

  it('accepts a large JSON value, needs a name in a folder, and imports on a phone', async () => {
    const rows = Array.from({ length: 7_000 }, (_, id) => ({ id: [id] }));
    await fill('forms', { 'f/rows': JSON.stringify(rows) });
    await open('console/#/t/forms/keys/f/rows', async (page) => {
      await button(page, /^Edit/).click();
      await shows(page, 'No changes yet.');
      expect(await page.locator('.editor .fault').count()).toBe(0);
      await goTo(page, 't/forms/keys/f/');
      await button(page, 'New key').click();
      await page.getByRole('textbox', { name: 'Value' }).fill('1');
      expect(await button(page, /^Create/).isDisabled()).toBe(true);
      await button(page, 'Discard').click();
      await goTo(page, 't/forms/keys/');
      await page.setViewportSize({ width: 390, height: 800 });
      await checkPage(page, 'keys-top');
      await button(page, 'Export').waitFor();
      await button(page, 'Copy or import keys…').click();
      await page.getByLabel('JSON, YAML or .env file').waitFor();
    });
  });
});
