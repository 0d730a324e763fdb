/** A write is applied once if a proxy sends it again, or if its caller repeats it after many others. In virtual time. */
import { afterEach, describe, expect, test, vi } from 'vitest';
import { kvNamespace } from '../../client/entries/kv.ts';
import { fixedWindow, rateLimiter } from '../../client/entries/rate-limit.ts';
import { quorateDriver } from '../../client/entries/unstorage.ts';
import { type Client, type ConnectOptions, connect } from '../../client/index.ts';
import { markerOf } from '../../src/common/keys/kv-move.ts';
import { systemTenant } from '../../src/common/protocol/member.ts';
import { baseRulesVersion } from '../../src/kv/common/rules-versions.ts';
import { defaultLimits } from '../../src/kv/state/store.ts';
import { StateReader } from '../../src/kv/state-reader.ts';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { thisCode } from '../../src/node-do/platform.ts';
import type { ClusterOptions } from '../sim/cluster.ts';
import { minute } from '../sim/disaster.ts';
import { Fleet } from '../sim/fleet.ts';
import { hashAt, machineAt } from '../sim/support.ts';
import { beginIsolate } from '../support/isolate.ts';

afterEach(() => {
  vi.restoreAllMocks();
  Reflect.deleteProperty(performance, 'now');
});

const lastRelease = { ...thisCode, rules: baseRulesVersion };
const numbers = (count: number) => Array.from({ length: count }, (_, n) => n);

async function start(groups: ClusterOptions = {}) {
  beginIsolate();
  const fleet = new Fleet(1, { MEMBERS: '3' }, { groups });
  const { world } = fleet;
  performance.now = Date.now;
  const send = (url: string, init?: RequestInit) => fleet.stream(new Request(url, init));
  const open = (fetch = send, options: ConnectOptions = {}) =>
    connect({ fetch }, { token: 'secret', ...options });
  const db = open();
  await world.settle(db.put('first', ''));
  const group = fleet.group('default');
  return {
    world,
    fleet,
    group,
    db,
    send,
    open,
    post(path: string, body: object, more = {}) {
      const headers = { authorization: 'Bearer secret', ...more };
      const init = { method: 'POST', headers, body: JSON.stringify(body) };
      return world.settle(send(`http://a${path}`, init).then((response) => response.json()));
    },
    rules: () => group.status(1).rules?.applied,
    stored: () => machineAt(group, 1).responses.total,
    /** A client whose proxy sends each successful write twice, and calls `between` after the first copy. */
    resending: (between: () => Promise<unknown>, options?: ConnectOptions) =>
      open(async (url, init) => {
        const first = await send(url, init);
        if (init?.method === 'GET' || !first.ok) return first;
        await first.text();
        await between();
        return send(url, init);
      }, options),
  };
}

describe('a revert', () => {
  async function damaged(groups?: ClusterOptions) {
    const tenant = await start(groups);
    const { world, db } = tenant;
    const { revision } = await world.settle(db.put('orders/1', 'good'));
    await world.settle(db.put('orders/1', 'damaged'));
    const orders = async () =>
      (await world.settle(db.list({ prefix: 'orders/' }))).items.map((item) => item.text());
    return { ...tenant, orders, request: { prefix: 'orders/', at: revision } };
  }

  test('that is sent twice keeps a newer write, and is audited once', async () => {
    const { world, group, db, send, resending, request, orders, rules } = await damaged();
    const reverted = await world.settle(resending(() => db.put('orders/2', 'new')).revert(request));
    expect(reverted).toMatchObject({ restored: 1, deleted: 0, revision: request.at + 2 });
    expect([await orders(), rules()]).toEqual([['good', 'new'], 22]);
    const init = { headers: { authorization: 'Bearer secret' } };
    const audit = await world.settle(send('http://a/v1/audit', init).then((all) => all.text()));
    expect(JSON.parse(audit).entries).toMatchObject([
      { action: 'revert', time: expect.stringMatching(/^\d/) },
    ]);
    await world.pass(1_000);
    expect(hashAt(group, 2)).toBe(hashAt(group, 1));
  });

  test('gets the response of a copy that was applied during its preview', async () => {
    const { world, db, request } = await damaged();
    const copy = () => world.settle(db.revert({ ...request, once: 'undo' }));
    const first = await copy();
    // A preview takes no virtual time, so the first copy's response is hidden until the second's preview has begun.
    const hidden = vi.spyOn(StateReader.prototype, 'hasStoredResult').mockReturnValue(false);
    const preview = vi.spyOn(StateReader.prototype, 'previewRevert');
    preview.mockImplementation(function* () {
      yield;
      hidden.mockRestore();
      return { ok: false, error: 'ChangedSince' };
    });
    expect(await copy()).toEqual(first);
    expect(preview).toHaveBeenCalledOnce();
  });

  const refusals = [
    { code: 'precondition-failed', options: { unchangedSince: 1 } },
    { code: 'future-revision', options: { at: 1_000 } },
    { code: 'txn-too-large', options: {} },
  ];
  const allowOneChange = () => vi.spyOn(defaultLimits, 'changes', 'get').mockReturnValue(1);

  test.for(refusals)('has an unknown outcome after $code only if a copy is lost', async (row) => {
    allowOneChange();
    const { world, group, db, request } = await damaged();
    await world.settle(db.put('orders/2', 'new'));
    // With `force`, the router's first call is the write.
    const revert = () => world.settle(db.revert({ ...request, ...row.options, force: true }));
    await expect(revert()).rejects.toMatchObject({ code: row.code, outcome: 'not-applied' });
    vi.spyOn(group, 'carry').mockRejectedValueOnce(new Error('Network connection lost.'));
    await expect(revert()).rejects.toMatchObject({ code: 'commit-timeout', outcome: 'unknown' });
  });

  test.for([true, false])(
    'gets its first response during a move (guarded: %s)',
    async (isGuarded) => {
      allowOneChange();
      const { world, db, resending, request } = await damaged();
      // For an unfinished move from Workers KV, the router previews each copy. The new keys make that preview fail.
      const { revision } = await world.settle(db.put(markerOf('', 'other'), ''));
      const client = resending(() =>
        db.put('orders/2', 'new').then(() => db.put('orders/3', 'new')),
      );
      const sent = { ...request, ...(isGuarded && { unchangedSince: revision }) };
      expect(await world.settle(client.revert(sent))).toMatchObject({
        restored: 1,
        revision: revision + 1,
      });
      const code = isGuarded ? 'precondition-failed' : 'txn-too-large';
      await expect(world.settle(db.revert(sent))).rejects.toMatchObject({
        code,
        outcome: 'not-applied',
      });
    },
  );

  test('gets its first response after a restart, and after its time is compacted', async () => {
    const { world, group, db, post, request } = await damaged();
    await world.pass(10 * minute);
    await world.settle(db.put('orders/1', 'worse'));
    const revert = () =>
      post('/v1/revert', { prefix: 'orders/', at: '5m' }, { 'idempotency-key': 'undo' });
    const first = await revert();
    expect(first).toMatchObject({ restored: 1, reverted_to: request.at + 1 });
    group.stopAll();
    await world.pass(6 * minute);
    expect(await revert()).toEqual(first);
    const { revision } = await world.settle(db.put('orders/2', 'new'));
    await post('/v3/kv/compaction', { revision });
    expect(await revert()).toEqual(first);
    const other = { 'idempotency-key': 'other' };
    expect(await post('/v1/revert', { prefix: 'orders/', at: '5m' }, other)).toMatchObject({
      code: 'compacted',
    });
    // The check of the time is answered, but the request for the stored response is not.
    let calls = 0;
    group.drop = ({ from }) => from === 0 && ++calls > 1;
    expect(await revert()).toMatchObject({ outcome: 'unknown' });
  });

  test.for([true, false])(
    'has an unknown outcome once its response is forgotten (compacted: %s)',
    async (isCompacted) => {
      vi.spyOn(defaultLimits, 'onceRecords', 'get').mockReturnValue(4);
      const { world, db, post, request } = await damaged();
      const guarded = { ...request, unchanged_since: request.at + 1 };
      const revert = (prefer = {}) =>
        post('/v1/revert', guarded, { 'idempotency-key': 'undo', ...prefer });
      expect(await revert()).toMatchObject({ restored: 1 });
      for (const n of numbers(8)) {
        await world.pass(2 * minute);
        await world.settle(db.put('orders/2', n, { once: `order-${n}` }));
      }
      if (isCompacted) await post('/v3/kv/compaction', { revision: request.at + 3 });
      expect(await revert({ prefer: 'resend-age=1000' })).toMatchObject({
        code: 'resend-too-late',
        outcome: 'unknown',
      });
      const code = isCompacted ? 'compacted' : 'precondition-failed';
      expect(await revert({ prefer: 'resend-age=60' })).toMatchObject({ code });
    },
  );

  test('gets its first response after the tenant is suspended', async () => {
    const { world, send, post, request } = await damaged();
    const revert = (key: string) => post('/v1/revert', request, { 'idempotency-key': key });
    const first = await revert('undo');
    const headers = { authorization: 'Bearer secret' };
    const init = { method: 'PATCH', headers, body: '{"state":"suspended"}' };
    await world.settle(send('http://a/admin/tenants/default', init));
    expect(await revert('undo')).toEqual(first);
    expect(await revert('other')).toMatchObject({ code: 'tenant-suspended' });
  });

  test('that is refused or a dry run adopts no rules', async () => {
    const { world, db, request, rules } = await damaged();
    await world.settle(db.revert({ ...request, dryRun: true }));
    await expect(
      world.settle(db.revert({ ...request, unchangedSince: request.at })),
    ).rejects.toMatchObject({ code: 'precondition-failed' });
    await world.settle(db.revert({ ...request, once: false }));
    await world.settle(db.put('later', ''));
    expect(rules()).toBe(baseRulesVersion);
  });

  test('adopts no rules while a member that was rolled back is down', async () => {
    let code = thisCode;
    const codeOf = (slot: number) => (slot === 3 ? code : thisCode);
    const { world, group, db, request, orders, rules } = await damaged({ codeOf });
    // The birth record says that this member supports rules 22.
    code = lastRelease;
    group.stopAll();
    group.refuse = ({ to }) => to === 3;
    await world.settle(db.revert(request));
    expect([await orders(), rules()]).toEqual([['good'], baseRulesVersion]);
  });

  test('cannot make the registry adopt rules 22', async () => {
    const { world, fleet } = await start();
    const registry = fleet.group(systemTenant);
    const hash = new Uint8Array(16);
    const command = { op: { case: 'revert', value: { key: hash, revision: 1n } } } as const;
    const once = { keyHash: hash, requestHash: hash, timeMs: BigInt(Date.now()), command };
    const value = encodeCommand({ case: 'once', value: once });
    const reply = await world.settle(registry.request(1, { case: 'command', value }));
    expect(reply.outcome).toMatchObject({ case: 'failure', value: { error: 'NotCapable' } });
  });

  test.each([1, 3])('works while member %i runs the last release', async (old) => {
    const codeOf = (slot: number) => (slot === old ? lastRelease : thisCode);
    const { world, db, request, orders, rules } = await damaged({ codeOf });
    await expect(world.settle(db.revert({ ...request, once: 'mine' }))).rejects.toMatchObject({
      code: 'bad-request',
      outcome: 'not-applied',
    });
    expect(await orders()).toEqual(['damaged']);
    expect(await world.settle(db.revert(request))).toMatchObject({ restored: 1 });
    expect([await orders(), rules()]).toEqual([['good'], baseRulesVersion]);
  });
});

describe("an adapter's write", () => {
  const limiter = (db: Client, limit = 100) =>
    rateLimiter(db, { limits: { api: fixedWindow({ limit, per: '1m' }) } });
  const writes: Record<string, (db: Client) => Promise<unknown>> = {
    'Workers KV': (db) => kvNamespace(db).put('session', 'ann'),
    unstorage: (db) => quorateDriver(db, { prefix: 'ses' }).setItem('sion', 'ann'),
    'guard().put': (db) => limiter(db).guard('ann').put('session', 'ann'),
    'guard().all': (db) =>
      limiter(db)
        .guard('ann')
        .all([{ type: 'put', key: 'session', value: 'ann' }]),
  };

  test.for(Object.entries(writes))("through %s follows the client's once", async ([, write]) => {
    const { world, db, resending } = await start();
    for (const once of [true, false]) {
      await world.settle(write(resending(() => db.delete('session'), { once })));
      expect((await world.settle(db.get('session'))) === null).toBe(once);
    }
  });

  test('stores no response for a guard that reads, or for a plain check', async () => {
    const { world, db, stored } = await start();
    await world.settle(db.put('large', 'x'.repeat(100_000)));
    const before = stored();
    const steps = [
      { type: 'get', key: 'large' },
      { type: 'put', key: 'seen', value: 1 },
    ] as const;
    expect(await world.settle(limiter(db).guard('ann').all(steps))).toMatchObject({
      allowed: true,
    });
    await world.settle(limiter(db).consume('ann'));
    expect(stored()).toBe(before);
  });

  test('stores hardly any responses for a flood that its guard refuses', async () => {
    const { world, db, stored } = await start();
    const before = stored();
    let allowed = 0;
    for (const _ of numbers(5)) {
      const flood = numbers(40).map((n) => limiter(db, 10).guard('eve').put(`posts/${n}`, n));
      for (const { allowed: isAllowed, result } of await world.settle(Promise.all(flood)))
        if (isAllowed && result.revision > 0) allowed += 1;
      await world.pass(3_000);
    }
    expect((await world.settle(db.list({ prefix: 'posts/' }))).items).toHaveLength(10);
    expect(allowed).toBe(10);
    // The admitted writes store theirs, and so may eight checks that are in flight when the limit is reached.
    expect(stored() - before).toBeLessThanOrEqual(18);
  });
});

describe('a chosen key, with a limit of 64 responses', () => {
  async function startSmall(groups?: ClusterOptions) {
    vi.spyOn(defaultLimits, 'onceRecords', 'get').mockReturnValue(64);
    const tenant = await start(groups);
    const { world, db } = tenant;
    return {
      ...tenant,
      refund: async (once: string) => (await world.settle(db.increment('refunds', { once }))).value,
      /** Writes in rounds of 20, with time for their responses to grow old. */
      async write(rounds: number, one: (n: number) => Promise<unknown> = () => db.put('a', 1)) {
        for (const round of numbers(rounds)) {
          for (const n of numbers(20)) await world.settle(one(20 * round + n));
          await world.pass(2 * minute);
        }
      },
    };
  }

  test.each(['refund-17', '8f14e45fceea167a5a36dedd4bea2543'])(
    '%s outlasts any number of random ones, restarts and a failover, for one day',
    async (key) => {
      const { world, group, refund, write, rules } = await startSmall();
      await refund(key);
      await write(2);
      expect(rules()).toBe(baseRulesVersion);
      group.stopAll();
      group.refuse = ({ to }) => to === 1;
      await write(1, () => Promise.resolve());
      await refund('wakes another leader');
      group.refuse = () => false;
      await write(20);
      group.stopAll();
      expect([await refund(key), rules()]).toEqual([1, 22]);
      expect(machineAt(group, 2).responses.surplus).toBe(0);
      await world.pass(1_000);
      expect(hashAt(group, 3)).toBe(hashAt(group, 2));
      await world.pass(23.5 * 60 * minute);
      expect(await refund(key)).toBe(3);
    },
  );

  test('outlasts a burst, and its trimming', async () => {
    const { world, group, db, refund, write } = await startSmall();
    await refund('before');
    await write(4);
    await refund('after');
    await world.settle(Promise.all(numbers(500).map((n) => db.put('a', n))));
    await world.pass(10 * minute);
    expect(machineAt(group, 1).responses.surplus).toBe(0);
    expect([await refund('before'), await refund('after')]).toEqual([1, 2]);
  });

  test('is displaced only by 64 later chosen keys', async () => {
    const { world, db, refund, write } = await startSmall();
    await refund('adopts');
    await write(4);
    await refund('mine');
    const chosen = (from: number) => (n: number) => db.put('b', 1, { once: `other-${from + n}` });
    await write(3, chosen(0));
    await write(15);
    expect(await refund('mine')).toBe(2);
    await write(1, chosen(60));
    await write(15);
    await world.pass(minute);
    expect(await refund('mine')).toBe(3);
  });

  test("is the only reason to adopt rules 22, whatever the client's own calls are", async () => {
    const { db, write, rules } = await startSmall();
    await write(5, async (n) => {
      if (n % 10 > 0) return db.put('a', n);
      await db.withLock('locks/a', (lock) => lock.increment('b'));
      await db.update('c', () => n);
      await db.transaction((tx) => tx.increment('d'));
      return db.remember(`e/${n}`, () => n);
    });
    expect(rules()).toBe(baseRulesVersion);
  });

  test('adopts nothing while a member runs the last release', async () => {
    const codeOf = (slot: number) => (slot === 3 ? lastRelease : thisCode);
    const { refund, write, rules } = await startSmall({ codeOf });
    await refund('refund-17');
    await write(5);
    expect(rules()).toBe(baseRulesVersion);
  });
});

test('the queued calls of a burst wait while a few refusals hold the circuit open', async () => {
  const { world, send, open } = await start();
  let refusals = 5;
  const circuit: string[] = [];
  const problem = { code: 'overloaded', retryable: true, outcome: 'not-applied', detail: 'busy' };
  const db = open(
    async (url, init) =>
      refusals-- > 0 ? Response.json(problem, { status: 503 }) : send(url, init),
    {
      timeout: '4m',
      concurrency: 20,
      onEvent: (event) => void (event.type === 'circuit' && circuit.push(event.state)),
    },
  );
  await world.settle(Promise.all(numbers(200).map(() => db.increment('count'))));
  expect([(await world.settle(db.get('count')))?.json(), circuit]).toEqual([
    200,
    ['open', 'closed'],
  ]);
});
