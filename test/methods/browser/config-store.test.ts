/**
 * examples/config-store: the page shows other clients' writes, and never overwrites them silently.
 */
import { expect, it } from 'vitest';
import { connect } from '../../../client/index.ts';
import { Program } from '../../support/program.ts';
import { withPage } from './chromium.ts';

it('the page follows the keys, edits them, and shows a conflict', async () => {
  const program = Program.start('scripts/examples/config-store.ts', {
    env: { KV_URL: 'http://127.0.0.1:0', PAGE_PORT: '0' },
  });
  try {
    const url = await program.waitForOutput(/Open (http:\S+\/)/);
    const db = connect(await program.waitForOutput(/Started the service at (http:\S+)/));
    await withPage(url, async (page) => {
      const shows = (text: string) =>
        page.until(`document.querySelector('#keys').textContent.includes(${JSON.stringify(text)})`);
      await page.until("document.querySelector('#state')?.dataset.phase === 'live'");
      await page.evaluate("document.querySelector('#samples').click()");
      await shows('config/greeting');
      await db.put('config/greeting', '<b>hi</b>');
      await shows('<b>hi</b>');

      const open =
        "[...document.querySelectorAll('#keys button')].find((row) => row.textContent.includes('greeting')).click()";
      const type = (text: string) =>
        `document.querySelector('[name=value]').value = ${JSON.stringify(text)}`;
      const save = "document.querySelector('#save').click()";
      await page.evaluate(`${open}; ${type('mine')}; ${save}`);
      await shows('mine');
      expect((await db.get('config/greeting'))?.text()).toBe('mine');

      await page.evaluate(`${open}; ${type('mine again')}`);
      await db.put('config/greeting', 'theirs');
      await page.until("!document.querySelector('#conflict').hidden");
      await page.evaluate(save);
      expect((await db.get('config/greeting'))?.text()).toBe('theirs');
      await page.evaluate(`document.querySelector('#keep-mine').click(); ${save}`);
      await shows('mine again');
    });
  } finally {
    await program.stop('SIGTERM');
  }
});
