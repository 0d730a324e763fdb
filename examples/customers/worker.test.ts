import { createExecutionContext } from 'cloudflare:test';
import { env } from 'cloudflare:workers';
import { openTenant, type QuorateEnv } from 'quorate/worker';
import { expect, it, vi } from 'vitest';
import app from './worker.ts';

type Caller = Record<string, string>;
const invited = { authorization: 'Bearer welcome' };
const operator = { authorization: 'Bearer sesame' };
const tokyo = { continent: 'AS', country: 'JP', colo: 'NRT', longitude: '139.7' };

async function send(method: string, path: string, headers: Caller, json?: unknown) {
  const init = { method, headers, body: JSON.stringify(json) ?? null, cf: tokyo };
  return app.fetch(new Request(`https://app${path}`, init), env, createExecutionContext());
}
const statusOf = async (...request: Parameters<typeof send>) => (await send(...request)).status;
/** Values are served as bytes, for which `Response.json` logs a warning. */
const read = async (path: string, caller: Caller) =>
  JSON.parse(new TextDecoder().decode(await (await send('GET', path, caller)).arrayBuffer()));
const balancePath = '/my/store/v1/kv/account/credits';
const pay = (caller: Caller, amount: unknown, id = crypto.randomUUID()) =>
  statusOf('POST', '/my/payments', caller, { id, amount });

async function signUp(accountKey = crypto.randomUUID()) {
  const response = await send('POST', '/signup', invited, { accountKey, name: 'Ann' });
  expect([response.status, response.headers.get('cache-control')]).toEqual([200, 'no-store']);
  const session = { cookie: response.headers.get('set-cookie')?.split(';')[0] ?? '' };
  return { ...(await response.json<{ id: string }>()), accountKey, session };
}

it('creates one tenant near the customer, however often the sign-up is sent', async () => {
  const accountKey = crypto.randomUUID();
  expect(await statusOf('POST', '/signup', {}, { accountKey, name: 'Eve' })).toBe(401);
  const [{ id, session }] = await Promise.all([signUp(accountKey), signUp(accountKey)]);
  await pay(session, 30);
  expect(await read(balancePath, (await signUp(accountKey)).session)).toBe(70);
  expect(await read('/admin/customers', operator)).toMatchObject([{ id, state: 'active' }]);
  expect(await read(`/quorate/t/${id}/v1/status`, operator)).toMatchObject({
    members: [{ region: expect.stringMatching(/^apac/) }],
  });
});

it('signs in only with the key of an existing account, and ends a session on the server', async () => {
  const { id, accountKey, session } = await signUp();
  expect(await statusOf('POST', '/signin', {}, { accountKey: crypto.randomUUID() })).toBe(401);
  expect(await statusOf('POST', '/my/signout', session)).toBe(204);
  expect([await pay(session, 1), await statusOf('GET', balancePath, session)]).toEqual([401, 401]);
  const response = await send('POST', '/signin', {}, { accountKey });
  expect(await response.json()).toEqual({ id });
  expect(await pay({ cookie: response.headers.get('set-cookie')?.split(';')[0] ?? '' }, 1)).toBe(
    201,
  );
});

it('charges a valid payment once, and never overdraws', async () => {
  const { id: tenantId, session } = await signUp();
  for (const amount of [-5, 0, 1.5, '5', 2 ** 53]) expect(await pay(session, amount)).toBe(400);
  const id = crypto.randomUUID();
  const twice = await Promise.all([pay(session, 60, id), pay(session, 60, id)]);
  expect(twice.sort()).toEqual([200, 201]);
  const declined = crypto.randomUUID();
  expect([await pay(session, 1, id), await pay(session, 60, declined)]).toEqual([409, 402]);
  expect(await read('/my/export', session)).toEqual({
    'account/credits': 40,
    'account/profile': { name: 'Ann' },
    [`payments/${id}`]: { amount: 60 },
    [`payments/${declined}`]: { amount: 60, declined: true },
  });
  await openTenant(env as QuorateEnv, { id: tenantId }).put('account/credits', 100);
  expect(await pay(session, 60, declined)).toBe(402);
});

it('lets a customer only read, and only from this site', async () => {
  const { session } = await signUp();
  expect(await statusOf('PUT', balancePath, session, 1_000)).toBe(403);
  expect(await statusOf('POST', '/my/store/v1/tokens', session, { scope: 'admin' })).toBe(403);
  expect(await statusOf('GET', '/admin/customers', session)).toBe(401);
  expect(await statusOf('GET', balancePath, { cookie: `${session.cookie}x` })).toBe(401);
  const foreign = { ...session, origin: 'https://other.example' };
  expect(await pay(foreign, 1)).toBe(403);
  expect(await statusOf('GET', '/my/store/v1/watch', { ...foreign, upgrade: 'websocket' })).toBe(
    403,
  );
  expect(await statusOf('GET', '/my/export', { ...session, 'sec-fetch-site': 'same-site' })).toBe(
    403,
  );
});

it("accepts an identity provider's redirect, and only the right token with symbols", async () => {
  const redirected = { 'sec-fetch-site': 'cross-site' };
  expect(await statusOf('GET', '/callback', redirected)).toBe(404);
  expect(await statusOf('POST', '/signup', { ...invited, ...redirected })).toBe(403);
  const init = { headers: { authorization: 'Bearer a$b!#' } };
  const listWith = async (QUORATE_API_TOKEN?: string) =>
    (await app.request('/admin/customers', init, { ...env, QUORATE_API_TOKEN })).status;
  expect([await listWith('a$b!#'), await listWith('a'), await listWith()]).toEqual([200, 401, 401]);
});

it("keeps working after the operator's changes, and logs whose payment failed", async () => {
  const { id, accountKey, session } = await signUp();
  await send('PATCH', `/quorate/admin/tenants/${id}`, operator, { labels: { plan: 'gold' } });
  expect((await signUp(accountKey)).id).toBe(id);
  await openTenant(env as QuorateEnv, { id }).put('account/credits', 'plenty');
  expect(await read('/my/export', session)).toMatchObject({ 'account/credits': 'plenty' });
  const log = vi.spyOn(console, 'error').mockImplementation(() => {});
  expect(await pay(session, 1)).toBe(503);
  expect(log.mock.calls.flat()).toContainEqual({ customer: id });
  log.mockRestore();
});

it('lists a suspended customer, and refuses their payments and erasure', async () => {
  const { id, session } = await signUp();
  await send('PATCH', `/quorate/admin/tenants/${id}`, operator, { state: 'suspended' });
  expect(await pay(session, 1)).toBe(403);
  expect(await statusOf('DELETE', '/my/account', session)).toBe(403);
  expect(await read('/admin/customers', operator)).toContainEqual(
    expect.objectContaining({ id, state: 'suspended' }),
  );
});

it('erases a customer with the backups, and leaves the others alone', async () => {
  const [ann, bob] = [await signUp(), await signUp()];
  const hasBackup = async ({ id }: { id: string }) =>
    Boolean((await (env as QuorateEnv).QUORATE_BACKUPS?.list({ prefix: id }))?.objects.length);
  const backups = () => Promise.all([ann, bob].map(hasBackup));
  await send('POST', '/quorate/admin/backups', operator);
  await expect.poll(backups, { timeout: 50_000 }).toEqual([true, true]);
  await expect
    .poll(() => statusOf('DELETE', '/my/account', ann.session), { timeout: 50_000 })
    .toBe(204);
  expect(await backups()).toEqual([false, true]);
  expect(await statusOf('POST', '/signin', {}, { accountKey: ann.accountKey })).toBe(401);
  await signUp(ann.accountKey);
  expect([await pay(ann.session, 1), await pay(bob.session, 1)]).toEqual([401, 201]);
});
