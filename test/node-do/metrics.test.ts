/** A member's metrics mean what the alerts assume (docs/reference/metrics.md). */
import { create } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import { TxnResponseSchema } from '../../src/common/gen/rpc_pb.js';
import type { MemberTotals } from '../../src/common/protocol/member.ts';
import { countTxn, newCounters } from '../../src/node-do/counters.ts';
import type { Cluster } from '../sim/cluster.ts';
import { getOp, grant, put, putOp, sendUntilServed, startCluster } from '../sim/support.ts';

const slots = [1, 2, 3];

const each = (cluster: Cluster, name: keyof MemberTotals) =>
  slots.map((slot) => cluster.status(slot).counters.totals?.[name]);

describe('a change of the leader', () => {
  it('is counted by each member that sees it, but not by a new instance that finds the same leader', async () => {
    const cluster = await startCluster();
    const before = each(cluster, 'leaderChanges').map(Number);
    cluster.drop = ({ from, to }) => from === 1 || to === 1;
    await sendUntilServed(cluster, putOp('a', '2'), [2, 3]);
    await cluster.world.pass(5_000);
    const [, second, third] = each(cluster, 'leaderChanges').map(Number);
    expect([second, third]).toEqual([Number(before[1]) + 1, Number(before[2]) + 1]);
    cluster.drop = () => false;
    await sendUntilServed(cluster, getOp('a'), [2, 3]);
    await cluster.world.pass(20_000);
    const leader = cluster.leader();
    for (const slot of [2, 3]) cluster.stop(slot);
    await sendUntilServed(cluster, getOp('a'), [Number(leader)]);
    expect([2, 3].map((slot) => cluster.status(slot).counters.totals?.leaderChanges)).toEqual([
      0, 0,
    ]);
  });
});

describe('has_leader', () => {
  it('is true while idle and after a restart, but false while the leader is suspected', async () => {
    const cluster = await startCluster();
    const hasLeader = () => slots.map((slot) => cluster.status(slot, true).metrics?.hasLeader);
    await cluster.world.pass(20_000);
    expect(hasLeader()).toEqual([true, true, true]);
    cluster.stopAll();
    expect(hasLeader()).toEqual([true, true, true]);
    cluster.drop = ({ from }) => from !== 0;
    void cluster.request(2, getOp('a'), { suspectTerm: 1n, timeoutMs: 2_000 });
    await cluster.world.pass(500);
    expect(cluster.status(2, true).metrics?.hasLeader).toBe(false);
  });
});

describe('a command', () => {
  it('that has failed is counted once, whatever happens to it later', async () => {
    const cluster = await startCluster();
    cluster.drop = ({ from }) => from === 1;
    await cluster.world.settle(cluster.request(1, putOp('a', '2'), { timeoutMs: 300 }));
    expect(cluster.status(1).counters.totals?.failedProposals).toBe(1);
    cluster.drop = () => false;
    await sendUntilServed(cluster, putOp('a', '3'), [2, 3]);
    await cluster.world.pass(20_000);
    expect(cluster.status(1).counters.totals?.failedProposals).toBe(1);
  });

  it('is pending until its outcome is known', async () => {
    const cluster = await startCluster();
    const pending = () => cluster.status(1, true).metrics?.pendingProposals;
    expect(pending()).toBe(0);
    cluster.drop = ({ from }) => from === 1;
    void cluster.request(1, putOp('a', '2'), { timeoutMs: 5_000 });
    await cluster.world.pass(50);
    expect(pending()).toBe(1);
    cluster.drop = () => false;
    await cluster.world.pass(5_000);
    expect(pending()).toBe(0);
  });
});

it('an expired lease counts as ended at every member, and as expired only at the leader', async () => {
  const cluster = await startCluster();
  await grant(cluster, 1, 7n, 2);
  await cluster.world.pass(20_000);
  expect(each(cluster, 'leasesGranted')).toEqual([1, 1, 1]);
  expect(each(cluster, 'leasesEnded')).toEqual([1, 1, 1]);
  const leader = Number(cluster.leader());
  expect(each(cluster, 'leasesExpired').map((count, at) => [at + 1, count])).toEqual(
    slots.map((slot) => [slot, slot === leader ? 1 : 0]),
  );
});

it('peer metrics count calls, bytes and failures', async () => {
  const cluster = await startCluster();
  await put(cluster, 1, 'a', '1');
  cluster.drop = ({ to }) => to === 3;
  await put(cluster, 1, 'a', '2');
  await cluster.world.pass(5_000);
  const peers = cluster.status(1, true).metrics?.peers ?? [];
  expect(peers).toHaveLength(2);
  const failures = peers.map((peer) => peer.failures);
  expect([Math.min(...failures), Math.max(...failures) > 0]).toEqual([0, true]);
  for (const { roundTrips, roundTripMs, bytesSent, bytesReceived } of peers) {
    expect(roundTrips.reduce((sum, count) => sum + count, 0)).toBeGreaterThan(0);
    expect(Math.min(roundTripMs, bytesSent, bytesReceived)).toBeGreaterThan(0);
  }
});

it('a transaction counts its operations, including nested ones, and itself if it has several', () => {
  const { totals } = newCounters();
  const put = { response: { case: 'responsePut', value: {} } } as const;
  const range = { response: { case: 'responseRange', value: {} } } as const;
  const remove = { response: { case: 'responseDeleteRange', value: {} } } as const;
  const txn = (responses: object[]) => create(TxnResponseSchema, { responses } as never);
  const nested = (responses: object[]) =>
    ({ response: { case: 'responseTxn', value: txn(responses) } }) as const;
  countTxn(totals, txn([put]));
  countTxn(totals, txn([nested([put])]));
  countTxn(totals, txn([]));
  expect([totals.puts, totals.txns]).toEqual([2, 0]);
  countTxn(totals, txn([range, nested([put, nested([remove])])]));
  const { puts, ranges, deletes, txns } = totals;
  expect({ puts, ranges, deletes, txns }).toEqual({ puts: 3, ranges: 1, deletes: 1, txns: 1 });
});
