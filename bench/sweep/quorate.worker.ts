/** Each feature as the manual teaches it. */
import { type Client, procedure, type Transaction, table } from 'quorate/client';
import { connectAdmin } from 'quorate/client/admin';
import { openStore, openTenant, withProcedures } from 'quorate/worker';
import {
  anyUser,
  blobOf,
  check,
  documentOf,
  freshId,
  idOf,
  type Lot,
  lotOf,
  lotsPerKey,
  pick,
  recordOf,
  textOf,
  times,
  type User,
} from './data.ts';
import { type Jobs, serveJobs, storeNameOf, until } from './jobs.ts';

interface Payment {
  readonly id: string;
  readonly user: string;
}

async function pay(tx: Transaction, { id, user }: Payment): Promise<number | null> {
  if (await tx.get(`payments/${id}`)) return null;
  const account = (await tx.get(user))?.json() as User;
  const total = Number((await tx.get('total'))?.text() ?? 0) + 3;
  tx.put('total', total);
  tx.put(user, { ...account, credits: account.credits - 3 });
  tx.put(`payments/${id}`, { user, amount: 3 });
  return total;
}

const payAtLeader = procedure('pay', pay);
const paymentOf = (keys: number) => ({ id: freshId(), user: anyUser(keys) });

const remind = procedure('remind', (tx, key: string) => void tx.put(key, 'sent'));

const columns = { sku: 'string', expires: 'string', qty: 'number' } as const;
const lots = table('lots/', { columns, indexes: [['sku', 'expires']] });
const oldestOf = (sku: string, limit: number) =>
  ({ where: { sku }, orderBy: { expires: 'asc' }, limit }) as const;

const reserve = procedure('reserve', async (tx) => {
  for (const item of (await tx.select(lots, oldestOf('s3', 1))).items)
    tx.put(item.key, { ...item.json<Lot>(), qty: item.json<Lot>().qty - 1 });
});

export class RaftNode extends withProcedures(payAtLeader, remind, reserve) {}

const createTenant = (env: object, name: string) =>
  connectAdmin(openStore(env)).tenants.create(name);

const keysPerTxn = 125;

async function fill(db: Client, prefix: string, count: number, valueOfKey = textOf): Promise<void> {
  for (let from = 0; from < count; from += keysPerTxn) {
    const then = times(
      Math.min(keysPerTxn, count - from),
      (n) => ({ type: 'put', key: prefix + idOf(from + n), value: valueOfKey(from + n) }) as const,
    );
    await db.txn({ then });
  }
}

/** The revision of each store's first change in `feed/`. */
const feedStarts = new Map<number, number>();

/** Follows the last `limit` users through ten writes. */
async function followUsers(db: Client, limit: number): Promise<void> {
  const live = db.live({ prefix: 'users/' }, { order: 'desc', limit });
  let wake = () => {};
  const stop = live.subscribe(() => wake());
  const untilShown = async (isShown: boolean) => {
    for (;;) {
      const { items } = live.getSnapshot();
      if (items.length === limit && (items[0]?.key === 'users/z') === isShown) return;
      await new Promise<void>((resolve) => (wake = resolve));
    }
  };
  try {
    await untilShown(false);
    for (let n = 0; n < 5; n += 1) {
      await db.put('users/z', recordOf(n));
      await untilShown(true);
      await db.delete('users/z');
      await untilShown(false);
    }
  } finally {
    stop();
  }
}

const jobs: Jobs<Client, object> = {
  async seed(db, keys, env) {
    await createTenant(env, storeNameOf(keys));
    await fill(db, 'users/', keys);
  },
  fillOld: (db, keys) => fill(db, 'old/', keys),
  async fillFeed(db, keys) {
    feedStarts.set(keys, (await db.put('start', '')).revision + 1);
    await Promise.all(times(keys / 5, (n) => db.put(`feed/${idOf(n)}`, recordOf(n))));
  },
  async fillLots(db, keys) {
    await fill(db, 'lots/', lotsPerKey * keys, (n) => JSON.stringify(lotOf(n)));
    await db.select(lots, { limit: 1 });
  },
  putBlob: (db, keys) => db.put('blob', blobOf(100 * keys)),

  get: async (db, keys) => check((await db.get(anyUser(keys)))?.json<User>().id),
  async getMany(db, keys) {
    const items = await db.getMany(times(keys / 10, () => anyUser(keys)));
    check(items.every((item) => item?.json<User>().id));
  },
  async list(db, keys) {
    const { items } = await db.list({ prefix: 'users/' });
    check(items.filter((item) => item.json<User>().id).length === keys);
  },
  getLarge: async (db, keys) =>
    check((await db.get('document'))?.text().length === documentOf(100 * keys).length),
  getBlob: async (db, keys) => check((await db.get('blob'))?.bytes.length === 100 * keys),

  put: (db, keys) => db.put(anyUser(keys), recordOf(pick(keys))),
  putPlain: (db, keys) => db.put(anyUser(keys), recordOf(pick(keys)), { once: false }),
  putTtl: (db) => db.put(`sessions/${freshId()}`, recordOf(1), { ttl: '30m' }),
  putLarge: (db, keys) => db.put('document', documentOf(100 * keys)),
  putAll: (db, keys) => Promise.all(times(keys, (n) => db.put(`events/${idOf(n)}`, recordOf(n)))),
  deletePrefix: async (db, keys) => check((await db.delete({ prefix: 'old/' })).deleted === keys),

  increment: (db, keys) => db.increment(`hits/${idOf(pick(keys / 10))}`, { max: 1e9 }),
  update: (db, keys) =>
    db.update<User>(anyUser(keys), (user) => ({
      ...(user as User),
      credits: (user as User).credits + 1,
    })),
  transaction(db, keys) {
    const payment = paymentOf(keys);
    return db.transaction((tx) => pay(tx, payment));
  },
  procedure: (db, keys) => payAtLeader(db, paymentOf(keys)),
  async schedule(db, keys) {
    const prefix = `reminders/${freshId()}/`;
    const schedule = (n: number) => db.transaction((tx) => void tx.schedule(remind, prefix + n));
    await Promise.all(times(keys / 50, schedule));
    await until(async () => (await db.list({ prefix })).items.length === keys / 50);
  },

  withLock: (db, keys) =>
    db.withLock(`locks/${idOf(pick(keys))}`, (lock) => lock.put('report', recordOf(1))),
  rememberMiss: (db) => db.remember(`memo/${freshId()}`, () => recordOf(1), { ttl: '1h' }),
  rememberHit: (db) => db.remember('memo/hit', () => recordOf(1), { ttl: '1h' }),

  async listPage(db) {
    const { items } = await db.list({ prefix: 'lots/' }, { limit: 50 });
    check(items.filter((item) => item.json<Lot>().sku).length === 50);
  },
  async select(db) {
    const { items } = await db.select(lots, oldestOf('s7', 50));
    check(items.filter((item) => item.json<Lot>().sku).length === 50);
  },
  async aggregate(db) {
    const query = { where: { qty: { gt: 10 } }, groupBy: ['sku'], sum: ['qty'] } as const;
    check((await db.aggregate(lots, query)).groups.length === 20);
  },
  async build(db) {
    const unique = { type: 'string', default: freshId() } as const;
    const fresh = table('lots/', {
      columns: { ...columns, unique },
      indexes: [['sku', 'expires']],
    });
    await db.select(fresh, { limit: 1 });
  },
  reserve: (db) => Promise.all(times(30, () => reserve(db))),

  async watch(db, keys) {
    let seen = 0;
    const from = feedStarts.get(keys) as number;
    for await (const { events } of db.watch({ prefix: 'feed/', from })) {
      seen += events.filter((event) => event.type === 'put' && event.item.json<User>().id).length;
      if (seen === keys / 5) break;
    }
  },
  async changes(db, keys) {
    let seen = 0;
    for await (const { events } of db.changes({ prefix: 'feed/', limit: keys / 5 }))
      seen += events.length;
    check(seen === keys / 5);
  },
  live: (db, keys) => followUsers(db, keys / 50),
  async create(_db, _keys, env) {
    const name = `new-${freshId()}`;
    await createTenant(env, name);
    await openTenant(env, name).put('greeting', 'hello');
  },
};

export default serveJobs(jobs, (env, name) => openTenant(env, name, { timeout: '120s' }));
