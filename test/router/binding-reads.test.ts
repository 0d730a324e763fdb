// @module-tag nightly
/** The local reads of the binding `KV` in virtual time, at the moment that a distant write returns. */
import { transformSync } from 'esbuild';
import { expect, it, onTestFinished } from 'vitest';
import { type Bundle, bundleFile, compile } from '../../bench/app/bundle.ts';
import { Cloud } from '../../bench/app/cloud.ts';
import type { KvNamespace } from '../../client/entries/kv.ts';
import { releasedScript } from '../support/released-worker.ts';

type Class<T> = new (ctx: object, env: object) => T;
type Handler = { fetch(request: Request, env: object, ctx: object): Promise<Response> };

const vars = { API_TOKEN: 'secret', OPEN_DEFAULT: 'true', LOCATION_HINTS: '1=weur,2=eeur,3=enam' };
const present = await bundleFile('src/index.ts');
const released = compile(transformSync(releasedScript(), { format: 'cjs' }).code);

async function deploy(isReleased: (slot: number) => boolean) {
  const bundle: Bundle = (globals) => ({
    RaftNode: new Proxy(Object, {
      construct(_, [ctx, env]) {
        const code = isReleased(Number(ctx.id.name.split('/')[1])) ? released : present;
        return new (code(globals).RaftNode as Class<object>)(ctx, env);
      },
    }),
  });
  const cloud = new Cloud({ bundle, classes: { RAFT_NODE: 'RaftNode' }, vars });
  onTestFinished(() => cloud.close());

  /** Returns the HTTP API and the binding of one isolate. */
  async function isolateIn(region: 'weur' | 'apac') {
    const kv = Promise.withResolvers<KvNamespace>();
    const http = cloud.newIsolate(region, (globals) => {
      const { KV, default: router } = present(globals);
      const fetch: Handler['fetch'] = (request, env, ctx) => {
        kv.resolve(new (KV as Class<KvNamespace>)(ctx, env));
        return (router as Handler).fetch(request, env, ctx);
      };
      return { default: { fetch } };
    });
    await cloud.world.settle(http('/v1/kv/first'));
    return { http, kv: await kv.promise };
  }
  const europe = await isolateIn('weur');
  const body = JSON.stringify({ replicas: ['apac'], local_reads: true });
  const headers = { authorization: 'Bearer secret' };
  const patch = europe.http('/admin/tenants/default', { method: 'PATCH', headers, body });
  expect((await cloud.world.settle(patch)).ok).toBe(true);
  await cloud.world.pass(120_000);
  return { world: cloud.world, europe, asia: await isolateIn('apac') };
}

const lastOf = (count: number) => async (kv: KvNamespace) => {
  const keys = [...Array.from({ length: count - 1 }, (_, n) => `missing/${n}`), 'key'];
  return (await kv.getWithMetadata(keys)).get('key')?.value;
};
const fastReads: ((kv: KvNamespace) => Promise<unknown>)[] = [
  (kv) => kv.get('key'),
  async (kv) => (await kv.getWithMetadata('key')).metadata,
  async (kv) => (await kv.get(['missing', 'key'])).get('key'),
  async (kv) => (await kv.list({ prefix: 'k' })).keys[0]?.metadata,
  lastOf(64),
];

it.each([
  ['no member runs', () => false],
  ['the voters run', (slot: number) => slot <= 3],
  ['the replica runs', (slot: number) => slot > 3],
])('the binding reads current values if %s the last release', async (_, isReleased) => {
  const { world, europe, asia } = await deploy(isReleased);
  for (let n = 0; n < 12; n += 1) await world.settle(asia.kv.get('key'));
  const putOther = () => world.settle(europe.http('/v1/kv/other', { method: 'PUT', body: '1' }));
  for (const [n, read] of [...fastReads, lastOf(65)].entries()) {
    const value = String(n);
    await world.settle(europe.kv.put('key', value, { metadata: value }));
    expect(await world.settle(read(asia.kv))).toBe(value);
    await putOther();
    const startedAt = world.now;
    expect(await world.settle(read(asia.kv))).toBe(value);
    expect(world.now - startedAt < 50, `read ${n}`).toBe(fastReads.includes(read));
  }
  // An HTTP client of the same isolate sees the revision.
  const { revision } = (await (await putOther()).json()) as { revision: number };
  const [, got] = await world.settle(Promise.all([asia.kv.get('key'), asia.http('/v1/kv/key')]));
  expect(Number(got.headers.get('kv-revision'))).toBe(revision);
});
