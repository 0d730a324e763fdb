/** The client's watches, leases and locks, and what is built on them. */
import { sleep } from '../../../../src/common/runtime/clock.ts';
import { largeValue } from '../past.ts';
import { group, nothing } from './tools.ts';

const watches = group(
  { only: { rival: ['no'] } },
  {
    async watch({ db, change, past }) {
      void change();
      const seen = [];
      for await (const { events } of db.watch({ prefix: 'c/', from: past.revision + 1 }))
        if (seen.push(...events.map((event) => event.type === 'put' && event.item.text())) === 2)
          break;
      return seen;
    },
    async 'watch-from-now'({ db, change }) {
      const changes = db.watch({ prefix: 'c/' });
      void change()
        .then(() => sleep(2_000))
        .then(() => changes.return());
      return (await Array.fromAsync(changes)).length;
    },
    async config({ db, change }) {
      const config = await db.config('c/');
      const seen: unknown[] = [];
      config.on('change', ({ a }) => seen.push(a));
      await change();
      await sleep(60_000);
      const result = [config.get('a'), seen.at(-1), config.error?.code];
      config.close();
      return result;
    },
    async 'config-cached'({ db, change }) {
      const read = () =>
        db.config('c/', { maxAge: '2s' }).then((config) => [config.get('a'), config.error?.code]);
      return [await read(), await read(), await change().then(read)];
    },
    'lease-grant': ({ db, write }) => write(db.leases.grant('1h'), 'leases').then(nothing),
    async lease({ db }) {
      const lease = await db.leases.grant('9s');
      try {
        await db.put('own', 1, { lease });
        await sleep(10_000);
        return lease.signal.aborted ? 'lost' : 'kept';
      } finally {
        await lease.end();
      }
    },
  },
);

const liveValues = group(
  { only: { rival: ['no'] } },
  {
    async live({ db, change }) {
      const initial = await db.live({ prefix: 'c/' }, { limit: 2 }).load();
      const store = db.live({ prefix: 'c/' }, { limit: 2, initial });
      const unsubscribe = store.subscribe(nothing);
      await change();
      await sleep(60_000);
      if (store.getServerSnapshot().revision > initial.revision) return 'not the initial data';
      const { items, status, error } = store.getSnapshot();
      unsubscribe();
      return [items.map(({ key, value }) => [key, value]), status, error?.code];
    },
  },
);

const locks = group(
  { rival: (db, hold) => db.withLock('locks/a', hold) },
  {
    lock: ({ db, write }) =>
      write(db.withLock('locks/a', (lock) => lock.increment('k'))).then(nothing),
    'lock-wait': ({ db, write }) =>
      write(
        db.withLock(
          'locks/a',
          (lock) => sleep(4_000).then(() => lock.update('k', (n) => Number(n) + 1)),
          { wait: '5s', ttl: '9s' },
        ),
      ),
    async 'lock-handle'({ db, write, sized }) {
      const held = db.heldLock(await db.acquireLock('locks/a', { wait: '5s' }));
      await write(held.put('k', sized('1', largeValue)));
      await held.renew();
      await held.release();
      // A former holder must not be able to write.
      return held
        .put('own', 1)
        .then(nothing, (error) =>
          error.code === 'fenced-out' ? error.code : Promise.reject(error),
        );
    },
    async elect({ db, write }) {
      const election = db.elect('locks/a', 'me');
      for await (const term of election) {
        await write(term.put('k', 1));
        return (await election.leader())?.value;
      }
      return null;
    },
  },
);

const memos = group(
  { rival: (db, hold) => db.remember('memo', () => hold().then(() => 'theirs')) },
  {
    async remember({ db, work, sized }) {
      const run = async () => (await work()) + sized('', largeValue);
      const call = async () =>
        (await db.remember('memo', run, { wait: '5s', ttl: '1h' })).slice(0, 9);
      return [await call(), await call()];
    },
  },
);

export const coordination = { ...watches, ...liveValues, ...locks, ...memos };
