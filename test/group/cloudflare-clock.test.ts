import { describe, expect, it } from 'vitest';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { TimeIsUp, withTimeout } from '../../src/group/deadline.ts';
import { RequestTimer } from '../../src/group/request-timer.ts';
import { runOnCloudflareClock } from '../sim/cloudflare-clock.ts';

const never = () => new Promise<never>(() => {});

describe("a request's timeouts on Cloudflare", () => {
  it.each([false, true])('end after a fractional time (shared: %s)', async (isShared) => {
    const { world } = runOnCloudflareClock();
    expect(await world.settle(new RequestTimer({ isShared }).wait(700.5, never()))).toBeNull();
  });

  it('are not shortened when a late timer starts them', async () => {
    const { world, clock } = runOnCloudflareClock();
    const timedOut = new Promise((resolve) =>
      setTimeout(() => withTimeout(3_000, never).catch(resolve), 10),
    );
    world.now += 2_200;
    // Another request reads its own clock.
    Date.now = () => world.now;
    const startedMs = steadyMs();
    Date.now = () => clock.now();
    expect(await world.settle(timedOut)).toBeInstanceOf(TimeIsUp);
    expect(world.now - startedMs).toBe(3_000);
  });
});
