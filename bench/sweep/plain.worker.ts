/** What a developer would write instead of each feature: RPC methods on one SQLite table. Only the feed has a history. */
import { DurableObject } from 'cloudflare:workers';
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
  textOf,
  times,
  type User,
} from './data.ts';
import { type Jobs, serveJobs, until } from './jobs.ts';

type Row = { key: string; value: string };

const lockTtlMs = 30_000;
const userIn = (text: unknown): User => JSON.parse(text as string);

export class Plain extends DurableObject {
  private readonly sql = this.ctx.storage.sql;
  private follower: { readonly socket: WebSocket; readonly limit: number } | null = null;

  constructor(ctx: DurableObjectState, env: Cloudflare.Env) {
    super(ctx, env);
    this.sql.exec(`CREATE TABLE IF NOT EXISTS kv (key PRIMARY KEY, value, expires) WITHOUT ROWID;
      CREATE TABLE IF NOT EXISTS log (revision INTEGER PRIMARY KEY, time, key, value);
      CREATE TABLE IF NOT EXISTS lots (key PRIMARY KEY, sku, expires, qty INTEGER, value) WITHOUT ROWID;
      CREATE INDEX IF NOT EXISTS oldest ON lots (sku, expires);
      CREATE TABLE IF NOT EXISTS due (key)`);
  }

  get(key: string): SqlStorageValue | undefined {
    const query = 'SELECT value FROM kv WHERE key = ? AND (expires IS NULL OR expires > ?)';
    return this.sql.exec(query, key, Date.now()).raw().next().value?.[0];
  }

  getMany(keys: string[]) {
    return keys.map((key) => this.get(key));
  }

  list(prefix: string): Row[] {
    const query = 'SELECT key, value FROM kv WHERE key >= ? AND key < ?';
    return this.sql.exec<Row>(query, prefix, `${prefix}~`).toArray();
  }

  put(key: string, value: string | number | Uint8Array, ttlMs?: number): void {
    const expires = ttlMs ? Date.now() + ttlMs : null;
    this.sql.exec('INSERT OR REPLACE INTO kv VALUES (?, ?, ?)', key, value, expires);
    this.notify();
  }

  delete(key: string): void {
    this.sql.exec('DELETE FROM kv WHERE key = ?', key);
    this.notify();
  }

  deletePrefix(prefix: string): number {
    const query = 'DELETE FROM kv WHERE key >= ? AND key < ?';
    return this.sql.exec(query, prefix, `${prefix}~`).rowsWritten;
  }

  fill(prefix: string, count: number): void {
    for (let n = 0; n < count; n += 1) this.put(prefix + idOf(n), textOf(n));
  }

  increment(key: string): number {
    const value = Number(this.get(key) ?? 0) + 1;
    this.put(key, value);
    return value;
  }

  credit(key: string, amount: number): User {
    const user = userIn(this.get(key));
    user.credits += amount;
    this.put(key, JSON.stringify(user));
    return user;
  }

  pay(id: string, user: string): number | null {
    if (this.get(`payments/${id}`)) return null;
    const total = Number(this.get('total') ?? 0) + 3;
    this.put('total', total);
    this.credit(user, -3);
    this.put(`payments/${id}`, JSON.stringify({ user, amount: 3 }));
    return total;
  }

  async schedule(key: string): Promise<void> {
    this.sql.exec('INSERT INTO due VALUES (?)', key);
    await this.ctx.storage.setAlarm(Date.now());
  }

  override alarm(): void {
    for (const { key } of this.sql.exec<Row>('DELETE FROM due RETURNING key').toArray())
      this.put(key, 'sent');
  }

  /** Returns the key's value if it is taken. */
  claim(key: string, token: string) {
    const value = this.get(key);
    if (value === undefined) this.put(key, token, lockTtlMs);
    return value;
  }

  putIfHeld(lock: string, token: string, key: string, value: string, ttlMs?: number): void {
    if (this.get(lock) === token) this.put(key, value, ttlMs);
  }

  release(lock: string, token: string): void {
    if (this.get(lock) === token) this.delete(lock);
  }

  fillLots(count: number): void {
    for (let n = 0; n < count; n += 1) {
      const lot = lotOf(n);
      const row = [idOf(n), lot.sku, lot.expires, lot.qty, JSON.stringify(lot)];
      this.sql.exec('INSERT INTO lots VALUES (?, ?, ?, ?, ?)', ...row);
    }
  }

  run(statement: string): Row[] {
    return this.sql.exec<Row>(statement).toArray();
  }

  fillFeed(count: number): void {
    const query = 'INSERT INTO log VALUES (NULL, ?, ?, ?)';
    for (let n = 0; n < count; n += 1)
      this.sql.exec(query, Date.now(), `feed/${idOf(n)}`, textOf(n));
  }

  history(order: 'ASC' | 'DESC'): Row[] {
    return this.sql.exec<Row>(`SELECT * FROM log ORDER BY revision ${order}`).toArray();
  }

  /** Sends the last users over a socket, after each write. The path is their number. */
  override fetch({ url }: Request): Response {
    const { 0: client, 1: socket } = new WebSocketPair();
    socket.accept();
    this.follower = { socket, limit: Number(new URL(url).pathname.slice(1)) };
    this.notify();
    return new Response(null, { status: 101, webSocket: client });
  }

  unfollow(): void {
    this.follower?.socket.close();
    this.follower = null;
  }

  private notify(): void {
    if (!this.follower) return;
    const query = `SELECT key, value FROM kv WHERE key >= 'users/' AND key < 'users/~'
      ORDER BY key DESC LIMIT ?`;
    this.follower.socket.send(JSON.stringify(this.sql.exec(query, this.follower.limit).toArray()));
  }
}

type Store = DurableObjectStub<Plain>;

interface Env {
  readonly PLAIN: DurableObjectNamespace<Plain>;
}

const put = (db: Store, keys: number) => db.put(anyUser(keys), textOf(pick(keys)));
const pay = (db: Store, keys: number) => db.pay(freshId(), anyUser(keys));
const countUsers = (rows: readonly Row[]) => rows.filter(({ value }) => userIn(value).id).length;

async function remember(db: Store, key: string) {
  const token = freshId();
  const known = await db.claim(key, token);
  return known ? userIn(known) : db.putIfHeld(key, token, key, textOf(1), 3_600_000);
}

async function followUsers(db: Store, limit: number): Promise<void> {
  const response = await db.fetch(`http://plain/${limit}`, { headers: { upgrade: 'websocket' } });
  const socket = response.webSocket as WebSocket;
  const next = () =>
    new Promise((resolve) =>
      socket.addEventListener('message', ({ data }) => resolve(JSON.parse(String(data))), {
        once: true,
      }),
    );
  const first = next();
  socket.accept();
  await first;
  for (let n = 0; n < 5; n += 1) {
    await Promise.all([next(), db.put('users/z', textOf(n))]);
    await Promise.all([next(), db.delete('users/z')]);
  }
  await db.unfollow();
  socket.close();
}

async function readLots(store: Store, clauses: string): Promise<void> {
  const rows = await store.run(`SELECT key, value FROM lots ${clauses} LIMIT 50`);
  check(rows.filter(({ value }) => (JSON.parse(value) as Lot).sku).length === 50);
}

const jobs: Jobs<Store, Env> = {
  seed: (db, keys) => db.fill('users/', keys),
  fillLots: (store, keys) => store.fillLots(lotsPerKey * keys),
  listPage: (store) => readLots(store, 'ORDER BY key'),
  select: (store) => readLots(store, "WHERE sku = 's7' ORDER BY expires, key"),
  async aggregate(store) {
    // The plus sign keeps SQLite from using the index, which would be much slower.
    const sums = await store.run('SELECT sku, sum(qty) FROM lots WHERE qty > 10 GROUP BY +sku');
    check(sums.length === 20);
  },
  build: (store) => store.run('CREATE INDEX fresh ON lots (sku, expires, qty); DROP INDEX fresh'),
  reserve(store) {
    const oldest = "SELECT key FROM lots WHERE sku = 's3' ORDER BY expires, key LIMIT 1";
    const update = `UPDATE lots SET qty = qty - 1 WHERE key = (${oldest})`;
    return Promise.all(times(30, () => store.run(update)));
  },
  fillOld: (db, keys) => db.fill('old/', keys),
  fillFeed: (db, keys) => db.fillFeed(keys / 5),
  putBlob: (db, keys) => db.put('blob', blobOf(100 * keys)),

  get: async (db, keys) => check(userIn(await db.get(anyUser(keys))).id),
  async getMany(db, keys) {
    const values = await db.getMany(times(keys / 10, () => anyUser(keys)));
    check(values.every((value) => userIn(value).id));
  },
  list: async (db, keys) => check(countUsers(await db.list('users/')) === keys),
  getLarge: async (db, keys) =>
    check(((await db.get('document')) as string).length === documentOf(100 * keys).length),
  getBlob: async (db, keys) =>
    check(((await db.get('blob')) as ArrayBuffer).byteLength === 100 * keys),

  put,
  putPlain: put,
  putTtl: (db) => db.put(`sessions/${freshId()}`, textOf(1), 1_800_000),
  putLarge: (db, keys) => db.put('document', documentOf(100 * keys)),
  putAll: (db, keys) => Promise.all(times(keys, (n) => db.put(`events/${idOf(n)}`, textOf(n)))),
  deletePrefix: async (db, keys) => check((await db.deletePrefix('old/')) === keys),

  increment: (db, keys) => db.increment(`hits/${idOf(pick(keys / 10))}`),
  update: (db, keys) => db.credit(anyUser(keys), 1),
  transaction: pay,
  procedure: pay,
  async schedule(db, keys) {
    const prefix = `reminders/${freshId()}/`;
    await Promise.all(times(keys / 50, (n) => db.schedule(prefix + n)));
    await until(async () => (await db.list(prefix)).length === keys / 50);
  },

  async withLock(db, keys) {
    const [lock, token] = [`locks/${idOf(pick(keys))}`, freshId()];
    await db.claim(lock, token);
    await db.putIfHeld(lock, token, 'report', textOf(1));
    await db.release(lock, token);
  },
  rememberMiss: (db) => remember(db, `memo/${freshId()}`),
  rememberHit: (db) => remember(db, 'memo/hit'),

  watch: async (db, keys) => check(countUsers(await db.history('ASC')) === keys / 5),
  changes: async (db, keys) => check((await db.history('DESC')).length === keys / 5),
  live: (db, keys) => followUsers(db, keys / 50),
  create: (_db, _keys, env) => env.PLAIN.getByName(freshId()).put('greeting', 'hello'),
};

export default serveJobs(jobs, (env, name) => env.PLAIN.getByName(name));
