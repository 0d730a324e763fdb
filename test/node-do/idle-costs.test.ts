/**
 * The idle cost of a group with 1,000 watchers and 1,000 one-hour leases, over hours in which
 * clients send only keep-alives. (test/self-hosted/serve/idle-watches.test.ts observes a minute of this from
 * outside.)
 */
import { describe, expect, it } from 'vitest';
import type { Cluster } from '../sim/cluster.ts';
import { get, grantOp, keepAlive, put, startCluster } from '../sim/support.ts';
import { SimWatcher } from '../sim/watch/sim-socket.ts';

const slots = [1, 2, 3];
const crowd = 1_000;
const ttlSeconds = 3_600;
const ttls = 6;

interface Cost {
  readonly rows: number;
  readonly alarms: number;
  /** The calls from the member's own watchdog to other members. */
  readonly requests: number;
}

async function startWithWatchersAndLeases(): Promise<{ cluster: Cluster; watchers: SimWatcher[] }> {
  const cluster = await startCluster();
  const ids = Array.from({ length: crowd }, (_, n) => BigInt(n + 1));
  const granted = ids.map((id) => cluster.request(1, grantOp(id, ttlSeconds)));
  await cluster.world.settle(Promise.all(granted));
  const watchers = ids.map((_, n) => new SimWatcher(cluster, (n % 3) + 1, 3));
  await cluster.world.pass(10_000);
  cluster.evictIdle();
  return { cluster, watchers };
}

/** Calls `send` `requestsPerTtl` times in each TTL. The members hibernate in between. */
async function costs(
  cluster: Cluster,
  requestsPerTtl: number,
  send: (n: number) => Promise<unknown>,
): Promise<Cost[]> {
  const rowsOf = (slot: number) =>
    cluster.sql(slot).counters.rowsWritten + cluster.alarms(slot).set.length;
  const before = slots.map((slot) => [rowsOf(slot), cluster.alarms(slot).fired] as const);
  cluster.traffic.length = 0;
  for (let n = 0; n < requestsPerTtl * ttls; n += 1) {
    await send(n);
    await cluster.world.pass(10_000);
    cluster.evictIdle();
    await cluster.world.pass((ttlSeconds * 1_000) / requestsPerTtl - 10_000);
    cluster.evictIdle();
  }
  return slots.map((slot, at) => ({
    rows: rowsOf(slot) - (before[at]?.[0] ?? 0),
    alarms: cluster.alarms(slot).fired - (before[at]?.[1] ?? 0),
    requests: cluster.traffic.filter(({ from, path }) => from === slot && path === 'client').length,
  }));
}

describe('1,000 idle watchers and 1,000 one-hour leases', { tags: 'long' }, () => {
  it.each([
    // All leases are renewed together, three times per TTL, as etcd's clients do.
    { renewals: 3, idsEach: crowd, checks: ttls },
    // The renewals are staggered, so the first deadline is never more than two thirds of a TTL
    // away.
    { renewals: 12, idsEach: crowd / 4, checks: (3 * ttls) / 2 },
  ])(
    'cost an alarm, a request and three rows per member and check, with $renewals renewals per TTL',
    async ({ renewals, idsEach, checks }) => {
      const { cluster, watchers } = await startWithWatchersAndLeases();
      const idsOf = (n: number) =>
        Array.from({ length: idsEach }, (_, k) => BigInt(((n * idsEach + k) % crowd) + 1));
      const all = await costs(cluster, renewals, (n) => keepAlive(cluster, 1, ...idsOf(n)));
      const bare = await startCluster();
      bare.evictIdle();
      const others = await costs(bare, renewals, () => get(bare, 1, 'a'));
      // A keep-alive writes its row, and the leader instance that it starts sets its alarm.
      const keepAlives = renewals * ttls * (idsEach + 1);
      for (const [at, { rows, alarms, requests }] of all.entries()) {
        expect(alarms).toBeLessThanOrEqual(checks);
        expect(requests).toBe(at === 0 ? 0 : alarms);
        const own = rows - (others[at]?.rows ?? 0) - (at === 0 ? keepAlives : 0);
        expect(own).toBeLessThanOrEqual(3 * checks);
      }
      // No watcher received an event or had to reconnect.
      expect(watchers.filter(({ events, sockets }) => events.length > 0 || sockets > 1)).toEqual(
        [],
      );
    },
  );

  it('do not increase the cost of an unwatched put: two requests, and three rows per member', async () => {
    const bare = await costOfPuts(await startCluster());
    const { requests, rows } = await costOfPuts((await startWithWatchersAndLeases()).cluster);
    // The margin covers the follower that gets its entries later.
    expect(bare.requests).toBeLessThanOrEqual(2 * putCount + putCount / 5);
    expect(requests).toBe(bare.requests);
    for (const count of rows) expect(count).toBeLessThanOrEqual(rowsMax);
    for (const count of bare.rows) expect(count).toBeLessThanOrEqual(rowsMax);
  });
});

const putCount = 50;
/** The margin covers the occasional progress row. */
const rowsMax = 3 * putCount + Math.ceil(putCount / 20);

/** Measures consecutive puts from one client. */
async function costOfPuts(cluster: Cluster) {
  // This wakes all hibernating members.
  await put(cluster, 1, 'other', '0');
  await cluster.world.pass(1_000);
  const rowsOf = (slot: number) =>
    cluster.sql(slot).counters.rowsWritten + cluster.alarms(slot).set.length;
  const before = slots.map(rowsOf);
  cluster.traffic.length = 0;
  for (let n = 0; n < putCount; n += 1) await put(cluster, 1, `other ${n}`, 'x');
  await cluster.world.pass(1_000);
  const rows = slots.map((slot, at) => rowsOf(slot) - (before[at] ?? 0));
  return { requests: cluster.traffic.length, rows };
}
