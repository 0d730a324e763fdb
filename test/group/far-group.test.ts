/**
 * Whatever its hint and whichever members are lost, the router finds a leader that can reply within
 * the deadline.
 */

import { create } from '@bufbuild/protobuf';
import { afterAll, expect, test } from 'vitest';
import { RangeRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { defaultTenant } from '../../src/common/protocol/member.ts';
import { restartSteadyClock, steadyMs } from '../../src/common/runtime/clock.ts';
import { anonymous } from '../../src/group/credentials.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import type { MemberOp } from '../../src/group/prepare.ts';
import { sendToGroup } from '../../src/group/send.ts';
import { fakeMembers } from '../router/support/members.ts';
import { WideAreaGroup } from '../router/support/wide-area-group.ts';
import { runOnClockOf } from '../sim/virtual-clock.ts';
import { World } from '../sim/world.ts';
import { beginIsolate, cacheLeaderHint } from '../support/isolate.ts';
import { restoreClock } from '../support/real-clock.ts';
import { seedsFor } from '../support/seed.ts';
import { scaled } from '../support/settings.ts';

const seeds = seedsFor(scaled(3_000));
/** One for each slot, and one more. */
const requestsMax = 9;

afterAll(restoreClock);

/**
 * Returns how many sequential requests were needed. Hurried requests have a twentieth of their time
 * or less, and do not count. They run between the others, or all the time.
 */
async function requestsUntilServed(
  seed: number,
  hurried?: 'between' | 'concurrent',
): Promise<number> {
  const group = new WideAreaGroup(seed);
  const world = new World(seed);
  runOnClockOf(world);
  restartSteadyClock();
  beginIsolate();
  const { kind, isRepeatable: repeatable, timeoutMs, hint } = group;
  if (hint) cacheLeaderHint('default', hint);
  const { env } = fakeMembers((sent) => group.answer(sent));
  const op: MemberOp =
    kind === 'read'
      ? { case: 'range', value: create(RangeRequestSchema) }
      : { case: 'command', value: new Uint8Array([1]) };
  const common = { env, tenant: defaultTenant, credentials: anonymous, kind, op, repeatable };
  const send = (ms: number) => sendToGroup({ ...common, deadline: startDeadline(ms, steadyMs()) });
  const isServedWithin = async (ms: number) => {
    const until = world.now + ms;
    if ((await world.settle(send(ms))).ok) return true;
    await world.pass(Math.max(0, until - world.now));
    return false;
  };
  const hurriedMs = timeoutMs / (seed % 2 === 0 ? 20 : 50);
  const keepSending = () => {
    void send(hurriedMs);
    world.schedule(timeoutMs / ([1, 4, 20][seed % 3] as number), keepSending);
  };
  if (hurried === 'concurrent') keepSending();
  for (let request = 1; request <= 2 * requestsMax; request += 1) {
    if (await isServedWithin(timeoutMs)) return request;
    if (hurried === 'between') await isServedWithin(hurriedMs);
  }
  return Number.POSITIVE_INFINITY;
}

test(`a leader is found within ${requestsMax} requests whose deadlines leave it time to reply`, {
  tags: 'scaled',
}, async () => {
  const slow: number[] = [];
  for (const seed of seeds) if ((await requestsUntilServed(seed)) > requestsMax) slow.push(seed);
  expect(slow).toEqual([]);
});

test.each([
  ['confirms the leader just after the leader was called', [245479468, 13406, 67277]],
  ['names the members after the search has moved on', [8947, 12390, 23557]],
  ['names the members only in its reply to a ping', [7727, 106600, 106636]],
  ['is called too late to reply', [245482268]],
  ['is always reached last, after the slots that are down', [327830, 407299, 413077, 557602]],
])('a leader is found if a slow member %s', async (_, regressions) => {
  for (const seed of regressions)
    expect(await requestsUntilServed(seed), `seed ${seed}`).toBeLessThanOrEqual(requestsMax);
});

test('requests with too little time do not lead the others away from the leader', async () => {
  for (const seed of [1056, 1996, 3192, 3768, 3988])
    expect(await requestsUntilServed(seed, 'between'), `seed ${seed}`).toBeLessThanOrEqual(
      requestsMax,
    );
});

test('concurrent requests with too little time do not starve the others', {
  tags: 'scaled',
}, async () => {
  for (const seed of [2026, 4135, 5329, ...seedsFor(scaled(500))])
    expect(await requestsUntilServed(seed, 'concurrent'), `seed ${seed}`).toBeLessThanOrEqual(
      2 * requestsMax,
    );
});
