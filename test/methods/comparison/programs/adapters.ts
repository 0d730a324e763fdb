/** The client's adapters for other libraries. */
import { sleep } from '../../../../src/common/runtime/clock.ts';
import { largeValue } from '../past.ts';
import { group } from './tools.ts';

const prefix = '';

export const adapters = group(
  {},
  {
    async 'workers-kv'({ db, library, write, sized }) {
      const kv = library.kvNamespace(db, { prefix });
      await write(kv.put('k', sized('1', largeValue), { metadata: { a: 1 } }));
      await kv.delete('gone');
      const { keys } = await kv.list({ prefix: 'c/' });
      return [keys, await kv.get('c/a'), (await kv.getWithMetadata('k')).metadata];
    },
    async 'rate-limit'({ db, library }) {
      const size = { limit: 5, per: '1d' } as const;
      const limits = {
        a: library.fixedWindow(size),
        b: library.slidingWindow(size),
        c: library.tokenBucket(size),
      };
      const limiter = library.rateLimiter(db, { limits });
      const decisions = [await limiter.consume('ann'), await limiter.peek('ann')];
      await limiter.reset('ann');
      return decisions.map(({ allowed, remaining }) => [allowed, remaining]);
    },
    async 'rate-guard'({ db, library, write }) {
      const limits = { a: library.fixedWindow({ limit: 5, per: '1d' }) };
      const guard = library.rateLimiter(db, { limits }).guard('ann');
      await write(guard.put('k', 1));
      await guard.delete('gone');
      await guard.all([{ type: 'put', key: 'own', value: 1 }]);
      return (await guard.get('k')).result?.text();
    },
    async 'unstorage-reads'({ db, library }) {
      const driver = library.quorateDriver(db, { prefix });
      return [
        driver.getInstance() === db,
        await driver.hasItem('k'),
        await driver.getItem('k'),
        await driver.getItemRaw('c/a'),
        await driver.getItems([{ key: 'c/b' }]),
        (await driver.getMeta('k'))?.size,
        await driver.getKeys('c/'),
      ];
    },
    async 'unstorage-writes'({ db, library }) {
      const driver = library.quorateDriver(db, { prefix: 'c/' });
      const seen: string[] = [];
      await driver.watch((event, key) => seen.push(`${event} ${key}`));
      await driver.setItem('a', '4');
      await driver.setItemRaw('d', '5');
      await driver.removeItem('b');
      await driver.clear('c');
      await sleep(10_000);
      driver.dispose();
      return seen;
    },
    async 'better-auth'({ db, library, write }) {
      const storage = library.quorateStorage(db, { prefix });
      await write(storage.set('k', '1', 3_600));
      await storage.delete('c/a');
      return [
        await storage.getAndDelete('gone'),
        await storage.increment('own', 3_600),
        await storage.get('k'),
      ];
    },
    async 'hono-rate-limiter'({ db, library, write }) {
      const store = library.quorateStore(db, { prefix });
      store.init({ windowMs: 3_600_000, limit: 500 });
      await write(store.increment('k'));
      await store.decrement('c/b');
      await store.resetKey('gone');
      return (await store.get('k'))?.totalHits;
    },
    async openfeature({ db, library }) {
      const provider = library.quorateProvider(db, { prefix: 'c/' });
      const mismatch = ({ code }: { code: string }) => code;
      return [
        (await provider.resolveNumberEvaluation('a')).value,
        (await provider.resolveStringEvaluation('b')).value,
        await provider.resolveBooleanEvaluation('c').catch(mismatch),
        await provider.resolveObjectEvaluation('d').catch(mismatch),
      ];
    },
  },
);
