/** The slot at which a request starts after earlier requests have failed. */

import { expect, test, vi } from 'vitest';
import { Redirect_Reason as Reason } from '../../src/common/gen/member_pb.js';
import {
  delay,
  type FakeMembers,
  failure,
  fakeMembers,
  hang,
  isolateWithLeader,
  isProbe,
  members,
  redirect,
  successFrom,
  useColdIsolate,
} from '../router/support/members.ts';
import { cacheLeaderHint } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();

useColdIsolate();

/** Sends `count` sequential requests, allows `ms` for each, and returns which were served. */
async function sendSequentially(
  count: number,
  ms: number,
  fake: FakeMembers,
  path: string,
  init: RequestInit = {},
) {
  const served: boolean[] = [];
  for (let n = 0; n < count; n += 1) {
    const response = app.request(path, init, fake.env);
    await vi.advanceTimersByTimeAsync(ms);
    served.push((await response).status < 500);
  }
  return served;
}

test('reads that try the nearest member first move away from a hung leader', async () => {
  // Nobody replaces member 1 until it is suspected.
  let leader = 1;
  const fake = fakeMembers(async (sent) => {
    const { slot: place, request } = sent;
    if (place === 1) return hang();
    if (leader === 1 && request.suspectTerm !== undefined) {
      await delay(500);
      leader = 2;
    }
    if (request.readHere) {
      if (leader === 2) return successFrom(place, sent, 'follower', 4n);
      await delay(request.timeoutMs);
      return failure('Timeout');
    }
    if (place === leader) return successFrom(2, sent, 'leader', 4n);
    return redirect(Reason.NOT_LEADER, leader, { ...members, confirmed: leader === 2 });
  });
  isolateWithLeader(1);
  const served = await sendSequentially(12, 5_000, fake, '/v1/kv/a?via=nearest&timeout=2s');
  expect(served).toEqual([false, ...Array(11).fill(true)]);
});

test('a write is not sent to a leader that a member has just failed to reach', async () => {
  // 1 and 3 hang, and 3 led. 2 leads 1.3 s after its first request.
  let sinceMs = 0;
  const fake = fakeMembers(async (sent) => {
    const { slot: place, request } = sent;
    if (place === 1 || place === 3) return hang();
    sinceMs ||= Date.now();
    const neededMs = Math.max(0, sinceMs + 1_300 - Date.now());
    const spentMs = Math.min(neededMs, request.timeoutMs / 2);
    await delay(spentMs);
    if (neededMs > spentMs) return redirect(Reason.NOT_LEADER, 3, members);
    if (place === 2 && !isProbe(sent)) return successFrom(2, sent, 'leader', 4n);
    return redirect(Reason.NOT_LEADER, 2, { ...members, term: 4n, confirmed: true });
  });
  await sendSequentially(3, 5_100, fake, '/v1/kv/a', { method: 'PUT', body: 'x' });
  const proposed = fake.sent
    .filter(({ request }) => request.mayPropose)
    .map(({ slot: place }) => place);
  expect(new Set(proposed)).toEqual(new Set([2]));
});

test('the next write starts at a confirmed leader, even if that slot failed earlier', async () => {
  const confirmed = redirect(Reason.NOT_LEADER, 1, { ...members, confirmed: true });
  const fake = fakeMembers(async (sent) => {
    await delay(200);
    if (sent.slot > 3) return redirect(Reason.NOT_BORN);
    if (sent.slot !== 1 || isProbe(sent)) return confirmed;
    await delay(500);
    return successFrom(1, sent);
  });
  cacheLeaderHint('default', { ...members, place: 4, suspect: true, failed: [3, 1, 2] });
  const init = { method: 'PUT', body: 'x' };
  expect(await sendSequentially(2, 1_100, fake, '/v1/kv/a?timeout=1s', init)).toEqual([
    false,
    true,
  ]);
});

test('a request that reached a dead leader late does not overwrite a newer hint', async () => {
  let isAwake = false;
  const fake = fakeMembers(async (sent) => {
    const { slot: place, request } = sent;
    if (place === 1) return hang();
    if (!isAwake) {
      isAwake = true;
      await delay(450);
    }
    if (request.suspectTerm === undefined) return redirect(Reason.NOT_LEADER, 1, members);
    if (place === 2 && !isProbe(sent)) return successFrom(2, sent, 'leader', 4n);
    return redirect(Reason.NOT_LEADER, 2, { ...members, term: 4n, confirmed: true });
  });
  cacheLeaderHint('default', { ...members, place: 2 });
  const late = app.request('/v1/kv/a?timeout=1400ms', {}, fake.env);
  await vi.advanceTimersByTimeAsync(10);
  const other = app.request('/v1/kv/a?timeout=1s', {}, fake.env);
  await vi.advanceTimersByTimeAsync(1_500);
  await Promise.all([late, other]);
  const init = { method: 'PUT', body: 'x' };
  expect(await sendSequentially(1, 5_000, fake, '/v1/kv/a', init)).toEqual([true]);
});
