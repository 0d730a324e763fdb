/** Leader discovery: which member serves a request, and above all which writes are never resent. */

import { beforeEach, describe, expect, test, vi } from 'vitest';
import { Redirect_Reason as Reason } from '../../src/common/gen/member_pb.js';
import {
  calledSlots,
  type FakeMembers,
  failure,
  fakeMembers,
  hang,
  isolateWithLeader,
  lost,
  redirect,
  shed,
  success,
} from '../router/support/members.ts';
import { beginIsolate, cacheLeaderHint, hintFor } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();
const get = '{"key":"YQ=="}';

/** A request without a leader ends after this many calls at most. */
const callsMax = 24;

beforeEach(() => isolateWithLeader(1));

let written = 0;

/** Each write has a value of its own. */
function write(fake: FakeMembers, headers: Record<string, string> = {}) {
  written += 1;
  const body = JSON.stringify({ key: 'YQ==', value: btoa(String(written)) });
  return app.request('/v3/kv/put', { method: 'POST', body, headers }, fake.env);
}

function read(fake: FakeMembers, headers: Record<string, string> = {}, body = get) {
  return app.request('/v3/kv/range', { method: 'POST', body, headers }, fake.env);
}

/** Checks that the next request goes only to the current leader. */
async function expectFound(fake: FakeMembers, leader: number): Promise<void> {
  fake.sent.length = 0;
  expect((await read(fake)).status).toBe(200);
  expect(calledSlots(fake)).toEqual([leader]);
  expect(fake.resentCommands).toEqual([]);
}

test('a write whose connection broke is never resent, and returns an unknown outcome', async () => {
  const fake = fakeMembers(() => lost());
  const response = await write(fake);
  expect(fake.resentCommands).toEqual([]);
  expect(response.status).toBe(503);
  expect(await response.json()).toMatchObject({
    code: 14,
    message: 'etcdserver: request timed out, possibly due to connection lost',
  });
});

test('the write after one of unknown outcome is served by another member', async () => {
  const fake = fakeMembers((sent) => (sent.slot === 1 ? lost() : success(sent)));
  await write(fake);
  expect((await write(fake)).status).toBe(200);
  await expectFound(fake, 2);
});

test('a write that was certainly not proposed is served as soon as there is a leader', async () => {
  const fake = fakeMembers((sent) =>
    fake.sent.length < 3 ? redirect(Reason.NO_LEADER, 0, { term: 4n }) : success(sent),
  );
  expect((await write(fake)).status).toBe(200);
});

test('a read whose connection broke is served by the remaining member', async () => {
  const fake = fakeMembers((sent) => (sent.slot === 3 ? success(sent) : lost()));
  expect((await read(fake)).status).toBe(200);
  await expectFound(fake, 3);
});

test('a search follows another request’s hint to a group that has moved meanwhile', async () => {
  const fake = fakeMembers((sent) => {
    if (fake.sent.length === 1)
      cacheLeaderHint('default', { place: 4, term: 3n, places: [4, 5, 6], suspect: true });
    return sent.slot === 5 ? success(sent) : lost();
  });
  expect((await read(fake)).status).toBe(200);
  await expectFound(fake, 5);
});

test('a redirect that names the leader is followed, and remembered', async () => {
  const fake = fakeMembers((sent) =>
    sent.slot === 2 ? success(sent) : redirect(Reason.NOT_LEADER, 2),
  );
  expect((await write(fake)).status).toBe(200);
  await expectFound(fake, 2);
});

test('an uninitialized slot makes the router try slot 1', async () => {
  const fake = fakeMembers((sent) => (sent.slot === 1 ? success(sent) : redirect(Reason.NOT_BORN)));
  cacheLeaderHint('default', { place: 2 });
  expect((await read(fake)).status).toBe(200);
  await expectFound(fake, 1);
});

/**
 * Slot `wiped` was the leader and lost its storage. The others still name it as leader until they
 * get a suspicion.
 */
function groupWithout(wiped: number, successor: number): FakeMembers {
  let elected = 0;
  const group = { places: [1, 2, 3], term: 4n };
  return fakeMembers((sent) => {
    const { slot: place, request } = sent;
    // Only slot 1 can learn of the group, because it queries the others before it founds a new one.
    if (place === wiped) return redirect(Reason.NOT_BORN, 0, place === 1 ? group : {});
    if (place === elected) return success(sent);
    if (elected > 0) return redirect(Reason.NOT_LEADER, elected, group);
    if (request.suspectTerm === undefined) return redirect(Reason.NOT_LEADER, wiped, group);
    elected = successor;
    return elected === place
      ? success(sent)
      : redirect(Reason.NOT_LEADER, elected, { ...group, confirmed: true });
  });
}

describe('a leader that lost its storage', () => {
  test.each([
    ['place 1, the next one campaigns', 1, 2],
    ['place 1, another one wins', 1, 3],
    ['place 2', 2, 3],
    ['place 3', 3, 1],
  ])('%s: the others elect a new one, and it is found at once', async (_, wiped, successor) => {
    const fake = groupWithout(wiped, successor);
    expect((await write(fake)).status).toBe(200);
    await expectFound(fake, successor);
  });

  test.each([2, 3])('is replaced and found even if the hint still names slot %i', async (wiped) => {
    const fake = groupWithout(wiped, 1);
    cacheLeaderHint('default', { place: wiped });
    expect((await write(fake)).status).toBe(200);
    await expectFound(fake, 1);
  });

  test('ends the search if the others cannot elect a leader', { tags: 'long' }, async () => {
    const fake = fakeMembers(({ slot: place }) =>
      place === 1
        ? redirect(Reason.NOT_BORN, 0, { places: [1, 2, 3] })
        : redirect(Reason.NOT_LEADER, 1, { places: [1, 2, 3] }),
    );
    expect(await (await write(fake)).json()).toMatchObject({ message: 'etcdserver: no leader' });
    for (const place of [1, 2, 3]) expect(calledSlots(fake)).toContain(place);
    expect(fake.sent.length).toBeLessThanOrEqual(callsMax);
  });
});

/** The group had these members one after the other; each former member names the next. */
function movedGroup(...memberships: number[][]): FakeMembers {
  return fakeMembers((sent) => {
    const at = memberships.findIndex((members) => members.includes(sent.slot));
    const next = memberships[at + 1];
    if (next !== undefined) return redirect(Reason.NOT_BORN, 0, { places: next });
    return at < 0 ? redirect(Reason.NOT_BORN) : success(sent);
  });
}

describe('a group that has moved', () => {
  const singleMemberGroups = (from: number, to: number) =>
    Array.from({ length: to - from + 1 }, (_, index) => [from + index]);

  test('through many slots is found by following redirects, and directly from then on', async () => {
    const fake = movedGroup(...singleMemberGroups(1, 12));
    expect((await write(fake)).status).toBe(200);
    await expectFound(fake, 12);
  });

  test('all its members is found with one call for each move', async () => {
    const trail = [1, 4, 7, 10, 13, 16, 19, 22, 25, 28];
    const fake = movedGroup(...trail.map((place) => [place, place + 1, place + 2]));
    expect((await read(fake)).status).toBe(200);
    expect(fake.sent.length).toBeLessThanOrEqual(trail.length);
    expect(hintFor('default')?.slots).toEqual([28, 29, 30]);
  });

  test.each([
    ['is there', null],
    ['is wiped', () => redirect(Reason.NOT_BORN)],
    ['names older members', () => redirect(Reason.NOT_BORN, 0, { places: [7, 4] })],
    ['cannot be reached', () => lost()],
  ])('is found at its new members when the first of them %s', async (_, response) => {
    cacheLeaderHint('default', { place: 4, term: 3n, places: [4, 5, 6] });
    const fake = movedGroup([1, 2, 3], [4, 5, 6], [7, 8, 9]);
    const { script } = fake;
    if (response) fake.script = (sent) => (sent.slot === 7 ? response() : script(sent));
    expect((await read(fake)).status).toBe(200);
    await expectFound(fake, response ? 8 : 7);
  });

  test('too often for one request is found by the next request, which resumes the search', async () => {
    const fake = movedGroup(...singleMemberGroups(1, 40));
    expect((await read(fake)).status).toBe(503);
    expect((await read(fake)).status).toBe(200);
    await expectFound(fake, 40);
  });

  test('is found through members that have left it and do not know it yet', async () => {
    const trail = [1, 3, 5, 7, 9, 11, 13, 15, 17];
    const fake = movedGroup(...trail.map((place) => [place, place + 1]));
    const { script } = fake;
    // Each member knows its successors, but still names the former leader.
    fake.script = (sent) => {
      const { slot: place } = sent;
      if (place === 17) return script(sent);
      return redirect(Reason.NOT_LEADER, place + 1, { places: [place + 2, place + 3] });
    };
    expect((await read(fake)).status).toBe(200);
    await expectFound(fake, 17);
  });

  test('in an apparent circle fails the request after a bounded number of calls', {
    tags: 'long',
  }, async () => {
    const fake = fakeMembers(({ slot: place }) =>
      redirect(Reason.NOT_BORN, 0, { places: place === 1 ? [2, 3] : [1] }),
    );
    expect((await read(fake)).status).toBe(503);
    expect(fake.sent.length).toBeLessThanOrEqual(callsMax);
  });

  test('keeps a newer hint when a slower request is still at an earlier slot', async () => {
    const fake = movedGroup([1], [2], [3], [4]);
    const { script } = fake;
    fake.script = (sent) => {
      if (sent.slot === 2) cacheLeaderHint('default', { place: 4, term: 3n, places: [4] });
      return sent.slot === 3 ? lost() : script(sent);
    };
    await write(fake);
    await expectFound(fake, 4);
  });
});

test('a serializable read finds the one member that holds data', async () => {
  const fake = fakeMembers((sent) =>
    sent.slot === 3
      ? success(sent)
      : redirect(Reason.NOT_BORN, 0, sent.slot === 1 ? { places: [1, 2, 3] } : {}),
  );
  const response = await read(fake, {}, '{"key":"YQ==","serializable":true}');
  expect(response.status).toBe(200);
});

test('a member that has just denied leading is retried only on a confirmed redirect', async () => {
  const unconfirmed = fakeMembers((sent) =>
    sent.slot === 1
      ? redirect(Reason.NOT_LEADER, 2)
      : sent.request.suspectTerm === undefined
        ? redirect(Reason.NOT_LEADER, 1)
        : success(sent),
  );
  expect((await write(unconfirmed)).status).toBe(200);
  expect(calledSlots(unconfirmed).at(-1)).toBe(2);
  beginIsolate();
  const confirmed = fakeMembers((sent) =>
    sent.slot === 2
      ? redirect(Reason.NOT_LEADER, 1, { confirmed: true })
      : confirmed.sent.length === 1
        ? redirect(Reason.NOT_LEADER, 2)
        : success(sent),
  );
  expect((await write(confirmed)).status).toBe(200);
  expect(calledSlots(confirmed).at(-1)).toBe(1);
});

test('a new tenant is founded by slot 1, whichever slot is called first and however long it takes', async () => {
  const fake = fakeMembers((sent) => {
    if (sent.slot !== 1) return redirect(Reason.NOT_BORN);
    return fake.sent.length < 4 ? redirect(Reason.NO_LEADER) : success(sent);
  });
  cacheLeaderHint('default', { place: 2 });
  expect((await write(fake)).status).toBe(200);
  expect(calledSlots(fake).at(-1)).toBe(1);
});

test('circular redirects end after a bounded number of attempts', { tags: 'long' }, async () => {
  const fake = fakeMembers((sent) => redirect(Reason.NOT_LEADER, sent.slot === 1 ? 2 : 1));
  const response = await write(fake);
  expect(response.status).toBe(503);
  expect(response.headers.get('retry-after')).toBe('1');
  expect(await response.json()).toMatchObject({ code: 14, message: 'etcdserver: no leader' });
  expect(fake.sent.length).toBeLessThanOrEqual(callsMax);
});

test('a read is served although a member still names an unreachable leader', async () => {
  const fake = fakeMembers((sent) =>
    sent.slot === 1
      ? lost()
      : sent.slot === 2
        ? redirect(Reason.NOT_LEADER, 1, { places: [1, 2, 3] })
        : success(sent),
  );
  expect((await read(fake)).status).toBe(200);
  await expectFound(fake, 3);
});

test.each([
  'Durable Object is overloaded. Too many requests queued.',
  'Your account is generating too much load on Durable Objects. Please back off and try again later.',
])('a write that the platform rejected returns 429 and is not resent: %s', async (text) => {
  const fake = fakeMembers(() => shed(text));
  const response = await write(fake);
  expect(fake.sent).toHaveLength(1);
  expect(response.status).toBe(429);
  expect(await response.json()).toMatchObject({
    code: 8,
    message: 'etcdserver: too many requests',
  });
});

test.each([
  'Too many subrequests.',
  'Too many API requests by single Worker invocation.',
  'Too many subrequests by single Worker invocation. To configure this limit, refer to the documentation.',
  "Exceeded the account's spending cap for Durable Objects.",
  'Exceeded allowed volume of requests in Durable Objects free tier.',
])(
  'a request that hits a platform limit returns 429 and keeps the leader hint: %s',
  async (text) => {
    const fake = fakeMembers(() => {
      throw new Error(text);
    });
    expect((await write(fake)).status).toBe(429);
    expect((await read(fake)).status).toBe(429);
    fake.script = success;
    // The leader is not suspected because of that.
    expect((await read(fake)).status).toBe(200);
    // A request tries once more by itself if the limit may be that of its batch's sender.
    expect(calledSlots(fake)).toEqual(text.startsWith('Too many') ? [1, 1, 1, 1, 1] : [1, 1, 1]);
    expect(fake.sent.at(-1)?.request.suspectTerm).toBeUndefined();
  },
);

test.each([
  ['overload', 'Durable Object is overloaded. Too many requests queued.'],
  ['a spent allowance', 'Too many subrequests.'],
  ['a spent allowance for bindings', 'Too many API requests by single Worker invocation.'],
  ['a spending cap', "Exceeded the account's spending cap for Durable Objects."],
])('%s that the member itself reports proves nothing about the write', async (_, text) => {
  const fake = fakeMembers(() => {
    throw Object.assign(new Error(text), { overloaded: true, remote: true });
  });
  const response = await write(fake);
  expect(fake.resentCommands).toEqual([]);
  expect(await response.json()).toMatchObject({ code: 14 });
});

test.each([
  // A commit of the leader's storage that failed: workerd hides whose error it was, and keeps the flag.
  'internal error; reference = 0abc',
  'Durable Object storage operation exceeded timeout which caused object to be reset.',
])('an internal platform error leaves the outcome of a write unknown: %s', async (text) => {
  const fake = fakeMembers(() => shed(text));
  const response = await app.request('/v1/kv/a', { method: 'PUT', body: 'x' }, fake.env);
  expect(fake.resentCommands).toEqual([]);
  expect(response.status).toBe(504);
  expect(await response.json()).toMatchObject({ outcome: 'unknown', retryable: false });
});

test('an outcome that the member does not know reaches the client as unknown', async () => {
  const fake = fakeMembers(() => failure('OutcomeUnknown', true));
  const v3 = await write(fake);
  expect(await v3.json()).toMatchObject({
    message: 'etcdserver: request timed out, possibly due to connection lost',
  });
  const v1 = await app.request('/v1/kv/a', { method: 'PUT', body: 'x' }, fake.env);
  expect(v1.status).toBe(504);
  expect(await v1.json()).toMatchObject({
    code: 'commit-timeout',
    outcome: 'unknown',
    retryable: false,
  });
  expect(fake.resentCommands).toEqual([]);
});

test('a member that cannot serve for reasons of its own does not keep the group from serving', async () => {
  const fake = fakeMembers((sent) => (sent.slot === 1 ? failure('NotCapable') : success(sent)));
  expect((await write(fake)).status).toBe(200);
  await expectFound(fake, 2);
});

test('an error that every member returns reaches the client, with the code of etcd 3.5', async () => {
  const fake = fakeMembers(() => failure('NotCapable'));
  const expected = { code: 14, message: 'etcdserver: not capable' };
  expect(await (await write(fake)).json()).toMatchObject(expected);
  for (const place of [1, 2, 3]) expect(calledSlots(fake)).toContain(place);
});

test('a failure of the request itself is final', async () => {
  const fake = fakeMembers(() => failure('Compacted'));
  expect((await read(fake)).status).toBe(400);
  expect(fake.sent).toHaveLength(1);
});

test('an unknown error name from a newer member returns 503', async () => {
  const fake = fakeMembers(() => failure('SomethingNew'));
  expect((await read(fake)).status).toBe(503);
});

test('a member that returns an invalid response counts as unreachable', async () => {
  const fake = fakeMembers((sent) => success(sent));
  fake.env.RAFT_NODE.get = (() => ({
    fetch: async () => new Response('what?', { status: 500 }),
  })) as never;
  const response = await write(fake);
  expect(response.status).toBe(503);
  expect(await response.json()).toMatchObject({ code: 14 });
});

test('a busy leader has the whole deadline to serve a read', { tags: 'long' }, async () => {
  const fake = fakeMembers(async (sent) => {
    await new Promise((resolve) => setTimeout(resolve, 900));
    return success(sent);
  });
  expect((await read(fake, { 'grpc-timeout': '1200m' })).status).toBe(200);
  expect((await read(fake, { 'grpc-timeout': '1200m' })).status).toBe(200);
  expect(new Set(calledSlots(fake))).toEqual(new Set([1]));
});

test.each([
  ['linearizable', get],
  ['serializable', '{"key":"YQ==","serializable":true}'],
])('a hung member costs one %s read its deadline; the next is served', async (_, body) => {
  beginIsolate();
  const fake = fakeMembers((sent) => (sent.slot === 1 ? hang() : success(sent)));
  const late = await read(fake, { 'grpc-timeout': '300m' }, body);
  expect(late.status).toBe(504);
  expect(await late.json()).toMatchObject({ code: 4, message: 'context deadline exceeded' });
  expect((await read(fake, {}, body)).status).toBe(200);
});

test('a read that exceeds the default deadline times out, whether the router or the member detects it', async () => {
  vi.useFakeTimers();
  try {
    for (const script of [hang, () => failure('Timeout')]) {
      beginIsolate();
      const fake = fakeMembers(script);
      const response = read(fake);
      await vi.advanceTimersByTimeAsync(5_000);
      expect((await response).status).toBe(503);
      expect(await (await response).json()).toMatchObject({
        code: 14,
        message: 'etcdserver: request timed out',
      });
    }
  } finally {
    vi.useRealTimers();
  }
});

test('a hung leader leaves a write unknown at its deadline, and only then', async () => {
  const fake = fakeMembers(() => hang());
  const began = Date.now();
  const response = await write(fake, { 'grpc-timeout': '300m' });
  expect(Date.now() - began).toBeGreaterThanOrEqual(290);
  expect(response.status).toBe(504);
  expect(await response.json()).toMatchObject({ code: 4, message: 'context deadline exceeded' });
  expect(fake.resentCommands).toEqual([]);
});

test('a member that ignores the abort cannot hold a request beyond its deadline', async () => {
  const fake = fakeMembers(() => new Promise(() => {}));
  const response = await read(fake, { 'grpc-timeout': '200m' });
  expect(response.status).toBe(504);
});

test('an impossibly short deadline expires before any member is called', async () => {
  const fake = fakeMembers((sent) => success(sent));
  const response = await read(fake, { 'grpc-timeout': '1n' });
  expect(response.status).toBe(504);
  expect(fake.sent).toHaveLength(0);
});

test('a serializable read goes to another member without a suspicion', async () => {
  const fake = fakeMembers((sent) => (sent.slot === 1 ? lost() : success(sent)));
  const response = await read(fake, {}, '{"key":"YQ==","serializable":true}');
  expect(response.status).toBe(200);
  expect(fake.sent.every(({ request }) => request.suspectTerm === undefined)).toBe(true);
  expect(fake.sent.every(({ request }) => request.serializable)).toBe(true);
});

test('a leader that is reachable only through a relay is not called directly for a while', async () => {
  const fake = fakeMembers((sent) => {
    if (sent.slot === 1) return lost();
    const relayed = success(sent);
    return { ...relayed, servedBy: { ...relayed.servedBy, place: 1 } } as typeof relayed;
  });
  for (let n = 0; n < 3; n += 1) expect((await read(fake)).status).toBe(200);
  for (let n = 0; n < 3; n += 1) expect((await write(fake)).status).toBe(200);
  expect(calledSlots(fake).filter((place) => place === 1)).toHaveLength(1);
});

test('a request carries what is left of its deadline and the size of a new group', async () => {
  const fake = fakeMembers((sent) => success(sent), { MEMBERS: '5' });
  await write(fake, { 'grpc-timeout': '3S' });
  const request = fake.sent[0]?.request;
  expect(request?.groupSize).toBe(5);
  expect(request?.timeoutMs).toBeLessThanOrEqual(3_000);
  expect(request?.timeoutMs).toBeGreaterThan(2_500);
});

test('an invalid group size falls back to three', async () => {
  const fake = fakeMembers((sent) => success(sent), { MEMBERS: '4' });
  await write(fake);
  expect(fake.sent[0]?.request.groupSize).toBe(3);
});

test('a member that lags does not hide the members that are known already', async () => {
  cacheLeaderHint('default', { place: 3, term: 3n, places: [3, 7], suspect: true });
  const fake = fakeMembers((sent) => {
    if (sent.slot === 7) return success(sent);
    if (sent.slot === 3) return redirect(Reason.NO_LEADER, 0, { term: 3n, places: [1, 2, 3] });
    return lost();
  });
  expect((await read(fake)).status).toBe(200);
  expect(calledSlots(fake).at(-1)).toBe(7);
});
