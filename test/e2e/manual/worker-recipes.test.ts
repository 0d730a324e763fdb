// @module-tag long
/** The recipes in docs/develop/worker-recipes.md run unchanged, against services that fail at first. */
import { readFileSync } from 'node:fs';
import { setTimeout } from 'node:timers/promises';
import { build } from 'esbuild';
import { convertV4MiniflareOptions, Miniflare, Response } from 'miniflare';
import { afterAll, beforeAll, describe, expect, it } from 'vitest';
import { type Client, connect } from '../../../client/index.ts';
import { msOf } from '../../../client/util/time.ts';
import { readCompatibility, workerBuild } from '../../../scripts/build-worker.ts';
import { waits } from '../../support/waits.ts';

const page = readFileSync('docs/develop/worker-recipes.md', 'utf8');
const blocks = [...page.matchAll(/```js\n([\s\S]*?)```/g)].map(([, code = '']) => code);
const names = ['token', 'webhook', 'job', 'checked'];
const recipes = blocks.join('');
const contents = `${names.reduce((code, name) => code.replace('export default', `const ${name} =`), recipes)}
  import { openStore } from 'quorate/worker';
  const restock = { fetch: async (_, env) => new Response((await env.FLOW.create({ params: { amount: 5 } })).id) };
  const sync = { fetch: (_, env) => job.scheduled({}, env).then(() => new Response('ok')) };
  /** Holds the lock until it gets an event, which may make it fail. */
  export class Slow extends Restock {
    run(event, step) {
      const sleep = async () => {
        const { payload } = await step.waitForEvent('wait', { type: 'go' });
        if (payload.fails) throw new Error('the supplier has failed');
      };
      return super.run(event, { do: (...args) => step.do(...args), sleep });
    }
  }
  const slow = {
    async fetch(request, env) {
      const { id, call, arg } = await request.json();
      if (!call) return Response.json((await env.SLOW.create({ id, params: { amount: 1 } })).id);
      return Response.json((await (await env.SLOW.get(id))[call](...(arg ? [arg] : []))) ?? null);
    },
  };
  const v1 = { fetch: (request, env) => openStore(env).fetch(request.url, request) };
  export default {
    fetch: (request, env, ctx) => ({ ${names}, restock, sync, slow, v1 })[request.url.split('/')[3]]
      .fetch(request, env, ctx).catch(() => new Response('failed', { status: 500 })),
  };`;

let miniflare: Miniflare;
let url: string;
let db: Client;
/** The bodies of the POST requests that the Worker has sent. The first one fails. */
const posted: string[] = [];
let revoked = '';
let [open, openMax] = [0, 0];

beforeAll(async () => {
  const stdin = { contents, resolveDir: workerBuild.absWorkingDir };
  const alias = {
    'quorate/client': './client/index.ts',
    'quorate/worker': './src/worker.ts',
  };
  const { outputFiles } = await build({ ...workerBuild, stdin, alias });
  const { date, flags } = await readCompatibility();
  miniflare = new Miniflare(
    convertV4MiniflareOptions({
      name: 'recipes',
      modules: [{ type: 'ESModule', path: 'recipes.js', contents: outputFiles[0]?.text ?? '' }],
      compatibilityDate: date,
      compatibilityFlags: [...flags],
      cf: false,
      bindings: {
        TOKEN_URL: 'http://tokens.invalid',
        API_URL: 'http://api.invalid',
        QUORATE_API_TOKEN: 'sesame',
      },
      durableObjects: { RAFT_NODE: { className: 'RaftNode', useSQLite: true } },
      workflows: {
        FLOW: { name: 'flow', className: 'Restock' },
        SLOW: { name: 'slow', className: 'Slow' },
      },
      async outboundService(request) {
        const authorization = request.headers.get('authorization');
        if (request.method === 'GET')
          return new Response(authorization, { status: authorization === revoked ? 401 : 200 });
        const status = posted.push(await request.text()) === 1 ? 503 : 200;
        openMax = Math.max(openMax, ++open);
        await setTimeout(50);
        open -= 1;
        const access_token = revoked ? 'renewed' : 'access';
        return Response.json(
          { access_token, refresh_token: 'second', expires_in: 600 },
          { status },
        );
      },
    }),
  );
  url = (await miniflare.ready).origin;
  db = connect(url);
  await db.put('oauth/refresh', 'first', { once: true, timeout: '60s' });
});
afterAll(() => miniflare.dispose());

async function sendFour(path: string, body?: object): Promise<string[]> {
  posted.length = 0;
  const send = async () =>
    (await fetch(url + path, { method: 'POST', body: JSON.stringify(body ?? {}) })).text();
  return (await Promise.all([1, 2, 3, 4].map(send))).sort();
}

it('a token is refreshed once after a failed refresh', async () => {
  expect(await sendFour('/token')).toEqual([...Array(3).fill('Bearer access'), 'failed']);
  expect(posted).toEqual(Array(2).fill('grant_type=refresh_token&refresh_token=first'));
  expect((await db.get('oauth/refresh'))?.text()).toBe('second');
});

it('a revoked token is refreshed once, and kept for most of its lifetime', async () => {
  revoked = 'Bearer access';
  posted.splice(0, Infinity, 'no failure');
  const call = async () => (await fetch(`${url}/token`)).text();
  expect(await Promise.all([1, 2, 3, 4, 5].map(call))).toEqual(Array(5).fill('Bearer renewed'));
  expect(posted.slice(1)).toEqual(['grant_type=refresh_token&refresh_token=second']);
  const lease = (await db.get('oauth/access'))?.lease;
  expect((await db.leases.list()).find(({ id }) => id === lease)?.grantedTtl).toBe(540);
});

it.each([undefined, null, '', {}])('a webhook with the ID %j is refused', async (id) => {
  expect(await sendFour('/webhook', { id, order: 'book' })).toEqual(Array(4).fill('missing ID'));
  expect(posted).toEqual([]);
});

it('a webhook is handled once after a failed handler', async () => {
  expect(await sendFour('/webhook', { id: '17', order: 'book' })).toEqual([
    'failed',
    'ok',
    'ok',
    'ok',
  ]);
  expect(posted).toEqual(['book', 'book']);
});

it('concurrent Workflows lose no update', async () => {
  await sendFour('/restock');
  const state = async () => [(await db.get('stock'))?.json(), await db.locks()];
  await expect.poll(state, { timeout: waits.recovery, interval: 500 }).toEqual([20, []]);
});

it("a caller has only its token's permissions", async () => {
  const statusWith = async (token?: string) =>
    (await fetch(`${url}/checked`, { headers: token ? { authorization: `Bearer ${token}` } : {} }))
      .status;
  const tokenFor = async (scope: string) => {
    const init = { method: 'POST', body: JSON.stringify({ scope }) };
    return ((await (await fetch(`${url}/v1/tokens`, init)).json()) as { token: string }).token;
  };
  const tokens = [undefined, 'wrong', await tokenFor('read'), await tokenFor('write')];
  expect(await Promise.all(tokens.map(statusWith))).toEqual([401, 401, 403, 200]);
  expect((await db.get('visits'))?.json()).toBe(1);
});

describe('a Workflow that holds the lock', () => {
  const recovery = { timeout: waits.recovery, interval: 250 };
  async function begin(id: string) {
    const send = async (call?: string, arg?: object) =>
      (
        await fetch(`${url}/slow`, { method: 'POST', body: JSON.stringify({ id, call, arg }) })
      ).json();
    await send();
    await expect.poll(() => db.locks(), recovery).toHaveLength(1);
    const reaches = (status: string) =>
      expect.poll(() => send('status'), recovery).toMatchObject({ status });
    return { send, reaches };
  }

  it('keeps it while it is paused', async () => {
    const before = Number((await db.get('stock'))?.text() ?? 0);
    const { send, reaches } = await begin('paused');
    await send('pause');
    await reaches('paused');
    // A `finally` would release the lock now.
    await setTimeout(1_000);
    expect(await db.locks()).toHaveLength(1);
    await send('resume');
    await send('sendEvent', { type: 'go', payload: {} });
    await reaches('complete');
    expect([(await db.get('stock'))?.json(), await db.locks()]).toEqual([before + 1, []]);
  });

  it('releases it when it fails', async () => {
    const { send, reaches } = await begin('failing');
    await send('sendEvent', { type: 'go', payload: { fails: true } });
    await reaches('errored');
    await expect.poll(() => db.locks()).toEqual([]);
  });

  it("waits for it less long than a step's default timeout", () => {
    const [, wait = ''] = /acquireLock\(.*wait: '(\w+)'/.exec(page) ?? [];
    expect(msOf(wait as never)).toBeLessThan(msOf('10m'));
  });
});

it('a job leaves a connection free for its renewals', async () => {
  await Promise.all(Array.from({ length: 20 }, (_, n) => db.put(`customers/${n}`, n)));
  posted.splice(0, Infinity, 'no failure');
  openMax = 0;
  expect(await (await fetch(`${url}/sync`)).text()).toBe('ok');
  expect(new Set(posted.slice(1)).size).toBe(20);
  expect(openMax).toBeLessThanOrEqual(5);
});

it('a job does not record a sync that has failed', async () => {
  await db.put('customers/0', 0);
  await db.delete('synced');
  posted.length = 0;
  expect(await (await fetch(`${url}/sync`)).text()).toBe('failed');
  expect(await db.get('synced')).toBeNull();
});
