/** Tests the built client in other runtimes, against a real server. Run it with `.ci/runtimes`. */
import assert from 'node:assert/strict';
import { execFile, spawn } from 'node:child_process';
import { once } from 'node:events';
import { createServer, type RequestListener } from 'node:http';
import type { AddressInfo } from 'node:net';
import { join } from 'node:path';
import { text } from 'node:stream/consumers';
import { after, test } from 'node:test';
import { promisify } from 'node:util';
import { build } from 'esbuild';
import { convertV4MiniflareOptions, Miniflare } from 'miniflare';
import { connect } from '../../../client/index.ts';
import { expected } from '../../client/everywhere.ts';
import { freePort } from '../../support/free-port.ts';
import { startServer } from '../../support/server.ts';

const cwd = import.meta.dirname;
const bin = (name: string) => join(cwd, 'node_modules', '.bin', name);

async function mock(listener: RequestListener): Promise<string> {
  const node = createServer(listener).listen(0, '127.0.0.1').unref();
  await once(node, 'listening');
  return `http://127.0.0.1:${(node.address() as AddressInfo).port}`;
}

const server = await startServer({ members: 1, env: { OPEN_TENANTS: 'true' } });
/** Counts the writes that reach FORGETFUL, which responds only to reads. */
let writes = 0;
/** Counts the calls that reach the server in batches through GATEWAY. */
let sharedCalls = 0;
const urls = {
  SERVICE: server.url,
  GATEWAY: await mock(async (request, response) => {
    const [{ method = 'GET', url }, body] = [request, await text(request)];
    if (url?.endsWith('/v1/batch')) sharedCalls += JSON.parse(body).calls.length;
    const served = await fetch(server.url + url, { method, body });
    response.writeHead(served.status).end(await served.text());
  }),
  STOPPED: `http://127.0.0.1:${await freePort()}`,
  SILENT: await mock(() => {}),
  BROKEN: await mock(({ socket }) => socket.destroy()),
  FORGETFUL: await mock((request, response) => {
    if (request.method === 'GET') return void response.end('{"held":false}');
    writes += 1;
    request.resume().on('end', () => request.socket.destroy());
  }),
  MOVED: await mock(({ url }, response) =>
    response.writeHead(308, { location: server.url + url }).end(),
  ),
  WITHOUT_TLS: (await mock(() => {})).replace('http', 'https'),
};
after(() => server.stop());

const optionsWith = (env: object) => ({
  cwd,
  env: { ...process.env, ...urls, ...env },
  timeout: 300_000,
});
const run = (file: string, args: readonly string[], env: object) =>
  promisify(execFile)(file, args, optionsWith(env));

for (const [name, file, ...args] of [
  ['node', process.execPath],
  ['bun', bin('bun'), '--no-install'],
  ['deno', bin('deno'), 'run', '--no-lock', '--allow-env', '--allow-net=127.0.0.1'],
] as const)
  test(`a program in ${name} makes every call, fails over and exits`, async () => {
    [writes, sharedCalls] = [0, 0];
    await run(file, [...args, 'program.js'], { TENANT: name });
    assert.equal(writes, 3);
    assert.ok(sharedCalls >= 20);
  });

test('the requests of a Worker share a client, failed nodes and flags', async (t) => {
  const { outputFiles } = await build({
    entryPoints: [join(cwd, 'worker.js')],
    external: ['cloudflare:workers'],
    bundle: true,
    format: 'esm',
    write: false,
  });
  const script = outputFiles[0]?.text ?? '';
  const worker = new Miniflare(
    convertV4MiniflareOptions({
      modules: true,
      script,
      compatibilityDate: '2026-10-15',
      cf: false,
      bindings: urls,
    }),
  );
  t.after(() => worker.dispose());
  const call = async (route: string) => (await fetch(new URL(route, await worker.ready))).json();
  const burst = (route: string) => Promise.all(Array.from({ length: 20 }, () => call(route)));

  assert.deepEqual(await call('all'), expected);
  await burst('drop');
  assert.deepEqual(await burst('read'), Array(20).fill('hi'));
  assert.deepEqual(await burst('flag'), Array(20).fill(false));
  // On a busy machine, another call takes over a slow load.
  assert.ok(Number(await call('lists')) <= 3);
  assert.deepEqual([await call('count'), await call('count')], ['unknown', 1]);
});

for (const CACHE_COMPONENTS of ['false', 'true'])
  test(`Next.js builds pages that show current values (cacheComponents: ${CACHE_COMPONENTS})`, async (t) => {
    const db = connect(server.url);
    await db.put('flags/color', 'red');
    await run(bin('next'), ['build', 'next'], { CACHE_COMPONENTS });
    const port = String(await freePort());
    const next = spawn(
      bin('next'),
      ['start', 'next', '-H', '127.0.0.1', '-p', port],
      optionsWith({ CACHE_COMPONENTS }),
    );
    t.after(() => void next.kill('SIGKILL'));
    next.stderr.pipe(process.stderr);
    await new Promise((resolve, reject) => {
      next.stdout.on('data', (text) => text.includes('Ready') && resolve(null));
      next.on('exit', () => reject(new Error('Next.js did not start')));
    });
    for (const color of ['green', 'blue']) {
      await db.put('flags/color', color);
      for (const path of ['/', '/flags']) {
        const page = await fetch(`http://127.0.0.1:${port}${path}`);
        assert.match(await page.text(), new RegExp(`<p>${color}</p>`));
      }
    }
  });
