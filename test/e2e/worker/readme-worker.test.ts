/**
 * Runs Workers that embed Quorate, bundled as wrangler bundles them. package.test.ts also runs the
 * session Worker from the installed package.
 */
import { copyFileSync, mkdirSync, mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs';
import { tmpdir } from 'node:os';
import { join, resolve } from 'node:path';
import { build, type Plugin } from 'esbuild';
import { convertV4MiniflareOptions, Miniflare } from 'miniflare';
import { afterAll, beforeAll, describe, expect, it, onTestFinished } from 'vitest';
import {
  buildWorkerModules,
  withoutDocComments,
  workerBuild,
} from '../../../scripts/build-worker.ts';
import { sessionWorker } from '../../support/documented-workers.ts';

/** A copy of the package, which imports itself by name. */
const directory = mkdtempSync(join(tmpdir(), 'quorate-embedded-'));
beforeAll(async () => {
  copyFileSync('package.json', join(directory, 'package.json'));
  await buildWorkerModules(join(directory, 'dist', 'worker'));
  mkdirSync(join(directory, 'dist', 'client'));
  const client = `export * from ${JSON.stringify(resolve('client/internal.ts'))};`;
  writeFileSync(join(directory, 'dist', 'client', 'index.js'), client);
});
afterAll(() => rmSync(directory, { recursive: true }));

const shippedClient: Plugin = {
  name: 'shipped-client',
  setup: ({ onLoad }) =>
    onLoad({ filter: /client.[\w-]+\.ts$/ }, ({ path }) => ({
      contents: withoutDocComments(readFileSync(path, 'utf8')),
      loader: 'ts',
    })),
};

async function bundle(contents: string): Promise<string> {
  const { outputFiles } = await build({
    ...workerBuild,
    stdin: { contents, loader: 'ts', resolveDir: directory },
    keepNames: true,
    plugins: [shippedClient],
    alias: {
      'quorate/client': './client/index.ts',
      'quorate/client/rate-limit': './client/entries/rate-limit.ts',
    },
  });
  return outputFiles[0]?.text ?? '';
}

function start(script: string, compatibilityDate = '2026-10-15'): Miniflare {
  const hasOther = script.includes('OtherNode');
  return new Miniflare(
    convertV4MiniflareOptions({
      name: 'app',
      modules: true,
      script,
      compatibilityDate,
      compatibilityFlags: ['enable_request_signal', 'global_fetch_strictly_public'],
      cf: false,
      serviceBindings: { SELF: 'app' },
      durableObjects: {
        RAFT_NODE: { className: 'RaftNode', useSQLite: true },
        ...(hasOther && { OTHER: { className: 'OtherNode', useSQLite: true } }),
      },
    }),
  );
}

it('the session Worker is small, keeps a session, and limits each visitor', async () => {
  const script = await bundle(sessionWorker());
  // An accidental import of the whole router exceeds this limit, and slows the Worker's startup.
  expect(Buffer.byteLength(script)).toBeLessThan(3_550_000);
  const worker = start(script);
  onTestFinished(() => worker.dispose());
  const url = await worker.ready;
  async function visit(ip: string, method: string, session = '') {
    const headers = { 'cf-connecting-ip': ip, 'x-session': session };
    const response = await fetch(url, { method, headers });
    if (response.status < 500) expect(response.headers.get('cache-control')).toBe('no-store');
    return { status: response.status, text: await response.text() };
  }
  // On a busy machine, the group's creation can outlast the limiter's timeout.
  await expect.poll(() => visit('192.0.2.1', 'GET')).toMatchObject({ status: 401 });

  const ann = '192.0.2.2';
  const { text: session } = await visit(ann, 'POST');
  expect(await visit(ann, 'GET', session)).toEqual({ status: 200, text: '{"cart":[]}' });
  expect(await visit(ann, 'DELETE', session)).toMatchObject({ status: 200 });
  for (let count = 4; count <= 20; count += 1)
    expect(await visit(ann, 'GET', session)).toMatchObject({ status: 401 });
  expect(await visit(ann, 'GET', session)).toMatchObject({ status: 429 });
  expect(await visit('192.0.2.3', 'POST')).toMatchObject({ status: 200 });
});

it('the transaction of the manual charges each customer once, and never overdraws', async () => {
  const [, example] =
    /```ts\n(.*?)```/s.exec(readFileSync('docs/develop/transactions.md', 'utf8')) ?? [];
  const worker = start(
    await bundle(`import { connect } from 'quorate/client';
      import { openStore, openTenant } from 'quorate/worker';
      export { RaftNode } from 'quorate/worker';
      async function pay(env, customerId, id, amount) { ${example} }
      export default {
        async fetch(request, env) {
          const stores = ['acme', 'globex'].map((name) => connect(openStore(env, name, { create: true })));
          for (const db of stores) await db.put('credits', 50);
          const paid = await Promise.allSettled(['acme', 'acme', 'globex'].map((name) => pay(env, name, 1, 30)));
          const repeated = paid.flatMap(({ reason }) => reason?.name ?? []);
          const refusal = await pay(env, 'acme', 2, 30).catch((error) => error.code);
          const nameless = await pay(env, undefined, 3, 30).catch((error) => error.code);
          const credits = await Promise.all(stores.map((db) => db.get('credits')));
          return Response.json([...repeated, refusal, nameless, ...credits.map((item) => item.json())]);
        },
      };`),
  );
  onTestFinished(() => worker.dispose());
  expect(await (await fetch(await worker.ready)).json()).toEqual([
    'Conflict',
    'counter-limit',
    'tenant-not-found',
    20,
    20,
  ]);
});

it('a Worker can import all that the source exports', { tags: 'long' }, async () => {
  const namesOf = async (path: string) => {
    const { metafile } = await build({ ...workerBuild, entryPoints: [path], metafile: true });
    return Object.values(metafile.outputs)[0]?.exports.toSorted();
  };
  const names = await namesOf(join(directory, 'dist', 'worker', 'all.js'));
  expect(names).toEqual(await namesOf('src/worker.ts'));
  expect(names).toEqual(expect.arrayContaining(['default', 'serviceAt', 'openStore']));
});

it('a bundler that also targets Node leaves out the router', { tags: 'long' }, async () => {
  const { metafile } = await build({
    ...workerBuild,
    stdin: { contents: `export { openTenant } from 'quorate/worker'`, resolveDir: directory },
    conditions: ['workerd'],
    platform: 'node',
    metafile: true,
  });
  const bundled = Object.keys(Object.values(metafile.outputs)[0]?.inputs ?? {}).join();
  expect(bundled).toContain('worker/tenant.js');
  expect(bundled).not.toContain('worker/router.js');
});

it('a Worker bundles self-hosting only if it exports an entry point for that', {
  tags: 'long',
}, async () => {
  const hasSelfHosting = async (names: string) => {
    const stdin = { contents: `export { ${names} } from 'quorate/worker'`, resolveDir: directory };
    const { outputFiles } = await build({ ...workerBuild, stdin });
    return outputFiles[0]?.text.includes('quorate-cluster-secret');
  };
  expect(await hasSelfHosting('default, KV, openTenant, RaftNode, serviceAt')).toBe(false);
  expect(await hasSelfHosting('PeerDoor, RaftNode')).toBe(true);
});

it('dist/worker/index.js needs no file outside its directory', { tags: 'long' }, async () => {
  const absWorkingDir = join(directory, 'dist', 'worker');
  const entryPoints = ['index.js'];
  const { metafile } = await build({ ...workerBuild, absWorkingDir, entryPoints, metafile: true });
  expect(Object.keys(metafile.inputs).filter((path) => path.includes('/'))).toEqual([]);
});

describe('concurrent calls of openStore', { tags: 'long' }, () => {
  const source = readFileSync(join(import.meta.dirname, 'batching-worker.js'), 'utf8');
  async function run(worker: Miniflare, scenario: string): Promise<unknown> {
    const response = await fetch(new URL(scenario, await worker.ready));
    if (!response.ok) throw new Error(await response.text());
    return response.json();
  }
  let script: string;
  let worker: Miniflare;
  beforeAll(async () => {
    script = await bundle(source);
    worker = start(script);
  });
  afterAll(() => worker.dispose());

  it('share a call with batch: true, which survives the cancellation of its sender', async () => {
    expect(await run(worker, 'cancel')).toEqual({ isShared: true, failed: 0, versions: [1] });
  });

  it('all have an unknown outcome if the reply is lost, and are not sent again', async () => {
    expect(await run(worker, 'lose')).toEqual({ outcomes: ['unknown'], versions: [1] });
  });

  it('see a write that was acknowledged while another read was in flight', async () => {
    expect(await run(worker, 'overtake')).toEqual(['old', 'new']);
  });

  it('never reach the store of another binding', async () => {
    expect(await run(worker, 'twoStores')).toEqual([['first'], ['second']]);
  });

  it.each([
    ['guarded', [1e6, 1]],
    ['guarded?lose', ['unknown']],
  ])('hold up to ten guarded gets, and count each once (%s)', async (scenario, results) => {
    const largestCall = expect.toSatisfy((size: number) => size > 1 && size <= 10);
    expect(await run(worker, scenario)).toEqual({ results, remaining: 74, largestCall });
  });

  it('are not sent for a visitor who has just been refused', async () => {
    // A stall adds one call for each second.
    const calls = expect.toSatisfy((count: number) => count >= 2 && count < 15);
    expect(await run(worker, 'flood')).toEqual({ admitted: 1, calls });
  });

  const unshared = { isShared: false, failed: 0, versions: [1] };

  it('share nothing between requests by default', async () => {
    expect(await run(worker, 'cancel?default')).toEqual(unshared);
  });

  it.each([
    ['with an old compatibility date', () => start(script, '2024-09-02')],
    ['without waitUntil', () => start(script.replace(/\bruntime\d*\.waitUntil\b/g, 'undefined'))],
  ])('share nothing %s', async (_, startOld) => {
    const old = startOld();
    onTestFinished(() => old.dispose());
    expect(await run(old, 'cancel')).toEqual(unshared);
  });
});
