/** Options that are getters of a class, or inherited defaults, work like those of a plain object. */
// biome-ignore-all lint/suspicious/noThenProperty: `then` is a field of a transaction
// biome-ignore-all lint/suspicious/noExplicitAny: each call takes its options in several forms
import { describe, expect, test } from 'vitest';
import { connectAdmin } from '../../client/entries/admin.ts';
import { quorateProvider } from '../../client/entries/openfeature.ts';
import { fixedWindow, rateLimiter } from '../../client/entries/rate-limit.ts';
import { connect } from '../../client/index.ts';
import { problem } from './fake.ts';
import { inProcess } from './in-process.ts';

type Form = (fields: object) => any;

/** The getters read a private field, so they work only on the instance itself. */
const asInstance: Form = (fields) => {
  class Options {
    readonly #fields: any = fields;
    static {
      for (const name of Object.keys(fields))
        Object.defineProperty(Options.prototype, name, {
          get() {
            return (this as Options).#fields[name];
          },
        });
    }
  }
  return new Options();
};
const asDefaults: Form = (fields) => Object.create(Object.create(fields));

const signal = AbortSignal.abort();
const increment = { type: 'increment', key: 'k', by: 2 };
const compare = { key: 'k', target: 'version', op: '>', value: 1 };
const limits = { a: fixedWindow({ limit: 5, per: '1m' }) };

const calls: ((db: any, form: Form, service: any) => Promise<unknown>)[] = [
  (db, form) => db.get('k', form({ revision: 3, via: 'leader' })),
  (db, form) => db.get('k', form({ signal })),
  (db, form) => db.put('k', 1, form({ ifRevision: 3, once: 'a', ttl: '1m' })),
  (db, form) => db.touch('k', form({ ifRevision: 3, once: 'a', ttl: '1m' })),
  (db, form) => db.increment('k', form({ once: 'a', max: 3 })),
  (db, form) => db.increment('k', form({ signal })),
  (db, form) => db.delete('k', form({ ifRevision: 3, once: 'a' })),
  (db, form) => db.delete(form({ start: 'a', end: 'b' }), form({ once: 'a' })),
  (db, form) => db.delete(Object.assign(form({ end: 'b' }), { start: 'a' }), { once: 'a' }),
  (db, form) => db.delete({ prefix: 'k' }, form({ signal })),
  (db, form) => db.list(form({ prefix: 'k' }), form({ limit: 2, order: 'desc' })),
  (db, form) => {
    const then = [
      Object.assign(form({ by: 5, min: 0, max: 9, ttl: '1h' }), { type: 'increment', key: 'k' }),
      Object.assign(form({ ttl: '1h' }), { type: 'put', key: 'a', value: 1 }),
      Object.assign(form({ ttl: '1h' }), { type: 'touch', key: 'b' }),
      Object.assign(form({ end: 'd' }), { type: 'delete', start: 'c' }),
    ];
    return db.txn(form({ compare: [compare], then, all_or_nothing: true }), { once: 'a' });
  },
  (db, form) => db.watch(form({ prefix: 'k' }), form({ from: 3, only: 'put' })).next(),
  (db, form) => db.changes(form({ prefix: 'k', from: 2 }), form({ to: 3 })).next(),
  (db, form) => db.revert(form({ prefix: 'k', at: 1 }), form({ dryRun: true })),
  (db, form) => db.transaction(() => {}, form({ signal })),
  (db, form) => db.transaction((tx: any) => tx.list(form({ prefix: 'k' }), form({ limit: 2 }))),
  (db, form) => db.locks(form({ signal })),
  (db, form) => db.leases.list(form({ signal })),
  (db, form) =>
    quorateProvider(db, form({ prefix: 'inherited/', timeout: 'soon' })).resolveBooleanEvaluation(
      'a',
    ),
  (db, form) =>
    rateLimiter(db, { limits })
      .guard('a')
      .put('k', 1, form({ ttl: '1m' })),
  (_, form, service) => connect(service, form({ once: true, token: 'a', cf: 'here' })).get('k'),
  (db, form) => db.remember('k', () => 1, form({ ttl: () => '1m', reject: () => false })),
  (_, form, service) => connectAdmin(service, form({ token: 'a' })).tenants.get('a'),
  (_, form, service) => connectAdmin(service).tenants.create('a', form({ jurisdiction: 'eu' })),
  (_, form, service) =>
    connectAdmin(service).tokens.create('a', form({ scope: 'read', prefixes: ['a/'] })),
];

test.each(calls)('inherited options cause the same requests (%#)', async (call) => {
  const outcomes = [];
  for (const form of [(fields: object) => fields, asInstance, asDefaults]) {
    const sent: unknown[] = [];
    const fetch = async (url: string, { headers, body, cf }: any) => {
      const path = url.replace(/[?&]timeout=\d+ms/, '');
      const fields = JSON.stringify(headers).replace(/[\da-f-]{32,}/g, 'random');
      sent.push([path.split(/[?&]/).sort(), fields, body && JSON.parse(body), cf]);
      return problem(400, 'reached')(undefined as never);
    };
    const db = connect({ fetch });
    outcomes.push({ sent, code: await call(db, form, { fetch }).catch(({ code }) => code) });
  }
  const [plain] = outcomes;
  expect(plain?.code).toMatch(/^(reached|aborted|GENERAL)$/);
  expect(outcomes).toEqual([plain, plain, plain]);
});

test('inherited options apply to the later steps of a call', async () => {
  const { db } = inProcess();
  await db.remember('result', () => 1, asInstance({ ttl: '1h' }));
  await db.transaction((tx) => tx.put('buffered', 1, asInstance({ ttl: '1h' })));
  for (const item of await db.getMany(['result', 'buffered']))
    expect(item?.expiresAt).toBeInstanceOf(Date);
  const overdraw = db.transaction((tx) => tx.increment('n', asInstance({ by: -1, min: 0 })));
  await expect(overdraw).rejects.toMatchObject({ code: 'counter-limit' });
  for await (const _ of db.elect('locks/leader', 'me', asInstance({ ttl: '1h' }))) {
    expect((await db.locks())[0]?.expiresIn).toBeGreaterThan(60);
    break;
  }
});

test('a transaction applies all that its parts inherit', async () => {
  const { db } = inProcess();
  const then = [asInstance({ ...increment, max: 3 })];
  const txn = { compare: [asInstance({ ...compare, op: '<' })], then };
  expect(await db.txn(txn)).toMatchObject({ succeeded: true, results: [{ value: 2 }] });
  expect(await db.txn({ then })).toMatchObject({ results: [{ exceeded: true }] });
});

describe('an inherited bound never widens a range', () => {
  const keys = ['a', 'b/1', 'c'];
  async function filled() {
    const { db } = inProcess();
    const { revision } = await db.put('z', 1);
    for (const key of keys) await db.put(key, 1);
    const left = async () => (await db.list({ end: 'z' })).items.map(({ key }) => key);
    return { db, revision, left };
  }

  test.each([
    [{}, { start: 'b/', end: 'b0' }],
    [{ end: 'b0' }, { start: 'b/' }],
    [{}, { prefix: 'b/' }],
  ])('a step with %o and the getters %o has both', async (own, getters) => {
    const { db, left } = await filled();
    const part = (fields: object) => Object.assign(asInstance(getters), own, fields);
    expect(
      await db.txn({ then: [part({ type: 'list' }), part({ type: 'delete' })] }),
    ).toMatchObject({ results: [{ items: [{ key: 'b/1' }] }, { deleted: 1 }] });
    const compare = [part({ target: 'version', value: 0 })];
    expect(await db.txn({ compare })).toMatchObject({ succeeded: true });
    expect(await left()).toEqual(['a', 'c']);
  });

  test.each([
    { prefix: 'b/', end: 'b0' },
    { key: 'b/1', end: 'b0' },
    { start: undefined, end: 'b0' },
    { start: null, end: 'b0' },
    { start: 'b/', end: undefined },
    { start: 'b/', end: null },
  ])('the getters %o are refused', async (getters) => {
    const { db, revision, left } = await filled();
    const range = (fields = {}) => Object.assign(asInstance(getters), fields);
    await expect(db.delete(range())).rejects.toThrow();
    await expect(db.revert(range({ at: revision }))).rejects.toThrow();
    await expect(db.txn({ then: [range({ type: 'delete' })] })).rejects.toThrow();
    expect(await left()).toEqual(keys);
  });
});

describe('a method can use its object', () => {
  test("as remember's ttl", async () => {
    class Retention {
      readonly #days = 7;
      ttl() {
        return `${this.#days}d` as const;
      }
    }
    const { db } = inProcess();
    await db.remember('webhook', () => 1, new Retention());
    expect(Number((await db.get('webhook'))?.expiresAt) - Date.now()).toBeGreaterThan(86_400_000);
  });

  test('as waitUntil', async () => {
    class Context {
      readonly #pending: unknown[] = [];
      waitUntil(work: unknown) {
        this.#pending.push(work);
      }
      count() {
        return this.#pending.length;
      }
    }
    const context = new Context();
    const service = { fetch: async () => problem(400, 'reached')(undefined as never) };
    await expect(connect(service, context).withLock('locks/lock', () => {})).rejects.toThrow(
      'reached',
    );
    expect(context.count()).toBeGreaterThan(0);
  });
});

test.each([{ ifRevision: undefined }, { ifrevision: 3 }])(
  'the inherited mistake %o is refused',
  async (fields) => {
    const { db, requests } = inProcess();
    for (const form of [asInstance, asDefaults])
      await expect(db.put('k', 1, form(fields))).rejects.toMatchObject({ code: 'invalid-value' });
    expect(requests).toEqual([]);
  },
);

test("a body's toJSON decides what is sent", async () => {
  class Body {
    toJSON() {
      return { scope: 'read', prefixes: ['a/'] };
    }
  }
  const bodies: unknown[] = [];
  const fetch = async (_: string, init: any) => {
    bodies.push(JSON.parse(init.body));
    return new Response(null, { status: 403 });
  };
  await expect(connectAdmin({ fetch }).tokens.create('a', new Body() as any)).rejects.toThrow();
  expect(bodies).toEqual([new Body().toJSON()]);
});
