// @module-tag nightly
/** The console's Keys page in a browser, against the real service. */
import type { Browser, Page } from 'playwright-core';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { kvNamespace } from '../../../client/entries/kv.ts';
import { type Client, connect } from '../../../client/index.ts';
import {
  accessibilityViolations,
  checkPage,
  isBrowserMissing,
  openBrowser,
  withPage,
} from '../../support/browser.ts';
import { type Server, startServer } from '../../support/server.ts';
import { scaled } from '../../support/settings.ts';

let server: Server;
let browser: Browser;

beforeAll(async () => {
  [server, browser] = await Promise.all([startServer({ members: 1 }), openBrowser()]);
});
afterAll(() => Promise.all([server?.stop(), browser?.close()]));

/** Each test has a tenant of its own. */
const at = (tenant: string, path = ''): string =>
  `${server.url}/console/#/t/${tenant}/keys/${path}`;
const clientOf = (tenant: string): Client => connect(`${server.url}/t/${tenant}`);

const row = (page: Page, name: string) => page.getByRole('treeitem').filter({ hasText: name });

const confirm = (page: Page, name: string) =>
  page.getByRole('dialog').getByRole('button', { name, exact: true }).click();

/** Returns the CPU time of the page's main thread since the last call. */
async function cpuSecondsSinceLastCall(page: Page): Promise<number> {
  const session = await page.context().newCDPSession(page);
  await session.send('Performance.enable', { timeDomain: 'threadTicks' });
  const { metrics } = await session.send('Performance.getMetrics');
  await session.detach();
  const total = metrics.find(({ name }) => name === 'TaskDuration')?.value ?? Number.NaN;
  const before = cpuSecondsByPage.get(page) ?? 0;
  cpuSecondsByPage.set(page, total);
  return total - before;
}
const cpuSecondsByPage = new WeakMap<Page, number>();

/** Simulates switching to another tab, or back. */
const setVisible = (page: Page, isVisible: boolean) =>
  page.evaluate(`
    Object.defineProperty(document, 'hidden', { value: ${!isVisible}, configurable: true });
    document.dispatchEvent(new Event('visibilitychange', { bubbles: true }));
  `);

describe.skipIf(isBrowserMissing)('the Keys page', () => {
  it('shows names and values of all kinds as text, and each change as it happens', async () => {
    const db = clientOf('kinds');
    const kinds: readonly (readonly [string | Uint8Array, string | Uint8Array, string, string])[] =
      [
        ['<img src=x onerror=alert(1)>', '<script>alert(2)</script>', '<img', '<script>alert(2)'],
        ['مرحبا', 'مرحبا بالعالم', 'مرحبا', 'بالعالم'],
        ['🚲 of the month', '🔧', '🚲 of the month', '🔧'],
        [Uint8Array.of(0xff, 0x00), Uint8Array.of(1, 2, 0xfe), '\\xff\\x00', '3 B, binary'],
        ['100%/?#&', 'a "path"', '100%/', ''],
      ];
    for (const [name, value] of kinds) await db.put(name, value);
    await withPage(browser, at('kinds'), async (page) => {
      for (const [, , name, value] of kinds) {
        const keyRow = row(page, name).first();
        await keyRow.filter({ hasText: value }).click();
        await page.getByRole('heading', { name, level: 1 }).waitFor();
      }
      await db.put('news', 'just in');
      await row(page, 'news').filter({ hasText: 'just in' }).waitFor();
      await db.delete('news');
      await row(page, 'news').waitFor({ state: 'detached' });
    });
  });

  it('keeps both edits when somebody else saves first, and undoes', async () => {
    const db = clientOf('edits');
    await db.put('flag', '{"on":false,"share":50}');
    await withPage(browser, at('edits', 'flag'), async (page) => {
      await page.getByRole('button', { name: 'Edit' }).click();
      await page.getByLabel('Value', { exact: true }).fill('{"on":false,"share":25}');
      await db.put('flag', '{"on":true,"share":50}');
      await page.getByText('while you were editing').waitFor();
      expect(await accessibilityViolations(page)).toEqual([]);
      await page.getByRole('button', { name: 'Save both' }).click();
      await page.getByText(/^Saved\./).waitFor();
      expect((await db.get('flag'))?.text()).toBe('{"on":true,"share":25}');
      await page.getByRole('button', { name: 'Undo' }).click();
      await page.getByText('Undone.').waitFor();
      expect((await db.get('flag'))?.text()).toBe('{"on":true,"share":50}');
    });
  });

  it('warns before a newline breaks a counter, and shows the edit and its age in the history', async () => {
    const db = clientOf('counter');
    await db.put('credits', 100);
    await db.increment('credits', { by: -7 });
    await withPage(browser, at('counter', 'credits'), async (page) => {
      await page.getByRole('button', { name: 'Edit' }).click();
      await page.getByLabel('Value', { exact: true }).fill('500\n');
      await page.getByText('ends with a newline, so increments').waitFor();
      await page.getByRole('button', { name: 'Save' }).click();
      const texts = (part: string) => () => page.locator(`.moment-${part}`).allInnerTexts();
      await expect.poll(texts('text')).toEqual(['93 → 500↵', '100 → 93', 'created 100']);
      await page.clock.setFixedTime(Date.now() + 2 * 3_600_000);
      await expect.poll(texts('time')).toEqual(Array(3).fill('2 h ago'));
    });
  });

  it('keeps mixed line endings when a value is edited and duplicated', async () => {
    const db = clientOf('endings');
    await db.put('a', '\ufeffone\r\ntwo\nthree\r');
    await withPage(browser, at('endings', 'a'), async (page) => {
      await page.getByRole('button', { name: 'Edit' }).click();
      await page.getByRole('textbox', { name: 'Value' }).press('Control+End');
      await page.keyboard.type('x');
      await page.getByRole('button', { name: 'Save' }).click();
      await page.getByText('written 2 times').waitFor();
      await page.getByRole('button', { name: 'Duplicate' }).click();
      await page.getByLabel('Name').fill('b');
      await page.getByRole('textbox', { name: 'Value' }).press('Control+End');
      await page.keyboard.type('y');
      await page.keyboard.press('Control+Enter');
      await page.getByText('Created.').waitFor();
    });
    expect((await db.get('b'))?.text()).toBe('\ufeffone\r\ntwo\nthree\rxy');
  });

  it('shows a past revision and reverts a folder, using only the keyboard', async () => {
    const db = clientOf('past');
    await db.put('flags/a', 'one');
    const { revision } = await db.put('flags/b', 'two');
    await db.put('other', 'three');
    await db.put('flags/a', 'changed');
    await db.delete('flags/b');
    await db.put('flags/c', 'new');
    await db.put('other', 'stays');
    await withPage(browser, at('past'), async (page) => {
      await row(page, 'flags/').waitFor();
      expect(await accessibilityViolations(page)).toEqual([]);
      await page.keyboard.press('/');
      await page.keyboard.press('ArrowDown');
      await page.getByText('5 changes to flags/').waitFor();
      for (let i = 0; i < 3; i++) await page.keyboard.press('[');
      await page.getByText(`Viewing revision ${revision}`).waitFor();
      await page.getByRole('heading', { name: '3 keys changed since revision' }).waitFor();
      expect(await accessibilityViolations(page)).toEqual([]);
      const button = page.getByRole('button', { name: 'Revert: delete 1 key, restore 2' });
      while ((await button.and(page.locator(':focus')).count()) === 0)
        await page.keyboard.press('Tab');
      await page.getByRole('button', { name: 'flags/c will be deleted' }).waitFor();
      await page.keyboard.press('Enter');
      await page.getByRole('dialog').waitFor();
      // The focus is on Cancel, so a second Enter deletes nothing.
      await page.keyboard.press('Enter');
      await page.getByRole('dialog').waitFor({ state: 'detached' });
      expect((await db.get('flags/c'))?.text()).toBe('new');
      await button.press('Enter');
      await page.getByRole('dialog').waitFor();
      await page.keyboard.press('Tab');
      await page.keyboard.press('Enter');
      await page.getByText('Reverted to revision').waitFor();
    });
    const { items } = await db.list({ prefix: '' });
    expect(items.map((item) => [item.key, item.text()])).toEqual([
      ['flags/a', 'one'],
      ['flags/b', 'two'],
      ['other', 'stays'],
    ]);
  });

  it('previews a revert that would lose moved keys, and names the override', async () => {
    const db = clientOf('moved');
    const { revision } = await db.put('f/a', '');
    for (const key of ['f/b', '\0move/keys/f/b', '\0move/ended']) await db.put(key, '');
    await withPage(browser, at('moved', `f/?at=${revision}`), async (page) => {
      await page.getByRole('button', { name: 'Revert: delete 1 key' }).click();
      await page.getByRole('dialog').getByText('quorate revert --force').waitFor();
      await confirm(page, 'Revert: delete 1 key');
      await page.getByText(/The revert failed.*quorate revert --force/).waitFor();
    });
    expect(await db.get('f/b')).not.toBeNull();
  });

  it('reverts a large folder atomically', async () => {
    const db = clientOf('past-large');
    const keys = Array.from({ length: 300 }, (_, at) => `many/${at}`);
    const putAll = async (value: string) => {
      for (let at = 0; at < keys.length; at += 100) {
        const puts = keys.slice(at, at + 100).map((key) => ({ type: 'put', key, value }) as const);
        // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
        await db.txn({ then: puts });
      }
    };
    await putAll('before');
    const { revision } = await db.list({ prefix: 'many/' });
    await putAll('after');
    await withPage(browser, at('past-large', `many/?at=${revision}`), async (page) => {
      const previewButton = page
        .getByRole('main')
        .getByRole('button', { name: 'Revert: restore 300 keys' });
      const write = page
        .getByRole('dialog')
        .getByRole('button', { name: 'Revert: restore 300 keys' });
      const interfere = [() => db.put('many/299', 'somebody else'), () => db.delete('many/7')];
      for (const [at, step] of interfere.entries()) {
        await previewButton.click();
        await write.waitFor();
        await step();
        const responded = page.waitForResponse(/v1.revert/);
        await write.click();
        await responded;
        await page.getByText('Nothing was written.').waitFor();
        expect((await db.get(`many/${at}`))?.text()).toBe('after');
      }
      await previewButton.click();
      await write.click();
      await page.getByText('Reverted to revision').waitFor();
    });
    const { items } = await db.list({ prefix: 'many/' });
    expect(new Set(items.map((item) => item.text()))).toEqual(new Set(['before']));
    expect(new Set(items.map((item) => item.revision)).size).toBe(1);
  });

  it('reads the history through a revision that changed more keys than a page has', async () => {
    const db = clientOf('past-long');
    const revisions: number[] = [];
    for (let first = 0; first < 6_200; first += 100) {
      const keys = Array.from({ length: 100 }, (_, at) => `many/${first + at}`);
      const puts = keys.map((key) => ({ type: 'put', key, value: 'x' }) as const);
      // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
      revisions.push((await db.txn({ then: puts })).revision);
    }
    await db.delete({ prefix: 'many/' });
    await withPage(browser, at('past-long', `many/?at=${revisions[0]}`), (page) =>
      page.getByRole('heading', { name: '100 keys changed since revision' }).waitFor(),
    );
  });

  it('exports a folder, imports it elsewhere unchanged, and syncs from another tenant', async () => {
    const [db, other] = [clientOf('files'), clientOf('others')];
    const kept: readonly (readonly [string | Uint8Array, string | Uint8Array])[] = [
      ['app/"quoted"', '{"big":12345678901234567890}'],
      ['app/naïve 🚲', '\ufeffmark\r\nline'],
      [Buffer.from('app/\xff\x00', 'latin1'), Uint8Array.of(0, 128, 255)],
    ];
    for (const [key, value] of kept) await db.put(key, value);
    await other.put('app/"quoted"', 'other');
    await other.put('app/only', 'there');
    const contents = async (client: Client, prefix: string) =>
      (await client.list({ prefix })).items.map((item) => [
        Buffer.from(item.keyBytes).toString('latin1').slice(prefix.length),
        Buffer.from(item.bytes).toString('latin1'),
      ]);
    const before = await contents(db, 'app/');
    await withPage(browser, at('files', 'app/'), async (page) => {
      const saved = page.waitForEvent('download');
      await page.getByRole('button', { name: 'Export' }).click();
      const path = await (await saved).path();
      await page.goto(at('files', 'copy/'));
      await page.getByRole('button', { name: 'Copy, move or import keys…' }).click();
      await page.getByRole('button', { name: 'Import a file' }).click();
      await page.getByLabel('JSON, YAML or .env file').setInputFiles(path);
      await page.getByRole('button', { name: 'Preview changes' }).click();
      await page.getByRole('button', { name: 'Write 3 changes' }).click();
      await page.getByText('Imported.').waitFor();
      expect(await contents(db, 'copy/')).toEqual(before);

      await page.goto(at('files', 'app/'));
      await page.getByRole('button', { name: 'Copy, move or import keys…' }).click();
      await page.getByRole('button', { name: 'Sync from a tenant' }).click();
      await page.getByLabel('Source tenant').fill('others');
      await page.getByLabel('Also delete').check();
      await page.getByRole('button', { name: 'Preview changes' }).click();
      await page.getByText('Sync from app/ in others').waitFor();
      expect(await accessibilityViolations(page)).toEqual([]);
      await page.getByRole('button', { name: 'Delete 2 keys, write 2' }).click();
      await confirm(page, 'Delete 2 keys, write 2');
      await page.getByText('Synced from others.').waitFor();
      expect(await contents(db, 'app/')).toEqual(await contents(other, 'app/'));
    });
  });

  it("imports Workers KV's expiry and metadata, overwrites on request, and undoes both", async () => {
    const db = clientOf('bulk');
    const lease = await db.leases.grant('1h');
    await db.put('kv/held', 'old', { lease });
    const items = [
      { key: 'held', value: 'new' },
      { key: 'logo', value: 'AAEC/w==', base64: true, expiration_ttl: 600, metadata: { v: 1 } },
    ];
    const file = {
      name: 'kv.json',
      mimeType: 'text/plain',
      buffer: Buffer.from(JSON.stringify(items)),
    };
    const stored = async () => (await db.list({ prefix: '' })).items;
    await withPage(browser, at('bulk', 'kv/'), async (page) => {
      const press = (name: string) => page.getByRole('button', { name, exact: true }).click();
      const preview = async (overwrites: boolean) => {
        await page.getByRole('button', { name: 'Copy, move or import keys…' }).click();
        await press('Import a file');
        await page.getByLabel('JSON, YAML or .env file').setInputFiles(file);
        await page.getByLabel('Overwrite existing keys').setChecked(overwrites);
        await press('Preview changes');
      };
      await preview(false);
      await page.getByText('1 existing key differs').waitFor();
      await press('Discard');
      await preview(true);
      await page.getByText('no longer expires').waitFor();
      await press('Write 2 changes');
      await page.getByText('Imported.').waitFor();
      expect(await stored()).toMatchObject([
        { value: 'new', lease: null },
        { bytes: Uint8Array.of(0, 1, 2, 255), expiresAt: expect.any(Date) },
        { key: 'kv/logo\0metadata' },
      ]);
      await page.getByRole('button', { name: 'Undo' }).click();
      await confirm(page, 'Delete 1 key, write 1');
      await page.getByText('Undone.').waitFor();
      expect(await stored()).toMatchObject([{ value: 'old', lease: lease.id }]);
    }).finally(() => lease.end());
  });

  it('renames a folder, and saves staged edits in one transaction', async () => {
    const db = clientOf('together');
    const { lease } = await db.put('old/leased', 'x', { ttl: '1h' });
    await db.put('old/b', '1');
    await db.put('a', '1');
    await withPage(browser, at('together', 'old/'), async (page) => {
      await page.getByRole('button', { name: 'Copy, move or import keys…' }).click();
      await page.getByRole('button', { name: 'Move or rename' }).click();
      await page.getByLabel('Destination folder').fill('new');
      await page.keyboard.press('Enter');
      await page.getByRole('button', { name: 'Delete 2 keys, write 2' }).click();
      await confirm(page, 'Delete 2 keys, write 2');
      await page.getByText('Moved.').waitFor();
      await page.getByRole('button', { name: 'Undo' }).click();
      await confirm(page, 'Delete 2 keys, write 2');
      await page.getByText('Undone.').waitFor();
      expect((await db.get('old/leased'))?.lease).toBe(lease);
      for (const name of ['a', 'old/leased']) {
        await page.goto(at('together', name));
        await page.getByRole('button', { name: 'Edit' }).click();
        await page.getByLabel('Value', { exact: true }).fill('2');
        await page.getByRole('button', { name: 'Add to transaction' }).click();
      }
      await page.goto(at('together', 'old/b'));
      await page.getByRole('button', { name: 'Stage deletion' }).click();
      await page.keyboard.press('n');
      await page.getByLabel('Name').fill('c');
      await page.getByRole('button', { name: 'Add to transaction' }).click();
      await page.getByRole('button', { name: 'Review and save' }).click();
      await page.getByRole('button', { name: 'Delete 1 key, write 3' }).click();
      await confirm(page, 'Delete 1 key, write 3');
      await page.getByText('4 changes saved.').waitFor();
    });
    const { items } = await db.list({ prefix: '' });
    expect(items.map(({ key }) => key)).toEqual(['a', 'c', 'old/leased']);
    const [a, leased] = [await db.get('a'), await db.get('old/leased')];
    expect([a?.text(), leased?.text(), leased?.lease]).toEqual(['2', '2', lease]);
    expect(leased?.revision).toBe(a?.revision);
  });

  it('shows many keys and a value of 1 MB without a pause', async () => {
    const db = clientOf('large');
    const put = (key: string, value: string) => ({ type: 'put', key, value }) as const;
    for (let first = 0; first < scaled(100_000); first += 100) {
      const keys = Array.from({ length: 100 }, (_, at) => String(first + at).padStart(6, '0'));
      // biome-ignore lint/suspicious/noThenProperty: the field's name in the API
      await db.txn({ then: keys.map((key) => put(`key-${key}`, `{"n":${Number(key)}}`)) });
    }
    await db.put('one-line', '7,'.repeat(500_000));
    await withPage(browser, at('large'), async (page) => {
      await row(page, 'key-000020').filter({ hasText: 'n: 20' }).waitFor();
      // The limit is on CPU time, because other tests share the machine.
      expect(await cpuSecondsSinceLastCall(page)).toBeLessThan(1);
      await page.mouse.move(200, 300);
      for (let screens = 1; screens <= 20; screens++) {
        await page.mouse.wheel(0, 520);
        await row(page, `key-${String(20 * screens + 5).padStart(6, '0')}`).waitFor();
      }
      expect((await cpuSecondsSinceLastCall(page)) / 20).toBeLessThan(0.05);
      await page.goto(at('large', 'one-line'));
      await page.getByText('Show all 977 KiB').waitFor();
      expect(await cpuSecondsSinceLastCall(page)).toBeLessThan(1);
    });
  });

  it('reports a lost connection, keeps a draft, and continues after reconnecting', async () => {
    const db = clientOf('killed');
    await db.put('note', 'before');
    await withPage(browser, at('killed', 'note'), async (page) => {
      await page.getByRole('button', { name: 'Edit' }).click();
      await page.getByLabel('Value', { exact: true }).fill('written while it was gone');
      await server.kill9();
      await page.getByText('No connection for').waitFor();
      await server.restart();
      await page.getByText('No connection for').waitFor({ state: 'detached' });
      await db.put('news', 'after');
      await row(page, 'news').waitFor();
      await page.getByRole('button', { name: 'Save', exact: false }).first().click();
      await page.getByText(/^Saved\./).waitFor();
    });
    expect((await db.get('note'))?.text()).toBe('written while it was gone');
  });

  it('closes its watch a minute after the page is hidden, and catches up when it is shown', async () => {
    const db = clientOf('hidden');
    await db.put('a', '1');
    await withPage(browser, at('hidden'), async (page) => {
      // Waits for the first socket, so that it is not mistaken for the socket of the reloaded page.
      await page.locator('.is-live').waitFor();
      const opened = page.waitForEvent('websocket');
      await page.clock.install();
      await page.reload();
      const watch = await opened;
      await row(page, 'a').waitFor();
      await page.locator('.is-live').waitFor();
      // Otherwise a stall would count towards the minute. Fixing the time first makes it pause without a jump.
      const now = Date.now();
      await page.clock.setFixedTime(now);
      await page.clock.pauseAt(now);
      await page.clock.setSystemTime(now);
      await setVisible(page, false);
      await page.clock.fastForward(59_000);
      expect(watch.isClosed()).toBe(false);
      const closed = watch.waitForEvent('close');
      await page.clock.resume();
      await page.clock.fastForward(20_000);
      await closed;
      await db.put('b', '2');
      await setVisible(page, true);
      await row(page, 'b').waitFor();
    });
  });

  it('fits a phone screen in dark mode', async () => {
    const db = clientOf('phone');
    await db.put('config/mail', '{"from":"shop@example.com"}');
    await withPage(
      browser,
      at('phone'),
      async (page) => {
        await row(page, 'mail').tap();
        await page.getByRole('button', { name: 'Edit' }).waitFor();
        expect(await accessibilityViolations(page)).toEqual([]);
        const width = await page.evaluate('document.documentElement.scrollWidth');
        expect(width).toBe(360);
        await page.getByRole('button', { name: '‹ Keys' }).tap();
        await row(page, 'mail').waitFor();
        expect(await accessibilityViolations(page)).toEqual([]);
      },
      {
        viewport: { width: 360, height: 700 },
        hasTouch: true,
        isMobile: true,
        colorScheme: 'dark',
      },
    );
  });
});

describe.skipIf(isBrowserMissing)('Workers KV metadata', () => {
  const press = (page: Page, name: string | RegExp) =>
    page.getByRole('button', { name, exact: true }).first().click();
  const undo = (page: Page) => page.getByRole('button', { name: 'Undo' }).last().click();

  async function type(page: Page, value: string) {
    await press(page, /^Edit/);
    await page.getByLabel('Value', { exact: true }).fill(value);
  }

  /** `state` returns a key's value, metadata and deadline, as an application sees them. */
  function setUp(tenant: string) {
    const db = clientOf(tenant);
    const kv = kvNamespace(db);
    const state = async (name: string) => {
      const { value, metadata } = await kv.getWithMetadata(name);
      return [value, metadata, (await db.get(name))?.expiresAt?.getTime() ?? null];
    };
    const becomes = (name: string, expected: unknown[]) =>
      expect.poll(() => state(name)).toEqual(expected);
    const keys = async () => (await db.list({ prefix: '' })).items.map(({ key }) => key);
    return { db, kv, state, becomes, keys };
  }

  it('is shown with its key, and survives edits, a deletion and their Undo', async () => {
    const { db, kv, state, becomes, keys } = setUp('meta-edit');
    const metadata = { plan: 'gold', password: 'hunter2' };
    await kv.put('users/ann', 'one', { metadata, expirationTtl: 3_600 });
    const [, , deadline] = await state('users/ann');
    await withPage(browser, at('meta-edit', 'users/ann'), async (page) => {
      const shown = page.getByRole('region', { name: 'Metadata' });
      await shown.getByText('gold').waitFor();
      expect(await shown.textContent()).not.toContain('hunter2');
      await kv.put('users/bob', 'live', { metadata: 0 });
      await page.getByPlaceholder('Search 2 keys').waitFor();
      expect(await page.getByRole('treeitem').count()).toBe(3);
      await checkPage(page, 'metadata');
      await kv.delete('users/bob');

      await press(page, /^Reveal/);
      await type(page, 'two');
      await press(page, /^Save/);
      await becomes('users/ann', ['two', metadata, deadline]);
      await page.getByText(/^Saved\./).waitFor();
      await undo(page);
      await becomes('users/ann', ['one', metadata, deadline]);
      expect((await db.get('users/ann\0metadata'))?.expiresAt).not.toBeNull();

      await page.getByText('written 3 times').waitFor();
      await press(page, 'Delete');
      await confirm(page, 'Delete 1 key');
      await page.getByText('Deleted.').waitFor();
      expect(await keys()).toEqual([]);
      await undo(page);
      await becomes('users/ann', ['one', metadata, deadline]);
    });
  });

  it('is not overwritten if it has changed meanwhile', async () => {
    const { db, kv, state } = setUp('meta-race');
    await kv.put('a', 'one', { metadata: 1 });
    await withPage(browser, at('meta-race', 'a'), async (page) => {
      await type(page, 'mine');
      await kv.put('a', 'one', { metadata: 2 });
      await press(page, 'Overwrite with mine');
      await page.getByText(/^Saved\./).waitFor();
      expect(await state('a')).toEqual(['mine', 2, null]);
      // A revert of a prefix can change only the companion.
      await db.update<object>('a\0metadata', (record) => ({ ...record, metadata: 3 }));
      await page.getByRole('region', { name: 'Metadata' }).getByText('3').waitFor();
      await undo(page);
      await page.getByText('changed in the meantime').waitFor();
      expect(await state('a')).toEqual(['mine', 3, null]);
    });
  });

  it('stays with an unsaved edit whose key someone deletes', async () => {
    const { kv, state, becomes } = setUp('meta-deleted');
    await kv.put('a', 'one', { metadata: 1, expirationTtl: 3_600 });
    const [, , deadline] = await state('a');
    await withPage(browser, at('meta-deleted', 'a'), async (page) => {
      const editor = page.getByLabel('Value', { exact: true });
      await type(page, 'mine');
      // The shortcut for editing must not start the edit again.
      await editor.blur();
      await page.keyboard.press('e');
      await kv.delete('a');
      await page.getByText('Someone deleted this key').waitFor();
      expect(await editor.inputValue()).toBe('mine');
      await press(page, 'Recreate the key');
      await becomes('a', ['mine', 1, expect.closeTo(deadline as number, -5)]);
    });
  });

  it('is reported as lost if a revert fails halfway', async () => {
    const { db, kv, state } = setUp('meta-halfway');
    await kv.put('f/a', 'old', { metadata: 1 });
    const { revision } = await db.list({ prefix: '' });
    await db.put('f/a', 'plain');
    await withPage(browser, at('meta-halfway', `f/?at=${revision}`), async (page) => {
      await page.route(/\/v1\/txn/, (route) =>
        route.request().postData()?.includes('"put"')
          ? route.fulfill({ status: 507 })
          : route.continue(),
      );
      await press(page, 'Revert: restore 1 key');
      await confirm(page, 'Revert: restore 1 key');
      const note = page.getByRole('status').filter({ hasText: 'Reverted to revision' });
      expect(await note.textContent()).toContain('may lack their metadata');
      expect(await state('f/a')).toEqual(['old', null, null]);
    });
  });

  it('is moved over an existing key, with the expiry of its own key', async () => {
    const { kv, state, becomes } = setUp('meta-over');
    await kv.put('old/a', 'same', { metadata: 1 });
    await kv.put('new/a', 'same', { metadata: 1, expirationTtl: 3_600 });
    await kv.put('old/b', 'x', { metadata: 1, expirationTtl: 3_600 });
    await kv.put('new/b', 'y', { metadata: 2 });
    const states = (folder: string) => Promise.all([state(`${folder}/a`), state(`${folder}/b`)]);
    const leases = async (folder: string) =>
      (await clientOf('meta-over').list({ prefix: folder })).items.map(({ lease }) => lease);
    const [moved, replaced, oldLeases] = [
      await states('old'),
      await states('new'),
      await leases('new'),
    ];
    await withPage(browser, at('meta-over', 'old/'), async (page) => {
      await press(page, 'Copy, move or import keys…');
      await press(page, 'Move or rename');
      await page.getByLabel('Destination folder').fill('new');
      await press(page, 'Preview changes');
      await press(page, /^Delete 2 keys/);
      await page
        .getByRole('dialog')
        .getByRole('button', { name: /^Delete 2 keys/ })
        .click();
      await page.getByText('Moved.').waitFor();
      expect(await states('new')).toEqual(moved);
      expect((await leases('new')).map(Boolean)).toEqual([false, false, true, true]);
      await undo(page);
      await becomes('new/b', replaced[1] as unknown[]);
      expect([await states('old'), await states('new')]).toEqual([moved, replaced]);
      expect(await leases('new')).toEqual(oldLeases);
    });
  });

  it('is restored with an old value, or with a deleted key and its deadline', async () => {
    const { db, kv, state, becomes } = setUp('meta-restore');
    await kv.put('a', 'same', { metadata: 1, expirationTtl: 3_600 });
    const { revision } = await db.list({ prefix: '' });
    const [, , first] = await state('a');
    await kv.put('a', 'same', { metadata: 2, expirationTtl: 7_200 });
    const [, , second] = await state('a');
    const past = at('meta-restore', `a?at=${revision}`);
    await withPage(browser, past, async (page) => {
      await press(page, 'Restore the old value');
      await page.getByText('Restored the value').waitFor();
      expect(await state('a')).toEqual(['same', 1, second]);
      await undo(page);
      await becomes('a', ['same', 2, second]);

      // Another client's write leaves an outdated companion with a lease of its own.
      await db.put('a', 'plain');
      await page.goto(past);
      await page.getByText('plain').first().waitFor();
      await press(page, 'Restore the old value');
      await becomes('a', ['same', 1, null]);
      expect((await db.get('a\0metadata'))?.lease).toBeNull();
      await page.getByRole('button', { name: /^Edit/ }).waitFor();

      await kv.delete('a');
      await page.goto(past);
      await press(page, 'Restore this key');
      await becomes('a', ['same', 1, expect.closeTo(first as number, -5)]);
    });
  });

  it("is reverted with a folder, even after another client's write", async () => {
    const { db, kv, state, becomes } = setUp('meta-revert');
    for (const name of ['f/a', 'f/b']) await kv.put(name, 'old', { metadata: 1 });
    await kv.put('f/c', 'old', { metadata: 1, expirationTtl: 3_600 });
    const expiring = await state('f/c');
    const { revision } = await db.list({ prefix: '' });
    await kv.put('f/a', 'old', { metadata: 2 });
    await db.put('f/b', 'plain');
    await kv.delete('f/c');
    await kv.put('f/d', 'new', { metadata: 2 });
    await withPage(browser, at('meta-revert', `f/?at=${revision}`), async (page) => {
      await page.getByRole('heading', { name: '4 keys changed since' }).waitFor();
      await press(page, 'Revert: delete 1 key, restore 3');
      await confirm(page, 'Revert: delete 1 key, restore 3');
      await page.getByText('Reverted to revision').waitFor();
      const states = () => Promise.all(['f/a', 'f/b', 'f/c', 'f/d'].map(state));
      const missing = [null, null, null];
      expect(await states()).toEqual([['old', 1, null], ['old', 1, null], expiring, missing]);
      await undo(page);
      await confirm(page, 'Revert: restore 3 keys');
      await becomes('f/d', ['new', 2, null]);
      expect((await states()).slice(0, 2)).toEqual([
        ['old', 2, null],
        ['plain', null, null],
      ]);
    });
  });

  it('is duplicated, moved, synced and deleted with its key', async () => {
    const { db, kv, state, becomes, keys } = setUp('meta-folders');
    await kv.put('old/a', 'x', { metadata: 1, expirationTtl: 7_200 });
    const original = await state('old/a');
    // With their companions, these keys need a large transaction.
    await Promise.all(
      Array.from({ length: 40 }, (_, i) => kv.put(`old/k${i}`, 'y', { metadata: i })),
    );
    await kv.put('old/outdated', 'x', { metadata: 1 });
    await db.put('old/outdated', 'x');
    await withPage(browser, at('meta-folders', 'old/a'), async (page) => {
      const transfer = async (path: string, action: string, label: string, folder: string) => {
        await page.goto(at('meta-folders', path));
        await press(page, 'Copy, move or import keys…');
        await press(page, action);
        await page.getByLabel(label).fill(folder);
      };
      await press(page, 'Duplicate');
      await page.getByLabel('Name').fill('twin/a');
      await page.getByLabel('Expires').last().selectOption('1h');
      await press(page, /^Create/);
      await page.getByText('Created.').waitFor();
      expect(await state('twin/a')).toEqual(['x', 1, expect.any(Number)]);

      await transfer('old/', 'Move or rename', 'Destination folder', 'new');
      await press(page, 'Preview changes');
      await page.getByText('new/a (keeps its expiry, with metadata)').waitFor();
      await press(page, 'Delete 43 keys, write 42');
      await confirm(page, 'Delete 43 keys, write 42');
      await page.getByText('Moved.').waitFor();
      expect(await state('new/a')).toEqual(original);
      expect(await state('new/outdated')).toEqual(['x', null, null]);
      expect((await keys()).filter((key) => key.startsWith('old/'))).toEqual([]);
      await undo(page);
      await confirm(page, 'Delete 42 keys, write 43');
      await becomes('old/a', original);

      await kv.put('twin/k0', 'y', { metadata: 'differs' });
      await transfer('twin/', 'Sync from a tenant', 'Source folder', 'old');
      await page.getByLabel('Also delete keys').check();
      await press(page, 'Preview changes');
      // twin/a differs only by its deadline.
      await press(page, 'Write 42 changes');
      await page.getByText('Synced from').waitFor();
      expect(await state('twin/k0')).toEqual(['y', 0, null]);
      expect(await state('twin/a')).toEqual(['x', 1, expect.any(Number)]);

      await press(page, 'Delete…');
      await press(page, 'Delete 42 keys');
      await confirm(page, 'Delete 42 keys');
      await expect
        .poll(async () => (await keys()).filter((key) => key.startsWith('twin/')))
        .toEqual([]);
    });
  });
});
