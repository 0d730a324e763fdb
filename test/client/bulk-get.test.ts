/** A bulk get that takes several requests, in virtual time. */
import { afterEach, expect, test } from 'vitest';
import { connect } from '../../src/client/index.ts';
import { Fleet } from '../sim/fleet.ts';
import { restoreClock } from '../support/real-clock.ts';

afterEach(restoreClock);

test.each([0, 200, 300])('getMany returns no overdue key at position %i', async (position) => {
  const fleet = new Fleet(1);
  const { world } = fleet;
  const fetch = (url: string, init: object = {}) => fleet.stream(new Request(url, init));
  const db = connect({ fetch }, { token: 'secret' });
  const keys = Array.from({ length: 301 }, (_, n) => (n === position ? 'session' : 'live'));
  await world.settle(db.put('live', '1', { ttl: '1h' }));
  // Sweeps run every half second, so none comes between the deadline and the read.
  await world.pass(500 - (world.now % 500));
  const { revision, expiresAt } = await world.settle(db.put('session', '1', { ttl: '600ms' }));
  await world.pass(Number(expiresAt) - world.now + 1);
  const items = await world.settle(db.getMany(keys));
  expect(items.map((item) => item?.key)).toEqual(
    keys.map((key) => (key === 'live' ? key : undefined)),
  );
  expect((await world.settle(db.getMany(keys, { revision })))[position]?.key).toBe('session');
});
