/**
 * A member that is lost, hangs or is unreachable from the router affects as few requests as
 * possible.
 */

import { beforeEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { Redirect_Reason as Reason } from '../../src/common/gen/member_pb.js';
import { defaultTenant } from '../../src/common/protocol/member.ts';
import { unresponsiveAfterMs } from '../../src/group/group.ts';
import { openMemberSocket } from '../../src/group/watch/member-socket.ts';
import {
  calledSlots,
  delay,
  type FakeMembers,
  fakeMembers,
  hang,
  isolateWithLeader,
  isProbe,
  lost,
  members,
  redirect,
  reply,
  type SentRequest,
  success,
  successFrom,
  useColdIsolate,
} from '../router/support/members.ts';
import { beginIsolate, cacheLeaderHint } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();
const put = '{"key":"YQ==","value":"MQ=="}';

useColdIsolate();

function post(fake: FakeMembers, path: string, body: string) {
  return app.request(`/v3/kv/${path}`, { method: 'POST', body }, fake.env);
}

describe('a write from an isolate without a leader hint', () => {
  test.each([
    ['hangs', () => hang()],
    ['is lost', () => lost()],
  ])('takes effect although slot 1 %s', async (_, first) => {
    const fake = fakeMembers((sent) => {
      if (sent.slot === 1) return first();
      const { suspectTerm, mayPropose } = sent.request;
      if (sent.slot === 3 && suspectTerm === undefined)
        return redirect(Reason.NOT_LEADER, 2, members);
      return mayPropose
        ? successFrom(2, sent)
        : redirect(Reason.NOT_LEADER, 2, { ...members, confirmed: true });
    });
    const response = post(fake, 'put', put);
    await vi.advanceTimersByTimeAsync(3_000);
    expect((await response).status).toBe(200);
    expect(fake.resentCommands).toEqual([]);
  });

  test('costs one extra probe call', async () => {
    for (const leader of [1, 2]) {
      beginIsolate();
      const fake = fakeMembers((sent) =>
        sent.slot === leader && sent.request.mayPropose
          ? successFrom(leader, sent)
          : redirect(Reason.NOT_LEADER, leader, { ...members, confirmed: true }),
      );
      expect((await post(fake, 'put', put)).status).toBe(200);
      expect((await post(fake, 'put', put)).status).toBe(200);
      expect(calledSlots(fake)).toEqual([1, leader, leader]);
    }
  });
});

describe('a leader that the router alone cannot reach', () => {
  /** Members 2 and 3 relay two requests at a time each (src/node-do/peers/peers.ts). */
  function cutOff(): FakeMembers {
    const relays = new Map<number, number>();
    return fakeMembers(async (sent) => {
      const { slot: place, request } = sent;
      if (place === 1) return lost();
      if (request.readHere) return successFrom(place, sent, 'follower');
      if (request.suspectTerm === undefined) return redirect(Reason.NOT_LEADER, 1, members);
      const busy = relays.get(place) ?? 0;
      if (busy >= 2) return redirect(Reason.NOT_LEADER, 1, { ...members, confirmed: true });
      relays.set(place, busy + 1);
      await delay(50);
      relays.set(place, (relays.get(place) ?? 1) - 1);
      return successFrom(1, sent);
    });
  }

  test.each([
    ['put', put],
    ['range', '{"key":"YQ=="}'],
  ])('serves ten requests to %s at a time, though members relay two each', async (path, body) => {
    // This is the hint that the first failed request leaves.
    cacheLeaderHint('default', { ...members, place: 2, suspect: true, failed: [1] });
    const fake = cutOff();
    const all = Array.from({ length: 10 }, () => post(fake, path, body));
    await vi.advanceTimersByTimeAsync(6_000);
    const statuses = await Promise.all(all.map(async (one) => (await one).status));
    expect(statuses).toEqual(statuses.map(() => 200));
  });

  test.each([0, 0.999])(
    'is found by a write that waits for a relay (jitter %d)',
    async (jitter) => {
      const random = vi.spyOn(Math, 'random').mockReturnValue(jitter);
      onTestFinished(() => random.mockRestore());
      cacheLeaderHint('default', { ...members, place: 2, suspect: true, failed: [1] });
      const freeAtMs = Date.now() + 1_000;
      const busy = redirect(Reason.NOT_LEADER, 1, { ...members, confirmed: true });
      const fake = fakeMembers((sent) => {
        if (sent.slot === 1) return lost();
        return Date.now() < freeAtMs || isProbe(sent) ? busy : successFrom(1, sent);
      });
      const response = post(fake, 'put', put);
      await vi.advanceTimersByTimeAsync(6_000);
      expect((await response).status).toBe(200);
      expect(fake.resentCommands).toEqual([]);
    },
  );
});

/**
 * Member 1 leads, and members relay a write to it; it may be restarting, or the router alone cannot
 * reach it.
 */
function relayed(
  first: (sent: SentRequest) => ReturnType<typeof successFrom> | Promise<never>,
): FakeMembers {
  const confirmed = redirect(Reason.NOT_LEADER, 1, { ...members, confirmed: true });
  return fakeMembers((sent) => {
    if (sent.slot === 1) return first(sent);
    return sent.request.mayPropose && sent.request.suspectTerm !== undefined
      ? successFrom(1, sent)
      : confirmed;
  });
}

describe('a write after one that got no reply from the leader', () => {
  beforeEach(() =>
    cacheLeaderHint('default', { ...members, place: 2, suspect: true, failed: [1] }),
  );

  test('is relayed at once, though the leader hangs for the router', async () => {
    const fake = relayed(() => hang());
    expect((await post(fake, 'put', put)).status).toBe(200);
  });

  test('has a known outcome for as long as the router cannot reach the leader', async () => {
    const fake = relayed(() => lost());
    const statuses: number[] = [];
    for (let second = 0; second < 30; second += 1) {
      const response = post(fake, 'put', put);
      await vi.advanceTimersByTimeAsync(1_000);
      statuses.push((await response).status);
    }
    expect(new Set(statuses)).toEqual(new Set([200]));
  });
});

test('writes from a new isolate that arrive while slot 1 restarts are served when it is back', async () => {
  let isBack = false;
  const busy = redirect(Reason.NOT_LEADER, 1, { ...members, confirmed: true });
  const fake = fakeMembers(async (sent) => {
    await delay(50);
    if (sent.slot !== 1) return busy;
    if (!isBack) return lost();
    return sent.request.mayPropose ? successFrom(1, sent) : busy;
  });
  const all = Array.from({ length: 20 }, () => post(fake, 'put', put));
  await vi.advanceTimersByTimeAsync(60);
  isBack = true;
  await vi.advanceTimersByTimeAsync(10_000);
  const statuses = await Promise.all(all.map(async (one) => (await one).status));
  expect(new Set(statuses)).toEqual(new Set([200]));
});

test('the next write starts at a distant leader that the previous one found too late', async () => {
  const all = { term: 3n, places: [1, 2, 3, 4, 5, 6, 7] };
  const isDown = (place: number) => [1, 2, 7].includes(place);
  const fake = fakeMembers(async (sent) => {
    await delay(150);
    if (isDown(sent.slot)) return lost();
    const isFirst = sent.request.suspectTerm === undefined;
    if (sent.slot !== 4) {
      if (!isFirst) await delay(700);
      return redirect(Reason.NOT_LEADER, isFirst ? 0 : 4, { ...all, confirmed: !isFirst });
    }
    if (!sent.request.mayPropose)
      return redirect(Reason.NOT_LEADER, 4, { ...all, confirmed: true });
    await delay(600);
    return successFrom(4, sent);
  });
  cacheLeaderHint('default', { ...all, place: 7, suspect: true });
  const write = async () => {
    const init = { method: 'PUT', body: 'x' };
    const response = app.request('/v1/kv/a?timeout=2s', init, fake.env);
    await vi.advanceTimersByTimeAsync(2_000);
    return (await response).ok;
  };
  expect([await write(), await write()]).toEqual([false, true]);
});

test('the next write starts at a leader that the previous one reached just before its deadline', async () => {
  const all = { term: 9n, places: [2, 3, 5, 7] };
  const fake = fakeMembers(async (sent) => {
    const { slot: place, request } = sent;
    await delay(200);
    if (place === 2) return lost();
    if (!all.places.includes(place)) return redirect(Reason.NOT_BORN, 0, all);
    // The members are far apart, so confirming the leader is slow.
    await delay(place === 3 ? 200 : 500);
    if (!request.mayPropose) return redirect(Reason.NOT_LEADER, 3, { ...all, confirmed: true });
    await delay(place === 3 ? 800 : 1_200);
    return successFrom(3, sent, 'leader', 9n);
  });
  cacheLeaderHint('default', { ...all, place: 1, suspect: true, failed: [3, 5, 7] });
  const write = async () => {
    const response = app.request('/v1/kv/a?timeout=2s', { method: 'PUT', body: 'x' }, fake.env);
    await vi.advanceTimersByTimeAsync(2_100);
    return (await response).ok;
  };
  expect([await write(), await write()]).toEqual([false, true]);
});

describe('a group that has moved away from hung slots', () => {
  // The group has moved to slots 6, 7 and 8. Slots 4 and 5 know that.
  const now = { term: 4n, places: [6, 7, 8] };
  const moved = (sent: SentRequest) => {
    if (sent.slot <= 3) return hang();
    if (sent.slot <= 5) return redirect(Reason.NOT_BORN, 0, now);
    if (sent.slot !== 6 && !sent.request.readHere)
      return redirect(Reason.NOT_LEADER, 6, { ...now, confirmed: true });
    if (sent.slot === 6 && !sent.request.serializable && isProbe(sent))
      return redirect(Reason.NOT_LEADER, 6, { ...now, confirmed: true });
    return successFrom(sent.slot, sent, sent.slot === 6 ? 'leader' : 'follower', 4n);
  };

  test.each([
    ['a read', 'GET', ''],
    ['a read of any age', 'GET', '?consistency=serializable'],
    ['a write', 'PUT', ''],
  ])('is found by %s from an isolate without a leader hint', async (_, method, query) => {
    const fake = fakeMembers(moved);
    const init = { method, ...(method === 'PUT' && { body: 'x' }) };
    const found: boolean[] = [];
    for (let n = 0; n < 4; n += 1) {
      const response = app.request(
        `/v1/kv/a${query}${query ? '&' : '?'}timeout=2s`,
        init,
        fake.env,
      );
      await vi.advanceTimersByTimeAsync(2_000);
      found.push((await response).status < 500);
    }
    expect(found.slice(-2)).toEqual([true, true]);
  });
});

test('another member serves reads if only the router cannot reach the leader, and later reads go there at once', async () => {
  const fake = fakeMembers(async (sent) => {
    if (sent.slot === 1) return hang();
    await delay(20);
    if (sent.request.readHere) return successFrom(sent.slot, sent, 'follower');
    // They relay few requests at a time, and this one is alone.
    if (sent.request.op.case === 'ping') return successFrom(1, sent);
    return redirect(Reason.NOT_LEADER, 1, { ...members, confirmed: true });
  });
  isolateWithLeader(1);
  const read = async () => {
    const startedMs = Date.now();
    const { status } = await app.request('/v1/kv/a', {}, fake.env);
    return { isServed: status < 500, isQuick: Date.now() - startedMs < unresponsiveAfterMs };
  };
  const first = Promise.all(Array.from({ length: 10 }, read));
  await vi.advanceTimersByTimeAsync(6_000);
  expect((await first).map(({ isServed }) => isServed)).toEqual(Array(10).fill(true));
  const next = Promise.all(Array.from({ length: 10 }, read));
  await vi.advanceTimersByTimeAsync(3_000);
  expect(await next).toEqual(Array(10).fill({ isServed: true, isQuick: true }));
});

test('writes are served while reads go to a member that hangs', async () => {
  const fake = fakeMembers((sent) => (sent.slot === 1 ? successFrom(1, sent) : hang()));
  isolateWithLeader(1);
  for (const query of ['via=nearest&timeout=800ms', 'via=follower&timeout=30ms']) {
    void app.request(`/v1/kv/a?${query}`, {}, fake.env);
    await vi.advanceTimersByTimeAsync(1_000);
    const response = await app.request('/v1/kv/a', { method: 'PUT', body: 'x' }, fake.env);
    expect(response.ok).toBe(true);
  }
});

test('reads with a 1 s deadline move away from a member that keeps reporting no leader', async () => {
  const fake = fakeMembers(async (sent) => {
    if (sent.slot !== 1) return successFrom(sent.slot, sent);
    // This is how long the member searches for another leader.
    await delay(450);
    return redirect(Reason.NO_LEADER, 0, members);
  });
  isolateWithLeader(1);
  const served: boolean[] = [];
  for (let n = 0; n < 3; n += 1) {
    const response = app.request('/v1/kv/a?timeout=1s', {}, fake.env);
    await vi.advanceTimersByTimeAsync(1_000);
    served.push((await response).status < 500);
  }
  expect(served.slice(1)).toEqual([true, true]);
});

test('reads with a 300 ms deadline move away from a member whose leader search outlasts them', async () => {
  const fake = fakeMembers(async (sent) => {
    if (sent.slot !== 1) return successFrom(sent.slot, sent);
    await delay(sent.request.timeoutMs + 20);
    return redirect(Reason.NO_LEADER, 0, members);
  });
  cacheLeaderHint('default', { ...members, place: 1, suspect: true });
  const served: boolean[] = [];
  for (let n = 0; n < 4; n += 1) {
    const response = app.request('/v1/kv/a?timeout=300ms', {}, fake.env);
    await vi.advanceTimersByTimeAsync(300);
    served.push((await response).status < 500);
  }
  expect(served.slice(-2)).toEqual([true, true]);
});

test('reads with a 300 ms deadline return to a slow leader that the other members cannot find in time', async () => {
  const fake = fakeMembers(async (sent) => {
    if (sent.slot > 3) return redirect(Reason.NOT_BORN, 0, members);
    await delay(sent.slot === 1 ? 180 : sent.request.timeoutMs + 20);
    return sent.slot === 1 ? successFrom(1, sent) : redirect(Reason.NO_LEADER, 0, members);
  });
  cacheLeaderHint('default', { ...members, place: 2, suspect: true, failed: [1] });
  const served: boolean[] = [];
  for (let n = 0; n < 7; n += 1) {
    const response = app.request('/v1/kv/a?timeout=300ms', {}, fake.env);
    await vi.advanceTimersByTimeAsync(300);
    served.push((await response).status < 500);
  }
  expect(served.slice(-2)).toEqual([true, true]);
});

test('writes stay with the member that relays, though another one has failed after the leader', async () => {
  const fake = fakeMembers((sent) => (sent.slot === 3 ? successFrom(1, sent) : hang()));
  cacheLeaderHint('default', { ...members, place: 3, suspect: true, failed: [1, 2] });
  await app.request('/v1/kv/a', {}, fake.env);
  const response = app.request('/v1/kv/a?timeout=300ms', { method: 'PUT', body: 'x' }, fake.env);
  await vi.advanceTimersByTimeAsync(300);
  expect((await response).ok).toBe(true);
});

test('writes with a 2 s deadline find a distant leader behind four hung members', async () => {
  const all = { term: 3n, places: [1, 2, 3, 4, 5, 6, 7] };
  const fake = fakeMembers(async (sent) => {
    if (sent.slot <= 4) return hang();
    await delay(300);
    return sent.slot === 5 && sent.request.mayPropose
      ? successFrom(5, sent)
      : redirect(Reason.NOT_LEADER, 5, { ...all, confirmed: true });
  });
  cacheLeaderHint('default', { ...all, place: 1, suspect: true });
  const found: boolean[] = [];
  for (let n = 0; n < 3; n += 1) {
    const init = { method: 'PUT', body: 'x' };
    const response = app.request('/v1/kv/a?timeout=2s', init, fake.env);
    await vi.advanceTimersByTimeAsync(2_000);
    found.push((await response).ok);
  }
  expect(found).toEqual([false, true, true]);
});

test('an unconfirmed redirect does not send a read to a member that has just failed', async () => {
  const fake = fakeMembers((sent) => {
    if (sent.slot === 1) return hang();
    if (sent.request.suspectTerm === undefined) return redirect(Reason.NOT_LEADER, 1, members);
    return successFrom(1, sent);
  });
  cacheLeaderHint('default', { ...members, place: 2, failed: [1] });
  const response = app.request('/v1/kv/a?timeout=1s', {}, fake.env);
  await vi.advanceTimersByTimeAsync(1_000);
  expect((await response).status).toBeLessThan(500);
});

test('a watch tries the leader before the member that relays for it, because that member may lag', async () => {
  const fake = fakeMembers((sent) => successFrom(3, sent));
  cacheLeaderHint('default', { ...members, place: 2, suspect: true, failed: [3] });
  expect(await openMemberSocket(fake.env, defaultTenant, false)).toBe(null);
  const called = fake.otherRequests.map((one) => Number(/\/(\d+) /.exec(one)?.[1]));
  expect(called).toEqual([3, 2]);
});

test('a new leader is not probed again before each write', async () => {
  // Slot 1 has its removal in its log, and has not learned yet that it is committed.
  const now = { term: 3n, places: [2, 3, 4] };
  const fake = fakeMembers((sent) => {
    if (sent.slot !== 2) return redirect(Reason.NOT_LEADER, 2, now);
    return sent.request.mayPropose
      ? successFrom(2, sent)
      : redirect(Reason.NOT_LEADER, 2, { ...now, confirmed: true });
  });
  for (let n = 0; n < 4; n += 1) expect((await post(fake, 'put', put)).status).toBe(200);
  expect(fake.sent.filter(isProbe).length).toBeLessThanOrEqual(2);
});

describe('a leader that has been responsive', () => {
  beforeEach(() => isolateWithLeader(1));

  test('is not suspected because one client’s deadline is too short', async () => {
    const fake = fakeMembers(async (sent) => {
      await delay(80);
      return successFrom(1, sent);
    });
    for (let second = 0; second < 30; second += 1) {
      void app.request('/v1/kv/probe?timeout=50ms', {}, fake.env);
      await vi.advanceTimersByTimeAsync(500);
      void app.request('/v1/kv/a', {}, fake.env);
      await vi.advanceTimersByTimeAsync(500);
    }
    expect(new Set(calledSlots(fake))).toEqual(new Set([1]));
  });

  test('is not suspected because many concurrent requests have deadlines that are too short', async () => {
    const fake = fakeMembers(async (sent) => {
      await delay(180);
      return successFrom(1, sent);
    });
    for (let n = 0; n < 20; n += 1) {
      void app.request(`/v1/kv/${n}?timeout=150ms`, {}, fake.env);
      await vi.advanceTimersByTimeAsync(1);
    }
    await vi.advanceTimersByTimeAsync(200);
    void app.request('/v1/kv/a', {}, fake.env);
    await vi.advanceTimersByTimeAsync(200);
    expect(new Set(calledSlots(fake))).toEqual(new Set([1]));
  });

  test.each([
    ['250 ms', 250, 250, 0],
    ['900 ms, while shorter ones end just before them', 900, 790, 210],
  ])('is abandoned once it hangs, by requests of %s', async (_, timeout, aloneMs, besideMs) => {
    const fake = fakeMembers((sent) => (sent.slot === 1 ? hang() : successFrom(2, sent)));
    const served: boolean[] = [];
    for (let n = 0; n < 8; n += 1) {
      const response = app.request(`/v1/kv/a?timeout=${timeout}ms`, {}, fake.env);
      await vi.advanceTimersByTimeAsync(aloneMs);
      if (besideMs > 0) void app.request('/v1/kv/probe?timeout=100ms', {}, fake.env);
      await vi.advanceTimersByTimeAsync(besideMs);
      served.push((await response).status < 500);
    }
    expect(served.slice(-3)).toEqual([true, true, true]);
  });

  test('is not restored as the hint by a late reply once another member leads', async () => {
    const fake = fakeMembers(async (sent) => {
      if (sent.slot !== 1) return successFrom(2, sent, 'leader', 4n);
      await delay(unresponsiveAfterMs + 400);
      return successFrom(1, sent);
    });
    const late = post(fake, 'put', put);
    await vi.advanceTimersByTimeAsync(unresponsiveAfterMs + 1_000);
    expect((await late).status).toBe(200);
    fake.sent.length = 0;
    expect((await post(fake, 'put', put)).status).toBe(200);
    expect(calledSlots(fake)).toEqual([2]);
  });
});

describe('reads that need not go to the leader', () => {
  test('go to followers again after the group has moved to other slots', async () => {
    let places = [1, 2, 3];
    const fake = fakeMembers((sent) => {
      const [leader = 0] = places;
      const { slot: place, request } = sent;
      if (!places.includes(place)) return redirect(Reason.NOT_BORN, 0, { places });
      if (place !== leader && !request.readHere)
        return redirect(Reason.NOT_LEADER, leader, { term: 3n, confirmed: true, places });
      const role = place === leader ? 'leader' : 'follower';
      const named = request.readHere ? places : [];
      const servedBy = { place, role, term: 3n, places: named };
      return reply({ outcome: success(sent).outcome, servedBy });
    });
    const read = async () => {
      await vi.advanceTimersByTimeAsync(60_000);
      const { headers } = await app.request('/v1/kv/a?via=follower', {}, fake.env);
      return headers.get('kv-served-by')?.split(';')[0];
    };
    for (let n = 0; n < 5; n += 1) await read();
    places = [4, 5, 6];
    const servedBy: (string | undefined)[] = [];
    for (let n = 0; n < 10; n += 1) servedBy.push(await read());
    expect(new Set(servedBy.slice(3))).toEqual(new Set(['follower']));
  });

  test('stop using former members that hang instead of redirecting', async () => {
    const now = { term: 4n, places: [4, 5, 6] };
    const fake = fakeMembers((sent) => {
      if (sent.slot <= 3) return hang();
      const servedBy = {
        ...now,
        place: sent.slot,
        role: sent.slot === 4 ? 'leader' : 'follower',
      };
      return reply({ outcome: success(sent).outcome, servedBy });
    });
    // This is the hint that the last write has left.
    cacheLeaderHint('default', { ...now, place: 4 });
    for (let n = 0; n < 4; n += 1) {
      void app.request('/v1/kv/a?via=nearest', {}, fake.env);
      await vi.advanceTimersByTimeAsync(20_000);
    }
    expect(calledSlots(fake).filter((place) => place <= 3).length).toBeLessThanOrEqual(1);
  });

  test('test a hung member with only one read at a time', async () => {
    const fake = fakeMembers((sent) =>
      sent.slot === 3 ? hang() : successFrom(sent.slot, sent, 'follower'),
    );
    const read = () => app.request('/v1/kv/a?via=nearest', {}, fake.env);
    for (let n = 0; n < 3; n += 1) void read();
    await vi.advanceTimersByTimeAsync(60_000);
    expect(calledSlots(fake)).toContain(3);
    fake.sent.length = 0;
    for (let n = 0; n < 100; n += 1) {
      void read();
      await vi.advanceTimersByTimeAsync(100);
    }
    expect(calledSlots(fake).filter((place) => place === 3)).toHaveLength(1);
  });
});
