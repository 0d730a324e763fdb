/** The client library in Debian's chromium, from a page of another origin. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { build } from 'esbuild';
import { expect, it } from 'vitest';
import { expected } from '../../client/everywhere.ts';
import { withServer } from '../../support/server.ts';
import { withPage } from './chromium.ts';

async function script(): Promise<string> {
  const contents = `
    import { connect } from '../../../client/index.ts';
    import { useAll } from '../../client/everywhere.ts';
    globalThis.run = (url, token) => useAll(connect(url, { token }));
    globalThis.watchMany = async (url, token) => {
      const db = connect(url, { token });
      const { revision } = await db.put('many', '');
      const watches = Array.from({ length: 20 }, (_, n) =>
        db.watch({ key: 'many/' + n, from: revision + 1 }),
      );
      const pending = watches.map((watch) => watch.next());
      for (const n of watches.keys()) await db.put('many/' + n, String(n), { timeout: '10s' });
      const changes = await Promise.all(pending);
      await Promise.all(watches.map((watch) => watch.return()));
      return changes.map(({ value }) => value.events[0].item.text()).join();
    };`;
  const stdin = { contents, resolveDir: import.meta.dirname };
  const { outputFiles } = await build({ stdin, bundle: true, write: false, format: 'esm' });
  return outputFiles[0]?.text ?? '';
}

it('each call of the library works in a page', async () => {
  const text = await script();
  const pages = createServer((request, response) => {
    const isScript = request.url === '/script.js';
    response.setHeader('content-type', isScript ? 'text/javascript' : 'text/html');
    response.end(isScript ? text : '<script type="module" src="/script.js"></script>');
  });
  pages.listen(0, '127.0.0.1');
  await once(pages, 'listening');
  const origin = `http://127.0.0.1:${(pages.address() as AddressInfo).port}`;
  try {
    await withServer({ env: { CORS_ORIGINS: origin, API_TOKEN: 'sesame' } }, ({ url }) =>
      withPage(`${origin}/`, async (page) => {
        await page.until("typeof run === 'function'");
        expect(await page.evaluate(`run(${JSON.stringify(url)}, 'sesame')`)).toEqual(expected);
        // A browser opens at most six connections to a host, fewer than these watches.
        const texts = Array.from({ length: 20 }, (_, n) => n).join();
        expect(await page.evaluate(`watchMany(${JSON.stringify(url)}, 'sesame')`)).toBe(texts);
      }),
    );
  } finally {
    pages.close();
    pages.closeAllConnections();
  }
});
