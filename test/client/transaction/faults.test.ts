/** Transactions under expiry, compaction, restores and lost responses, with real groups in virtual time. */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { type Client, type ClientEvent, connect, type Transaction } from '../../../client/index.ts';
import { Fleet } from '../../sim/fleet.ts';
import { beginIsolate } from '../../support/isolate.ts';

type Intercept = (
  body: Record<string, unknown[]>,
  send: () => Promise<Response>,
) => Promise<Response>;

let fleet: Fleet;
let db: Client;
let events: ClientEvent[];

beforeEach(() => {
  beginIsolate();
  fleet = new Fleet(1);
  fleet.world.now = Date.parse('2027-01-01T00:00:00Z');
  performance.now = Date.now;
  events = [];
  db = client();
});
afterEach(() => void Reflect.deleteProperty(performance, 'now'));

/** `intercept` gets each request to /v1/txn. */
function client(intercept: Intercept = (_, send) => send(), token = 'secret'): Client {
  const fetch = (url: string, init: RequestInit = {}) => {
    const send = () => fleet.stream(new Request(url, init));
    return url.includes('/v1/txn') ? intercept(JSON.parse(init.body as string), send) : send();
  };
  return connect({ fetch }, { token, onEvent: (event) => events.push(event) });
}

const virtual = (title: string, run: () => Promise<void>) =>
  test(title, () => fleet.world.settle(run()));

/** Replaces the tenant with its present state, after `meanwhile` has changed it. */
async function restore(meanwhile: () => Promise<unknown>): Promise<() => Promise<void>> {
  const headers = { authorization: 'Bearer secret' };
  const { body } = (await fleet.fetch('/v1/snapshot', { headers })) ?? expect.unreachable();
  await meanwhile();
  return async () => {
    const restored = await fleet.fetch('/v1/restore?replace=1', { method: 'POST', headers, body });
    expect(restored?.status).toBe(201);
  };
}

/** Waits until just after the key's deadline, when no sweep has deleted it yet. */
async function untilOverdue(key: string): Promise<void> {
  const { expiresAt } = (await db.get(key)) ?? expect.unreachable();
  await fleet.sleep(Number(expiresAt) - Date.now() + 1);
  expect(fleet.holderOf(key)).toBe('default');
}

for (const [name, read] of Object.entries({
  get: (tx: Transaction) => tx.get('session'),
  list: async (tx: Transaction) => (await tx.list({ prefix: 's' })).items[0] ?? null,
}))
  virtual(`a later ${name} does not return a key that was overdue in the snapshot`, async () => {
    await db.put('session', 1, { ttl: '2100ms' });
    await untilOverdue('session');
    expect(await db.transaction((tx) => tx.get('other').then(() => read(tx)))).toBeNull();
    expect(events).toMatchObject([{ error: { details: { key: 'session' } } }]);
  });

virtual("an overdue key that shares another key's deadline is not returned", async () => {
  const { lease } = await db.put('owner', 1, { ttl: '2100ms' });
  await db.put('session', 1, { lease });
  await untilOverdue('session');
  expect(await db.transaction((tx) => tx.get('other').then(() => tx.get('session')))).toBeNull();
});

virtual('an overdue key is not returned although it was created again', async () => {
  await db.put('session', 'old', { ttl: '2100ms' });
  await untilOverdue('session');
  const item = await db.transaction(async (tx) => {
    await tx.get('other');
    if (events.length === 0) await db.put('session', 'new');
    return tx.get('session');
  });
  expect(item?.value).toBe('new');
});

virtual('the expiry check takes one request, and only if the revision has advanced', async () => {
  await db.put('session', 'old', { ttl: '1h' });
  for (const [isChanged, count] of [
    [false, 2],
    [true, 3],
  ] as const) {
    const intercept = vi.fn<Intercept>((_, send) => send());
    const item = await client(intercept).transaction(async (tx) => {
      await tx.get('other');
      if (isChanged) await db.put('session', 'new', { ttl: '1h' });
      return tx.get('session');
    });
    expect([item?.value, intercept.mock.calls.length]).toEqual(['old', count]);
  }
});

virtual('a key that expires before the commit is a conflict', async () => {
  await db.put('session', 1, { ttl: '2100ms' });
  await db.transaction(async (tx) => {
    const session = await tx.get('session');
    if (session) await untilOverdue('session');
    tx.put('valid', session !== null);
  });
  expect((await db.get('valid'))?.value).toBe('false');
});

virtual('a compaction restarts the transaction, although the callback catches it', async () => {
  await db.put('b', 'old');
  const seen = await db.transaction(async (tx) => {
    await tx.get('a');
    if (events.length === 0) {
      const { revision } = await db.put('b', 'new');
      await fleet.request('POST', '/v1/compact', { revision });
    }
    return tx.get('b').catch(() => null);
  });
  expect(seen?.value).toBe('new');
  expect(events).toMatchObject([{ error: { message: expect.stringContaining('compacted') } }]);
});

for (const [step, next] of Object.entries({
  read: (tx: Transaction) => tx.get('other'),
  commit: (tx: Transaction) => tx.put('seat/bob', 'booked'),
}))
  virtual(`after a restore, the next ${step} throws tenant-replaced`, async () => {
    await db.put('other', 1);
    const replace = await restore(() => db.put('other', 2));
    const done = db.transaction(async (tx) => {
      await tx.get('seat/bob');
      if (events.length === 0) await replace();
      await next(tx);
    });
    await expect(done).rejects.toMatchObject({ code: 'tenant-replaced', outcome: 'not-applied' });
    expect(await db.get('seat/bob')).toBeNull();
  });

/** Loses the responses to the first `count` commits. */
function losingCommits(count: number, meanwhile?: () => Promise<unknown>): Intercept {
  return async (body, send) => {
    const response = await send();
    if (!body.compare || count-- <= 0) return response;
    await meanwhile?.();
    throw new Error('Network connection lost.');
  };
}

const payment = () =>
  vi.fn(async (tx: Transaction) => {
    if (await tx.get('paid')) return 'skipped';
    tx.increment('credits', { by: -5 });
    tx.put('paid', true);
    return 'paid';
  });

virtual('if the response to a commit is lost, only the commit is sent again', async () => {
  const pay = payment();
  expect(await client(losingCommits(2)).transaction(pay)).toBe('paid');
  expect([pay.mock.calls.length, (await db.get('credits'))?.value]).toEqual([1, '-5']);
});

virtual('if all responses to a commit are lost, its outcome is unknown', async () => {
  const pay = payment();
  const done = client(losingCommits(Infinity)).transaction(pay);
  await expect(done).rejects.toMatchObject({ outcome: 'unknown', retryable: false });
  expect([pay.mock.calls.length, (await db.get('credits'))?.value]).toEqual([1, '-5']);
});

virtual('a refusal after a lost response leaves the outcome unknown', async () => {
  await db.put('credits', 10);
  const replace = await restore(async () => {});
  const done = client(losingCommits(1, replace)).transaction(payment());
  await expect(done).rejects.toMatchObject({ code: 'tenant-replaced', outcome: 'unknown' });
});

virtual('continual conflicts end with txn-conflict, before the time is up', async () => {
  const startedMs = Date.now();
  const work = async (tx: Transaction) => {
    await tx.get('busy');
    await db.increment('busy');
    await fleet.sleep(1_000);
    tx.put('mine', 1);
  };
  await expect(db.transaction(work, { timeout: '10s' })).rejects.toMatchObject({
    code: 'txn-conflict',
    retryable: true,
    outcome: 'not-applied',
    details: { key: 'busy' },
  });
  expect(Date.now() - startedMs).toBeGreaterThan(6_500);
  expect(Date.now() - startedMs).toBeLessThan(9_100);
  expect(await db.get('mine')).toBeNull();
});

for (const code of ['no-answer', 'aborted'])
  virtual(`a callback that outlasts its call gets ${code}, and never commits`, async () => {
    const stop = new AbortController();
    const work = async (tx: Transaction) => {
      tx.put('a', 1);
      if (code === 'aborted') stop.abort();
      await fleet.sleep(2_000);
    };
    const done = db.transaction(work, { timeout: '1s', signal: stop.signal });
    await expect(done).rejects.toMatchObject({ code, outcome: 'not-applied' });
    await fleet.sleep(5_000);
    expect(await db.get('a')).toBeNull();
  });

virtual('a token needs only the keys that the transaction uses', async () => {
  const limited = async (scope: string) => {
    const issued = await fleet.request('POST', '/v1/tokens', { scope, prefixes: ['mine/'] });
    return client(undefined, issued?.json.token);
  };
  await db.put('mine/a', 1, { ttl: '1h' });
  const read = async (tx: Transaction) => {
    await tx.list({ prefix: 'mine/' }, { limit: 1 });
    if (events.length === 0) await db.put('mine/b', 1, { ttl: '1h' });
    return (await tx.list({ prefix: 'mine/' })).items.length;
  };
  const writer = await limited('write');
  await writer.transaction(async (tx) => tx.put('mine/a', await read(tx), { lease: 'keep' }));
  expect(events).toMatchObject([{ error: { details: { key: 'mine/b' } } }]);
  expect(await (await limited('read')).transaction(read)).toBe(2);

  const caught = writer.transaction(async (tx) => {
    tx.put('mine/c', await tx.get('theirs').catch(() => 'fallback'));
  });
  await expect(caught).rejects.toMatchObject({ code: 'permission-denied' });
  expect(await db.get('mine/c')).toBeNull();
});

virtual('reads whose response would be too large are split', async () => {
  const sizes: number[] = [];
  const limited = client(async ({ then = [] }, send) => {
    sizes.push(then.length);
    const problem = { code: 'reply-too-large', detail: '', outcome: 'not-applied' };
    return then.length > 2 ? Response.json(problem, { status: 400 }) : send();
  });
  await db.put('e', 1);
  const items = await limited.transaction((tx) => tx.getMany([...'abcde']));
  expect([items.map((item) => item?.key ?? '').join(), sizes]).toEqual([',,,,e', [5, 2, 2, 1]]);
});

virtual('a create takes an expired key for missing, and a replay for its own success', async () => {
  await db.put('code', 1, { ttl: '2100ms' });
  await untilOverdue('code');
  let losses = 1;
  const lossy = client(async (_, send) => {
    const response = await send();
    if (losses-- > 0) throw new Error('connection lost');
    return response;
  });
  await lossy.transaction((tx) => tx.create('code', 2, { ttl: '1h' }));
  expect(await db.get('code')).toMatchObject({ version: 1, expiresAt: expect.any(Date) });
});

virtual(
  'a distant writer is told that it has lost on a busy key, and wins under a lock',
  async () => {
    const fetch = async (url: string, init?: RequestInit) => {
      await fleet.sleep(150);
      return fleet.stream(new Request(url, init)).finally(() => fleet.sleep(150));
    };
    const distant = connect({ fetch }, { token: 'secret' });
    const add = (keys: Pick<Client, 'update'>, timeoutMs = 5_000) =>
      keys.update<number>('busy', (count = 0) => count + 1, { timeout: `${timeoutMs}ms` });
    async function whileBusy<T>(nearby: () => Promise<unknown>, work: Promise<T>): Promise<T> {
      const done = work.then(() => true);
      while (!(await Promise.race([done, fleet.sleep(200)]))) await nearby();
      return work;
    }
    const calls = Array.from({ length: 8 }, (_, n) =>
      add(distant, 2_000 + 90 * n).catch((error) => error),
    );
    for (const error of await whileBusy(() => add(db), Promise.all(calls))) {
      expect(error).toMatchObject({
        code: 'precondition-failed',
        outcome: 'not-applied',
        details: { key: 'busy' },
      });
      expect(error.message).toMatch(/busy kept changing.*increment.*lock/);
    }
    const underLock = (writer: Client) => writer.withLock('locks/turn', (lock) => add(lock));
    expect(await whileBusy(() => underLock(db), underLock(distant))).toBeGreaterThan(1);
  },
);
