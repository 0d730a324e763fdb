// biome-ignore-all lint/suspicious/noThenProperty: a member of a transaction's body; nobody awaits it.
/** Crosses every kind of call with every kind of failure, and checks the retry and the outcome. */
import { afterEach, beforeEach, describe, expect, test, vi } from 'vitest';
import { type Client, connect } from '../../../client/index.ts';
import {
  fakeService,
  fakeTime,
  hang,
  json,
  lost,
  problem,
  type Responder,
  refused,
  type SentRequest,
  settled,
} from '../fake.ts';
import { errorOf, failures, page, thrown } from './failures.ts';

beforeEach(fakeTime);
afterEach(() => {
  vi.useRealTimers();
  vi.unstubAllGlobals();
});

const stored = { key: 'a', value: '1', mod_revision: 7, create_revision: 7, version: 1 };
const item = json(stored);
const written = json({ revision: 8, created: false });
const deleted = json({ revision: 8, deleted: 1 });
const counted = json({ revision: 8, value: 1, exceeded: false });
const committed = json({ revision: 8, succeeded: true, results: [] });
const then = [{ type: 'put', key: 'a', value: 1 }] as const;
const compare = [{ key: 'a', target: 'version', value: 0 }] as const;
const once = { once: true };
const handle = { name: 'l', token: 5, lease: '7' };

type Calls = Record<string, [(db: Client) => Promise<unknown>, Responder]>;

const reads: Calls = {
  get: [(db) => db.get('a'), item],
  list: [(db) => db.list({ prefix: '' }), json({ items: [], revision: 7, next_cursor: null })],
  txn: [(db) => db.txn({ compare }), committed],
  leader: [(db) => db.elect('locks/e', '').leader(), json({ held: false })],
  renew: [(db) => db.heldLock(handle).renew(), json({ ...handle, expires_in: 30 })],
};
const plainWrites: Calls = {
  put: [(db) => db.put('a', 1), written],
  'fenced put': [(db) => db.heldLock(handle).put('a', 1), written],
  touch: [(db) => db.touch('a', { ttl: '1m' }), written],
  delete: [(db) => db.delete('a'), deleted],
  'delete of a range': [(db) => db.delete({ prefix: 'a' }), deleted],
  increment: [(db) => db.increment('a'), counted],
  txn: [(db) => db.txn({ then }), committed],
};
const idempotentWrites: Calls = {
  ...plainWrites,
  'put with its own key': [(db) => db.put('a', 1, { once: 'order 17' }), written],
  'conditional put': [(db) => db.put('a', 1, { ifRevision: 0 }), written],
  'conditional delete': [(db) => db.delete('a', { ifRevision: 7 }), deleted],
  'conditional txn': [(db) => db.txn({ compare, then }), committed],
  transaction: [(db) => db.transaction((tx) => tx.put('a', 1)), committed],
};

const endOf = (call: Promise<unknown>) =>
  settled(
    call.then(
      () => 'success',
      ({ code, outcome, retryable }) => ({ code, outcome, retryable }),
    ),
    2_000,
  );

describe.each(failures)('after $name,', ({ respond, code, isTransient, mayBeApplied }) => {
  const outcome = mayBeApplied ? 'unknown' : 'not-applied';

  test.each([
    ['a read', isTransient ? 'retried' : 'not-applied', reads],
    ['a plain write', isTransient && !mayBeApplied ? 'retried' : outcome, plainWrites],
    ['an idempotent write', isTransient ? 'retried' : outcome, idempotentWrites],
  ])('%s is %s', async (_, expected, calls) => {
    for (const [name, [call, succeed]] of Object.entries(calls)) {
      const { db, sent } = fakeService([respond, succeed], { once: calls !== plainWrites });
      const error = { code: expect.stringMatching(code), outcome: expected, retryable: false };
      const result = [await endOf(call(db)), sent.length];
      expect(result, name).toEqual(expected === 'retried' ? ['success', 2] : [error, 1]);
      expect(new Set(sent.map(({ headers }) => headers.get('idempotency-key'))).size).toBe(1);
      const ages = sent.filter(({ headers }) => headers.get('prefer')?.includes('resend-age'));
      expect(ages, name).toEqual(calls === idempotentWrites && mayBeApplied ? sent.slice(1) : []);
    }
  });

  test('an unknown outcome stays unknown', async () => {
    const { db } = fakeService([lost, respond]);
    expect(await endOf(db.put('a', 1, once))).toMatchObject({
      outcome: 'unknown',
      retryable: false,
    });
  });

  test(`a write that keeps failing is ${outcome}`, async () => {
    const { db } = fakeService([respond], { timeout: '1s' });
    const retryable = isTransient && !mayBeApplied;
    expect(await endOf(db.put('a', 1, once))).toMatchObject({ outcome, retryable });
  });

  test('a plain write that may have been applied reaches no other node', async () => {
    const { db, hosts } = nodes([respond, written], { once: false });
    const result = await endOf(db.put('a', 1));
    if (mayBeApplied) expect([result, hosts]).toMatchObject([{ outcome }, [0]]);
    else expect(result).not.toMatchObject({ outcome: 'unknown' });
  });
});

test("after a gateway's 429, a write is resent with its first token and key", async () => {
  const tokens = ['first', 'second'];
  const { db, sent } = fakeService([page(429), counted], { token: () => tokens.shift() });
  expect(await endOf(db.increment('a'))).toBe('success');
  const [first, second] = sent.map(({ headers }) =>
    ['authorization', 'idempotency-key'].map((name) => headers.get(name)),
  );
  expect(first).toEqual(['Bearer first', expect.any(String)]);
  expect(second).toEqual(first);
});

/** Failures are remembered by URL, so each mock cluster has new host names. */
function nodes(responders: Responder[], options = {}) {
  const urls = responders.map(() => `https://${crypto.randomUUID()}.example`);
  const hosts: number[] = [];
  const inits: RequestInit[] = [];
  vi.stubGlobal('fetch', async (url: string, init: RequestInit) => {
    const at = urls.indexOf(new URL(url).origin);
    hosts.push(at);
    inits.push(init);
    return responders[at]?.({ signal: init.signal } as SentRequest);
  });
  return { db: connect(urls, options), hosts, inits };
}

describe('with several nodes', () => {
  test.each<[string, Responder, number]>([
    ['a lost connection', lost, 1],
    ['no response', hang, 1],
    ["a gateway's 500", page(500), 1],
    ["a gateway's 504", page(504), 1],
    ['a rate limit', problem(429, 'rate-limited'), 0],
    ['a full tenant', problem(507, 'space-quota', { retryable: true }), 0],
    ['a lasting error', problem(500, 'misconfigured'), 0],
  ])('%s decides where the next request goes', async (_, respond, next) => {
    const { db, hosts } = nodes([respond, written]);
    await endOf(db.put('a', 1).finally(() => db.put('a', 1)));
    expect(hosts.slice(0, 2)).toEqual([0, next]);
  });

  test.each([
    [100, 'AbortError', 0],
    [100, 'TimeoutError', 1],
    [2_000, 'AbortError', 1],
  ])('an abort after %i ms with %s is followed by node %i', async (ms, name, next) => {
    const { db, hosts, inits } = nodes([hang, item]);
    const stop = new AbortController();
    await vi.advanceTimersByTimeAsync(5_000);
    setTimeout(() => stop.abort(new DOMException('', name)), ms);
    const error = await endOf(db.get('a', { signal: stop.signal }));
    expect(error).toEqual({ code: 'aborted', outcome: 'not-applied', retryable: false });
    expect(inits[0]?.signal?.aborted).toBe(true);
    await endOf(db.get('a'));
    expect(hosts[1]).toBe(next);
  });

  test.each([
    [100, 0],
    [2_000, 1],
  ])(
    'a watch that is abandoned after %i ms of connecting is followed by node %i',
    async (ms, next) => {
      const { db, hosts } = nodes([
        ({ signal }) => new Promise((_, reject) => signal.addEventListener('abort', reject)),
        item,
      ]);
      const watch = db.watch({ key: 'a' });
      setTimeout(() => watch.return(), ms);
      await endOf(watch.next());
      await endOf(db.get('a'));
      expect(hosts[1]).toBe(next);
    },
  );

  test('a call tries each node at once, and then backs off', async () => {
    const { db, hosts } = nodes([refused, refused, refused]);
    const call = errorOf(db.get('a'));
    await vi.advanceTimersByTimeAsync(50);
    expect(hosts).toEqual([0, 1, 2]);
    await endOf(call);
  });

  test('an overlapping write states its age, and cancels the slower attempt', async () => {
    const { db, inits } = nodes([hang, written, written], { timeout: '3s' });
    expect(await endOf(db.put('a', 1, once))).toBe('success');
    expect(inits.map(({ headers }) => Object(headers).prefer)).toEqual([undefined, 'resend-age=1']);
    expect(inits[0]?.signal?.aborted).toBe(true);
  });

  test('a short timeout does not make a certain outcome unknown', async () => {
    const denied = problem(403, 'permission-denied');
    const error = { code: 'permission-denied', outcome: 'not-applied' };
    const limits = { timeout: '3s' };
    expect(await endOf(nodes([hang, denied], limits).db.get('a'))).toMatchObject(error);
    expect(await endOf(nodes([refused, denied], limits).db.put('a', 1, once))).toMatchObject(error);
  });
});

test.each(['precondition-failed', 'fenced-out', 'not-an-integer', 'counter-overflow'])(
  'the stored error %s settles an unknown outcome',
  async (code) => {
    const { db } = fakeService([lost, problem(412, code)]);
    expect(await endOf(db.increment('a', once))).toMatchObject({ code, outcome: 'not-applied' });
  },
);

test.each([500, 503, 504])("Quorate's %i with an unknown outcome needs `once`", async (status) => {
  const client = () => fakeService([problem(status, 'any', { outcome: 'unknown' }), written]).db;
  expect(await endOf(client().put('a', 1, { once: false }))).toMatchObject({
    outcome: 'unknown',
    retryable: false,
  });
  expect(await endOf(client().put('a', 1, once))).toBe('success');
});

test.each([
  ['unknown', lost],
  ['not-applied', refused],
])('an abort between attempts keeps the outcome %s', async (outcome, respond) => {
  const stop = new AbortController();
  const { db, sent } = fakeService([respond], { onEvent: () => stop.abort() });
  const error = await endOf(db.put('a', 1, { once: true, signal: stop.signal }));
  expect([error, sent.length]).toEqual([{ code: 'aborted', outcome, retryable: false }, 1]);
});

test.each([
  [{ timeout: '0s' }, 'no-answer', true],
  [{ signal: AbortSignal.abort() }, 'aborted', false],
  [{ once: 'bestellt für Ann' }, 'invalid-value', false],
] as const)('a write with %j is never sent', async (options, code, retryable) => {
  const { db, sent } = fakeService([written]);
  expect(await endOf(db.put('a', 1, options))).toEqual({ code, retryable, outcome: 'not-applied' });
  expect(sent).toEqual([]);
});

test.each<[string, Responder, boolean]>([
  ['429', page(429), true],
  ['500', page(500), true],
  ['404', page(404), false],
  ['a full tenant', problem(507, 'space-quota'), false],
  ['a new tenant', problem(503, 'not-ready', { creating: true }), false],
  ['the limit on subrequests', () => Promise.reject(new Error('Too many subrequests.')), false],
])('only an outage opens the circuit: %s', async (_, respond, opens) => {
  const { db, events } = fakeService([respond], { timeout: '50ms' });
  for (let call = 0; call < 12; call++) await errorOf(db.get('a'));
  expect(events.some(({ type }) => type === 'circuit')).toBe(opens);
});

test('calls that are already retrying outlast an open circuit', async () => {
  const { db, events } = fakeService([...Array<Responder>(12).fill(refused), item]);
  expect(await endOf(Promise.all(Array.from({ length: 12 }, () => db.get('a'))))).toBe('success');
  expect(events).toContainEqual(expect.objectContaining({ type: 'circuit' }));
});

test.each<[string, Responder]>([
  ['403', page(403)],
  ['other side closed', lost],
  ['ENOTFOUND', thrown({ code: 'ENOTFOUND', message: '' })],
  ['https://new.example', page(301, { location: 'https://new.example/v1/kv/a' })],
  ['`token`', problem(401, 'unauthenticated')],
  ['Worker "kv" not found', () => new Response('Worker "kv" not found', { status: 503 })],
])('a failed write names its cause: %s', async (cause, respond) => {
  await expect(fakeService([respond]).db.put('a', 1, { once: false })).rejects.toThrow(cause);
});

describe.each(['Deno', 'Bun'])('on %s', (runtime) => {
  beforeEach(() => void vi.stubGlobal(runtime, {}));

  test('a write is streamed, so that the runtime cannot resend it', async () => {
    const { db, inits } = nodes([page(400)]);
    await Promise.allSettled([db.put('a', 'one'), db.delete('a'), db.get('a')]);
    for (const { method, body, ...init } of inits) {
      const isStream = body instanceof ReadableStream;
      expect(isStream, method).toBe(method !== 'GET');
      const request = new Request('https://a.example', { ...init, method, body } as RequestInit);
      expect(await request.text()).toBe(method === 'PUT' ? 'one' : '');
    }
    expect(inits).toHaveLength(3);
  });

  test.each([301, 308])('a put follows a %i', async (status) => {
    const { db, inits } = nodes([
      (sent) => (inits.at(-1)?.redirect === 'follow' ? written : page(status))(sent),
    ]);
    expect(await endOf(db.put('a', 1))).toBe('success');
  });
});

test.each([1, 2, 3, 5])(
  'a list stops at its limit of %i, whether it is awaited or iterated',
  async (limit) => {
    const pages: Responder = ({ path }) => {
      const length = Math.min(2, Number(/limit=(\d+)/.exec(path)?.[1]));
      return Response.json({ items: Array(length).fill(stored), revision: 7, next_cursor: 'more' });
    };
    const list = () => fakeService([pages]).db.list({ prefix: '' }, { limit });
    let iterated = 0;
    for await (const _ of list()) iterated += 1;
    expect([iterated, (await list()).items.length]).toEqual([limit, limit]);
  },
);
