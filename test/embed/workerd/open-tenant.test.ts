/** The defaults of `openTenant` (src/embed/open-tenant.ts). test/client has the strict client's own tests. */
import { env } from 'cloudflare:workers';
import { expect, it } from 'vitest';
import { connectAdmin } from '../../../client/entries/admin.ts';
import { Conflict } from '../../../client/index.ts';
import { openStore, openTenant, type TenantOptions } from '../../../src/worker.ts';

const { tenants } = connectAdmin(openStore(env), { strict: true });

it('creates no tenant unless create is true, and never takes a missing name for default', async () => {
  for (const name of [undefined, null, '', 'visitor', 'Not valid', { id: undefined }])
    for (const options of [{}, { create: 'false' }])
      await expect(
        openTenant(env, name as never, options as never).put('stray', 1),
      ).rejects.toMatchObject({ code: 'tenant-not-found' });
  expect(() => openTenant(env, undefined as never, { create: true })).toThrow(TypeError);
  expect(await tenants.get('visitor')).toBeNull();
  expect(await openTenant(env, 'default').get('stray')).toBeNull();
});

it('returns a strict client, by name or by ID', async () => {
  await openTenant(env, 'open-new', { create: true }).put('seat', 'ann');
  const { id } = await tenants.create('open-shop');
  await openTenant(env, 'open-shop').put('seat', 'ann');
  const db = openTenant(env, { id });
  await expect(db.put('seat', 'bob', { ifRevision: 0 })).rejects.toBeInstanceOf(Conflict);
  await expect(db.put('seat', 'bob', { ifRevision: undefined })).rejects.toThrow('?? 0');
});

it('makes once the default unless that is turned off', async () => {
  class Cheap {
    readonly #isOnce = false;
    get once() {
      return this.#isOnce;
    }
  }
  const settingsOf = (options?: TenantOptions) =>
    Reflect.get(openTenant(env, 'default', options), 'calls').settings;
  for (const options of [undefined, { once: undefined }])
    expect(settingsOf(options)).toMatchObject({ once: true, strict: true });
  for (const options of [{ once: false }, new Cheap()])
    expect(settingsOf(options)).toMatchObject({ once: false, strict: true });
});

it.each([
  { token: 'a' },
  { token: undefined },
  { tenant: 'a' },
  { strict: false },
  { crate: true },
])('refuses the option %o', (options) => {
  const message = `openTenant() has no option "${Object.keys(options)}"`;
  for (const given of [options, Object.create(options)])
    expect(() => openTenant(env, 'default', given)).toThrow(message);
});

it("a transaction's toJSON decides what the store sends", async () => {
  const jsonAs = (json: object) => Object.create({ toJSON: () => json });
  const put = jsonAs({ type: 'put', key: 'built', value: '1' });
  await openStore(env).txn(
    jsonAs({ else: [put], compare: [{ key: 'built', target: 'version', value: 1 }] }),
  );
  expect(await openStore(env).get('built')).toMatchObject({ value: '1' });
});

it("the store's methods apply inherited options", async () => {
  const store = openStore(env);
  const inherited = (fields: object) => Object.create({ ...fields, description: 'not an option' });
  const { revision } = await store.put('inherited', '1');
  const conflict = { code: 'precondition-failed' };
  await expect(store.put('inherited', '2', inherited({ if_match: 1 }))).rejects.toMatchObject(
    conflict,
  );
  await expect(store.delete('inherited', inherited({ if_match: 1 }))).rejects.toMatchObject(
    conflict,
  );
  for (let sent = 0; sent < 2; sent++)
    await store.increment('inherited', inherited({ idempotency_key: 'a', by: 2 }));
  const compare = [{ key: 'inherited', target: 'version', value: 0 }];
  const unrelated = inherited({ op: 'mine', by: 'ann', ttl: 60, max: 3 });
  const then = [Object.assign(unrelated, { type: 'delete', key: 'inherited' })];
  expect(await store.txn(inherited({ compare, then }))).toMatchObject({ succeeded: false });
  expect(await store.get('inherited', inherited({ revision }))).toMatchObject({ value: '1' });
  expect(await store.list(inherited({ prefix: 'inherited' }))).toMatchObject({
    items: [{ value: '3' }],
  });
  then[0] = Object.assign(inherited({ max: 3 }), { type: 'increment', key: 'inherited' });
  expect(await store.txn({ then })).toMatchObject({ results: [{ exceeded: true }] });
});
