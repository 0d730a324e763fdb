/** The client's reads, writes and transactions. */
import { largeValue } from '../past.ts';
import { group, nothing } from './tools.ts';

const reads = group(
  {},
  {
    async get({ db, sized, given }) {
      await given(sized(0, 1), largeValue);
      const item = await db.get(sized('k', '~/0'));
      return [
        item?.text().slice(0, 9),
        item?.toJSON().version,
        item?.size,
        await db.get('missing'),
      ];
    },
    async 'get-many'({ db, sized }) {
      const others = Array.from({ length: sized(2, 130) }, (_, n) => `c/${n.toString(16)}`);
      return (await db.getMany(['k', ...others])).filter(Boolean).length;
    },
    async list({ db, sized, given }) {
      await given(sized(0, 1_010));
      const range = { prefix: sized('c/', '~/') };
      const { cursor } = await db.list(range, { limit: 2 });
      // The large list reaches this limit on its second page, and the small list ends before it.
      return (await Array.fromAsync(db.list(range, { cursor: cursor ?? undefined, limit: 1_005 })))
        .length;
    },
    inspect: async ({ db }) => [(await db.me()).scope, await db.locks(), await db.leases.list()],
  },
);

const writes = group(
  {},
  {
    put: ({ db, write, sized }) => write(db.put('k', sized('1', largeValue))).then(nothing),
    'put-once': ({ db, write, sized }) =>
      write(db.put('k', sized('1', largeValue), { once: 'mine', ttl: '1h' })).then(nothing),
    async 'put-if'({ db, write, sized }) {
      await write(
        db.put('k', sized('1', largeValue), { ifRevision: (await db.get('k'))?.revision }),
      );
    },
    touch: ({ db, write }) => write(db.touch('k', { ttl: '1h' })).then(Boolean),
    delete: async ({ db, write, sized }) =>
      (
        await write(
          db.delete(
            sized<string | { start: string; end: string }>('gone', { start: 'g', end: 'l' }),
          ),
          'gone',
        )
      ).deleted,
    increment: async ({ db, write }) => (await write(db.increment('k'))).value,
    'increment-once': async ({ db, write }) =>
      (await write(db.increment('k', { once: true }))).value,
    update: ({ db, write, sized }) =>
      write(db.update<unknown>('k', (n) => sized<unknown>(Number(n) + 1, largeValue))).then(
        nothing,
      ),
    async txn({ db, write, sized }) {
      const compare = [{ key: 'missing', target: 'version', value: 0 }] as const;
      const then = [
        { type: 'increment', key: 'k' },
        { type: 'put', key: 'own', value: sized('1', largeValue) },
      ] as const;
      return (await write(db.txn({ compare, then }))).succeeded;
    },
    transaction: ({ db, write, sized }) =>
      write(
        db.transaction(async (tx) => {
          tx.put('k', Number((await tx.get('k'))?.json()) + 1);
          tx.put('own', sized('1', largeValue));
        }),
      ),
    'transaction-list': ({ db, write }) =>
      write(
        db.transaction(async (tx) => {
          await tx.list({ prefix: 'c/' });
          await tx.getMany(['k', 'gone']);
          tx.delete('gone');
          tx.increment('k', { max: 1_000 });
        }),
      ),
    async session({ connect, write }) {
      const db = connect({ consistency: 'session' });
      await write(db.put('own', 1), 'own');
      return (await connect({ consistency: 'session', after: db.session }).get('own'))?.text();
    },
    async history({ db }) {
      const { revision } = await db.put('own', 1);
      const changes = await Array.fromAsync(db.changes({ key: 'own', from: revision }));
      return [changes.length, (await db.revert({ key: 'own', at: revision - 1 })).deleted];
    },
  },
);

const payments = group(
  {},
  {
    payment: ({ db, write }) =>
      write(
        db.transaction((tx) => {
          tx.create('own', 1);
          tx.increment('k');
        }),
      ),
  },
);

const procedures = group(
  {},
  {
    procedure({ db, library, write }) {
      const add = library.procedure('add', async (tx, { by }: { by: number }) => {
        await tx.list({ prefix: 'c/' }, { order: 'desc', limit: 1 });
        tx.put('k', Number((await tx.get('k'))?.json()) + by);
        await tx.getMany(['k', 'gone']);
        tx.create('own', by);
        tx.delete('gone');
        tx.increment('calls');
      });
      return write(add(db, { by: 1 }));
    },
  },
);

export const keys = { ...reads, ...writes, ...payments, ...procedures };
