/** A compaction that arrives during a long read fails it only if the read names a revision. */
import { create } from '@bufbuild/protobuf';
import { expect, it } from 'vitest';
import { CommandSchema } from '../../src/common/gen/command_pb.js';
import { MemberRequestSchema } from '../../src/common/gen/member_pb.js';
import { encodeCommand } from '../../src/node-do/commands.ts';
import { bytes } from '../kv/support.ts';
import { compactOp, put, responseOf, startCluster } from '../sim/support.ts';

it('reads of the current revision start again', { tags: 'long' }, async () => {
  const cluster = await startCluster({ size: 1 });
  const { world } = cluster;
  for (let batch = 0; batch < 100; batch += 1) {
    const success = Array.from({ length: 100 }, (_, n) => ({
      request: { case: 'requestPut', value: { key: bytes(`k/${batch}/${n}`) } } as const,
    }));
    const value = encodeCommand(
      create(CommandSchema, { op: { case: 'txn', value: { success } } }).op,
    );
    responseOf(await world.settle(cluster.request(1, { case: 'command', value })));
  }
  const all = { key: bytes('k/'), rangeEnd: bytes('k0') };
  const success = [{ request: { case: 'requestRange', value: all } } as const];
  const requests = [
    create(MemberRequestSchema, { op: { case: 'range', value: { ...all, revision: 101n } } }),
    create(MemberRequestSchema, { op: { case: 'range', value: all } }),
    create(MemberRequestSchema, { op: { case: 'readTxn', value: { success } } }),
    create(MemberRequestSchema, { op: { case: 'countKeys', value: { intervals: [all] } } }),
    create(MemberRequestSchema, { op: { case: 'searchKeys', value: { ...all, text: 'none' } } }),
    create(MemberRequestSchema, {
      op: { case: 'maintenance', value: { query: { case: 'hashKv', value: {} } } },
    }),
  ];
  const outcomes = [];
  for (const { op } of requests) {
    cluster.yieldMs = 200;
    const reading = cluster.request(1, op);
    await world.pass(20);
    cluster.yieldMs = 0;
    await world.settle(cluster.request(1, compactOp(await put(cluster, 1, 'a', ''), false)));
    const { outcome } = await world.settle(reading);
    outcomes.push(outcome.case === 'failure' ? outcome.value.error : outcome.case);
  }
  expect(outcomes).toEqual(['Compacted', ...Array(5).fill('response')]);
});
