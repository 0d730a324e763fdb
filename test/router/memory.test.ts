/** The router and three members that share one isolate's memory budget, in virtual time. */

import { beforeEach, describe, expect, it } from 'vitest';
import { memoryBudget, type StageName } from '../../src/common/memory/budget.ts';
import { Share } from '../../src/common/memory/share.ts';
import { memberPathOf } from '../../src/common/protocol/encoding/short-messages.ts';
import { memberPaths, parseMemberName } from '../../src/common/protocol/member.ts';
import { serveClientCall } from '../../src/node-do/service/call-memory.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import type { Cluster, Instance } from '../sim/cluster.ts';
import { get, hashAt, put, putOp, sendUntilServed, startCluster } from '../sim/support.ts';
import { runOnClockOf } from '../sim/virtual-clock.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import { routing } from '../support/routing.ts';

const app = createRouter();
const value = 'x'.repeat(300_000);

let cluster: Cluster;
/** Called when a member has replied, before the router reads the reply. */
let onReply = () => {};

beforeEach(async () => {
  cluster = await startCluster({ tuning: { storage: { keptEntries: 4, entriesPerCheck: 4 } } });
  runOnClockOf(cluster.world);
  beginIsolate();
  // A budget of 8 MiB, so that small values fill it.
  memoryBudget().bytes = 8 * 1024 * 1024;
  onReply = () => {};
});

const clock = {
  now: () => Date.now(),
  yieldTurn: (ms = 0) => new Promise<void>((resolve) => setTimeout(resolve, ms)),
};

async function callMember(name: string, url: string, init: RequestInit): Promise<Response> {
  const request = new Request(url, init);
  const method = memberPathOf(request) === memberPaths.client ? 'onClient' : 'onClients';
  const serve = ({ member }: Instance) =>
    serveClientCall(request, clock, member[method].bind(member));
  const to = parseMemberName(name)?.place ?? 0;
  const reply = await cluster.carry(
    { from: 0, to, path: 'client', envelope: null, depth: 1 },
    serve,
  );
  onReply();
  return reply;
}

const env = {
  OPEN_DEFAULT: 'true',
  routing,
  RAFT_NODE: {
    idFromName: (name: string) => name,
    get: (name: string) => ({
      fetch: (url: string, init: RequestInit) => callMember(name, url, init),
    }),
  },
} as unknown as RouterEnv;

async function send(method: string, path: string, init: RequestInit = {}): Promise<Response> {
  const { body } = init;
  const length = typeof body === 'string' && { 'content-length': String(body.length) };
  const headers = { ...length, ...init.headers };
  return app.request(path, { ...init, method, headers, duplex: 'half' } as RequestInit, env);
}

/** Reads the whole response. */
async function fetchText(method: string, path: string, init?: RequestInit) {
  const response = await send(method, path, init);
  return { status: response.status, headers: response.headers, text: await response.text() };
}

const settle = <T>(promise: Promise<T>) => cluster.world.settle(promise);

/** A body without a length, which ends only if `ends` is set. */
function streamOf(text: string, ends = true): ReadableStream<Uint8Array> {
  return new ReadableStream({
    start(controller) {
      for (let at = 0; at < text.length; at += 50_000)
        controller.enqueue(new TextEncoder().encode(text.slice(at, at + 50_000)));
      if (ends) controller.close();
    },
  });
}

function fill(stage: StageName, fraction = 1): Share {
  const share = new Share(stage, 3_600_000);
  share.set(fraction * memoryBudget().bytes);
  return share;
}

const v3Put = JSON.stringify({ key: btoa('k'), value: btoa(value) });
const overloaded = { code: 'overloaded', retryable: true, outcome: 'not-applied' };
const tooManyRequests = { code: 8, message: 'etcdserver: too many requests' };

describe.each([
  ['the router', () => fill('responses')],
  ['the member', () => fill('calls', 0.45)],
])('a large write for which %s has no memory', (_, useUp) => {
  it.each([
    ['with a length', (text: string) => text],
    ['without a length', streamOf],
  ])('is rejected as retryable, and is never applied: %s', async (_, bodyOf) => {
    const { lastIndex } = cluster.status(1);
    const full = useUp();
    const rest = await settle(fetchText('PUT', '/v1/kv/k', { body: bodyOf(value) }));
    expect([rest.status, rest.headers.get('retry-after')]).toEqual([503, '1']);
    expect(JSON.parse(rest.text)).toMatchObject(overloaded);
    const etcd = await settle(fetchText('POST', '/v3/kv/put', { body: bodyOf(v3Put) }));
    expect([etcd.status, JSON.parse(etcd.text)]).toMatchObject([429, tooManyRequests]);
    full.release();
    await cluster.world.pass(10_000);
    expect([cluster.status(1).lastIndex, memoryBudget().heldBytes]).toEqual([lastIndex, 0]);
  });

  it('waits, and is applied once when memory is released', async () => {
    const full = useUp();
    const pending = fetchText('PUT', '/v1/kv/k', { body: value });
    await cluster.world.pass(3_000);
    expect(await get(cluster, 1, 'k')).toBeNull();
    full.release();
    const { status, text } = await settle(pending);
    expect([status, JSON.parse(text).revision]).toEqual([201, 3]);
  });
});

it('a repeated write that is rejected has an unknown outcome if its first attempt may have been applied', async () => {
  let attempts = 0;
  onReply = () => {
    attempts += 1;
    if (attempts > 1) return;
    fill('calls', 0.45);
    throw new Error('Network connection lost.');
  };
  const headers = { 'idempotency-key': 'once' };
  const pending = fetchText('PUT', '/v1/kv/k', { body: value, headers });
  // The router hashes the request in real time, and virtual time must not pass meanwhile.
  while (cluster.traffic.length === 0) await new Promise((resolve) => setImmediate(resolve));
  const { status, text } = await settle(pending);
  expect(memoryBudget().rejections).toBeGreaterThan(0);
  expect(await get(cluster, 1, 'k')).toBe(value);
  expect([status, JSON.parse(text).outcome]).toEqual([504, 'unknown']);
});

it.each([
  ['/v3/auth/authenticate', 429],
  ['/v1/sign-in', 413],
])('a login at %s, which needs no token, holds no memory', async (path, tooLarge) => {
  const stalled = (headers: HeadersInit) =>
    fetchText('POST', path, { body: streamOf('x'.repeat(100_000), false), headers });
  void stalled({ 'content-length': '120000' });
  void stalled({});
  await cluster.world.pass(100);
  expect(memoryBudget().heldBytes).toBe(0);
  expect((await settle(stalled({ 'content-length': '1500000' }))).status).toBe(tooLarge);
});

describe('guarded gets that share a call', () => {
  /** Returns the length of the value, or the outcome of the failure. */
  async function guardedGet(key: string, timeout = '5s'): Promise<number | string> {
    const then = [
      { type: 'increment', key: 'count', max: 100, ttl: '1h' },
      { type: 'get', key },
    ];
    const body = JSON.stringify({ then, all_or_nothing: true });
    const { text } = await fetchText('POST', `/v1/txn?timeout=${timeout}`, { body });
    const { results, outcome } = JSON.parse(text);
    return outcome ?? results[1].item.value.length;
  }
  beforeEach(async () => {
    await put(cluster, 1, 'large', value);
    await put(cluster, 1, 'small', 'x');
    await settle(guardedGet('small'));
  });

  it('all get their results in time, although a large one finds no memory', async () => {
    onReply = () => void fill('responses');
    const gets = [guardedGet('large', '30s'), guardedGet('small', '3s')];
    expect(await settle(Promise.all(gets))).toEqual([value.length, 1]);
    expect(await get(cluster, 1, 'count')).toBe('3');
  });

  it.each([1, 3])('count at most once if the leader stops after %i ms', async (ms) => {
    const gets = Array.from({ length: 25 }, () => guardedGet('small'));
    await cluster.world.pass(ms);
    cluster.stop(1);
    const results = await settle(Promise.all(gets));
    const countOf = (result: unknown) => results.filter((one) => one === result).length;
    const counted = Number((await settle(fetchText('GET', '/v1/kv/count'))).text) - 1;
    expect(counted).toBeGreaterThanOrEqual(countOf(1));
    expect(counted).toBeLessThanOrEqual(countOf(1) + countOf('unknown'));
  });
});

describe('a large reply without memory', () => {
  beforeEach(() => put(cluster, 1, 'k', value));
  const fillOnReply = () => {
    onReply = () => void fill('responses');
  };

  it.each([
    ['at the member', () => fill('responses')],
    ['at the router', fillOnReply],
  ])('%s fails a read as retryable', { tags: 'long' }, async (_, useUp) => {
    useUp();
    for (const path of ['/v1/kv/k', '/v1/kv?prefix=k']) {
      const { status, text } = await settle(fetchText('GET', path));
      expect([status, JSON.parse(text)]).toMatchObject([503, overloaded]);
    }
    const etcd = await settle(fetchText('POST', '/v3/kv/range', { body: '{"key":"aw=="}' }));
    expect([etcd.status, JSON.parse(etcd.text)]).toMatchObject([429, tooManyRequests]);
    expect(memoryBudget().replies.bytes).toBe(0);
  });

  it('does not fail a write that has been applied', async () => {
    fillOnReply();
    const { status, text } = await settle(fetchText('DELETE', '/v1/kv/k?prev=true'));
    expect([status, JSON.parse(text).prev.value]).toEqual([200, value]);
  });
});

it('many large writes and reads at once all succeed, within the budget', {
  tags: 'long',
}, async () => {
  await put(cluster, 1, 'list/1', value);
  await put(cluster, 1, 'list/2', value);
  const budget = memoryBudget();
  let peak = 0;
  const timer = setInterval(() => {
    peak = Math.max(peak, budget.heldBytes + budget.caches.bytes + budget.memtables.bytes);
  }, 1);
  const pending = Array.from({ length: 12 }, (_, n) => [
    fetchText('PUT', `/v1/kv/a${n}`, { body: value }),
    fetchText('PUT', `/v1/kv/b${n}`, { body: streamOf(value) }),
    fetchText('GET', '/v1/kv?prefix=list/'),
    fetchText('GET', '/v1/kv/list/1'),
  ]);
  const responses = await settle(Promise.all(pending.flat()));
  clearInterval(timer);
  expect(responses.map(({ status }) => status)).toEqual(
    pending.flatMap(() => [201, 201, 200, 200]),
  );
  expect(budget.waits).toBeGreaterThan(12);
  expect(peak).toBeLessThan(1.5 * budget.bytes);
  await cluster.world.pass(1_000);
  expect(budget.heldBytes).toBe(0);
});

describe('a client that stops halfway', () => {
  const stalledPut = (signal: AbortSignal | null = null) => {
    const init = { body: streamOf('x', false), headers: { 'content-length': '1500000' }, signal };
    return fetchText('PUT', '/v1/kv/slow?timeout=30s', init);
  };

  it('through an upload blocks no reads or modest writes, and blocks large writes only until its deadline', {
    tags: 'long',
  }, async () => {
    const slow = stalledPut();
    await cluster.world.pass(10);
    const large = fetchText('PUT', '/v1/kv/large?timeout=60s', { body: value.repeat(4) });
    expect((await settle(fetchText('PUT', '/v1/kv/k', { body: value }))).status).toBe(201);
    expect((await settle(fetchText('GET', '/v1/kv/k'))).text).toBe(value);
    expect(await get(cluster, 1, 'large')).toBeNull();
    expect([(await settle(slow)).status, (await settle(large)).status]).toEqual([504, 201]);
  });

  it('returns its share when it disconnects, whether it was uploading or waiting', async () => {
    const client = new AbortController();
    for (let n = 0; n < 3; n += 1) void stalledPut(client.signal);
    await cluster.world.pass(10);
    const { uploads } = memoryBudget();
    expect([uploads.bytes, uploads.line.size]).toEqual([1_500_000, 2]);
    client.abort();
    await cluster.world.pass(10);
    expect([uploads.bytes, uploads.line.size]).toEqual([0, 0]);
  });

  it('through a response holds its share until it disconnects', async () => {
    await put(cluster, 1, 'k', value);
    const client = new AbortController();
    await settle(send('GET', '/v1/kv?prefix=k', { signal: client.signal }));
    await cluster.world.pass(20_000);
    expect(memoryBudget().heldBytes).toBeGreaterThan(value.length);
    client.abort();
    expect(memoryBudget().heldBytes).toBe(0);
  });
});

it('with the budget used up, small requests, snapshots and elections still make progress', async () => {
  fill('responses');
  cluster.drop = ({ from, to }) => from === 3 || to === 3;
  for (let n = 0; n < 20; n += 1) await put(cluster, 1, `k${n}`, 'x'.repeat(40_000));
  await cluster.world.pass(12_000);
  for (let n = 0; n < 10; n += 1)
    expect((await settle(fetchText('PUT', `/v1/kv/small${n}`, { body: 'v' }))).status).toBe(201);
  cluster.drop = ({ from, to }) => from !== 0 && (from === 1 || to === 1);
  await sendUntilServed(cluster, putOp('after', 'failover'), [2, 3]);
  await cluster.world.pass(1_000);
  expect(cluster.status(3).firstIndex).toBeGreaterThan(10);
  expect(hashAt(cluster, 3)).toBe(hashAt(cluster, 2));
  expect((await settle(fetchText('GET', '/v1/kv/after'))).text).toBe('failover');
});
