// @module-tag long
/** Concurrent calls share requests in the real runtimes: Node, a Worker with a service binding, and a page. */
import { once } from 'node:events';
import { createServer } from 'node:http';
import type { AddressInfo } from 'node:net';
import { build } from 'esbuild';
import { convertV4MiniflareOptions, Miniflare } from 'miniflare';
import { expect, onTestFinished, test } from 'vitest';
import { connect } from '../../../client/index.ts';
import { readCompatibility, workerBuild } from '../../../scripts/build-worker.ts';
import { isBrowserMissing, openBrowser } from '../../support/browser.ts';
import { mixedWorker } from '../../support/mixed-worker.ts';
import { withServer } from '../../support/server.ts';

const times = <T>(length: number, call: (at: number) => T) =>
  Array.from({ length }, (_, at) => call(at));

/** All requests share one client, and wait for one token. Each request increments a key of its own. */
const worker = `
  import service from './src/index.ts';
  import { connect } from './client/index.ts';
  export { KV, RaftNode } from './src/index.ts';
  let db, token;
  const batches = [];
  export default {
    async fetch(request, env, ctx) {
      const { pathname, search } = new URL(request.url);
      if (pathname === '/batches') return Response.json(batches);
      if (pathname === '/v1/batch')
        batches.push((await request.clone().json()).calls.map(({ path }) => path.split('?')[0]));
      if (pathname !== '/burst') return service.fetch(request, env, ctx);
      const key = 'n' + search.slice(1);
      db ??= connect(env.SELF, { once: false, timeout: '40s', token: () => token });
      if (key === 'n0') token = scheduler.wait(400).then(() => '');
      await Promise.all(Array.from({ length: 20 }, () => db.increment(key).then(() => db.increment(key))));
      return new Response((await db.get(key)).text());
    },
  };`;

test("a Worker's batches never mix the calls of different requests", async () => {
  const stdin = { contents: worker, resolveDir: '.' };
  const { outputFiles } = await build({ ...workerBuild, entryPoints: [], stdin });
  const { date, flags } = await readCompatibility();
  const miniflare = new Miniflare(
    convertV4MiniflareOptions({
      name: 'app',
      modules: [{ type: 'ESModule', path: 'app.js', contents: outputFiles[0]?.text ?? '' }],
      compatibilityDate: date,
      compatibilityFlags: [...flags],
      cf: false,
      bindings: { OPEN_DEFAULT: 'true', MEMBERS: '1' },
      serviceBindings: { SELF: 'app' },
      durableObjects: { RAFT_NODE: { className: 'RaftNode', useSQLite: true } },
    }),
  );
  onTestFinished(() => miniflare.dispose());
  const { origin } = await miniflare.ready;
  await connect(origin).put('ready', 1, { timeout: '60s' });
  const burst = async (id: unknown) => (await fetch(`${origin}/burst?${id}`)).text();
  await burst('first');
  expect(await Promise.all(times(8, burst))).toEqual(Array(8).fill('40'));
  const batches = await (await fetch(`${origin}/batches`)).json<string[][]>();
  expect(batches.some(({ length }) => length > 1)).toBe(true);
  expect(batches.filter((paths) => new Set(paths).size > 1)).toEqual([]);
});

test('bursts of writes take effect once on a server of the last release', async () => {
  const worker = () => mixedWorker({ released: [1], router: 'released' });
  await withServer({ members: 1, worker }, async ({ url }) => {
    const db = connect(url, { timeout: '40s' });
    for (const _ of [1, 2])
      await Promise.all(times(100, (at) => db.increment('n', { once: at % 2 === 0 })));
    expect((await db.get('n'))?.text()).toBe('200');
  });
});

test.skipIf(isBrowserMissing)(
  'Node and a page of another origin apply each write once, also after batches are blocked',
  async () => {
    const site = createServer((_, response) =>
      response.setHeader('content-type', 'text/html').end('<p>'),
    );
    await once(site.listen(0, '127.0.0.1'), 'listening');
    const browser = await openBrowser();
    onTestFinished(() => browser.close().finally(() => site.close()));
    const origin = `http://127.0.0.1:${(site.address() as AddressInfo).port}`;
    const options = { token: 'secret', timeout: '40s' } as const;
    await withServer(
      { members: 1, env: { API_TOKEN: 'secret', CORS_ORIGINS: origin } },
      async ({ url }) => {
        const db = connect(url, options);
        for (const _ of [1, 2])
          await Promise.all(times(200, (at) => db.increment('n', { once: at % 2 === 0 })));
        expect((await db.get('n'))?.text()).toBe('400');

        const bundle = { entryPoints: ['client/index.ts'], bundle: true, globalName: 'quorate' };
        const [script] = (await build({ ...bundle, write: false })).outputFiles;
        const page = await browser.newPage();
        let batches = 0;
        page.on('request', (request) => (batches += Number(request.url().endsWith('/v1/batch'))));
        await page.goto(origin);
        await page.addScriptTag({ content: script?.text ?? '' });
        const round = () =>
          page.evaluate(`(async () => {
        globalThis.db ??= quorate.connect('${url}', ${JSON.stringify(options)});
        await Promise.all(Array.from({ length: 20 }, (_, at) => db.increment('b', { once: at % 2 === 0 })));
        return (await db.get('b')).text();
      })()`);
        expect([await round(), await round()]).toEqual(['20', '40']);
        expect(batches).toBeGreaterThan(1);
        await page.route('**/v1/batch', (route) => route.abort());
        expect(await round()).toBe('60');
      },
    );
  },
);
