/** How `quorate-client/admin` handles failures. test/embed/workerd/store.test.ts runs it against the service. */
import { expect, it } from 'vitest';
import { connectAdmin } from '../../client/entries/admin.ts';
import { json, lost, problem, type Responder } from './fake.ts';
import { simulated } from './simulated.ts';

const acme = { name: 'acme', id: 'acme', revision: 1, state: 'active' };

/** The last responder serves all further requests. */
function adminWith(...responders: Responder[]) {
  const urls: URL[] = [];
  const fetch = async (url: string) => {
    urls.push(new URL(url));
    return responders[Math.min(urls.length, responders.length) - 1]?.(undefined as never);
  };
  return { ...connectAdmin({ fetch }), urls };
}

it('repeats a creation until the tenant serves, and reports unfinished work', async () => {
  const notReady = problem(503, 'not-ready', { outcome: 'unknown' });
  const { tenants } = adminWith(notReady, json(acme, 202));
  expect(await tenants.create('acme')).toEqual({ ...acme, pending: true });
});

it('sends one creation key for each call, and none with ifNotExists', async () => {
  const keys: (string | null)[] = [];
  const fetch = async (_: string, init: RequestInit) => {
    const responder =
      keys.push(new Headers(init.headers).get('kv-creation-key')) === 1 ? lost : json(acme, 201);
    return responder(undefined as never);
  };
  const { tenants } = connectAdmin({ fetch });
  await tenants.create('acme');
  await tenants.create('acme');
  await tenants.create('acme', {}, { ifNotExists: true });
  const key = expect.stringMatching(/^[\w-]{16,64}$/);
  expect(keys).toEqual([key, keys[0], key, null]);
  expect(keys[2]).not.toBe(keys[0]);
});

it('repeats no other write whose outcome is unknown', async () => {
  const { tenants, tokens, urls } = adminWith(lost);
  const unknown = { outcome: 'unknown', retryable: false };
  await expect(tenants.update('acme', { size: 3 })).rejects.toMatchObject(unknown);
  await expect(tenants.delete('acme')).rejects.toMatchObject(unknown);
  await expect(tokens.create('acme', { scope: 'read' })).rejects.toMatchObject(unknown);
  await expect(tokens.revoke('acme', '1f')).rejects.toMatchObject(unknown);
  expect(urls).toHaveLength(4);
});

it('lists past an empty page, and throws at the end if a tenant was left out', async () => {
  const { tenants, urls } = adminWith(
    json({ items: [], next_cursor: 'abc', invalid: [{ error: 'tenants/abc is invalid' }] }),
    json({ items: [acme], next_cursor: null }),
  );
  const list = tenants.list({ label: 'plan=a&b', state: undefined });
  expect((await list.next()).value).toEqual(acme);
  await expect(list.next()).rejects.toThrow('tenants/abc is invalid');
  expect(urls[1]?.search).toContain('?label=plan%3Da%26b&cursor=abc&');
});

it('does not take the response of another service for a result', async () => {
  const foreign = { code: 'not-quorate' };
  await expect(adminWith(json({})).tenants.delete('acme')).rejects.toMatchObject(foreign);
  await expect(adminWith(json({}, 404)).tenants.get('acme')).rejects.toMatchObject(foreign);
});

it('sends nothing that would change another tenant or remove a limit by accident', async () => {
  const { tenants, urls } = adminWith(json(acme));
  const invalid = { code: 'invalid-value' };
  for (const name of ['', '..', undefined as never])
    await expect(tenants.delete(name)).rejects.toMatchObject(invalid);
  await expect(tenants.update('acme', { quota_bytes: Number.NaN })).rejects.toMatchObject(invalid);
  expect(urls).toEqual([]);
  expect(() => connectAdmin('https://kv.example.com/t/acme')).toThrow('omit the tenant');
});

// This comes last, because the clock stays virtual for the rest of the file.
it('says where ifNotExists belongs', () =>
  simulated(async ({ serve }) => {
    const { tenants } = connectAdmin({ fetch: serve }, { token: 'secret' });
    await tenants.create('acme');
    const message = expect.stringContaining('tenants.create(name, {}, { ifNotExists: true })');
    await expect(tenants.create('acme')).rejects.toMatchObject({
      code: 'tenant-exists',
      status: 409,
      message,
      details: { tenant: { name: 'acme' } },
    });
    const misplaced = tenants.create('acme', { ifNotExists: true } as never);
    await expect(misplaced).rejects.toMatchObject({ code: 'invalid-value', message });
  }));
