/** A bulk get that takes several requests, in virtual time. */
import { afterEach, expect, test } from 'vitest';
import { connect } from '../../client/index.ts';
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

test('getMany starts again if a full tenant compacts the revision that it has chosen', async () => {
  const fleet = new Fleet(1);
  const send = (url: string, init: object = {}) => fleet.stream(new Request(url, init));
  const other = connect({ fetch: send }, { token: 'secret' });
  let calls = 0;
  const fetch = async (url: string, init?: object) => {
    if (++calls === 2) {
      const body = JSON.stringify({ revision: (await other.put('k', 'new')).revision });
      await send(url.replace('/txn', '/compact'), { ...init, body });
    }
    return send(url, init);
  };
  const db = connect({ fetch }, { token: 'secret' });
  const { revision } = await fleet.world.settle(other.put('k', 'old'));
  const keys = Array.from({ length: 130 }, () => 'k');
  const items = await fleet.world.settle(db.getMany(keys));
  expect(items.map((item) => item?.text()).join('')).toBe('new'.repeat(130));
  await expect(fleet.world.settle(db.getMany(keys, { revision }))).rejects.toMatchObject({
    code: 'compacted',
  });
});
