/** The ordinary traffic: visitors who sign in, refresh and sign out, through each of the adapters. */
import { quorateStorage } from '../../../client/entries/better-auth.ts';
import { quorateStore } from '../../../client/entries/hono-rate-limiter.ts';
import { kvNamespace } from '../../../client/entries/kv.ts';
import {
  fixedWindow,
  rateLimiter,
  slidingWindow,
  tokenBucket,
} from '../../../client/entries/rate-limit.ts';
import { quorateDriver } from '../../../client/entries/unstorage.ts';
import { type Application, day, hour, minute, root, second } from './application.ts';

const visitors = 8;
const accountsPerVisitor = 12;
const rate = { limit: 100, per: '1m' } as const;
const algorithms = [fixedWindow(rate), slidingWindow(rate), tokenBucket(rate)];

type Action = (app: Application, user: string) => Promise<unknown>;

const sessions = ({ db }: Application) => quorateStorage(db, { prefix: `${root}session/` });

const signIn: Action = (app, user) => {
  const [value, ttlMs] = [
    app.text(50 + app.below(400)),
    app.random.pick([10 * minute, day, 30 * day]),
  ];
  return app.write([[`${root}session/${user}`, value, ttlMs]], () =>
    sessions(app).set(user, value, ttlMs / second),
  );
};

const refresh: Action = async (app, user) => {
  const key = `${root}session/${user}`;
  const known = app.keys.get(key);
  if (!known || known.earliest < app.now + hour) return signIn(app, user);
  return app.write([[key, known.value, 7 * day]], () => app.db.touch(key, { ttl: '7d' }));
};

const signOut: Action = (app, user) =>
  app.remove(`${root}session/${user}`, () => sessions(app).getAndDelete(user));

const cachePage: Action = (app, user) => {
  const value = app.text(app.random.pick([1, 30, 300, 3_000]));
  const pages = kvNamespace(app.db, { prefix: `${root}page/` });
  return app.write([[`${root}page/${user}`, value, hour]], () =>
    pages.put(user, value, { expirationTtl: hour / second }),
  );
};

const saveDraft: Action = (app, user) => {
  const value = app.text(app.below(200));
  const drafts = quorateDriver(app.db, { prefix: `${root}draft/` });
  return app.write([[`${root}draft/${user}`, value, 200 * day]], () =>
    drafts.setItem(user, value, { ttl: (200 * day) / second }),
  );
};

const editProfile: Action = (app, user) => {
  const [key, value] = [`${root}profile/${user}`, app.text(40)];
  return app.write([[key, value, Infinity]], () => app.db.update(key, () => value, { as: 'text' }));
};

const checkLimit: Action = (app, user) => {
  const limiter = rateLimiter(app.db, { limits: { api: app.random.pick(algorithms) } });
  return app.attempt(() => limiter.consume(user));
};

const countRequest: Action = (app, user) => app.attempt(() => quorateStore(app.db).increment(user));

const runJob: Action = (app, user) => {
  const [key, value] = [`${root}job/${user}`, app.text(20)];
  return app.write([[key, value, day]], () =>
    app.db.withLock('locks/jobs', (lock) => lock.put(key, value, { ttl: '1d' }), { wait: '2m' }),
  );
};

const actions = [signIn, signIn, refresh, signOut, cachePage, saveDraft, editProfile, checkLimit];

/** Each visitor has its own accounts, so the order of the writes to a key is known. */
export async function visits(app: Application, rounds: number): Promise<void> {
  const visit = async (_: unknown, visitor: number) => {
    for (let round = 0; round < rounds; round++) {
      const action =
        visitor === 0 ? app.random.pick([runJob, countRequest]) : app.random.pick(actions);
      await action(app, `${visitor}-${app.below(accountsPerVisitor)}.`);
      await app.nodes.sleep(app.random.pick([0, 0, 0, 200]));
    }
  };
  await Promise.all(Array.from({ length: visitors }, visit));
}
