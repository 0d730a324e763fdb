/** The parts of a drill that depend on time, with given times, and its tests against faulty stores. */
import { expect, onTestFinished, test, vi } from 'vitest';
import type { Connection } from '../../cli/commands/connection.ts';
import type { Status } from '../../cli/commands/deep/members.ts';
import { compareAssumptions } from '../../cli/commands/drill/assumptions.ts';
import { startWatch, testLocks, testRateLimit } from '../../cli/commands/drill/features.ts';
import { driftOf, measureRoundTrips, redact } from '../../cli/commands/drill/probes.ts';
import { ScratchTenant } from '../../cli/commands/drill/scratch.ts';
import { type Client, connect, QuorateError } from '../../client/index.ts';
import { callsTo } from '../../client/options.ts';
import type { DrillResult } from '../../src/common/protocol/drill.ts';
import { memberPaths } from '../../src/common/protocol/member.ts';
import { MemberDrill } from '../../src/node-do/peers/drill.ts';
import { probeBinding, probeSubrequests, probeWake } from '../../src/router/admin/drill-probes.ts';
import { InvocationMeter, tooManyCalls } from '../support/platform-limits.ts';

test.each([
  ['is exact, with any offset', (ms: number) => ms + 1e9, 100, 0],
  ['stops for a second', (ms: number) => Math.max(Math.min(ms, 2_000), ms - 1_000), 100, 900],
  ['jumps ahead', (ms: number) => (ms > 2_000 ? ms + 800 : ms), 100, 700],
  ['drifts harmlessly for a long time', (ms: number) => ms * 0.98, 0, 60],
  ['is read too slowly to tell', (ms: number) => ms, 900, null],
])('a clock that %s', (_, clock, tripMs, drift) => {
  const times = Array.from({ length: 60 }, (_, at) => at * 1_000);
  const samples = times.map((ms) => ({ sentMs: ms, receivedMs: ms + tripMs, clockMs: clock(ms) }));
  expect(driftOf(samples)).toBe(drift);
});

test.each([
  ['cloudflare', 'weur', 'weur', 0, false],
  ['cloudflare', 'weur', 'eeur', 1, true],
  ['cloudflare', 'weur', 'eeur', 8, false],
  ['cloudflare', 'weur', 'enam', 8, true],
  ['cloudflare', 'weur', 'enam', 80, false],
  ['cluster', 'a', 'b', 0, false],
])('on %s, %s and %s at %i ms are too close: %s', async (platform, a, b, ms, too_close) => {
  const tenant = { settings: { platform }, act: async () => ({ round_trip_ms: ms }) };
  const members = [a, b].map((region, at) => ({ place: at + 1, region }));
  const trips = measureRoundTrips(
    tenant as unknown as ScratchTenant,
    { members } as unknown as Status,
  );
  expect(await trips).toMatchObject([{ ms, too_close }]);
});

test.each([
  ['cloudflare', ['enam', 'sam', 'weur'], ['region enam: 1,2']],
  ['cloudflare', ['apac-se', 'apac', 'oc'], ['region apac-se: 1,2']],
  ['cloudflare', ['apac-se', 'apac-ne', 'oc'], []],
  ['cloudflare', [null, null, 'oc'], ['an unknown region: 1,2']],
  ['cluster', ['enam', 'sam', 'sam2'], []],
])('on %s, members in %j depend on %j', (platform, regions, critical) => {
  const voter = { voters: [1, 2, 3], health: 'ok' };
  const members = regions.map((region, at) => ({ ...voter, place: at + 1, region }));
  const status = { leader: 1, members } as unknown as Status;
  const locations = ScratchTenant.prototype.locationsOf.call({ settings: { platform } }, status);
  expect(
    locations.flatMap(({ name, members, isCritical }) => (isCritical ? `${name}: ${members}` : [])),
  ).toEqual(critical);
});

test('a cut-off ends by itself', async () => {
  let now = 1_000;
  const drill = new MemberDrill(
    { now: () => now, isTimerDue: () => false, abort: vi.fn(), yieldTurn: vi.fn() },
    vi.fn(),
  );
  const body = JSON.stringify({ action: 'cut-off', member: 1, for_ms: 500 });
  await drill.intercept(new Request(memberPaths.drill, { method: 'POST', body }));
  now += 499;
  expect((await drill.intercept(new Request(memberPaths.peer)))?.status).toBe(503);
  now += 1;
  expect(drill.intercept(new Request(memberPaths.peer))).toBeNull();
});

test.each([
  [[1, 2], true, null],
  [[1], true, 'An abandoned lock was not released.'],
  [[1, 2, 3], true, 'Two clients held a lock at once.'],
  [[1, 2], false, "A lock's former holder was not fenced out."],
])('locks with the tokens %j and fencing %s: %s', async (tokens, isFenced, problem) => {
  const refuse = (code: string) => Promise.reject(new QuorateError({ code, message: code }));
  const db = {
    acquireLock: async () => (tokens.length > 0 ? { token: tokens.shift() } : refuse('lock-held')),
    heldLock: ({ token }: { token: number }) => ({
      put: async () => (isFenced && token === 1 ? refuse('fenced-out') : {}),
      release: async () => {},
    }),
  };
  expect(await testLocks(db as unknown as Client)).toBe(problem);
});

test('a rate limit that loses increments is found', async () => {
  const counter = { type: 'increment', value: 1, exceeded: false, resetsInMs: 1 };
  const db = Object.assign(connect({ fetch: vi.fn() }), {
    txn: async () => ({ succeeded: true, revision: 2, results: [counter, { type: 'put' }] }),
    list: async () => ({ items: Array(10) }),
  });
  expect(await testRateLimit(db)).toBe('A limit of 5 admitted 10 of 10 writes, and stored 10.');
});

test('a watch that skips a revision is found', async () => {
  const text = [2, 4].map(
    (id) => `id: ${id}\nevent: change\ndata: {"revision":${id},"events":[]}\n\n`,
  );
  const headers = { 'content-type': 'text/event-stream' };
  const calls = callsTo({ fetch: async () => new Response(text.join(''), { headers }) }, {});
  const db = {
    put: () => ({ revision: 4 }),
    list: () => [2, 3, 4].map((revision) => ({ revision })),
  };
  const ending = new AbortController();
  const testWatch = startWatch({ calls, db } as unknown as Connection, ending.signal, vi.fn());
  expect(await testWatch().finally(() => ending.abort())).toBe(
    'A watch did not report revision 3.',
  );
});

test.each([
  [32, true, { calls: 32, error: 'Error: over the limit' }],
  [99, false, { calls: 4, error: 'a read missed the preceding write' }],
])('a binding that allows %i calls, and deletes: %s', async (limit, deletes, result) => {
  const keys = new Map<string, string>();
  const kv = {
    put: (key: string, value: string) => void keys.set(key, value),
    get: (key: string) => keys.get(key) ?? null,
    list: () => ({ keys: [...keys.keys()].map((name) => ({ name })) }),
    delete: (key: string) => void (deletes && keys.delete(key)),
  };
  let calls = 0;
  const get = (_: object, name: keyof typeof kv) =>
    ++calls > limit ? () => Promise.reject(new Error('over the limit')) : kv[name];
  expect(await probeBinding(new Proxy({}, { get }) as KVNamespace)).toEqual(result);
});

test.each([
  ['free', 1_000],
  ['paid', 10_000],
] as const)('the probe finds the subrequest limit of the %s plan', async (plan, calls) => {
  const meter = new InvocationMeter(0, plan);
  const call = async () => {
    const refusal = meter.count('internal');
    if (refusal) throw new Error(refusal);
  };
  expect(await probeSubrequests(call, Infinity)).toEqual({
    calls,
    error: `Error: ${tooManyCalls[0]}`,
  });
});

test("redaction keeps the platform's wording, but no address or token", () => {
  for (const text of tooManyCalls) expect(redact(`Error: ${text}`)).toBe(`Error: ${text}`);
  expect(redact('sent swordfish to kv.example.com 10.0.0.1 https://a/b', 'swordfish')).toBe(
    'sent * to * * *',
  );
});

test('a wake is measured only if the first call has started the member', async () => {
  const host = { now: () => 0, isTimerDue: () => false, abort: vi.fn(), yieldTurn: vi.fn() };
  const drill = new MemberDrill(host, vi.fn());
  const init = { method: 'POST', body: JSON.stringify({ action: 'wake', member: 1 }) };
  const delaysMs = [270, 30, 30, 30];
  const send = async () => {
    vi.advanceTimersByTime(delaysMs.shift() ?? 0);
    const response = await drill.intercept(new Request(memberPaths.drill, init));
    return (await response?.json()) as DrillResult;
  };
  vi.useFakeTimers({ toFake: ['Date'] });
  onTestFinished(() => void vi.useRealTimers());
  expect([await probeWake(send), await probeWake(send)]).toEqual([{ wake_ms: 240 }, {}]);
});

test('only a measurement on Cloudflare changes a published figure', () => {
  const measured = { commitMs: 25, wakeMs: 40, bucketMs: 900, parallelCalls: 6 };
  const trips = [{ between: 'members 1 and 2', ms: 25, too_close: false, assumed_ms: 23.5 }];
  const consequences = (...args: Parameters<typeof compareAssumptions>) =>
    compareAssumptions(...args).map(({ consequence }) => consequence);
  expect(consequences(measured, trips, true)).toEqual([
    'A write takes 30 ms more than published.',
    'A request to a sleeping tenant takes 200 ms less than published.',
    'None.',
    'Backups and recoveries are slower than published for a distant bucket.',
    'A recovery takes the time that is published for calls that count among six connections.',
  ]);
  expect(consequences({ ...measured, wakeMs: null }, [], false).slice(0, 2)).toEqual([
    'None: this server does not run on Cloudflare.',
    'Not measured.',
  ]);
});
