/** The count of nested messages must be an upper bound for the number that the decoder creates. */
import { create, type DescMessage, fromBinary, toBinary } from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { BatchRequestSchema } from '../../src/common/gen/batch_pb.js';
import { TxnRequestSchema, WatchRequestSchema } from '../../src/common/gen/rpc_pb.js';
import { hasTooManyMessages } from '../../src/common/protocol/encoding/message-count.ts';

function messagesWithin(value: unknown): number {
  if (typeof value !== 'object' || value === null || value instanceof Uint8Array) return 0;
  const inside = Object.values(value).reduce<number>(
    (sum, child) => sum + messagesWithin(child),
    0,
  );
  return inside + ('$typeName' in value ? 1 : 0);
}

/** A field number, a wire type, and a byte that serves as a length or a value. */
const record = fc.tuple(
  fc.integer({ min: 1, max: 14 }),
  fc.constantFrom(0, 0, 1, 2, 2, 2, 2, 2, 5),
  fc.integer({ min: 0, max: 20 }),
);
const encoded = fc
  .array(record, { maxLength: 40 })
  .map((records) => new Uint8Array(records.flatMap(([no, type, n]) => [no * 8 + type, n])));

it.each<[string, DescMessage]>([
  ['transaction', TxnRequestSchema],
  ['batch', BatchRequestSchema],
  ['watch', WatchRequestSchema],
])('a decoded %s has no more messages than were counted', { tags: 'long' }, async (_, desc) => {
  let decodedCount = 0;
  await fc.assert(
    fc.property(encoded, (bytes) => {
      let message: unknown;
      try {
        message = fromBinary(desc, bytes, { readUnknownFields: false });
      } catch {
        return;
      }
      const count = messagesWithin(message) - 1;
      if (count === 0) return;
      decodedCount += 1;
      expect(hasTooManyMessages(desc, bytes, count - 1)).toBe(true);
    }),
    { numRuns: 10_000 },
  );
  expect(decodedCount).toBeGreaterThan(10);
});

it('counts messages at every depth, but not inside bytes fields', () => {
  const put = { case: 'requestPut', value: { key: new Uint8Array(50).fill(0x0a) } } as const;
  const inner = { success: [{ request: put }], compare: [{}] };
  const txn = create(TxnRequestSchema, {
    failure: [{ request: { case: 'requestTxn', value: inner } }],
  });
  const bytes = toBinary(TxnRequestSchema, txn);
  expect(hasTooManyMessages(TxnRequestSchema, bytes, 4)).toBe(true);
  expect(hasTooManyMessages(TxnRequestSchema, bytes, 5)).toBe(false);
});
