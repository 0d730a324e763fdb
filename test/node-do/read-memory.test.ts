/** Large reads at the same time share the isolate's memory budget (src/node-do/service/reads.ts). */
import { create, fromBinary } from '@bufbuild/protobuf';
import { describe, expect, it } from 'vitest';
import type { MemberRequest } from '../../src/common/gen/member_pb.js';
import {
  RangeRequestSchema,
  RangeResponseSchema,
  TxnRequestSchema,
} from '../../src/common/gen/rpc_pb.js';
import { memoryBudget } from '../../src/common/memory/budget.ts';
import { bytes } from '../kv/support.ts';
import type { Cluster } from '../sim/cluster.ts';
import { put, responseOf, startCluster } from '../sim/support.ts';

const values = 12;
const kept = { key: bytes('p'), rangeEnd: bytes('q') };
const rangeOp = { case: 'range' as const, value: create(RangeRequestSchema, kept) };
const gets = Array.from({ length: values }, (_, n) => {
  const value = create(RangeRequestSchema, { key: bytes(`p${n}`) });
  return { request: { case: 'requestRange' as const, value } };
});
const txnOp = { case: 'readTxn' as const, value: create(TxnRequestSchema, { success: gets }) };

/** Starts a member with 12 MB under p, on which each yield takes 50 ms. */
async function startWithLargeValues(): Promise<Cluster> {
  const cluster = await startCluster({ size: 1 });
  for (let n = 0; n < values; n += 1) await put(cluster, 1, `p${n}`, 'x'.repeat(1_000_000));
  await cluster.world.pass(1_000);
  cluster.yieldMs = 50;
  return cluster;
}

/** Sends `count` requests, and returns an array that fills with their outcomes. */
function sendAll(cluster: Cluster, count: number, op: MemberRequest['op'], timeoutMs = 5_000) {
  const replies: string[] = [];
  for (let n = 0; n < count; n += 1)
    void cluster.request(1, op, { timeoutMs }).then(({ outcome }) => {
      replies.push(outcome.case === 'failure' ? outcome.value.error : `${outcome.case}`);
    });
  return replies;
}

describe('large reads', () => {
  it.each([
    ['ranges', rangeOp],
    ['transactions', txnOp],
  ])('queue up within the budget, and all succeed: %s', { tags: 'long' }, async (_, op) => {
    const cluster = await startWithLargeValues();
    const replies = sendAll(cluster, 5, op);
    const budget = memoryBudget();
    for (let step = 0; step < 400 && replies.length < 5; step += 1) {
      await cluster.world.pass(10);
      expect(budget.replies.bytes).toBeLessThanOrEqual(budget.bytes / 2);
    }
    expect(budget.waits).toBeGreaterThanOrEqual(4);
    expect([replies.length, budget.replies.bytes]).toEqual([5, 0]);
    expect(new Set(replies)).toEqual(new Set(['response']));
  });

  it('do not delay a small read', { tags: 'long' }, async () => {
    const cluster = await startWithLargeValues();
    // These are more keys than the first page of a range holds.
    for (let n = 0; n < 100; n += 1) await put(cluster, 1, `b${n}`, 'x');
    const replies = sendAll(cluster, 5, rangeOp);
    const small = create(RangeRequestSchema, { key: bytes('b'), rangeEnd: bytes('c') });
    const pending = sendAll(cluster, 1, { case: 'range', value: small });
    await cluster.world.pass(10);
    expect([pending, replies]).toEqual([['response'], []]);
  });

  it('are refused with TooManyRequests if they get no memory by their deadline', {
    tags: 'long',
  }, async () => {
    const cluster = await startWithLargeValues();
    const replies = sendAll(cluster, 5, rangeOp, 30);
    await cluster.world.pass(200);
    expect(replies.filter((reply) => reply === 'TooManyRequests').length).toBeGreaterThanOrEqual(3);
    // The refused reads leak none of the budget.
    const later = sendAll(cluster, 2, rangeOp);
    await cluster.world.pass(500);
    expect(later).toEqual(['response', 'response']);
  });

  it('that had to wait include the writes made in the meantime', { tags: 'long' }, async () => {
    const cluster = await startWithLargeValues();
    void sendAll(cluster, 2, rangeOp);
    const pending = cluster.request(1, rangeOp);
    await cluster.world.pass(10);
    await put(cluster, 1, 'p', 'new');
    const { kvs } = fromBinary(
      RangeResponseSchema,
      responseOf(await cluster.world.settle(pending)),
    );
    expect(kvs.length).toBe(values + 1);
  });
});
