import { describe, expect, it, onTestFinished, vi } from 'vitest';
import { Timers } from '../../src/node-do/member/timers.ts';
import { runOnCloudflareClock } from '../sim/cloudflare-clock.ts';

function setUp(onTimer = () => {}, needsExactTimers = () => false) {
  const { world, clock } = runOnCloudflareClock();
  const awaitIo = () =>
    new Promise<void>((resolve) =>
      world.schedule(0, () => {
        clock.noteIo();
        resolve();
      }),
    );
  return {
    world,
    timers: new Timers({ now: () => Date.now(), onTimer, awaitIo, needsExactTimers }),
  };
}

describe("a member's timers on Cloudflare", () => {
  it.each([[[0]], [[0, 0, 0]], [[5, 5]], [[0, 5]]])(
    'keep the clock close to the real time during long work with pauses of %j ms',
    async (pauses) => {
      const { world, timers } = setUp();
      const pageMs = 10;
      let worstLagMs = 0;
      const work = async (pauseMs: number) => {
        for (let page = 0; page < 500; page += 1) {
          await timers.pause(pauseMs);
          world.now += pageMs;
          worstLagMs = Math.max(worstLagMs, world.now - Date.now());
        }
      };
      await world.settle(Promise.all(pauses.map(work)));
      expect(worstLagMs).toBeLessThan(250);
    },
  );

  it('fire during long work', async () => {
    let hasFired = false;
    const { world, timers } = setUp(() => {
      hasFired = true;
    });
    timers.set(Date.now() + 100);
    const work = async () => {
      for (let page = 0; page < 100; page += 1) {
        await timers.pause(0);
        world.now += 10;
      }
      return hasFired;
    };
    expect(await world.settle(work())).toBe(true);
  });

  it('do not fire before a fractional deadline', async () => {
    const firedAt: number[] = [];
    const { world, timers } = setUp(() => void firedAt.push(Date.now()));
    const at = Date.now() + 0.4;
    timers.set(at);
    await world.pass(10);
    expect(firedAt).toEqual([Math.ceil(at)]);
  });

  it('refresh a clock that an overdue timer holds back', async () => {
    const { world, timers } = setUp();
    timers.set(Date.now() + 50);
    expect(timers.refreshClock()).toBeNull();
    await world.pass(1);
    world.now += 2_200;
    expect(world.now - Date.now()).toBeGreaterThan(2_000);
    await world.settle(timers.refreshClock() as Promise<void>);
    expect(Date.now()).toBe(world.now);
  });
});

it.each(['timer', 'refresh'])('tells stopped timers from a stall, by a late %s', (late) => {
  vi.useFakeTimers();
  onTestFinished(() => void vi.useRealTimers());
  let now = 0;
  const timers = new Timers({ now: () => now, onTimer() {}, awaitIo: async () => {} });
  const requestAfter = (ms: number) => {
    now += ms;
    return timers.haveStopped();
  };
  timers.set(now);
  expect([60_000, 60_000, ...Array(100).fill(1)].some(requestAfter)).toBe(false);
  vi.runAllTimers();
  expect(Array(20).fill(1_000).some(requestAfter)).toBe(false);
  timers.set(now);
  if (late === 'refresh') {
    void timers.refreshClock();
    timers.set(null);
  }
  expect(Array(20).fill(1_000).findIndex(requestAfter)).toBe(10);
});

it("does not mistake its node's backlog for stopped timers", () => {
  vi.useFakeTimers();
  const hasBacklog = vi.fn(() => true);
  onTestFinished(() => {
    vi.useRealTimers();
  });
  let now = 0;
  const timers = new Timers({ now: () => now, onTimer() {}, awaitIo: null, hasBacklog });
  const requestAfter = (ms: number) => {
    now += ms;
    return timers.haveStopped();
  };
  timers.set(now);
  expect(Array(60).fill(1_000).some(requestAfter)).toBe(false);
  hasBacklog.mockReturnValue(false);
  expect(Array(10).fill(1_000).some(requestAfter)).toBe(true);
});

describe("rule 17: read leases on Cloudflare's clock", () => {
  it.each([
    ['timer', (timers: Timers) => timers.set(Date.now() + 50)],
    ['pause', (timers: Timers) => void timers.pause(50)],
  ])('a %s is reported as due while it holds the clock back', async (_, start) => {
    const { world, timers } = setUp();
    start(timers);
    expect(timers.isDue).toBe(false);
    await world.pass(1);
    world.now += 2_200;
    expect(world.now - Date.now()).toBeGreaterThan(2_000);
    expect(timers.isDue).toBe(true);
    await world.pass(10);
    expect(timers.isDue).toBe(false);
  });

  it("the steps of a leader's wait take real time, although its clock is behind", async () => {
    let steps = 0;
    const step = () => {
      steps += 1;
      timers.set(Date.now() + 100);
    };
    const { world, timers } = setUp(step, () => true);
    timers.set(Date.now() + 100);
    world.now += 2_200;
    await world.pass(1_000);
    expect(steps).toBeGreaterThan(5);
    expect(steps).toBeLessThanOrEqual(11);
  });
});
