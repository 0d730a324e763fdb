/** A member that lacks a few large entries is lagging, and does not count toward a quorum. */
import { afterEach, expect, test } from 'vitest';
import { defaultTenant } from '../../src/common/protocol/member.ts';
import { withoutLagging } from '../../src/group/lag.ts';
import { groupStatus, isInitialized } from '../../src/group/status.ts';
import { Fleet } from '../sim/fleet.ts';
import { put } from '../sim/support.ts';
import { restoreClock } from '../support/real-clock.ts';

afterEach(restoreClock);

test.each([
  [100, 'ok', [1, 2, 3]],
  [1_000_000, 'lagging', [1, 2]],
])('three missed values of %i bytes: %s', async (bytes, health, available) => {
  const fleet = new Fleet(1, { MEMBERS: '3', OPEN_DEFAULT: 'true' });
  const group = fleet.group(defaultTenant);
  await put(group, 1, 'a', '1');
  group.drop = ({ from, to }) => from === 1 && to === 3;
  for (let n = 0; n < 3; n += 1) await put(group, 1, `k${n}`, 'x'.repeat(bytes));
  await fleet.world.pass(1_000);
  // The leader's next instance knows nothing about its followers or their links.
  group.stop(1);
  const env = fleet.envOf(group.instance(2));
  group.instance(2).begin(0);
  const status = await fleet.world.settle(
    groupStatus(env, defaultTenant).then((all) => withoutLagging(env, all)),
  );
  expect(status.members.filter(isInitialized).map(({ place }) => place)).toEqual(available);
  const response = await fleet.world.settle(fleet.request('GET', '/v1/status'));
  const lagBytes = expect.toSatisfy((lag: number) => lag >= 3 * bytes && lag < 3 * bytes + 500);
  expect(response?.json).toMatchObject({
    members: [{ health: 'ok' }, { health: 'ok' }, { health, lagBytes }],
  });
});
