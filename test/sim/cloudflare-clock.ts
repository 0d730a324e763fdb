/** Puts this process on the clock of one request or Durable Object on Cloudflare, in virtual time. */
import { onTestFinished } from 'vitest';
import { configureClock, restartSteadyClock } from '../../src/common/runtime/clock.ts';
import { ContextClock, type ContextTimer } from '../support/context-clock.ts';
import { restoreClock } from '../support/real-clock.ts';
import { World } from './world.ts';

/**
 * Add to `world.now` to simulate computation or a stall. The clock stays in effect until the test
 * ends.
 */
export function runOnCloudflareClock(): { world: World; clock: ContextClock } {
  const world = new World(1);
  const clock = new ContextClock({
    now: () => world.now,
    after(ms, run) {
      const event = world.schedule(ms, run);
      return () => Object.assign(event, { cancelled: true });
    },
  });
  Date.now = () => clock.now();
  Object.assign(globalThis, {
    setTimeout: (run: () => void, ms?: number) => clock.set(run, ms),
    clearTimeout: (timer?: ContextTimer) => timer && clock.clear(timer),
  });
  restartSteadyClock();
  configureClock({});
  onTestFinished(() => {
    restoreClock();
    restartSteadyClock();
  });
  return { world, clock };
}
