/** What pages in Debian's chromium can do with an open server, and with an application's cookie and grant. */
import { once } from 'node:events';
import { createServer, request as forward, type Server } from 'node:http';
import { type AddressInfo, connect } from 'node:net';
import { build } from 'esbuild';
import { convertV4MiniflareOptions, Miniflare } from 'miniflare';
import { afterAll, beforeAll, expect, it, onTestFinished } from 'vitest';
import { workerBuild } from '../../../scripts/build-worker.ts';
import { withServer } from '../../support/server.ts';
import { withPage } from './chromium.ts';

const pageSource = `
  import { connect } from './client/index.ts';
  globalThis.db = connect('/kv');
  globalThis.post = (url, body) =>
    fetch(url, { method: 'POST', mode: 'no-cors', credentials: 'include', body }).then(() => {});
  globalThis.opens = (url) => new Promise((resolve) => {
    const socket = new WebSocket(url.replace('http', 'ws'), 'kv.v1');
    socket.onopen = () => resolve(true);
    socket.onerror = () => resolve(false);
  });
  globalThis.failure = (promise) => promise.then(() => 'none', (error) => error.message);`;

/** Its own routes let the test write as Ann, and move the Worker's clock. */
const workerSource = `
  import { openTenant, tenantServiceAt } from './src/worker.ts';
  export { RaftNode } from './src/worker.ts';
  const api = tenantServiceAt('/kv', { scope: 'write', prefixes: ['public/'] });
  export default { async fetch(request, env, ctx) {
    const { pathname, searchParams } = new URL(request.url);
    if (pathname.startsWith('/kv/'))
      return request.headers.get('cookie') === 'user=bob'
        ? api.fetch('default', request, env, ctx)
        : new Response(null, { status: 401 });
    if (pathname === '/later') {
      const { now } = Date;
      Date.now = () => now() + 2 * 86_400_000;
      return new Response();
    }
    if (pathname === '/ann') {
      const db = openTenant(env, 'default', { user: 'ann@example.com' });
      const [key, value] = ['key', 'value'].map((name) => searchParams.get(name));
      if (request.method === 'GET') return Response.json((await db.get(key))?.text() ?? null);
      return Response.json((await (value ? db.put(key, value) : db.delete(key))).revision);
    }
    const headers = { 'content-type': 'text/html', 'set-cookie': 'user=bob' };
    return new Response('<script type="module">' + env.SCRIPT + '</script>', { headers });
  } };`;

async function bundle(contents: string): Promise<string> {
  const stdin = { contents, resolveDir: workerBuild.absWorkingDir };
  return (await build({ ...workerBuild, stdin })).outputFiles[0]?.text ?? '';
}

async function listen(server: Server): Promise<string> {
  await once(server.listen(0, '127.0.0.1'), 'listening');
  onTestFinished(() => void server.close().closeAllConnections());
  return `http://127.0.0.1:${(server.address() as AddressInfo).port}`;
}

let script: string;
let worker: Miniflare;
let app: string;

beforeAll(async () => {
  script = await bundle(pageSource);
  worker = new Miniflare(
    convertV4MiniflareOptions({
      modules: [{ type: 'ESModule', path: 'app.js', contents: await bundle(workerSource) }],
      compatibilityDate: '2026-11-17',
      bindings: { QUORATE_MEMBERS: '1', SCRIPT: script },
      additionalUnboundDurableObjects: [{ className: 'RaftNode', useSQLite: true }],
      host: '127.0.0.1',
      cf: false,
    }),
  );
  app = (await worker.ready).origin;
}, 120_000);

afterAll(() => worker.dispose());

/** Cookies ignore the port, so the browser sends the application's cookie for this page too. */
const otherOrigin = () =>
  listen(
    createServer((_, response) => {
      response.writeHead(200, { 'content-type': 'text/html', 'set-cookie': 'user=bob' });
      response.end(`<script type="module">${script}</script>`);
    }),
  );

const asAnn = async (method: string, key: string, value = '') =>
  (await fetch(`${app}/ann?${new URLSearchParams({ key, value })}`, { method })).json();
const loaded = "typeof opens === 'function'";
const deletion = (key: string) => JSON.stringify(`{"then":[{"type":"delete","key":"${key}"}]}`);

it("another origin's page cannot use an open server, but can link to its console", async () => {
  await withServer({ members: 1 }, async ({ url }) => {
    await fetch(`${url}/v1/kv/k`, { method: 'PUT', body: 'hunter2' });
    await withPage(`${await otherOrigin()}/`, async (page) => {
      await page.until(loaded);
      for (const headers of ['{}', "{ authorization: 'Bearer junk' }"]) {
        const init = `{ method: 'POST', headers: ${headers}, body: '{"key":"aw=="}' }`;
        const range = `fetch('${url}/v3/kv/range', ${init}).then((response) => response.text())`;
        expect(await page.evaluate(range)).toContain('CORS_ORIGINS');
      }
      await page.evaluate(`post('${url}/v1/txn', ${deletion('k')})`);
      await page.evaluate(`post('${url}/v3/kv/deleterange', '{"key":"aw=="}')`);
      expect(await page.evaluate(`opens('${url}/v1/watch')`)).toBe(false);
      await page.evaluate(`void (location.href = '${url}/console/')`);
      await page.until(`location.origin === '${url}' && document.readyState === 'complete'`);
      expect(await page.evaluate("fetch('/v1/kv/k').then((one) => one.text())")).toBe('hunter2');
      expect(await page.evaluate('document.title')).toContain('Quorate');
    });
  });
});

it("another origin's page cannot use a visitor's cookie, but the application's own page can", async () => {
  const attempt = (origin: string) =>
    withPage(`${origin}/`, async (page) => {
      await asAnn('POST', 'public/kept', 'yes');
      await page.until(loaded);
      await page.evaluate(`post('${app}/kv/v1/txn', ${deletion('public/kept')})`);
      return [
        await page.evaluate(`opens('${app}/kv/v1/watch')`),
        await asAnn('GET', 'public/kept'),
      ];
    });
  expect(await attempt(await otherOrigin())).toEqual([false, 'yes']);
  expect(await attempt(app)).toEqual([true, null]);
});

it('a socket works behind a proxy that rewrites Host, if the proxy sets X-Forwarded-Host', async () => {
  const { host, port } = new URL(app);
  let reportsHost = true;
  const proxy = createServer(({ url: path }, response) => {
    forward(app, { path }, (page) => page.pipe(response.writeHead(200, page.headers))).end();
  });
  proxy.on('upgrade', ({ url, headers }, client) => {
    const sent = { ...headers, host, ...(reportsHost && { 'x-forwarded-host': headers.host }) };
    const lines = Object.entries(sent).map(([name, value]) => `${name}: ${value}\r\n`);
    const upstream = connect(Number(port), '127.0.0.1');
    upstream.write(`GET ${url} HTTP/1.1\r\n${lines.join('')}\r\n`);
    client.on('error', () => upstream.destroy()).pipe(upstream);
    upstream.on('error', () => client.destroy()).pipe(client);
  });
  const origin = await listen(proxy);
  await withPage(`${origin}/`, async (page) => {
    await page.until(loaded);
    expect(await page.evaluate(`opens('${origin}/kv/v1/watch')`)).toBe(true);
    reportsHost = false;
    expect(await page.evaluate(`opens('${origin}/kv/v1/watch')`)).toBe(false);
  });
});

it("a visitor's page sees no post that was deleted two days ago, and its watch still resumes", async () => {
  const posted = await asAnn('POST', 'public/post', 'my phone number');
  const deleted = Number(await asAnn('POST', 'public/post'));
  await fetch(`${app}/later`);
  await asAnn('POST', 'public/post', 'hello');
  await withPage(`${app}/`, async (page) => {
    await page.until(loaded);
    for (const call of [
      `db.get('public/post', { revision: ${posted} })`,
      `db.changes({ prefix: 'public/' }).next()`,
      `db.watch({ prefix: 'public/', from: ${posted} }).next()`,
      `db.watch({ prefix: 'public/', from: ${deleted}, previous: true }).next()`,
    ])
      expect(await page.evaluate(`failure(${call})`), call).toContain('history: true');
    const resumed = `db.watch({ prefix: 'public/', from: ${deleted + 1} }).next()`;
    const firstText = `${resumed}.then(({ value }) => value.events[0].item.text())`;
    expect(await page.evaluate(firstText)).toBe('hello');
  });
});
