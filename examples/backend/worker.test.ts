import { createExecutionContext, createScheduledController } from 'cloudflare:test';
import { env } from 'cloudflare:workers';
import { connectAdmin } from 'quorate/client/admin';
import { openStore, openTenant } from 'quorate/worker';
import { afterAll, expect, it, vi } from 'vitest';
import worker from './worker.ts';

type Credential = Record<string, string>;

const { tenants } = connectAdmin(openStore(env));
const invited = { authorization: 'Bearer welcome' };

async function send(method: string, path: string, headers: Credential, json?: object) {
  const init = { method, headers, body: json ? JSON.stringify(json) : null };
  return worker.fetch(new Request(`https://app${path}`, init), env, createExecutionContext());
}

const hello = (credential: Credential) => send('GET', '/api/hello', credential);
const statusOf = async (credential: Credential) => (await hello(credential)).status;

async function keyIn(response: Response) {
  expect(response.status).toBe(201);
  expect(response.headers.get('cache-control')).toBe('no-store');
  const body = await response.json<{ customer: string; id: string; key: string }>();
  return { ...body, auth: { 'x-api-key': body.key } };
}

const signUp = (name: string) => send('POST', '/signup', invited, { name }).then(keyIn);

async function signIn(credential: Credential) {
  const { headers } = await send('POST', '/api/session', credential);
  return { cookie: headers.get('set-cookie')?.split(';')[0] ?? '' };
}

/** The clock only moves forward within a file. */
function advanceClock(ms: number) {
  vi.useFakeTimers({ toFake: ['Date'], now: Date.now() + ms });
}
afterAll(() => void vi.useRealTimers());

it('creates no tenant for a visitor who is not invited or invents a key', async () => {
  expect((await send('POST', '/signup', {}, { name: 'Eve' })).status).toBe(401);
  expect((await send('POST', '/signup', invited, {})).status).toBe(400);
  for (const key of ['', 'customer-1.secret', 'customer-?.secret', 'default.secret'])
    expect(await statusOf({ 'x-api-key': key })).toBe(401);
  expect(await tenants.get('customer-1')).toBeNull();
  expect((await send('GET', '/quorate/admin/tenants', invited)).status).toBe(401);
});

it('keeps the keys and flags of customers apart', async () => {
  const [ann, bob] = [await signUp('Ann'), await signUp('Bob')];
  await openTenant(env, ann.customer).put('flags/shout', true);
  expect((await send('DELETE', `/api/keys/${ann.id}`, bob.auth)).status).toBe(404);
  expect(await (await hello(ann.auth)).json()).toEqual({ greeting: 'HELLO, ANN' });
  expect(await (await hello(bob.auth)).json()).toEqual({ greeting: 'Hello, Bob' });
  expect(await statusOf({ 'x-api-key': bob.key.replace(bob.customer, ann.customer) })).toBe(401);
});

it('rejects a key and its sessions as soon as it is revoked', async () => {
  const { auth } = await signUp('Ann');
  const second = await keyIn(await send('POST', '/api/keys', auth, { name: 'CI' }));
  const all = [auth, second.auth, await signIn(second.auth)];
  expect(await Promise.all(all.map(statusOf))).toEqual([200, 200, 200]);
  await send('DELETE', `/api/keys/${second.id}`, auth);
  expect(await Promise.all(all.map(statusOf))).toEqual([200, 401, 401]);
});

it('rejects a customer who is suspended or has left', async () => {
  const { customer, auth } = await signUp('Ann');
  await tenants.update(customer, { state: 'suspended' });
  expect(await statusOf(auth)).toBe(403);
  await tenants.update(customer, { state: 'active' });
  expect((await send('DELETE', '/api/account', auth)).status).toBe(204);
  expect(await statusOf(auth)).toBe(401);
});

it('writes the daily report once, also if triggers overlap', async () => {
  await signUp('Ann');
  const controller = createScheduledController({ scheduledTime: new Date('2027-01-01') });
  await Promise.all([1, 2, 3].map(() => worker.scheduled(controller, env)));
  const report = await openTenant(env, 'default').get('reports/2027-01-01');
  expect(report?.version).toBe(1);
  expect(report?.json<{ customers: number }>().customers).toBeGreaterThan(0);
});

it('admits exactly 20 requests a minute for each customer', async () => {
  const [ann, bob] = [await signUp('Ann'), await signUp('Bob')];
  const statuses = await Promise.all(Array.from({ length: 25 }, () => statusOf(ann.auth)));
  expect(statuses.sort()).toEqual([...Array(20).fill(200), ...Array(5).fill(429)]);
  expect(Number((await hello(ann.auth)).headers.get('retry-after'))).toBeGreaterThan(0);
  expect(await statusOf(bob.auth)).toBe(200);
  advanceClock(61_000);
  expect(await statusOf(ann.auth)).toBe(200);
});

it('ends a session at sign-out, or after 30 idle minutes', async () => {
  const { auth } = await signUp('Ann');
  const [first, second] = [await signIn(auth), await signIn(auth)];
  await send('DELETE', '/api/session', first);
  expect([await statusOf(first), await statusOf(second)]).toEqual([401, 200]);
  for (const minutes of [20, 20]) {
    advanceClock(minutes * 60_000);
    expect(await statusOf(second)).toBe(200);
  }
  advanceClock(31 * 60_000);
  expect(await statusOf(second)).toBe(401);
});
