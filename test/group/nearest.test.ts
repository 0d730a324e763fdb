/** Which member serves a read, for routers in different regions. The members are scripted. */

import { describe, expect, test, vi } from 'vitest';
import { Redirect_Reason } from '../../src/common/gen/member_pb.js';
import { unknownPathResponse } from '../../src/common/protocol/encoding/short-messages.ts';
import { defaultTenant } from '../../src/common/protocol/member.ts';
import { avoidMember, watchSlot } from '../../src/group/nearest.ts';
import type { RouterEnv } from '../../src/router/env.ts';
import {
  failure,
  fakeMembers,
  lost,
  redirect,
  reply,
  type Script,
  success,
  useColdIsolate,
} from '../router/support/members.ts';
import { createRouter } from '../support/router.ts';

const app = createRouter();
useColdIsolate();

const [wnam, apac, oc] = [717, 817, 877];
const origins = {
  wnam: { continent: 'NA', longitude: '-122' },
  enam: { continent: 'NA', longitude: '-77' },
  sam: { continent: 'SA', longitude: '-46' },
  weur: { continent: 'EU', longitude: '5' },
  eeur: { continent: 'EU', longitude: '21' },
  apac: { continent: 'AS', longitude: '104', latitude: '1' },
  mumbai: { continent: 'AS', longitude: '73', latitude: '19' },
  kansasInSingapore: { continent: 'NA', longitude: '-97', colo: 'SIN' },
  oc: { continent: 'OC', longitude: '151' },
  unknown: undefined,
};
type From = keyof typeof origins;

const serializable = '/v1/kv/a?consistency=serializable';

/** A group whose voters are in weur, eeur and enam. The first one leads. */
function tenant(learners: number[], localReads = false, vars: Partial<RouterEnv> = {}) {
  const state = { learners, localReads, regions: ['weur', 'eeur', 'enam'] };
  const scripts = new Map<number, Script>();
  const healthy: Script = (sent) => {
    const { slot: place, request } = sent;
    const isNamed = request.readHere || state.learners.length > 0 || state.localReads;
    const layout = { places: [1, 2, 3, ...state.learners], regions: state.regions, leaderPlace: 1 };
    const role = place === 1 ? 'leader' : 'follower';
    const servedBy = { place, role, term: 3n, localReads: state.localReads };
    return reply({
      outcome: success(sent).outcome,
      servedBy: { ...servedBy, ...(isNamed && layout) },
    });
  };
  const fake = fakeMembers((sent) => (scripts.get(sent.slot) ?? healthy)(sent), vars);
  const send = async (from: From, path: string, init?: RequestInit) =>
    app.fetch(
      Object.assign(new Request(`http://kv${path}`, init), { cf: origins[from] }),
      fake.env,
    );
  /** The members that one request has called. */
  const called = async (from: From, path: string, init?: RequestInit) => {
    const before = fake.sent.length;
    const response = send(from, path, init);
    await vi.advanceTimersByTimeAsync(1_100);
    expect((await response).status).toBeLessThan(500);
    return fake.sent.slice(before).map(({ slot: place }) => place);
  };
  /** Makes each member respond after its number of milliseconds. */
  const delay = (times: Record<number, number>) => {
    fake.onOtherRequest = async (name) => {
      await new Promise((resolve) => setTimeout(resolve, times[Number(name.split('/')[1])]));
      return unknownPathResponse();
    };
    for (const [slot, ms] of Object.entries(times))
      scripts.set(Number(slot), async (sent) => {
        await new Promise((resolve) => setTimeout(resolve, ms));
        return healthy(sent);
      });
  };
  /** The members that this many consecutive reads have called. */
  const reads = async (from: From, count: number, path = serializable) => {
    const slots: number[] = [];
    while (slots.length < count) slots.push(...(await called(from, path)));
    return slots;
  };
  return { state, scripts, fake, send, called, delay, reads };
}

async function knownTenant(...given: Parameters<typeof tenant>) {
  const known = tenant(...given);
  await known.called('weur', '/v1/kv/a');
  return known;
}

test.each<[From, number]>([
  ['wnam', wnam],
  ['enam', 3],
  ['sam', 3],
  ['weur', 1],
  ['eeur', 2],
  ['apac', apac],
  ['oc', oc],
])('with replicas, only serializable reads from %s go to member %i', async (from, place) => {
  const { called } = await knownTenant([wnam, apac, oc]);
  const range = (fields: object) => ({
    method: 'POST',
    body: JSON.stringify({ key: 'YQ==', ...fields }),
  });
  expect(await called(from, serializable)).toEqual([place]);
  expect(await called(from, '/v3/kv/range', range({ serializable: true }))).toEqual([place]);
  expect(await called(from, `${serializable}&via=leader`)).toEqual([1]);
  expect(await called(from, '/v1/kv/a')).toEqual([1]);
  expect(await called(from, '/v3/kv/range', range({}))).toEqual([1]);
});

test('with local reads, linearizable reads go to the nearest member with the time', async () => {
  const { called, fake, state } = await knownTenant([apac], true);
  const sentMs = Date.now();
  expect(await called('apac', '/v1/kv/a')).toEqual([apac]);
  expect(fake.sent.at(-1)?.request).toMatchObject({ readHere: true, routerTimeMs: BigInt(sentMs) });
  expect(await called('apac', '/v1/kv/a', { method: 'PUT', body: 'x' })).toEqual([1]);
  state.localReads = false;
  await called('apac', '/v1/kv/a');
  expect(await called('apac', '/v1/kv/a')).toEqual([1]);
  expect(fake.sent.at(-1)?.request).toMatchObject({ readHere: false, routerTimeMs: 0n });
});

describe('a tenant without replicas', () => {
  test('keeps the leader as its default', async () => {
    const { called, fake } = await knownTenant([]);
    await called('enam', '/v1/kv/a?via=nearest');
    expect(await called('enam', serializable)).toEqual([1]);
    expect(watchSlot({ ...fake.env, routerRegion: 'enam' }, defaultTenant)).toBeNull();
  });

  test('serves via=nearest from the same member at a low rate', async () => {
    const { called } = tenant([]);
    await called('enam', '/v1/kv/a?via=nearest');
    for (let reads = 0; reads < 6; reads++) {
      await vi.advanceTimersByTimeAsync(25_000);
      expect(await called('enam', '/v1/kv/a?via=nearest')).toEqual([3]);
    }
    expect(await called('weur', '/v1/kv/a?via=follower')).toEqual([2]);
  });

  test('is located by LOCATION_HINTS before any member has replied', async () => {
    const { called } = tenant([], false, { LOCATION_HINTS: '1=weur,2=eeur,3=enam' });
    expect(await called('wnam', '/v1/kv/a?via=nearest')).toEqual([3]);
  });

  test("is located by its first member's region if it has no regions of its own", async () => {
    const { called, state } = tenant([]);
    state.regions = ['apac', '', ''];
    expect(await called('enam', '/v1/kv/a?via=nearest')).toEqual([1]);
    expect(await called('oc', '/v1/kv/a?via=nearest')).toEqual([2]);
  });
});

test.each<[string, Script]>([
  ['fails', () => lost()],
  ['hangs', () => new Promise(() => {})],
  ['is behind', () => failure('TooStale')],
  ['has not joined', () => redirect(Redirect_Reason.NOT_BORN)],
])('if the replica %s, the leader serves the read, and later reads avoid it', async (_, script) => {
  const { called, scripts } = await knownTenant([apac, oc]);
  scripts.set(apac, script);
  expect(await called('apac', serializable)).toEqual([apac, 1]);
  expect(await called('apac', serializable)).toEqual([oc]);
  scripts.clear();
  await vi.advanceTimersByTimeAsync(10_000);
  expect(await called('apac', serializable)).toEqual([apac]);
  expect(await called('apac', serializable)).toEqual([apac]);
});

test('a removed replica is forgotten, and the default changes with the last one', async () => {
  const { called, scripts, state } = await knownTenant([apac]);
  state.learners = [];
  scripts.set(apac, () => redirect(Redirect_Reason.NOT_BORN, 0, { places: [1, 2, 3] }));
  expect(await called('apac', serializable)).toEqual([apac, 1]);
  await vi.advanceTimersByTimeAsync(10_000);
  expect(await called('apac', serializable)).toEqual([1]);
});

test("one client's strict bounds do not take the replica from others", async () => {
  const { called, scripts } = await knownTenant([apac]);
  scripts.set(apac, () => failure('TooStale'));
  expect(await called('apac', `${serializable}&max_staleness=5ms`)).toEqual([apac, 1]);
  scripts.set(apac, () => new Promise(() => {}));
  expect(await called('apac', `${serializable}&timeout=40ms`)).toEqual([apac, 1]);
  scripts.clear();
  expect(await called('apac', serializable)).toEqual([apac]);
});

test('a linearizable read decides on a token that the replica does not know yet', async () => {
  const { called, scripts, fake } = await knownTenant([apac]);
  scripts.set(apac, () => failure('InvalidAuthToken'));
  expect(await called('apac', serializable)).toEqual([apac, apac]);
  expect(fake.sent.slice(-2).map(({ request }) => request.serializable)).toEqual([true, false]);
  scripts.clear();
  expect(await called('apac', serializable)).toEqual([apac]);
});

test('reads share a call to the replica, unless they may have to wait there', async () => {
  const { called, send, fake } = await knownTenant([apac]);
  await called('apac', `${serializable}&min_revision=5`);
  const queries = [
    '',
    '&min_revision=4',
    '&min_revision=5',
    '&min_revision=6',
    '&max_staleness=2s',
  ];
  const responses = Promise.all(queries.map((query) => send('apac', serializable + query)));
  await vi.advanceTimersByTimeAsync(100);
  await responses;
  expect(fake.sent.slice(2).map(({ slot: place }) => place)).toEqual(queries.map(() => apac));
  expect(fake.batchSizes).toEqual([3]);
});

test('a watch uses the nearest member that is not avoided', async () => {
  const { fake } = await knownTenant([apac, oc]);
  const env = { ...fake.env, routerRegion: 'oc' } as const;
  expect(watchSlot(env, defaultTenant)).toBe(oc);
  avoidMember(defaultTenant, oc);
  expect(watchSlot(env, defaultTenant)).toBe(apac);
});

test.each<[From, string, number]>([
  ['wnam', 'remote-AMS', 1],
  ['wnam', 'local-SJC', wnam],
  ['wnam', 'nonsense', wnam],
  ['mumbai', '', 1],
  ['kansasInSingapore', '', wnam],
])('a read from %s with the placement "%s" goes to member %i', async (from, placement, slot) => {
  const { called } = await knownTenant([wnam]);
  const headers = { 'cf-placement': placement };
  expect(await called(from, serializable, { headers })).toEqual([slot]);
});

describe('a router without a region', () => {
  const fromTokyo = { 1: 250, 2: 276, 3: 170, [apac]: 2, [oc]: 104 };
  async function inTokyo(learners = [apac, oc], times = {}) {
    const known = await knownTenant(learners);
    known.delay({ ...fromTokyo, ...times });
    const probes = () =>
      known.fake.otherRequests.filter((call) => call.endsWith('/nothing')).length;
    return { ...known, probes };
  }

  test('calls each member once, however many reads arrive', async () => {
    const { send, reads, probes, fake } = await inTokyo();
    const early = [send('unknown', serializable), send('unknown', serializable)];
    await vi.advanceTimersByTimeAsync(1);
    await reads('unknown', 10);
    await Promise.all(early);
    expect(new Set(fake.sent.slice(1).map(({ slot }) => slot))).toEqual(new Set([apac]));
    expect(probes()).toBe(5);
  });

  test('does not race without replicas, or with little time', async () => {
    const { called, probes, state } = await inTokyo([]);
    for (const query of ['', '&via=nearest', '&via=nearest'])
      await called('unknown', serializable + query);
    state.learners = [apac];
    await called('weur', '/v1/kv/a');
    await called('unknown', `${serializable}&timeout=550ms`);
    expect(probes()).toBe(0);
  });

  test('soon finds a member that was waking up', async () => {
    const { reads, delay } = await inTokyo([apac, oc], { [apac]: 60, [oc]: 30 });
    expect(await reads('unknown', 1)).toEqual([oc]);
    delay({ ...fromTokyo, [oc]: 30 });
    expect(await reads('unknown', 4)).toEqual([oc, oc, apac, apac]);
  });

  test('does not wait for a dead member', async () => {
    const { reads } = await inTokyo([apac, oc], { [apac]: 1e9, [oc]: 30 });
    expect(await reads('unknown', 6)).toEqual(Array(6).fill(oc));
  });

  test('uses the next region while the winner is down', async () => {
    const { reads, scripts } = await inTokyo();
    await reads('unknown', 1);
    scripts.set(apac, () => lost());
    expect(await reads('unknown', 4)).toEqual([apac, 1, oc, oc]);
    scripts.delete(apac);
    await vi.advanceTimersByTimeAsync(10_000);
    expect(await reads('unknown', 1)).toEqual([apac]);
  });

  test('finds a replica that is added later', async () => {
    const { reads, state } = await inTokyo([oc], { [oc]: 10 });
    await reads('unknown', 1);
    state.learners = [apac, oc];
    expect(await reads('unknown', 2)).toEqual([oc, apac]);
  });

  test('stops racing if no member responds in time', async () => {
    const { reads, probes, fake } = await inTokyo();
    fake.onOtherRequest = () => new Promise(() => {});
    expect((await reads('unknown', 12)).at(-1)).toBe(apac);
    expect(probes()).toBe(10);
  });

  test.each([
    ['hang', () => new Promise<never>(() => {})],
    ['are refused', () => lost()],
  ])('is not misled by a request whose calls %s', async (_, fail) => {
    const { send, reads, delay, fake } = await inTokyo();
    fake.onOtherRequest = fail;
    const unlucky = send('unknown', serializable);
    await vi.advanceTimersByTimeAsync(1);
    delay(fromTokyo);
    const other = send('unknown', serializable);
    await vi.advanceTimersByTimeAsync(50);
    expect(fake.sent.at(-1)?.slot).toBe(apac);
    await vi.advanceTimersByTimeAsync(1_000);
    await Promise.all([unlucky, other]);
    expect(await reads('unknown', 2)).toEqual([apac, apac]);
  });
});

describe('measured times', () => {
  const fromAmsterdam = { 1: 2, 2: 24, 3: 90, [wnam]: 154 };

  test('decide if the Worker is placed in an unknown data center', async () => {
    const { called, delay } = await knownTenant([wnam]);
    delay({ ...fromAmsterdam, 1: 40 });
    const read = () => called('wnam', serializable, { headers: { 'cf-placement': 'remote-ZZZ' } });
    for (const slot of [2, 2, 2]) expect(await read()).toEqual([slot]);
  });

  test('overrule a wrong guess, until that member is fast again', { tags: 'long' }, async () => {
    const { reads, delay, fake } = await knownTenant([wnam]);
    delay(fromAmsterdam);
    expect(await reads('wnam', 8)).toEqual([wnam, wnam, wnam, 1, 2, 3, 1, 1]);
    expect(watchSlot({ ...fake.env, routerRegion: 'wnam' }, defaultTenant)).toBe(1);
    delay({ [wnam]: 2 });
    expect((await reads('wnam', 200)).slice(-2)).toEqual([wnam, wnam]);
  });

  test('keep the guess if no member is clearly faster', async () => {
    const { reads, delay } = await knownTenant([wnam]);
    delay({ 1: 186, 2: 209, 3: 119, [wnam]: 110 });
    expect((await reads('sam', 9)).slice(6)).toEqual([3, 3, 3]);
  });

  test('ignore scans, and a pause that delays several reads', async () => {
    const { reads, delay, send } = await knownTenant([wnam]);
    delay(fromAmsterdam);
    expect(await reads('wnam', 4, '/v1/kv?prefix=a&consistency=serializable')).toEqual(
      Array(4).fill(wnam),
    );
    const concurrent = Promise.all([1, 2, 3, 4].map(() => send('wnam', serializable)));
    await vi.advanceTimersByTimeAsync(1_000);
    await concurrent;
    expect(await reads('wnam', 1)).toEqual([wnam]);
  });
});
