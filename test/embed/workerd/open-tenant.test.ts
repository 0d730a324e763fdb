/** The defaults of `openTenant` (src/embed/open-tenant.ts). test/client has the client's own tests. */
import { env } from 'cloudflare:workers';
import * as v from 'valibot';
import { describe, expect, it, vi } from 'vitest';
import { connectAdmin } from '../../../client/entries/admin.ts';
import { Conflict, connect } from '../../../client/index.ts';
import { openStore, openTenant, type TenantOptions } from '../../../src/worker.ts';

const { tenants } = connectAdmin(openStore(env));

it('creates no tenant unless create is true, and never takes a missing name for default', async () => {
  for (const name of [undefined, null, '', 'visitor', 'Not valid', { id: undefined }])
    for (const options of [{}, { create: false }])
      await expect(
        openTenant(env, name as never, options as never).put('stray', 1),
      ).rejects.toMatchObject({ code: 'tenant-not-found' });
  expect(() => openTenant(env, undefined as never, { create: true })).toThrow(TypeError);
  expect(() => openTenant(env, 'visitor', { create: 'false' as never })).toThrow('"create"');
  expect(await tenants.get('visitor')).toBeNull();
  expect(await openTenant(env, 'default').get('stray')).toBeNull();
});

it('returns a client, by name or by ID', async () => {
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
    expect(settingsOf(options)).toMatchObject({ once: true });
  for (const options of [{ once: false }, new Cheap()])
    expect(settingsOf(options)).toMatchObject({ once: false });
});

it.each([{ token: 'a' }, { token: undefined }, { tenant: 'a' }, { crate: true }])(
  'refuses the option %o',
  (options) => {
    const message = `openTenant() has no option "${Object.keys(options)}"`;
    for (const given of [options, Object.create(options)])
      expect(() => openTenant(env, 'default', given)).toThrow(message);
  },
);

describe('the option user', () => {
  const as = (user?: string, batch = false) =>
    openTenant(env, 'open-authors', { create: true, user, batch });

  async function authorsOf(prefix: string) {
    const authors: Record<string, string | null> = {};
    for await (const { who, events } of as().changes({ prefix }, { order: 'asc' }))
      for (const { key } of events) authors[key.slice(prefix.length)] = who;
    return authors;
  }

  it.each([false, true])("keeps each concurrent write's author, with batch: %s", async (batch) => {
    const prefix = `batch-${batch}/`;
    await as().get('created');
    await Promise.all(
      ['ann', 'bob', undefined].flatMap((user) => [
        as(user, batch).put(`${prefix}${user}-put`, 1, { once: false }),
        as(user, batch).put(`${prefix}${user}-once`, 1),
        as(user, batch).increment(`${prefix}${user}-count`, { once: false }),
        as(user, batch).transaction((tx) => tx.put(`${prefix}${user}-tx`, 1)),
      ]),
    );
    const authors = Object.entries(await authorsOf(prefix));
    expect(authors).toHaveLength(12);
    for (const [key, who] of authors)
      expect(who).toBe(key.startsWith('undefined') ? 'operator' : `person:${key.slice(0, 3)}`);
  });

  it('shares a once string with every other user', async () => {
    for (const user of [undefined, 'ann', 'bob'])
      expect(await as(user).increment('paid', { once: 'order-17' })).toMatchObject({ value: 1 });
  });

  it('restricts nothing', async () => {
    const db = as('ann');
    expect(await db.me()).toMatchObject({ scope: 'operator', expiresAt: null });
    const { revision } = await db.put('all/reverted', 1);
    await as('bob').put('all/reverted', 2);
    await db.revert({ key: 'all/reverted', at: revision });
    await db.withLock('locks/a', (lock) => lock.put('all/fenced', 1));
    await db.remember('all/remembered', () => 1);
    const lease = await as('bob').leases.grant('1m');
    await db.put('all/leased', 1, { lease });
    expect(Object.values(await authorsOf('all/'))).toEqual(Array(4).fill('person:ann'));
    await lease.end();
  });

  it('can attach any number of keys to a lease', async () => {
    const db = as('ann');
    const lease = await db.leases.grant('10m');
    for (let from = 0; from < 2_250; from += 125)
      await db.transaction((tx) => {
        for (let n = from; n < from + 125; n++) tx.put(`many/${n}`, '', { lease });
      });
    await lease.end();
    expect(await db.get('many/0')).toBeNull();
  });

  it.each(['', 7, 'a'.repeat(256)])('must be a short string, unlike %j', (user) => {
    expect(() => as(user as string)).toThrow('needs "user" as a string');
  });
});

describe('a burst of calls', { timeout: 120_000 }, () => {
  const outcomeOf = (call: Promise<unknown>) =>
    call.then(
      () => 'done',
      ({ code }) => code,
    );
  const countsOf = (outcomes: string[]) =>
    Object.fromEntries(
      [...Map.groupBy(outcomes, String)].map(([outcome, { length }]) => [outcome, length]),
    );
  /** Cloudflare's clock stands still until the next I/O. Without that, a slow loop would look like an ended request. */
  function stopClock() {
    const clock = vi.spyOn(performance, 'now').mockReturnValue(performance.now());
    setTimeout(() => clock.mockRestore(), 0);
  }
  /** Responds without a member, because these tests are about the client's timers. */
  const stub = {
    async fetch() {
      await scheduler.wait(0);
      return Response.json({ revision: 2, created: true });
    },
  };

  it('succeeds up to the length of the queue, and the other calls are refused', async () => {
    const db = openTenant(env, 'open-burst', { create: true, timeout: '100s' });
    await db.get('awake');
    stopClock();
    const puts = Array.from({ length: 10_100 }, (_, n) => outcomeOf(db.put(`key/${n}`, n)));
    expect(countsOf(await Promise.all(puts))).toEqual({ done: 10_064, 'queue-full': 36 });
    expect((await db.list({ prefix: 'key/' }, { keysOnly: true })).items).toHaveLength(10_064);
  });

  it('has the same limit if each put has a schema', async () => {
    const db = connect(stub, { timeout: '100s' });
    const schema = v.number();
    stopClock();
    const puts = Array.from({ length: 10_100 }, (_, n) => outcomeOf(db.put('key', n, { schema })));
    expect(countsOf(await Promise.all(puts))).toEqual({ done: 10_064, 'queue-full': 36 });
  });

  it('succeeds if each call is a transaction', async () => {
    const db = openTenant(env, 'open-burst-reads', { create: true, timeout: '100s' });
    await db.get('awake');
    const reads = Array.from({ length: 10_000 }, (_, n) =>
      outcomeOf(db.transaction((tx) => tx.get(`key/${n}`))),
    );
    expect(countsOf(await Promise.all(reads))).toEqual({ done: 10_000 });
  });

  it('is refused before the timers run out, if each call has a tick of its own', async () => {
    const db = connect(stub, { timeout: '100s' });
    const puts: Promise<string>[] = [];
    stopClock();
    for (let n = 0; n < 10_000; n++) {
      puts.push(outcomeOf(db.put('key', n)));
      for (let hop = 0; hop < 5; hop++) await undefined;
    }
    expect(countsOf(await Promise.all(puts))).toEqual({ done: 9_064, 'queue-full': 936 });
  });
});
