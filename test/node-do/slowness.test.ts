import { expect, test } from 'vitest';
import { Slowness, slackMaxMs } from '../../src/node-do/peers/slowness.ts';
import type { MemberId } from '../../src/raft/types.ts';

function measured() {
  const clock = { now: 0 };
  const slowness = new Slowness(() => clock.now);
  const roundTrip = (ms: number) => {
    clock.now += ms;
    slowness.recordRoundTrip(ms);
  };
  return { clock, slowness, roundTrip };
}

test('the usual round trips and the passing of time add no slack', () => {
  const { clock, slowness, roundTrip } = measured();
  roundTrip(399);
  clock.now += 60_000;
  expect(slowness.slackMs).toBe(0);
});

test('a single stall is forgotten after twice its length, however many calls it has delayed', () => {
  const { clock, slowness, roundTrip } = measured();
  roundTrip(2_000);
  slowness.recordRoundTrip(1_900);
  expect(slowness.slackMs).toBeGreaterThan(3_000);
  clock.now += 4_000;
  expect(slowness.slackMs).toBe(0);
});

test('repeated slowness is remembered for 20 seconds', () => {
  const { clock, slowness, roundTrip } = measured();
  roundTrip(1_000);
  roundTrip(1_000);
  clock.now += 19_000;
  expect(slowness.slackMs).toBe(2_000);
  clock.now += 1_000;
  expect(slowness.slackMs).toBe(0);
});

test('rule 25: a fast measurement ends a single stall, but not repeated slowness', () => {
  const { slowness, roundTrip } = measured();
  roundTrip(1_000);
  roundTrip(20);
  expect(slowness.slackMs).toBe(0);
  roundTrip(1_000);
  roundTrip(20);
  expect(slowness.slackMs).toBe(2_000);
});

test.each([
  [400, 5_000],
  [5_000, 400],
])('delays of %i and %i ms do not count as a repeated long one', (...delays) => {
  const { slowness, roundTrip } = measured();
  for (const ms of [...delays, 20]) roundTrip(ms);
  expect(slowness.slackMs).toBeLessThanOrEqual(1_600);
});

test('a peer counts as slower for 20 seconds after its second late reply, but not after one stall', () => {
  const { clock, slowness } = measured();
  const peer = 'peer' as MemberId;
  slowness.recordLateReply(peer, 1_200);
  slowness.recordLateReply(peer, 1_100);
  expect(slowness.isSlower(peer)).toBe(false);
  clock.now += 14_000;
  slowness.recordLateReply(peer, 1_200);
  expect(slowness.isSlower(peer)).toBe(true);
  clock.now += 20_000;
  expect(slowness.isSlower(peer)).toBe(false);
});

test('a commit counts before it ends, up to the maximum', () => {
  const { clock, slowness } = measured();
  void slowness.measure(new Promise(() => {}));
  expect(slowness.commitMs).toBeNull();
  clock.now += 500;
  expect(slowness.slackMs).toBe(2_000);
  clock.now += 3_600_000;
  expect(slowness.slackMs).toBe(slackMaxMs);
});
