/**
 * Hedging while a member is unresponsive: which requests are served, when, and with how many calls.
 */

import { expect, test, vi } from 'vitest';
import { Redirect_Reason as Reason } from '../../src/common/gen/member_pb.js';
import { unresponsiveAfterMs } from '../../src/group/group.ts';
import {
  calledSlots,
  delay,
  type FakeMembers,
  failure,
  fakeMembers,
  hang,
  isolateWithLeader,
  redirect,
  reply,
  type SentRequest,
  success,
  successFrom,
  useIsolateWithLeader,
} from '../router/support/members.ts';
import { cacheLeaderHint } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';
import { waits } from '../support/waits.ts';

const app = createRouter();

useIsolateWithLeader(1);

let written = 0;
const get = '{"key":"YQ=="}';

function write(fake: FakeMembers) {
  written += 1;
  const body = JSON.stringify({ key: 'YQ==', value: btoa(String(written)) });
  return app.request('/v3/kv/put', { method: 'POST', body }, fake.env);
}

function read(fake: FakeMembers) {
  return app.request('/v3/kv/range', { method: 'POST', body: get }, fake.env);
}

/** Slot 1 is unresponsive. Any other slot that gets the suspicion then leads term 3. */
function hungLeader(): FakeMembers {
  return fakeMembers((sent) => (sent.slot === 1 ? hang() : success(sent)));
}

/** The pings that members have received. */
const pings = (fake: FakeMembers) => fake.sent.filter(({ request }) => request.op.case === 'ping');
/** The number of calls that carried a client's request. */
const requests = (fake: FakeMembers) => fake.sent.length - pings(fake).length;

test('a write without a reply is never resent, and other writes are served by the new leader', async () => {
  const fake = hungLeader();
  const response = write(fake);
  await vi.advanceTimersByTimeAsync(unresponsiveAfterMs + 100);
  // A new write is served at once, and the waiting one fails with an unknown outcome.
  expect((await write(fake)).status).toBe(200);
  await vi.advanceTimersByTimeAsync(1_000);
  expect((await response).status).toBe(503);
  fake.sent.length = 0;
  expect((await write(fake)).status).toBe(200);
  expect(calledSlots(fake)).toEqual([2]);
  expect(fake.resentCommands).toEqual([]);
  expect(vi.getTimerCount()).toBe(0);
});

test('rule 1: a write that an unresponsive leader has goes to no other member, even a responsive one', async () => {
  const fake = fakeMembers((sent) => (sent.slot === 1 ? hang() : successFrom(1, sent)));
  cacheLeaderHint('default', { place: 2 });
  expect((await read(fake)).status).toBe(200);
  cacheLeaderHint('default', { place: 1 });
  const response = write(fake);
  await vi.advanceTimersByTimeAsync(5_000);
  expect((await response).status).toBe(503);
  expect(fake.resentCommands).toEqual([]);
});

test('rule 1: a write that an unresponsive leader has goes to no other member, even a new leader', async () => {
  const fake = fakeMembers((sent) => {
    if (sent.slot === 1) return hang();
    if (sent.slot === 3) return successFrom(3, sent);
    // Another request has found the new leader meanwhile.
    cacheLeaderHint('default', { place: 3 });
    throw new Error('Network connection lost.');
  });
  cacheLeaderHint('default', { place: 1 });
  const response = write(fake);
  await vi.advanceTimersByTimeAsync(5_000);
  expect((await response).status).toBe(503);
  expect(fake.resentCommands).toEqual([]);
});

test('a late reply from a deposed leader is still returned', async () => {
  const fake = fakeMembers(async (sent) => {
    if (sent.slot === 1)
      await new Promise((resolve) => setTimeout(resolve, unresponsiveAfterMs + 400));
    return success(sent);
  });
  const response = write(fake);
  await vi.advanceTimersByTimeAsync(unresponsiveAfterMs + 400);
  expect((await response).status).toBe(200);
});

test.each([false, true])(
  'an error from the new leader ends the wait as a response does, serializable: %s',
  async (serializable) => {
    const fake = fakeMembers((sent) => {
      if (sent.slot === 1) return hang();
      return sent.request.op.case === 'ping' ? success(sent) : failure('Compacted');
    });
    const body = JSON.stringify({ key: 'YQ==', revision: '5', serializable });
    const response = app.request('/v3/kv/range', { method: 'POST', body }, fake.env);
    await vi.advanceTimersByTimeAsync(unresponsiveAfterMs + 500);
    expect(await (await response).text()).toContain('compacted');
  },
);

test('many waiting clients share a few pings', async () => {
  const fake = hungLeader();
  const responses = Array.from({ length: 50 }, () => write(fake));
  await vi.advanceTimersByTimeAsync(3_000);
  await Promise.all(responses);
  expect(pings(fake).length).toBeLessThanOrEqual(3);
  expect(fake.resentCommands).toEqual([]);
});

test('without a leader, two clients cause hardly more pings than one', async () => {
  const counts: number[] = [];
  for (const clients of [1, 2]) {
    isolateWithLeader(1);
    const fake = fakeMembers(() => hang());
    const responses = Array.from({ length: clients }, () => write(fake));
    await vi.advanceTimersByTimeAsync(5_000);
    await Promise.all(responses);
    counts.push(pings(fake).length);
  }
  expect(counts[1]).toBeLessThanOrEqual((counts[0] ?? 0) + 1);
  expect(vi.getTimerCount()).toBe(0);
});

test('reads are served where the leader was found', async () => {
  const fake = hungLeader();
  const responses = [read(fake), read(fake)];
  await vi.advanceTimersByTimeAsync(unresponsiveAfterMs + 300);
  for (const response of responses) expect((await response).status).toBe(200);
  expect(vi.getTimerCount()).toBe(0);
});

test('a serializable read needs no leader', async () => {
  const fake = fakeMembers((sent) => (sent.slot === 3 ? success(sent) : hang()));
  const body = '{"key":"YQ==","serializable":true}';
  const response = app.request('/v3/kv/range', { method: 'POST', body }, fake.env);
  await vi.advanceTimersByTimeAsync(2 * unresponsiveAfterMs + 300);
  expect((await response).status).toBe(200);
  expect(vi.getTimerCount()).toBe(0);
});

test.each([
  ['a read', 'GET', ''],
  ['a read of any age', 'GET', '?consistency=serializable'],
  ['a write that takes effect once', 'PUT', ''],
])(
  '%s that is slow at the leader is not restarted because of other slots’ redirects',
  async (_, method, query) => {
    const fake = fakeMembers(
      async (sent) => {
        // These slots know where the group is, but are not members.
        if (sent.slot !== 1) return redirect(Reason.NOT_BORN, 0, { places: [1] });
        await new Promise((resolve) => setTimeout(resolve, 2.5 * unresponsiveAfterMs));
        return success(sent);
      },
      { MEMBERS: '1' },
    );
    const init = method === 'PUT' ? { body: 'x', headers: { 'idempotency-key': '"a"' } } : {};
    const response = app.request(`/v1/kv/a${query}`, { method, ...init }, fake.env);
    // The key is hashed first, which takes no time that is advanced here.
    await vi.waitFor(() => expect(calledSlots(fake)).toEqual([1]), waits.prompt);
    await vi.advanceTimersByTimeAsync(5_000);
    expect((await response).status).toBeLessThan(500);
    const begun = fake.sent.filter(
      ({ slot: place, request }) => place === 1 && request.op.case !== 'ping',
    );
    expect(begun).toHaveLength(1);
  },
);

test.each([
  ['a read', 'GET'],
  ['a write that takes effect once', 'PUT'],
])(
  '%s that is slow at the leader is not restarted while the leader replies to pings',
  async (_, method) => {
    const fake = fakeMembers(async (sent) => {
      if (sent.request.op.case !== 'ping') await delay(3.5 * unresponsiveAfterMs);
      return successFrom(1, sent);
    });
    const init = method === 'PUT' ? { body: 'x', headers: { 'idempotency-key': '"a"' } } : {};
    const response = app.request('/v1/kv/a', { method, ...init }, fake.env);
    await vi.waitFor(() => expect(calledSlots(fake)).toEqual([1]), waits.prompt);
    await vi.advanceTimersByTimeAsync(4_000);
    expect((await response).status).toBeLessThan(500);
    expect(requests(fake)).toBe(1);
    expect(vi.getTimerCount()).toBe(0);
  },
);

test('a slow hash request is not hedged to other members', async () => {
  const fake = fakeMembers(() => hang());
  const response = app.request('/v3/maintenance/hash', { method: 'POST', body: '{}' }, fake.env);
  await vi.advanceTimersByTimeAsync(60_000);
  expect(fake.sent).toHaveLength(1);
  expect((await response).status).toBe(503);
});

test('a leader that only this router cannot reach serves reads through a relay, and writes keep waiting for it', async () => {
  const relayed = (sent: SentRequest) => {
    const { outcome } = success(sent);
    return reply({ outcome, servedBy: { place: 1, role: 'leader', term: 3n } });
  };
  const fake = fakeMembers((sent) => (sent.slot === 1 ? hang() : relayed(sent)));
  const [reading, writing] = [read(fake), write(fake)];
  let isDone = false;
  void Promise.resolve(writing).finally(() => {
    isDone = true;
  });
  await vi.advanceTimersByTimeAsync(unresponsiveAfterMs + 200);
  expect((await reading).status).toBe(200);
  // The leader has not changed: the write waits for it, up to its deadline.
  await vi.advanceTimersByTimeAsync(2_000);
  expect(fake.resentCommands).toEqual([]);
  expect(isDone).toBe(false);
  await vi.advanceTimersByTimeAsync(2_000);
  expect((await writing).status).toBe(503);
});

test('a leader that serves other requests is not suspected because of one slow request', async () => {
  const fake = fakeMembers((sent) => (sent.request.op.case === 'command' ? hang() : success(sent)));
  const late = write(fake);
  for (let second = 0; second < 9; second += 1) {
    await vi.advanceTimersByTimeAsync(500);
    expect((await read(fake)).status).toBe(200);
  }
  await vi.advanceTimersByTimeAsync(600);
  expect((await late).status).toBe(503);
  expect(new Set(calledSlots(fake))).toEqual(new Set([1]));
});
