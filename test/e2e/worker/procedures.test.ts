// @module-tag long
/** Procedures in a whole Worker on workerd, also beside members of the last release. test/client/transaction has their rules. */
import { readFileSync } from 'node:fs';
import { expect, it } from 'vitest';
import { connect } from '../../../client/index.ts';
import type { MemberStatus } from '../../../src/common/protocol/member.ts';
import { baseRulesVersion } from '../../../src/kv/common/rules-versions.ts';
import { mixedWorker, type Stage } from '../../support/mixed-worker.ts';
import { type Server, withServer } from '../../support/server.ts';

const [, documented = ''] =
  /```ts\n(.*?)```/s.exec(readFileSync('docs/develop/procedures.md', 'utf8')) ?? [];
/** The manual's Worker at /buy, with a user's name as the order. Quorate's API serves every other path. */
const application = `${documented.replace('export default', 'const shop =').replace('request.url', "request.url, 'http://shop'").replace("'default')", "'default', { user: orderId, timeout: '2m' })")}
  import service from 'quorate/worker';
  export default { fetch: (request, ...rest) => (request.url.includes('/buy?') ? shop : service).fetch(request, ...rest) };`;

const upgraded: Stage = { released: [], router: 'present' };

const buyer = (server: Server) => async (order: string | number) =>
  (await fetch(`${server.url}/buy?order=${order}`)).json();
const numbers = (count: number) => Array.from({ length: count }, (_, n) => n + 1);

const membersOf = async ({ url }: Server) =>
  (await (await fetch(`${url}/v1/status`)).json<{ members: MemberStatus[] }>()).members;
const rulesOf = async (server: Server) =>
  Math.max(...(await membersOf(server)).map(({ rules }) => rules?.applied ?? 0));

it("the manual's procedure sells out in a rush, each call has its author, and no URL starts one", async () => {
  const worker = () => mixedWorker(upgraded, application);
  await withServer({ worker }, async (server) => {
    const db = connect(server.url);
    await db.put('sold', 0);
    const results = await Promise.all(numbers(150).map(buyer(server)));
    expect(results.filter(Number).sort((a, b) => Number(a) - Number(b))).toEqual(numbers(100));
    expect(results.filter((result) => result === 'Sold out')).toHaveLength(50);
    expect([await rulesOf(server), server.log()]).toEqual([
      baseRulesVersion,
      expect.not.stringContaining('ran in its caller'),
    ]);
    for await (const { who, events } of db.changes({ prefix: 'orders/' }))
      expect(who).toBe(`person:${events[0]?.key.slice('orders/'.length)}`);
    const init = {
      method: 'POST',
      headers: { 'idempotency-key': 'a' },
      body: '{"name":"buy","input":"{}","strict":true,"wait":true}',
    };
    for (const path of ['/procedure', '/v1/procedure', '/t/default/procedure'])
      expect((await fetch(server.url + path, init)).status).toBe(404);
  });
});

it('a procedure takes effect once in every pairing with the last release', async () => {
  const rolledBack: Stage = { released: [1, 2, 3], router: 'released' };
  const stages: Stage[] = [
    { ...rolledBack, router: 'present' },
    { ...upgraded, released: [3] },
    upgraded,
    { ...rolledBack, router: 'present' },
  ];
  let stage = rolledBack;
  await withServer({ worker: () => mixedWorker(stage, application) }, async (server) => {
    await connect(server.url).put('sold', 0);
    for (const [at, next] of stages.entries()) {
      stage = next;
      await server.restart();
      // Each stage repeats the earlier orders, which keep their tickets.
      for (const order of numbers(at + 1)) expect(await buyer(server)(order)).toBe(order);
    }
    expect((await connect(server.url).get('sold'))?.json()).toBe(stages.length);
  });
}, 240_000);

const hotel = `import { procedure } from 'quorate/client';
  import service, { openTenant, withProcedures } from 'quorate/worker';
  import { env } from 'cloudflare:workers';
  const works = {
    async book(tx, guest) {
      const { items } = await tx.list({ prefix: 'room/' });
      tx.put('room/' + guest, '');
      return items.length + 1;
    },
    async hash(tx, text) {
      const { byteLength } = await crypto.subtle.digest('SHA-256', new TextEncoder().encode(text));
      tx.put('hashed', byteLength);
      return byteLength;
    },
    async stray(tx) {
      tx.get('a').then(async () => { for (let n = 0; n < 1000; n++) await n; tx.put('stray', 1); }).catch(() => {});
      await tx.get('b');
      tx.put('strayed', 1);
    },
    async slip(tx) {
      await openTenant(env, 'default').get('settings');
      tx.put('slipped', 1);
      return 1;
    },
  };
  const listed = Object.fromEntries(Object.entries(works).map(([name, work]) => [name, procedure(name, work)]));
  export class RaftNode extends withProcedures(...Object.values(listed)) {}
  export default { async fetch(request, env, ctx) {
    const [, name, input] = new URL(request.url, 'http://hotel').pathname.split('/');
    if (!listed[name]) return service.fetch(request, env, ctx);
    const db = openTenant(env, 'default', { timeout: '2m' });
    return Response.json(await listed[name](db, input).catch((error) => error.code));
  } };`;

const caller = (server: Server) => async (path: string) =>
  (await fetch(`${server.url}/${path}`)).json<number>();

// A stall of the machine can elect a member of the last release, which lists no procedures.
const retry = { count: 2, condition: /the leader has changed/ };

it('followers of the last release apply lists of pending writes', { retry }, async () => {
  const worker = () => mixedWorker({ ...upgraded, released: [2, 3] }, hotel);
  await withServer({ worker }, async (server) => {
    await connect(server.url).put('settings', '');
    const counts = await Promise.all(numbers(60).map((guest) => caller(server)(`book/${guest}`)));
    expect(counts.sort((a, b) => a - b)).toEqual(numbers(60));
    const terms = (await membersOf(server)).map(({ term }) => term);
    expect(Math.max(...terms), 'the leader has changed').toBe(1);
    expect(server.log()).not.toContain('ran in its caller');
  });
});

it('a wait for db or a late write fails', async () => {
  await withServer({ worker: () => mixedWorker(upgraded, hotel) }, async (server) => {
    const call = caller(server);
    await connect(server.url).put('settings', '');
    for (const _ of numbers(5))
      expect([await call('hash/a'), await call('slip/a')]).toEqual([32, 'invalid-value']);
    expect(await call('stray/a')).toBe('invalid-value');
    await expect.poll(() => server.log()).toContain('await every function that uses it');
    expect(server.log()).not.toContain('ran in its caller');
  });
});
