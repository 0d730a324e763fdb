// @module-tag nightly
/** The configurations of the embedding guide and its example, with one mistake at a time, in Wrangler. */
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join } from 'node:path';
import { build } from 'esbuild';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { createTestHarness, type TestHarness } from 'wrangler';

const guide = ['docs/start/own-worker.md', 'docs/reference/worker.md']
  .map((page) => readFileSync(page, 'utf8'))
  .join('');
const blockWith = (text: string) =>
  guide
    .split('```')
    .find((part, at) => at % 2 === 1 && part.includes(text))
    ?.replace(/.*\n/, '') ?? '';
const jsonc = blockWith('"migrations"');
const toml = readFileSync('examples/own-worker/wrangler.toml', 'utf8').replace(/^#.*\n/gm, '');

/** Each path makes one kind of first call, and responds with "works" or the error. */
const source = `
import { connect } from './client/index.ts';
import { connectAdmin } from './client/entries/admin.ts';
import { openStore, openTenant, serviceAt } from './src/worker.ts';
import { DurableObject } from 'cloudflare:workers';
export { RaftNode } from './src/worker.ts';
export class Room extends DurableObject { fetch() { return new Response(null, { status: 426 }); } }
export class Greeter extends DurableObject { fetch() { return new Response('hello'); } }
export class Rpc extends DurableObject {}
const api = serviceAt('/kv');
const served = (env, ctx, path, init) =>
  Promise.resolve(api.fetch(new Request('http://a/kv' + path, init), { ...env, QUORATE_OPEN_DEFAULT: 'true' }, ctx))
    .then(async (response) => response.ok || Promise.reject(new Error(await response.text())));
const watched = async (env, ctx, path, message) => {
  const request = new Request('http://a/kv' + path, { headers: { upgrade: 'websocket' } });
  const response = await api.fetch(request, { ...env, QUORATE_OPEN_DEFAULT: 'true' }, ctx);
  const socket = response.webSocket;
  if (!socket) throw new Error(await response.text());
  socket.accept();
  socket.send(message);
  await new Promise((resolve, reject) => {
    socket.addEventListener('message', ({ data }) => (data.includes('"created"') ? resolve() : reject(new Error(data))));
    socket.addEventListener('close', ({ reason }) => reject(new Error(reason)));
  });
  socket.close();
};
const calls = {
  noEnv: () => openTenant(undefined, 'default').increment('visits'),
  ctxAsEnv: (env, ctx) => openTenant(ctx, 'default').increment('visits'),
  honoAsEnv: (env) => openTenant({ env }, 'default').increment('visits'),
  default: (env) => connect(openStore(env), { once: false }).increment('visits'),
  once: (env) => openTenant(env, 'default').increment('visits'),
  onceInTenant: (env) => openTenant(env, 'shop', { create: true }).put('a', 1),
  transaction: (env) => openTenant(env, 'default').transaction((tx) => tx.put('a', 1)),
  tenant: (env) => connect(openStore(env, 'shop', { create: true })).put('a', 1),
  admin: (env) => connectAdmin(openStore(env)).tenants.create('acme', {}, { ifNotExists: true }),
  watch: (env) => connect(openStore(env)).watch({ key: 'visits', from: 1, signal: AbortSignal.timeout(6000) }).next(),
  rest: (env, ctx) => served(env, ctx, '/v1/kv/visits'),
  etcd: (env, ctx) => served(env, ctx, '/v3/kv/range', { method: 'POST', body: '{"key":"YQ=="}' }),
  etcdWatch: (env, ctx) => served(env, ctx, '/v3/watch', { method: 'POST', body: '{"create_request":{"key":"YQ=="}}' }),
  socket: (env, ctx) => watched(env, ctx, '/v1/watch', '{"op":"watch","id":1,"key":"a"}'),
  etcdSocket: (env, ctx) => watched(env, ctx, '/v3/watch', '{"create_request":{"key":"YQ=="}}'),
  get: (env) => connect(env.QUORATE).get('a'),
  put: (env) => connect(env.QUORATE).put('a', 1),
};
export default { async fetch(request, env, ctx) {
  try { await calls[new URL(request.url).pathname.slice(1)](env, ctx); return new Response('works'); }
  catch (error) { return new Response(error.outcome + ' ' + error.message); }
} };`;

const directory = mkdtempSync(join(tmpdir(), 'quorate-setup-'));

beforeAll(async () => {
  await build({
    stdin: { contents: source, resolveDir: '.' },
    outfile: join(directory, 'worker.js'),
    bundle: true,
    minify: true,
    format: 'esm',
    external: ['cloudflare:*', 'node:*', 'workerd:*'],
  });
  const bundle = readFileSync(join(directory, 'worker.js'), 'utf8');
  const renamed = bundle.replace(' as RaftNode,', ' as Member,');
  writeFileSync(join(directory, 'no-export.js'), renamed);
  writeFileSync(join(directory, 'other-class.js'), renamed.replace(' as Room,', ' as RaftNode,'));
  // Under old dates, earlier versions of workerd lack this function.
  writeFileSync(join(directory, 'no-can-parse.js'), `URL.canParse = undefined; ${bundle}`);
  writeFileSync(join(directory, 'no-class.js'), 'export default {};');
  writeFileSync(join(directory, 'no-default.js'), 'export class RaftNode {}');
  writeFileSync(join(directory, 'stub.js'), 'export default {}; export class RaftNode {}');
});
afterAll(() => rmSync(directory, { recursive: true }));

/** Wrangler would take seconds to bundle worker.js again, so that is turned off. */
function harnessOf(configs: readonly string[]): TestHarness {
  const workers = configs.map((config, at) => {
    const isJson = config.startsWith('{');
    const configPath = join(directory, `${at}.${isJson ? 'jsonc' : 'toml'}`);
    const text = isJson
      ? config.replace('"own-worker"', `"w${at}", "no_bundle": true`)
      : config.replace('"own-worker"', `"w${at}"\nno_bundle = ${config.includes('worker.ts')}`);
    writeFileSync(configPath, text.replace('worker.ts', 'worker.js'));
    return { configPath };
  });
  return createTestHarness({ workers });
}

const changed = (from: string | RegExp, to = '') => toml.replace(from, to);
const dated = (date: string) => changed(/"2026.*\n.*/, `"${date}"`);
const boundTo = (name: string) => toml.replaceAll('RaftNode', name);
const unbound = (main: string, name = 'RaftNode') =>
  jsonc.replace('worker.ts', main).replace('["RaftNode"]', `["${name}"]`);
const migrations = /\[\[migrations.*?"\]/s;
/** These have an outcome. */
const calls = ['once', 'onceInTenant', 'transaction', 'default', 'tenant', 'admin'];
const embedded = [...calls, 'watch', 'rest', 'etcd'];
const otherWatches = ['etcdWatch', 'socket', 'etcdSocket'];
const bound = ['get', 'put'];
const works = /^works$/;
const noExport = /misconfigured.*export the class RaftNode/;
const noSqlite = /misconfigured.*new_sqlite_classes/;
const otherClass = /misconfigured.*set class_name to RaftNode/;

const setups: [name: string, config: string, expected: RegExp, paths?: string[]][] = [
  ['the configuration as JSON', jsonc, works],
  [
    'the configuration as JSON, with exports',
    jsonc.replace(/"migrations".*/, `"exports": { ${/"RaftNode": \{.*?\}/.exec(guide)} }`),
    works,
  ],
  ['the oldest date, and no flags', dated('2022-11-30'), works],
  ['a date without streams', dated('2022-11-29'), /misconfigured.*2022-11-30/, ['watch']],
  [
    'a date without URL.canParse',
    dated('2022-10-30').replace('worker.ts', 'no-can-parse.js'),
    /compatibility_date/,
  ],
  ['a misspelled binding', changed('RAFT_NODE', 'STORE'), works],
  [
    'no binding, and a date without ctx.exports',
    dated('2025-11-16').replace('RAFT_NODE', 'STORE'),
    /misconfigured.*enable_ctx_exports/,
    [...embedded, ...otherWatches],
  ],
  [
    'no binding, and the flag enable_ctx_exports',
    dated('2025-11-16')
      .replace('RAFT_NODE', 'STORE')
      .replace('[vars]', 'compatibility_flags = ["enable_ctx_exports"]\n[vars]'),
    works,
  ],
  [
    'no binding, and the flag disallow_importable_env',
    jsonc.replace('"compatibility_flags": [', '$&"disallow_importable_env", '),
    /misconfigured.*remove disallow_importable_env/,
  ],
  [
    'the binding, and the flag disallow_importable_env',
    changed('compatibility_flags = [', '$&"disallow_importable_env", '),
    works,
  ],
  [
    'no binding, and a wrong env',
    jsonc,
    /^not-applied misconfigured.*c\.env/,
    ['noEnv', 'ctxAsEnv', 'honoAsEnv'],
  ],
  ['no binding, and no migration', jsonc.replace(/"migrations": \[.*/, ''), noSqlite],
  ['no binding, and new_classes', jsonc.replace('new_sqlite_classes', 'new_classes'), noSqlite],
  ['no binding, and no export', unbound('no-export.js', 'Member'), noExport],
  ['no binding, and another class named RaftNode', unbound('other-class.js'), noExport],
  [
    'a variable instead of the binding',
    changed(/\[\[durable.*?RaftNode"/s).replace('[vars]', '[vars]\nRAFT_NODE = "RaftNode"'),
    /misconfigured.*the name RAFT_NODE is reserved/,
  ],
  ['no migration', changed(migrations), noSqlite],
  ['new_classes', changed('new_sqlite_classes', 'new_classes'), noSqlite],
  ['a class without fetch', boundTo('Rpc'), otherClass],
  ['a class that rejects the request', boundTo('Room'), otherClass],
  // A subclass could return this after a write, so the outcome of the first three calls stays unknown.
  ['a class that accepts the request', boundTo('Greeter'), otherClass, embedded.slice(3)],
  [
    'a script_name that is not running',
    changed('class_name = "RaftNode"', '$&\nscript_name = "absent"').replace(migrations, ''),
    /misconfigured.*script_name/,
    [...embedded, ...otherWatches],
  ],
  [
    'a script_name that runs in the same process',
    changed('class_name = "RaftNode"', '$&\nscript_name = "w0"').replace(migrations, ''),
    works,
  ],
  [
    'a service that is not running',
    jsonc.replace('{', `{ ${blockWith('"services"')},`),
    /^not-applied Worker "quorate" not found/,
    bound,
  ],
  ['no service binding', toml, /^not-applied undefined is not an HTTP URL or a binding/, bound],
];

describe('the first calls of a Worker with', () => {
  let harness: TestHarness;
  beforeAll(async () => {
    harness = harnessOf(setups.map(([, config]) => config));
    await harness.listen();
  }, 180_000);
  afterAll(() => harness.close());

  for (const [at, [name, , expected, paths = embedded]] of setups.entries())
    it(name, async () => {
      for (const path of paths) {
        const began = Date.now();
        const text = await (await harness.getWorker(`w${at}`).fetch(`/${path}`)).text();
        expect.soft(text, path).toMatch(expected);
        expect(text).not.toMatch(/^unknown/);
        if (expected !== works && calls.includes(path))
          expect.soft(text, path).toMatch(/^not-applied/);
        if (expected !== works) expect.soft(Date.now() - began, path).toBeLessThan(5_000);
      }
    });

  it('a missing flag or an old date log what to change', () => {
    const log = harness.getLogs().map(({ message }) => message);
    expect(log).toContainEqual(expect.stringContaining('add enable_request_signal'));
    expect(log).toContainEqual(expect.stringContaining('compatibility_date is too old'));
  });
});

it.each([
  ['no main', changed(/^main.*/m), /entry-point/],
  [
    'a misspelled flag',
    changed('global_fetch_strictly_public', 'strictly_public'),
    /strictly_public/,
  ],
  ['no class_name', changed(/^class_name.*/m), /class_name/],
  ['a misspelled class_name', changed('"RaftNode"', '"Raftnode"'), /not exported.*Raftnode/],
  ['no export', changed('worker.ts', 'no-class.js'), /not exported.*RaftNode/],
  ['a misspelled migration', changed('["RaftNode"]', '["Raftnode"]'), /failed to start/],
  ['no default export', changed('worker.ts', 'no-default.js'), /failed to start|default export/],
  ['no tag', changed(/^tag.*/m), /tag/],
  [
    'migrations and exports',
    `${toml}[exports.Room]\ntype = "durable-object"\nstorage = "sqlite"`,
    /mutually exclusive/,
  ],
])('Wrangler refuses %s', async (_, config, expected) => {
  const harness = harnessOf([config.replace('worker.ts', 'stub.js')]);
  await expect(harness.listen().finally(() => harness.close())).rejects.toThrow(expected);
});
