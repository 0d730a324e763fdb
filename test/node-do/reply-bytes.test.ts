/**
 * Reads that limit the size of their reply, because other replies share the call
 * (src/group/README.md).
 */
import { create } from '@bufbuild/protobuf';
import { expect, it } from 'vitest';
import type { MemberRequest } from '../../src/common/gen/member_pb.js';
import { TxnRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { getOp, put, startCluster } from '../sim/support.ts';

it('a read is refused if its reply exceeds replyBytesMax, and is served without that limit', async () => {
  const cluster = await startCluster({ size: 1 });
  await put(cluster, 1, 'large', 'x'.repeat(1_000));
  await put(cluster, 1, 'small', 'x');
  const success = ['small', 'large'].map((key) => ({
    request: { case: 'requestRange' as const, value: getOp(key).value as never },
  }));
  const both = { case: 'readTxn' as const, value: create(TxnRequestSchema, { success }) };
  const outcome = async (op: MemberRequest['op'], replyBytesMax: number, serializable = false) => {
    const pending = cluster.request(1, op, { replyBytesMax, serializable });
    const reply = await cluster.world.settle(pending);
    return reply.outcome.case === 'failure' ? reply.outcome.value.error : reply.outcome.case;
  };
  for (const serializable of [false, true])
    for (const op of [getOp('large'), both]) {
      expect(await outcome(op, 1_000, serializable)).toBe('ReplyTooLarge');
      expect(await outcome(op, 1_500, serializable)).toBe('response');
      expect(await outcome(op, 0, serializable)).toBe('response');
    }
  expect(await outcome(getOp('small'), 1_000)).toBe('response');
});
