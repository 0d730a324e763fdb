// @module-tag nightly
/** Slow storage, links and starts, with the real client, router and registry in virtual time. */
import { afterEach, describe, expect, onTestFinished, test, vi } from 'vitest';
import { Envelopes } from '../../src/node-do/peers/envelopes.ts';
import { SlowFleet } from '../sim/slow-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';
import { restoreClock } from '../support/real-clock.ts';

const regions = ['weur', 'eeur', 'enam'];

afterEach(() => {
  Reflect.deleteProperty(performance, 'now');
  restoreClock();
  beginIsolate();
});

describe('rule 25: a slow quorum keeps serving, and a lock stays held', () => {
  test.each([
    { size: 3, commitMs: 500, roundTripMs: 20 },
    { size: 3, commitMs: 1_000, roundTripMs: 20 },
    { size: 5, commitMs: 750, roundTripMs: 20 },
    { size: 3, commitMs: 5, roundTripMs: 1_200 },
    { size: 3, commitMs: 5, roundTripMs: 2_000 },
  ])('$size members, commits of $commitMs ms, round trips of $roundTripMs ms', async (given) => {
    const fleet = await SlowFleet.create(1, { size: given.size });
    const lock = await fleet.holdLock('30s');
    fleet.commitMs = () => given.commitMs;
    fleet.roundTripMs = given.roundTripMs;
    await fleet.load(15, 1);
    const { served, terms } = await fleet.load(20, 2);
    expect(served).toBeGreaterThanOrEqual(0.9);
    expect(terms).toBeLessThanOrEqual(1);
    expect(lock.aborted).toBe(false);
  });
});

test.each([2_000, 4_000])('a client that waits is served despite commits of %i ms', async (ms) => {
  const fleet = await SlowFleet.create(1);
  const put = () => fleet.client({ attemptTimeout: '25s' }).put('key', 'value');
  fleet.commitMs = () => ms;
  await fleet.load(30, 0.5, put);
  expect((await fleet.load(20, 1, put)).served).toBeGreaterThanOrEqual(0.9);
});

test('one dead and one slow member leave a working quorum', async () => {
  const fleet = await SlowFleet.create(1);
  const leader = fleet.acme.leader() as number;
  fleet.commitMs = (slot) => (slot === (leader % 3) + 1 ? 1_500 : 5);
  fleet.acme.drop = ({ from, to }) => from === leader || to === leader;
  await fleet.load(15, 1);
  expect((await fleet.load(20, 1)).served).toBeGreaterThanOrEqual(0.9);
});

test('a member without its data does not count as a fast one, so a slow one completes the quorum', async () => {
  const fleet = await SlowFleet.create(1, { size: 5, regions });
  const leader = fleet.acme.leader() as number;
  const [wiped, slow, down] = fleet.acme.slots.filter((slot) => slot !== leader);
  fleet.acme.wipe(wiped as number);
  fleet.commitMs = (slot) => (slot === slow ? 1_000 : 5);
  fleet.acme.drop = ({ from, to }) => from === down || to === down;
  await fleet.load(20, 1);
  const { served, terms } = await fleet.load(40, 1);
  expect(served).toBeGreaterThanOrEqual(0.9);
  expect(terms).toBeLessThanOrEqual(1);
});

test.each([250, 750])(
  'leadership leaves a home region with commits of %i ms, and returns later',
  async (ms) => {
    const fleet = await SlowFleet.create(1, { regions });
    const home = fleet.acme.leader();
    fleet.commitMs = (slot) => (slot === home ? ms : 5);
    await fleet.load(30);
    const { medianMs, terms } = await fleet.load(30);
    expect(medianMs).toBeLessThan(100);
    expect(terms).toBeLessThanOrEqual(2);
    fleet.commitMs = () => 5;
    await fleet.load(600, 0.2);
    expect(fleet.acme.leader()).toBe(home);
  },
);

test.each([
  { startMs: 1_200, commitMs: 5, roundTripMs: 20 },
  { startMs: 3_000, commitMs: 5, roundTripMs: 20 },
  { startMs: 0, commitMs: 500, roundTripMs: 20 },
  { startMs: 0, commitMs: 1_000, roundTripMs: 20 },
  { startMs: 0, commitMs: 5, roundTripMs: 1_200 },
  { startMs: 1_200, commitMs: 500, roundTripMs: 20 },
])(
  'a put wakes its tenant with starts of $startMs ms, commits of $commitMs ms and round trips of $roundTripMs ms',
  async (given) => {
    const fleet = await SlowFleet.create(1, { regions });
    fleet.startMs = given.startMs;
    fleet.roundTripMs = given.roundTripMs;
    fleet.commitMs = () => given.commitMs;
    for (let left = 10; left > 0; left -= 1) {
      await fleet.world.pass(40_000);
      fleet.acme.evictIdle();
      await fleet.world.settle(fleet.client().put('key', 'value'));
    }
  },
);

test('a slow registry creates tenants, and new routers find the healthy ones', async () => {
  const fleet = await SlowFleet.create(1);
  fleet.commitMs = (_, tenant) => (tenant === '_system' ? 750 : 5);
  const created = await fleet.world.settle(fleet.request('PUT', '/admin/tenants/shop', {}));
  beginIsolate();
  expect([created?.status, (await fleet.load(1)).served]).toEqual([201, 1]);
});

test("a deployment's first put succeeds with commits of 1 s", async () => {
  const fleet = await SlowFleet.create(1, null);
  fleet.commitMs = () => 1_000;
  await fleet.world.settle(fleet.client({ tenant: 'default' }).put('key', 'value', { once: true }));
});

test("twice a client's capacity causes no unknown outcomes at a healthy service", async () => {
  const fleet = await SlowFleet.create(1);
  fleet.routerTripMs = 250;
  const client = fleet.client({ concurrency: 4, timeout: '5s' });
  const { all, served } = await fleet.load(30, 28, () => client.put('key', 'value'));
  expect(all.filter(({ error }) => error?.endsWith('?')).length).toBeLessThan(all.length / 100);
  expect(served).toBeGreaterThan(0.45);
});

test('a tenant is created and written while every commit takes 1 s', async () => {
  const fleet = await SlowFleet.create(1);
  fleet.commitMs = () => 1_000;
  const created = await fleet.world.settle(fleet.request('PUT', '/admin/tenants/shop', {}));
  expect(created?.status).toBe(201);
  await fleet.world.settle(fleet.client({ tenant: 'shop' }).put('key', 'value'));
});

test('a lock with the default TTL survives commits of 1 s in an otherwise idle tenant', async () => {
  const fleet = await SlowFleet.create(1);
  const lock = await fleet.holdLock('30s');
  fleet.commitMs = () => 1_000;
  await fleet.world.pass(180_000);
  expect(lock.aborted).toBe(false);
});

describe('rule 25: leadership does not move back and forth', () => {
  test('if all members are slow', async () => {
    const fleet = await SlowFleet.create(1, { regions });
    fleet.commitMs = (slot) => 150 * slot;
    await fleet.load(10, 2);
    expect((await fleet.load(60, 1)).terms).toBe(0);
  });

  test('if the load makes every leader slow', async () => {
    const fleet = await SlowFleet.create(1);
    fleet.commitMs = (slot) => (slot === fleet.acme.leader() ? 200 : 5);
    expect((await fleet.load(180, 1)).terms).toBe(1);
  });

  test('if the member in the home region is slow only while it leads', async () => {
    const fleet = await SlowFleet.create(1, { regions });
    const home = fleet.acme.leader();
    fleet.commitMs = (slot) => (slot === home && slot === fleet.acme.leader() ? 200 : 5);
    await fleet.load(90, 1);
    expect((await fleet.load(120, 1)).terms).toBe(0);
    fleet.commitMs = () => 5;
    await fleet.load(600, 0.2);
    expect(fleet.acme.leader()).toBe(home);
  });

  test.each([720, 1_200])("if the home region's links take %i ms more in bursts", async (ms) => {
    const fleet = await SlowFleet.create(1, { regions });
    const [home, since] = [fleet.acme.leader() as number, fleet.world.now];
    const isBurst = () => (fleet.world.now - since) % 14_000 < 7_000;
    fleet.roundTripMs = 150;
    const end = fleet.slowDown('roundTrip', ms, (slot) => slot === home && isBurst());
    await fleet.load(20, 1);
    // The home region may withstand some bursts. Once it is deposed, it must not lead again.
    const leaders: unknown[] = [];
    await fleet.load(50, 1, () => {
      const leader = fleet.acme.leader();
      if (leader && leader !== leaders.at(-1)) leaders.push(leader);
      return fleet.client().put('key', 'value');
    });
    expect(leaders.slice(1)).not.toContain(home);
    end();
    await fleet.load(30, 0.5);
    expect(fleet.acme.leader()).toBe(home);
  });

  test.each(['home region', 'preferred leader'])('if the slow %s sleeps in between', async (by) => {
    const isHome = by === 'home region';
    const vars = isHome ? {} : { PREFERRED_LEADERS: '1' };
    const fleet = await SlowFleet.create(1, isHome ? { regions } : {}, vars);
    fleet.commitMs = (slot) => (slot === 1 ? 250 : 5);
    await fleet.load(10);
    const { term } = fleet;
    for (let left = 3; left > 0; left -= 1) {
      await fleet.world.pass(60_000);
      fleet.acme.evictIdle();
      await fleet.world.settle(fleet.client().get('key'));
      await fleet.world.pass(5_000);
      await fleet.load(5);
    }
    expect(fleet.acme.leader()).not.toBe(1);
    expect(fleet.term).toBe(term);
  });
});

test.each([2, 3])('a slow leader hands over straight to the preferred member %i', async (next) => {
  const fleet = await SlowFleet.create(1, {}, { PREFERRED_LEADERS: `1,${next}` });
  fleet.commitMs = (slot) => (slot === 1 ? 250 : 5);
  const { terms } = await fleet.load(10);
  expect([terms, fleet.acme.leader()]).toEqual([1, next]);
});

test('a leader hands over when the others recover from a slow period', async () => {
  const fleet = await SlowFleet.create(1);
  const leader = fleet.acme.leader();
  fleet.commitMs = () => 200;
  await fleet.load(10);
  fleet.commitMs = (slot) => (slot === leader ? 200 : 5);
  await fleet.load(30);
  expect(fleet.acme.leader()).not.toBe(leader);
});

test('rule 25: members that report no commit time are not assumed to be fast', async () => {
  const fleet = await SlowFleet.create(1);
  const leader = fleet.acme.leader();
  const { reportCommit } = Envelopes.prototype;
  vi.spyOn(Envelopes.prototype, 'reportCommit').mockImplementation(function (this: Envelopes) {
    reportCommit.call(this, null);
  });
  onTestFinished(() => void vi.restoreAllMocks());
  fleet.commitMs = (slot) => (slot === leader ? 200 : 5);
  expect((await fleet.load(20)).terms).toBe(0);
});

test('the status and the metrics name a slow disk and a slow link', async () => {
  const fleet = await SlowFleet.create(1);
  const members = async () =>
    (await fleet.world.settle(fleet.request('GET', '/t/acme/v1/status')))?.json.members;
  const metrics = async () => {
    const init = { headers: { authorization: 'Bearer secret' } };
    const response = await fleet.world.settle(fleet.fetch('/t/acme/metrics', init));
    return new TextDecoder().decode(response?.body);
  };
  const slowParts = async () => (await members()).map(({ slow }: { slow?: string }) => slow);
  expect(await slowParts()).toEqual([undefined, undefined, undefined]);
  fleet.commitMs = (slot) => (slot === 3 ? 700 : 5);
  await fleet.load(5);
  expect(await slowParts()).toEqual([undefined, undefined, 'disk']);
  expect((await members())[2]).toMatchObject({ health: 'ok', commitMs: expect.closeTo(700, -2.5) });
  expect(await metrics()).toMatch(/^quorate_member_commit_seconds\{.*place="3".*\} 0\.[5-8]/m);
  fleet.commitMs = () => 5;
  fleet.roundTripMs = 700;
  await fleet.load(30, 2);
  expect((await slowParts()).sort()).toEqual(['link', 'link', undefined]);
  expect(await metrics()).toMatch(/^quorate_member_slow_link_seconds\{.*\} 0\.[5-8]/m);
});

test('the status does not blame the disk if only some commits are slow, as on a starved node', async () => {
  const fleet = await SlowFleet.create(1);
  for (const ms of [150, 5, 150]) {
    fleet.commitMs = () => ms;
    await fleet.load(1, 1);
  }
  const status = await fleet.world.settle(fleet.request('GET', '/t/acme/v1/status'));
  expect(status?.json.members[0].commitMs).toBeGreaterThan(100);
  expect(status?.json.members[0].slow).toBeUndefined();
});

test('a group becomes idle after a slow period', async () => {
  const fleet = await SlowFleet.create(1);
  fleet.commitMs = () => 1_000;
  await fleet.load(10, 1);
  await fleet.world.pass(15_000);
  expect(fleet.acme.awakeCount).toBe(0);
});

describe('rule 25: adapting does no harm', () => {
  test.each([
    ['refuse', 20, 800],
    ['drop', 20, 1_800],
    ['drop', 280, 2_500],
  ] as const)(
    'failover stays fast: %s, round trips of %i ms',
    async (how, roundTripMs, limitMs) => {
      const fleet = await SlowFleet.create(1);
      fleet.roundTripMs = roundTripMs;
      await fleet.load(5);
      expect(await fleet.failoverMs(how)).toBeLessThan(limitMs);
    },
  );

  test('failover is fast again a minute after a slow period', async () => {
    const fleet = await SlowFleet.create(1);
    fleet.commitMs = () => 1_000;
    await fleet.load(15, 1);
    fleet.commitMs = () => 5;
    await fleet.load(60, 1);
    expect(await fleet.failoverMs('drop')).toBeLessThan(1_800);
  });

  test.each([
    { kind: 'commit', slots: [1], isBusy: true, limitMs: 1_800 },
    { kind: 'commit', slots: [2], isBusy: true, limitMs: 1_800 },
    { kind: 'commit', slots: [2], isBusy: false, limitMs: 5_000 },
    { kind: 'start', slots: [2, 3], isBusy: true, limitMs: 1_800 },
    { kind: 'roundTrip', slots: [2, 3], isBusy: true, limitMs: 1_800 },
  ] as const)(
    'failover takes less than $limitMs ms after one stalled $kind of the members $slots',
    async ({ kind, slots, isBusy, limitMs }) => {
      const fleet = await SlowFleet.create(1);
      if (kind === 'start') {
        await fleet.world.pass(40_000);
        fleet.acme.evictIdle();
      }
      const end = fleet.slowDown(kind, 3_000, (slot) => slots.some((each) => each === slot));
      void fleet.timed(() => fleet.client().put('key', 'value'));
      await fleet.world.pass(100);
      end();
      await fleet.world.pass(3_200);
      if (isBusy) await fleet.load(1);
      expect(await fleet.failoverMs('drop')).toBeLessThan(limitMs);
    },
  );

  test('leadership returns at once to a distant home region that was unreachable', async () => {
    const fleet = await SlowFleet.create(1, { regions });
    const home = fleet.acme.leader();
    fleet.slowDown('roundTrip', 450, (slot) => slot === home);
    await fleet.failoverMs('drop');
    fleet.acme.drop = () => false;
    await fleet.load(10, 1);
    expect(fleet.acme.leader()).toBe(home);
  });

  test.each([
    { linkMs: 1_150, leader: 3 },
    { linkMs: 3_000, leader: 1 },
  ])('a slow leader avoids the nearest voter once its link takes $linkMs ms', async (given) => {
    const fleet = await SlowFleet.create(1, null);
    fleet.slowDown('roundTrip', 30, (slot) => slot === 3);
    await fleet.world.settle(fleet.request('PUT', '/admin/tenants/acme', { size: 3 }));
    await fleet.load(3, 1);
    expect(fleet.acme.leader()).toBe(1);
    fleet.slowDown('roundTrip', given.linkMs, (slot) => slot === 2);
    await fleet.load(13, 1);
    fleet.commitMs = (slot) => (slot === 1 ? 250 : 5);
    expect(Math.max(...(await fleet.load(30, 1)).all.map(({ ms }) => ms))).toBeLessThan(1_000);
    expect(fleet.acme.leader()).toBe(given.leader);
  });

  test('a long partition does not delay the writes after it', async () => {
    const fleet = await SlowFleet.create(1);
    fleet.acme.drop = ({ from }) => from > 0;
    await fleet.load(20, 1);
    fleet.acme.drop = () => false;
    expect(Math.max(...(await fleet.load(2)).all.map(({ ms }) => ms))).toBeLessThan(2_500);
  });

  test.each(['leader', 'follower'])(
    'a %s with commits of 2 s does not slow its group',
    async (role) => {
      const fleet = await SlowFleet.create(1);
      const leader = fleet.acme.leader() as number;
      fleet.commitMs = (slot) =>
        slot === (role === 'leader' ? leader : (leader % 3) + 1) ? 2_000 : 5;
      await fleet.load(10);
      expect((await fleet.load(10)).medianMs).toBeLessThan(100);
    },
  );
});

test('rule 25: lists that wait for a frozen leader do not delay its replacement', async () => {
  const fleet = await SlowFleet.create(1, {}, { SERVING_SINCE: '1' });
  const list = () => fleet.client().list({ prefix: 'large/' });
  await fleet.world.settle(fleet.client().put('large/key', 'v'.repeat(140_000)));
  await fleet.world.settle(list());
  const [leader, term] = [fleet.acme.leader(), fleet.term];
  fleet.acme.drop = ({ from, to }) => from === leader || to === leader;
  const lists = Promise.all(Array.from({ length: 50 }, list));
  await fleet.world.pass(1_800);
  expect(fleet.term).toBeGreaterThan(term);
  await fleet.world.settle(lists);
});
