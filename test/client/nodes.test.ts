/** A client with the URLs of several nodes. */
import { afterEach, expect, test, vi } from 'vitest';
import { connect } from '../../client/index.ts';
import {
  fakeTime,
  hang,
  json,
  lost,
  problem,
  type Responder,
  refused,
  type SentRequest,
  settled,
} from './fake.ts';

afterEach(() => {
  vi.unstubAllGlobals();
  vi.useRealTimers();
});

/** Failures are remembered by URL, so each mock cluster has a port of its own. */
let port = 20_000;

function nodes(responders: Readonly<Record<string, Responder>>) {
  const hosts: string[] = [];
  vi.stubGlobal('fetch', async (url: string) => {
    const { hostname: host, pathname, search } = new URL(url);
    hosts.push(host);
    return responders[host]?.({ path: pathname + search } as SentRequest);
  });
  port += 1;
  const urls = Object.keys(responders).map((host) => `http://${host}:${port}`);
  return { db: connect(urls), urls, hosts };
}

const counted = json({ value: 1, exceeded: false, revision: 2 });
const change = (revision: number) =>
  new Response(`id: ${revision}\nevent: change\ndata: {"revision":${revision},"events":[]}\n\n`, {
    headers: { 'content-type': 'text/event-stream' },
  });
const unknownHost: Responder = () => {
  throw new TypeError('fetch failed', { cause: { code: 'ENOTFOUND', message: 'no such host' } });
};

test.each([refused, unknownHost, problem(503, 'no-leader')])(
  'a write that was not applied moves to the next node, and later calls stay there (%#)',
  async (a) => {
    const { db, hosts } = nodes({ a, b: counted, c: counted });
    await db.increment('n');
    await db.increment('n');
    expect(hosts).toEqual(['a', 'b', 'b']);
  },
);

test('an increment with an unknown outcome is retried only with once', async () => {
  const { db, hosts } = nodes({ a: lost, b: lost, c: counted });
  await expect(db.increment('n', { once: false })).rejects.toMatchObject({
    outcome: 'unknown',
    retryable: false,
  });
  expect(hosts).toEqual(['a']);
  expect(await db.increment('n', { once: true })).toMatchObject({ value: 1 });
  expect(hosts).toEqual(['a', 'b', 'c']);
});

test('a client error does not fail over to another node', async () => {
  const { db, hosts } = nodes({ a: problem(403, 'permission-denied'), b: counted });
  await expect(db.increment('n')).rejects.toMatchObject({ status: 403 });
  expect(hosts).toEqual(['a']);
});

test('a host name that does not resolve fails a call or a watch only if no other name resolves', async () => {
  fakeTime();
  let failures = 2;
  const restarts =
    (responder: Responder): Responder =>
    (sent) =>
      (failures-- > 0 ? refused : responder)(sent);
  const counting = nodes({ a: restarts(counted), b: unknownHost });
  expect(await settled(counting.db.increment('n'))).toMatchObject({ value: 1 });
  failures = 1;
  const watching = nodes({ a: restarts(() => change(5)), b: unknownHost });
  const changes = watching.db.watch({ prefix: '' });
  expect((await settled(changes.next())).value).toMatchObject({ revision: 5 });
  await settled(changes.return());
  const { db, hosts } = nodes({ a: unknownHost, b: unknownHost });
  await expect(settled(db.get('n'))).rejects.toMatchObject({ retryable: false });
  expect(hosts).toEqual(['a', 'b']);
});

test.each(['not-an-integer', 'counter-overflow'])(
  'with once, %s settles an attempt whose response was lost',
  async (code) => {
    const { db } = nodes({ a: lost, b: problem(409, code) });
    const known = { code, outcome: 'not-applied' };
    await expect(db.increment('n', { once: true })).rejects.toMatchObject(known);
  },
);

test('many calls that fail at one node skip no other node, and open no circuit', async () => {
  const { db, hosts } = nodes({ a: refused, b: counted, c: counted });
  await Promise.all(Array.from({ length: 30 }, () => db.increment('n')));
  expect(new Set(hosts)).toEqual(new Set(['a', 'b']));
});

test('a watch that is disconnected resumes at the next node', async () => {
  const c: Responder = ({ path }) =>
    path.includes('from=6') ? change(6) : Response.json({ revision: 6 });
  const { db, hosts } = nodes({ a: refused, b: () => change(5), c });
  const revisions: number[] = [];
  for await (const { revision } of db.watch({ prefix: '' }))
    if (revisions.push(revision) > 1) break;
  expect(revisions).toEqual([5, 6]);
  expect(hosts).toEqual(['a', 'b', 'c', 'c']);
});

test('a list of URLs must be valid, and name one tenant', () => {
  expect(() => connect('http://a/t/x, http://b/t/x')).not.toThrow();
  expect(() => connect(['http://a', 'http://b/t/x'])).toThrow('the same tenant');
  for (const urls of [[], 'http://a,b', ['http://a', 'b:2379'], ['http://a/t/x', 'b']])
    expect(() => connect(urls)).toThrow('not an HTTP URL');
});

test('a browser that cannot reach another origin gets a hint about CORS_ORIGINS', async () => {
  vi.stubGlobal('location', { origin: 'https://app.example' });
  const { db } = nodes({ a: lost });
  await expect(db.put('a', '1', { once: false })).rejects.toThrow(
    'add https://app.example to its QUORATE_CORS_ORIGINS',
  );
});

test.each([
  ['skips a node that is down', refused, 'abb'],
  ['still uses a node where only the first tenant failed', problem(503, 'no-leader'), 'abab'],
])('a new client of another tenant %s', async (_, a, expected) => {
  const { urls, hosts } = nodes({ a, b: counted });
  for (const tenant of ['x', 'y']) await connect(urls, { tenant }).increment('n');
  expect(hosts.join('')).toBe(expected);
});

const slow: Responder = (sent) =>
  new Promise((resolve) => setTimeout(() => resolve(counted(sent)), 2_500));
const unknown = { outcome: 'unknown', retryable: false };

test.each([
  ['reaches the last node', { a: hang, b: refused, c: counted }, true, { value: 1 }, 'abcc'],
  ['still waits for a slow node', { a: slow, b: hang }, true, { value: 1 }, 'abab'],
  ['keeps an outcome unknown', { a: hang, b: problem(403, 'denied') }, true, unknown, 'abb'],
  ['never repeats a plain write', { a: hang, b: counted }, false, unknown, 'ab'],
])('a short timeout %s', async (_, responders, once, result, expected) => {
  fakeTime();
  const { urls, hosts } = nodes(responders);
  const call = () =>
    settled(
      connect(urls, { timeout: '3s' })
        .increment('n', { once })
        .catch((error) => error),
    );
  expect(await call()).toMatchObject(result);
  await call();
  expect([hosts.join(''), vi.getTimerCount()]).toEqual([expected, 0]);
});

test.each([
  [{ code: 'EHOSTUNREACH', syscall: 'connect' }, 'ab'],
  [{ code: 'ETIMEDOUT', errors: [{ syscall: 'connect' }, { syscall: 'connect' }] }, 'ab'],
  [{ code: 'CERT_HAS_EXPIRED' }, 'ab'],
  [{ code: 'EHOSTUNREACH', syscall: 'read' }, 'a'],
  [{ message: 'lost http://a/v1/kv/ECONNREFUSED' }, 'a'],
])('a write moves on only if it was never sent: %j', async (cause, expected) => {
  const a = () => Promise.reject(new TypeError('fetch failed', { cause }));
  const { db, hosts } = nodes({ a, b: counted });
  await Promise.allSettled([db.increment('n', { once: false })]);
  expect(hosts.join('')).toBe(expected);
});
