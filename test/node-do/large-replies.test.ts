/** Large replies are encoded by hand, and must match `toBinary` and `fromBinary`. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { MemberReplySchema } from '../../src/common/gen/member_pb.js';
import { RangeResponseSchema } from '../../src/common/gen/rpc_pb.js';
import { encodeRange, encodeReply } from '../../src/node-do/service/large-replies.ts';

const revision = fc.bigInt(0n, 2n ** 46n);
const record = fc.record({
  key: fc.uint8Array({ maxLength: 200 }),
  createRevision: revision,
  modRevision: revision,
  version: revision,
  value: fc.uint8Array({ maxLength: 200 }),
  lease: fc.oneof(fc.constant(0n), fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n)),
});

test('a range response has the same bytes as with toBinary', { tags: 'long' }, async () => {
  const response = fc.record(
    {
      header: fc.record({ revision, clusterId: fc.bigInt(0n, 2n ** 64n - 1n) }),
      kvs: fc.array(record, { maxLength: 40 }),
      more: fc.boolean(),
      count: revision,
    },
    { requiredKeys: ['kvs'] },
  );
  await fc.assert(
    fc.property(response, (init) => {
      const message = create(RangeResponseSchema, init);
      expect(encodeRange(message)).toEqual(toBinary(RangeResponseSchema, message));
    }),
  );
});

test.each([0, 100, 5_000, 100_000])('a reply of %i bytes survives a round trip', (length) => {
  const reply = create(MemberReplySchema, {
    protocol: 3,
    outcome: { case: 'response', value: new Uint8Array(length).fill(7) },
    servedBy: { place: 2, role: 'leader', term: 5n },
  });
  expect(fromBinary(MemberReplySchema, encodeReply(reply))).toEqual(reply);
});
