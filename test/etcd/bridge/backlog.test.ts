/** The relay's queue, with a router that responds when a test tells it to. */
import { afterEach, beforeEach, expect, it, vi } from 'vitest';
import { Backlog, type Entry } from '../../../etcd/node/bridge/http/backlog.ts';
import type { BacklogReport } from '../../../src/common/protocol/encoding/relay-frames.ts';

interface Call extends Entry {
  state: 'waiting' | 'sent' | 'served' | 'refused';
  waitedMs?: number;
}

const sentMax = 1_536;
let backlog: Backlog;
let reports: BacklogReport[];

beforeEach(() => {
  vi.useFakeTimers({ toFake: ['setInterval', 'clearInterval', 'performance'] });
  reports = [];
  backlog = new Backlog((report) => reports.push(report));
});
afterEach(() => void vi.useRealTimers());

function offer(count: number, { target = '/v1/kv/a', address = 'a', token = '', body = '' } = {}) {
  return Array.from({ length: count }, () => {
    const head: Entry['request']['head'] = ['PUT', target, { authorization: token }];
    const call: Call = {
      request: { head, body: Buffer.from(body), bytes: 0 },
      sinceMs: performance.now(),
      address,
      state: 'waiting',
      send: (waitedMs) => Object.assign(call, { state: 'sent', waitedMs }),
      refuse: () => Object.assign(call, { state: 'refused' }),
    };
    backlog.enter(call);
    return call;
  });
}

const inState = (calls: Call[], state: Call['state']) => calls.filter((c) => c.state === state);

function respond(calls: Call[], status = 200): void {
  for (const call of inState(calls, 'sent')) {
    call.state = 'served';
    backlog.leave(call, status);
  }
}

/** The first hundred clients give up after four seconds. */
function flood(): Call[] {
  const calls = offer(3_000);
  vi.advanceTimersByTime(4_000);
  for (const call of calls.slice(0, 100)) backlog.recordGivingUp(call, false);
  return calls;
}

it('serves a patient burst in full rounds, even if each takes three seconds', () => {
  const calls = offer(4 * sentMax);
  for (let round = 0; round < 4; round += 1) {
    vi.advanceTimersByTime(3_000);
    respond(calls);
  }
  expect(inState(calls, 'served')).toHaveLength(calls.length);
  expect(calls.at(-1)?.waitedMs).toBe(0);
  vi.advanceTimersByTime(1_000);
  expect(vi.getTimerCount()).toBe(0);
});

it('does not take a client that closes its side at once for one that gives up', () => {
  const calls = offer(3_000);
  for (const call of calls) backlog.recordGivingUp(call, false);
  vi.advanceTimersByTime(4_000);
  expect(inState(calls, 'refused')).toHaveLength(0);
});

it('does not take a few impatient clients for a flood', () => {
  const calls = offer(3_000);
  vi.advanceTimersByTime(400);
  for (const call of calls.slice(0, 10)) backlog.recordGivingUp(call, false);
  vi.advanceTimersByTime(4_000);
  expect(inState(calls, 'refused')).toHaveLength(0);
});

/**
 * Runs a router that serves 1,500 requests a second in their order. `arrive` is called every 50 ms, and its clients give up
 * after `patienceMs`. Returns what happened in each second.
 */
function serve(seconds: number, arrive: (ended: number) => Call[], patienceMs = Infinity) {
  let open: Call[] = [];
  const gone = new Set<Call>();
  let ended = 0;
  return Array.from({ length: seconds }, () => {
    const tally = { served: 0, refused: 0 };
    for (let tick = 0; tick < 20; tick += 1) {
      open.push(...arrive(ended));
      vi.advanceTimersByTime(50);
      for (const call of open)
        if (performance.now() - call.sinceMs > patienceMs && !gone.has(call)) {
          gone.add(call);
          backlog.recordGivingUp(call, true);
        }
      const next = inState(open, 'sent').slice(0, 75);
      respond(next);
      tally.served += next.filter((call) => !gone.has(call)).length;
      tally.refused += inState(open, 'refused').length;
      const left = open.filter(
        (c) => c.state === 'sent' || (c.state === 'waiting' && !gone.has(c)),
      );
      ended = open.length - left.length;
      open = left;
    }
    return tally;
  });
}

it('refuses nothing soon after a crowd of impatient clients, although a patient load goes on', () => {
  let ticks = 0;
  const seconds = serve(12, (ended) => {
    ticks += 1;
    if (ticks === 1) return offer(2_500);
    const calls = offer(ended);
    if (ticks === 40) {
      const impatient = offer(200);
      vi.advanceTimersByTime(250);
      for (const call of impatient) backlog.recordGivingUp(call, true);
    }
    return calls;
  });
  expect(seconds[2]?.refused).toBeGreaterThan(0);
  expect(seconds.slice(7)).toEqual(Array(5).fill({ served: 1_500, refused: 0 }));
});

it.for([2, 5])(
  'serves nearly its capacity in a flood of %i times that',
  { tags: 'nightly' },
  (factor) => {
    const seconds = serve(40, () => offer(75 * factor), 5_000);
    expect(seconds.reduce((sum, { served }) => sum + served, 0)).toBeGreaterThan(0.9 * 40 * 1_500);
  },
);

it("deducts the wait from a request's own timeout, and refuses it when that has passed", () => {
  const ahead = offer(2_000);
  const [short] = offer(1, { target: '/v1/kv/a?timeout=500ms', address: 'b' });
  const [long] = offer(1, { target: '/v1/kv/a?timeout=30', address: 'c' });
  vi.advanceTimersByTime(2_000);
  respond(ahead);
  expect([short?.state, long?.state, long?.waitedMs]).toEqual(['refused', 'sent', 2_000]);
  expect(inState(ahead, 'refused')).toHaveLength(0);
});

it("refuses only the flooding caller's excess, and reports it", () => {
  const calls = flood();
  const others = [
    ...offer(3_000, { address: 'b' }),
    ...offer(3_000, { token: 'other' }),
    ...offer(3_000, { target: '/t/other/v1/kv/a' }),
  ];
  vi.advanceTimersByTime(3_000);
  const refused = inState(calls, 'refused').length;
  expect(refused).toBe(3_000 - inState(calls, 'sent').length);
  expect(inState(others, 'refused')).toHaveLength(0);
  expect(reports.flatMap(({ refusals }) => refusals)).toEqual([[calls[0]?.request.head, refused]]);
  expect(reports.at(-1)?.waiting).toBe(inState(others, 'waiting').length);
});

it('keeps the router busy during a flood, and is patient again afterwards', () => {
  respond(flood());
  const calls = offer(5_000);
  vi.advanceTimersByTime(500);
  respond(calls);
  expect(inState(calls, 'sent').length).toBeGreaterThan(1_000);
  vi.advanceTimersByTime(2_000);
  expect(inState(calls, 'waiting')).toHaveLength(0);
  vi.advanceTimersByTime(5_000);
  const later = offer(5_000);
  vi.advanceTimersByTime(4_000);
  expect(inState(later, 'refused')).toHaveLength(0);
});

it("takes the router's late failures for a flood, but not the first ones of a burst", () => {
  const calls = offer(8_000);
  vi.advanceTimersByTime(5_000);
  respond(calls, 503);
  vi.advanceTimersByTime(10_000);
  expect(inState(calls, 'refused')).toHaveLength(0);
  respond(calls, 504);
  vi.advanceTimersByTime(100);
  expect(inState(calls, 'waiting')).toHaveLength(0);
});

it('never sends the request of a client that has disconnected', () => {
  const calls = offer(2_000);
  backlog.recordGivingUp(calls.at(-1) as Call, true);
  respond(calls);
  expect(inState(calls, 'waiting')).toEqual([calls.at(-1)]);
});

it('sends a claim of `remember` at once', () => {
  const target = '/v1/txn';
  offer(3_000, { target });
  const claim = JSON.stringify({ claim: 'f'.repeat(32) });
  for (const value of [claim, btoa(claim)])
    expect(offer(1, { target, body: JSON.stringify({ value }) })[0]?.state).toBe('sent');
});
