/** Locks whose clients disconnect, lose responses, or continue in another request. */

import { describe, expect, onTestFinished, test, vi } from 'vitest';
import { type Client, connect } from '../../client/index.ts';
import { defaultTenant } from '../../src/common/protocol/member.ts';
import { anonymous } from '../../src/group/credentials.ts';
import { WatchSession } from '../../src/group/watch/session.ts';
import { attachmentOf } from '../../src/node-do/watch/attachments.ts';
import { createRouter } from '../support/router.ts';
import { fakeService, fakeTime, json, pass, problem, requestContext, settled } from './fake.ts';
import { inProcess, type TestConnection } from './in-process.ts';
import { intercepted, losing } from './intercept.ts';

const owners = async (db: Client) =>
  (await db.list({ prefix: 'locks/l/' })).items
    .toSorted((a, b) => a.createRevision - b.createRevision)
    .map((item) => item.text());

function inWorker(): void {
  vi.stubGlobal('navigator', { userAgent: 'Cloudflare-Workers' });
  onTestFinished(() => void vi.unstubAllGlobals());
}

const post = ({ fetch }: TestConnection, body: object) =>
  fetch('http://a/v1/locks/locks/l', { method: 'POST', body: JSON.stringify(body) });

/** Queues without the library. Returns a function that disconnects, and waits until the member has noticed. */
async function rawWaiter(service: TestConnection, lease: string, headers: object = {}) {
  const joined = await post(service, { lease, queue: true, owner: lease });
  expect(joined.status).toBe(202);
  const prefer = `lock-lease=${lease}, lock-waiter=${joined.headers.get('kv-revision')}`;
  const { body, status } = await service.fetch('http://a/v1/watch?prefix=locks/l/', {
    headers: { prefer, ...headers },
  });
  expect(status).toBe(200);
  return async () => {
    await body?.cancel();
    await expect.poll(() => service.group.sizes?.watches).toBe(0);
    await service.db.put('later', '');
  };
}

describe('a waiter that disconnects', () => {
  test.each([false, true])('leaves the queue (the member hibernates: %s)', async (hibernates) => {
    const service = inProcess();
    await service.db.acquireLock('locks/l', { owner: 'holder' });
    const disconnect = await rawWaiter(service, '7');
    if (hibernates) service.group.hibernate();
    await disconnect();
    await expect.poll(() => owners(service.db)).toEqual(['holder']);
  });

  test('stays unless it has asked to leave', async () => {
    const service = inProcess();
    await service.db.acquireLock('locks/l', { owner: 'holder' });
    await (await rawWaiter(service, '7', { prefer: '' }))();
    expect(await owners(service.db)).toEqual(['holder', '7']);
  });

  test('stays if the credentials of its watch cannot write', async () => {
    const service = inProcess();
    await service.db.acquireLock('locks/l', { owner: 'holder' });
    const body = JSON.stringify({ name: 'reader', scope: 'read' });
    const created = await service.fetch('http://a/v1/tokens', { method: 'POST', body });
    const { token } = (await created.json()) as { token: string };
    await (await rawWaiter(service, '7', { authorization: `Bearer ${token}` }))();
    expect(await owners(service.db)).toEqual(['holder', '7']);
  });

  test('stays once it holds the lock, even if its removal was already on the way', async () => {
    const service = inProcess();
    const { db, group } = service;
    const holder = db.heldLock(await db.acquireLock('locks/l'));
    const disconnect = await rawWaiter(service, '7');
    const [leave] = group.wires.flatMap(
      ({ end }) => attachmentOf(end)?.watches[0]?.watch?.waiter?.leave ?? [],
    );
    await holder.release();
    await disconnect();
    await group.apply(leave?.op.value as Uint8Array);
    expect(await owners(db)).toEqual(['7']);
  });

  test('queues again if it is alive, while the others keep their order', async () => {
    inWorker();
    const service = inProcess();
    const { db, group } = service;
    const holder = db.heldLock(await db.acquireLock('locks/l', { owner: 'holder' }));
    const link = new AbortController();
    const flaky = intercepted(service, async (request, send) => {
      const response = await send();
      if (request !== 'GET /v1/watch' || link.signal.aborted) return response;
      return new Response(response.body?.pipeThrough(new TransformStream(), link), response);
    });
    const order: string[] = [];
    const waiting: Promise<unknown>[] = [];
    for (const [owner, client] of Object.entries({ a: flaky, b: db, c: db })) {
      waiting.push(client.withLock('locks/l', () => order.push(owner), { owner }));
      await expect.poll(() => group.sizes?.watches).toBe(waiting.length);
    }
    link.abort();
    await expect.poll(() => owners(db)).toEqual(['holder', 'b', 'c', 'a']);
    expect(order).toEqual([]);
    await holder.release();
    await Promise.all(waiting);
    expect(order).toEqual(['b', 'c', 'a']);
  });

  test('keeps its position once it has survived a removal', async () => {
    inWorker();
    const { db, cut, group } = inProcess();
    const holder = db.heldLock(await db.acquireLock('locks/l'));
    const token = db.withLock('locks/l', (lock) => lock.token);
    const tokenAfterCut = async () => {
      await expect.poll(() => group.sizes?.watches).toBe(1);
      cut();
      await expect.poll(() => group.sizes?.watches, { interval: 1 }).toBe(0);
      await expect
        .poll(async () => (await db.locks())[0]?.waiting === 1 && group.sizes?.watches)
        .toBe(1);
      return (await db.locks())[0]?.queue[0]?.token;
    };
    await expect.poll(() => owners(db)).toHaveLength(2);
    const first = (await db.locks())[0]?.queue[0]?.token;
    const second = await tokenAfterCut();
    expect(second).toBeGreaterThan(first as number);
    expect(await tokenAfterCut()).toBe(second);
    await holder.release();
    expect(await token).toBe(second);
  });
});

test('a waiter whose key is deleted together with the older ones acquires the lock anew', async () => {
  const { db, group } = inProcess();
  await db.acquireLock('locks/l');
  const token = db.withLock('locks/l', (lock) => lock.token);
  await expect.poll(() => group.sizes?.watches).toBe(1);
  const { revision } = await db.delete({ prefix: 'locks/l/' });
  expect(await token).toBeGreaterThan(revision);
});

test('a waiter that cannot watch still gets the lock', async () => {
  const service = inProcess();
  const holder = service.db.heldLock(await service.db.acquireLock('locks/l'));
  const db = intercepted(service, async (request, send) =>
    request === 'GET /v1/watch'
      ? holder.release().then(() => new Response('', { status: 403 }))
      : send(),
  );
  expect(await db.withLock('locks/l', () => 'held')).toBe('held');
});

test('lock-held after a wait names the holder, or the key that blocks the lock', async () => {
  const { db } = inProcess();
  const warn = vi.spyOn(console, 'warn').mockImplementation(() => {});
  await db.acquireLock('locks/l', { owner: 'me' });
  await expect(db.acquireLock('locks/l', { wait: '200ms' })).rejects.toMatchObject({
    details: { holder: { owner: 'me' } },
  });
  expect(warn).not.toHaveBeenCalled();
  await db.put('locks/blocked/data', '');
  await expect(db.acquireLock('locks/blocked', { wait: '0s' })).rejects.toThrow(
    'locks/blocked/data has no lease',
  );
  const waiting = db.acquireLock('locks/blocked');
  await expect.poll(() => warn.mock.calls.join()).toContain('locks/blocked/data has no lease');
  await db.delete('locks/blocked/data');
  await waiting;
  warn.mockRestore();
});

describe('repeated requests', () => {
  const uses = {
    lock: (db) => db.withLock('locks/l', () => {}),
    'try-lock': (db) => db.withLock('locks/l', () => {}, { wait: '0s' }),
    async election(db) {
      for await (const _ of db.elect('locks/l', 'me')) break;
    },
    handle: async (db) => db.heldLock(await db.acquireLock('locks/l')).release(),
    lease: async (db) => (await db.leases.grant('1m')).end(),
  } satisfies Record<string, (db: Client) => Promise<void>>;

  describe.each(Object.entries(uses))('a %s leaves nothing behind', (_, use) => {
    test.each([1, 2])('if response %i is lost', async (number) => {
      const service = inProcess();
      await use(intercepted(service, losing(number)));
      expect(await service.db.leases.list()).toEqual([]);
    });

    test('if the leader crashes during the release', async () => {
      const service = inProcess();
      const crashes = [problem(504, 'commit-timeout', { outcome: 'unknown' }) as () => Response];
      await use(
        intercepted(service, async (request, send) =>
          ((request.startsWith('DELETE') && crashes.pop()) || send)(),
        ),
      );
      expect([crashes, await service.db.leases.list()]).toEqual([[], []]);
    });
  });

  test('a release is sent while the circuit is open', async () => {
    const service = inProcess();
    const db = intercepted(service, (request, send) =>
      request.startsWith('PUT') ? Promise.reject(new Error('lost')) : send(),
    );
    await db.withLock('locks/l', async () => {
      const put = () => db.put('a', '', { once: false }).catch(({ code }) => code);
      await expect.poll(put, { interval: 1 }).toBe('circuit-open');
    });
    expect(await owners(service.db)).toEqual([]);
  });

  test('an aborted acquisition is undone, even if it arrives after the first revocation', async () => {
    const service = inProcess();
    const stop = new AbortController();
    const revoked = Promise.withResolvers<void>();
    const kept: Promise<unknown>[] = [];
    const db = intercepted(
      service,
      (request, send) => {
        stop.abort();
        return request.startsWith('POST')
          ? revoked.promise.then(send)
          : send().finally(revoked.resolve);
      },
      { waitUntil: (work) => kept.push(work) },
    );
    await expect(db.acquireLock('locks/l', { signal: stop.signal })).rejects.toMatchObject({
      code: 'aborted',
    });
    await Promise.all(kept);
    expect(await service.db.list({ prefix: 'locks/l/' })).toMatchObject({ items: [], revision: 1 });
  });

  test('an aborted acquisition is undone, even if the first revocations get no response', async () => {
    const stop = new AbortController();
    const kept: Promise<unknown>[] = [];
    let isRevoked = false;
    fakeTime();
    onTestFinished(() => void vi.useRealTimers());
    const electedMs = performance.now() + 2_000;
    const fetch = async (_: string, init?: RequestInit) => {
      stop.abort();
      if (init?.method === 'POST') return Response.json({ token: 2, expires_in: 30 });
      if (performance.now() < electedMs) await new Promise(() => {});
      isRevoked = true;
      return Response.json({ revision: 3 });
    };
    const db = connect({ fetch }, { waitUntil: (work) => kept.push(work) });
    const failure = db.acquireLock('locks/l', { signal: stop.signal }).catch(({ code }) => code);
    await vi.runAllTimersAsync();
    await Promise.all(kept);
    expect([await failure, isRevoked]).toEqual(['aborted', true]);
  });

  test('of concurrent try-locks one wins, and the others leave no lease', async () => {
    const { db } = inProcess();
    const tries = await Promise.allSettled(
      [1, 2, 3].map(() => db.acquireLock('locks/l', { wait: '0s' })),
    );
    expect(tries.filter(({ status }) => status === 'fulfilled')).toHaveLength(1);
    expect(await db.leases.list()).toHaveLength(1);
  });

  test.each([{ queue: true }, { lease: '7', wait: 1 }, { lease: '0' }])(
    '%j is refused',
    async (body) => {
      expect((await post(inProcess(), body)).status).toBe(400);
    },
  );
});

test('a token that is limited to a prefix can wait, write and release', async () => {
  const service = inProcess();
  const body = JSON.stringify({ name: 'app', scope: 'write', prefixes: ['app/'] });
  const created = await service.fetch('http://a/v1/tokens', { method: 'POST', body });
  expect(created.ok).toBe(true);
  const db = connect({ fetch: service.fetch }, { token: Object(await created.json()).token });
  await Promise.all([1, 2].map(() => db.withLock('app/locks/l', (lock) => lock.put('app/a', ''))));
  expect(await service.db.leases.list()).toEqual([]);
  expect(await db.remember('app/b', () => 1)).toBe(1);
});

test('the router finishes a release even if its client disconnects', async () => {
  const { db, group } = inProcess();
  const { lease } = await db.acquireLock('locks/l');
  const kept: Promise<unknown>[] = [];
  const ctx = { waitUntil: (work: Promise<unknown>) => kept.push(work) };
  await createRouter().request(
    `/v1/leases/${lease}`,
    { method: 'DELETE' },
    group.env,
    ctx as never,
  );
  expect(await Promise.all(kept)).toContainEqual(expect.any(Response));
});

test('a handle survives JSON, and cannot affect a later holder', async () => {
  const { db } = inProcess();
  const lock = db.heldLock(
    JSON.parse(JSON.stringify(await db.acquireLock('locks/l', { ttl: '1h' }))),
  );
  await lock.put('a', 'first');
  await lock.renew();
  await lock.release();
  const next = await db.acquireLock('locks/l', { owner: 'next' });
  await lock.release();
  await expect(lock.renew()).rejects.toMatchObject({ code: 'lock-lost' });
  for (const former of [lock, db.heldLock({ ...next, token: lock.token })])
    await expect(former.put('a', 'late')).rejects.toMatchObject({ code: 'fenced-out' });
  expect([await owners(db), (await db.get('a'))?.text()]).toEqual([['next'], 'first']);
  expect(() => db.heldLock({ name: 'l' } as never)).toThrow('needs the handle');
});

test('a fenced write needs no read, and a waiter no request when its turn comes', async () => {
  const { db, group, requests } = inProcess();
  const holder = db.heldLock(await db.acquireLock('locks/l'));
  const next = db.withLock('locks/l', () => requests.at(-1), { ttl: '1h' });
  await expect.poll(() => group.sizes?.watches).toBe(1);
  const sent: unknown[] = [];
  group.beforeRequest = ({ request }) => void sent.push(request.op.case);
  await holder.put('a', '');
  expect(sent).toEqual(['command']);
  await holder.release();
  expect(await next).toMatch(/^DELETE/);
});

test("a waiter in a watch's own request does not reach the member", async () => {
  const { group } = inProcess();
  const session = new WatchSession({
    env: group.env,
    tenant: defaultTenant,
    credentials: anonymous,
  });
  const spec = {
    key: Uint8Array.of(1),
    rangeEnd: new Uint8Array(),
    from: 0n,
    waiter: { token: 2n },
  };
  session.watch(0, spec);
  await session.next();
  const watches = group.wires.flatMap(({ end }) => attachmentOf(end)?.watches ?? []);
  session.close();
  expect(watches.map(({ watch }) => watch?.waiter)).toEqual([undefined]);
});

test.each([
  ['30s', 500, false],
  ['30s', 7_000, true],
  ['10m', 7_000, false],
] as const)(
  'a lock of %s that has waited %i ms is renewed before the work: %s',
  async (ttl, waitedMs, isRenewed) => {
    const { db, group, requests } = inProcess();
    const holder = db.heldLock(await db.acquireLock('locks/l'));
    let nowMs = performance.now();
    const clock = vi.spyOn(performance, 'now').mockImplementation(() => nowMs);
    onTestFinished(() => clock.mockRestore());
    const last = db.withLock('locks/l', () => requests.at(-1), { ttl });
    await expect.poll(() => group.sizes?.watches).toBe(1);
    nowMs += waitedMs;
    await holder.release();
    expect((await last)?.includes('/keepalive')).toBe(isRenewed);
  },
);

test('a held lock lets the runtime end a finished request every 30 s', async () => {
  fakeTime();
  onTestFinished(() => void vi.useRealTimers());
  let pending = 0;
  const waitUntil = (work: Promise<unknown>) => {
    pending += 1;
    void work.then(() => (pending -= 1));
  };
  const { db } = fakeService([json({ token: 2, expires_in: 3_600, revision: 3 })], { waitUntil });
  const [begun, done] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()];
  const work = () => {
    begun.resolve();
    return done.promise;
  };
  const held = db.withLock('locks/l', work, { ttl: '1h' });
  await begun.promise;
  const seen = [];
  for (const ms of [29_900, 300, 1_000, 29_500]) {
    await vi.advanceTimersByTimeAsync(ms);
    seen.push(pending);
  }
  expect(seen).toEqual([1, 0, 1, 0]);
  done.resolve();
  await held;
  await vi.advanceTimersByTimeAsync(1_000);
  expect([pending, vi.getTimerCount()]).toEqual([0, 0]);
});

test.each(['nothing', 'watch', 'renewal'])(
  'waitUntil covers a waiter whenever its watch does not (lost: %s)',
  async (lost) => {
    inWorker();
    fakeTime();
    onTestFinished(() => void vi.useRealTimers());
    const service = inProcess();
    const { pending, waitUntil } = requestContext();
    const holder = service.db.heldLock(await settled(service.db.acquireLock('locks/l')));
    let renewals = 0;
    const slowly = async (request: string, send: () => Promise<Response>) => {
      await new Promise((resolve) => setTimeout(resolve, 100));
      if (lost === 'renewal' && request.endsWith('/keepalive') && ++renewals === 1)
        throw new Error('Network connection lost.');
      return send();
    };
    const isWatched = () =>
      service.group.sizes?.watches === 1 &&
      service.group.wires.slice(-1).some(({ end }) => attachmentOf(end)?.watches[0]?.watch?.waiter);
    const onDone = vi.fn();
    void intercepted(service, slowly, { waitUntil })
      .withLock('locks/l', () => 'held')
      .then(onDone);
    for (let ms = 0; onDone.mock.calls.length === 0; ms += 20) {
      expect(pending.size > 0 || isWatched(), `after ${ms} ms`).toBe(true);
      if (ms === 1_000) expect(pending.size).toBe(0);
      if (ms === 1_000 && lost === 'watch') service.cut();
      if (ms === 4_000) void holder.release();
      await pass(20);
    }
    await pass(20);
    expect([pending.size, await settled(owners(service.db))]).toEqual([0, []]);
  },
);

test('locks are released behind a gateway that does not forward /v1/leases', async () => {
  const service = inProcess();
  const db = intercepted(service, async (request, send) =>
    request.includes('/v1/leases') ? new Response('', { status: 404 }) : send(),
  );
  await db.withLock('locks/a', () => {});
  for await (const _ of db.elect('locks/b', 'me')) break;
  const lock = db.heldLock(await db.acquireLock('locks/c'));
  await lock.release();
  await lock.release();
  expect(await service.db.locks()).toEqual([]);
});

describe.each([{}, { ttl: '1h' }] as const)('an ordinary key with %j under a lock', (options) => {
  test('is named, but its value is neither shown nor changed', async () => {
    const { db, fetch } = inProcess();
    const key = `locks/${'ttl' in options ? 41 : 42}/profile`;
    const name = key.replace('/profile', '');
    const warn = vi.spyOn(console, 'warn').mockImplementation(() => {});
    onTestFinished(() => warn.mockRestore());
    const { revision } = await db.put(key, 'secret', options);
    const waiting = db.withLock(name, () => 'held', { owner: 'me' });
    await expect.poll(() => warn.mock.calls.join()).toContain(key);
    await db.put(`${name}/later`, 'secret');
    expect(await db.locks()).toMatchObject([
      { blockedBy: key, owner: null, waiting: 1, queue: [{ owner: 'me' }] },
    ]);
    await expect(db.acquireLock(name, { wait: '0s' })).rejects.toMatchObject({
      code: 'lock-held',
      message: expect.stringContaining(key),
      details: { holder: { owner: null, blocked_by: { key } } },
    });
    expect(await db.elect(name, '').leader()).toBeNull();
    expect(await (await fetch('http://a/v1/locks')).json()).toMatchObject({
      locks: [{ kind: 'lock' }],
    });
    const stream = (await fetch(`http://a/v1/elections/${name}/observe`)).body?.getReader();
    expect(new TextDecoder().decode((await stream?.read())?.value)).toMatch(
      /"value":null.*profile/,
    );
    await stream?.cancel();
    const headers = { 'if-match': `"${revision}"` };
    for (const [method, path, body] of [
      ['DELETE', `locks/${name}`],
      ['DELETE', `elections/${name}`],
      ['POST', `locks/${name}/renew`],
      ['PUT', `elections/${name}`, '{"value":"other"}'],
    ] as const) {
      const response = await fetch(`http://a/v1/${path}`, { method, headers, body: body ?? null });
      expect(await response.json()).toMatchObject({ code: 'lock-blocked', blocked_by: { key } });
    }
    expect(await db.get(key)).toMatchObject({ revision, value: 'secret' });
    await db.delete(key);
    expect(await waiting).toBe('held');
  });
});

test('a handle that is made from a blocked lock cannot revoke the lease of the blocking key', async () => {
  const service = inProcess();
  const { db } = service;
  await db.put('locks/l/profile', 'data', { ttl: '1h' });
  await post(service, { lease: '7', queue: true });
  const { details } = await db.acquireLock('locks/l', { wait: '0s' }).catch((error) => error);
  for (const holder of [...(await db.locks()), details.holder])
    await (async () => db.heldLock({ name: 'locks/l', ...holder }).release())().catch(() => {});
  expect(await db.get('locks/l/profile')).not.toBeNull();
});

test('a holder whose key has its lease in decimal, as etcd3 writes it, causes no warning', async () => {
  const service = inProcess();
  const warn = vi.spyOn(console, 'warn').mockImplementation(() => {});
  onTestFinished(() => warn.mockRestore());
  const lease = await service.db.leases.grant('1h');
  await service.db.put(`locks/decimal/${lease.id}`, '', { lease });
  const waiting = service.db.withLock('locks/decimal', () => {});
  await expect.poll(() => service.group.sizes?.watches).toBe(1);
  await lease.end();
  await waiting;
  expect(warn).not.toHaveBeenCalled();
});

test('a lock is listed even if its waiter is behind more than 100 ordinary keys', async () => {
  const service = inProcess();
  const then = Array.from(
    { length: 101 },
    (_, n) => ({ type: 'put', key: `locks/l/n${n}`, value: '' }) as const,
  );
  await service.db.txn({ then });
  await post(service, { lease: '7', queue: true });
  expect(await service.db.locks()).toMatchObject([
    { blockedBy: expect.stringMatching(/^locks\/l\/n/), waiting: 1 },
  ]);
});
