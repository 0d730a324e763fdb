import { env, exports } from 'cloudflare:workers';
import { connectAdmin } from 'quorate/client/admin';
import { loseNextResponse, refuseNextCalls, takeLeaderAway } from 'quorate/testing/faults';
import { openStore, openTenant } from 'quorate/worker';
import { expect, it } from 'vitest';
import './worker.ts';

const { default: worker } = exports as unknown as { default: Fetcher };
const post = (path: string, headers: HeadersInit, json: unknown) =>
  worker.fetch(`http://localhost${path}`, { method: 'POST', headers, body: JSON.stringify(json) });

async function signUp() {
  const account = { accountKey: crypto.randomUUID(), name: 'Ann' };
  const response = await post('/signup', { authorization: 'Bearer welcome' }, account);
  const cookie = response.headers.get('set-cookie')?.split(';')[0] ?? '';
  const tenant = await response.json<{ id: string }>();
  const store = openStore(env, tenant);
  return {
    tenant,
    pay: async (id: string) => (await post('/my/payments', { cookie }, { id, amount: 30 })).status,
    credits: async () => (await openTenant(env, tenant).get('account/credits'))?.json(),
    leader: async () =>
      (await (await store.fetch('http://quorate/v1/status')).json<{ leader: number }>()).leader,
  };
}

it('charges once if a payment whose response was lost is retried with its ID', async () => {
  const { pay, credits } = await signUp();
  const id = crypto.randomUUID();
  loseNextResponse();
  expect([await pay(id), await pay(id)]).toEqual([503, 200]);
  expect(await credits()).toBe(70);
});

it('charges twice if the retry has a new ID', async () => {
  const { pay, credits } = await signUp();
  loseNextResponse();
  expect([await pay(crypto.randomUUID()), await pay(crypto.randomUUID())]).toEqual([503, 201]);
  expect(await credits()).toBe(40);
});

it('charges nothing during an outage', async () => {
  const { pay, credits } = await signUp();
  refuseNextCalls();
  expect(await pay(crypto.randomUUID())).toBe(503);
  expect(await credits()).toBe(100);
});

it('takes a payment while the members elect a new leader', async () => {
  const { tenant, pay, credits, leader } = await signUp();
  // These tests create tenants with one member, which is faster.
  await connectAdmin(openStore(env)).tenants.update(tenant.id, { size: 3 });
  const before = await leader();
  await takeLeaderAway(env, tenant);
  expect(await pay(crypto.randomUUID())).toBe(201);
  expect(await credits()).toBe(70);
  expect([1, 2, 3].filter((member) => member !== before)).toContain(await leader());
});
