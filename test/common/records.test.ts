/** Records and events are encoded and decoded by hand, and must match protobuf-es. */
import { create, fromBinary, toBinary } from '@bufbuild/protobuf';
import { WireType } from '@bufbuild/protobuf/wire';
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { KeyListSchema } from '../../src/common/gen/browse_pb.js';
import { type Event, EventSchema, KeyValueSchema } from '../../src/common/gen/mvcc_pb.js';
import {
  eventBytes,
  readEvent,
  readKeyList,
  writeEvent,
} from '../../src/common/protocol/encoding/records.ts';

const number = fc.oneof(fc.bigInt(0n, 200n), fc.bigInt(0n, 2n ** 53n - 1n));
const unknownFields = fc.constantFrom<Pick<Event, '$unknown'>>(
  {},
  {},
  { $unknown: [{ no: 1_000, wireType: WireType.Varint, data: Uint8Array.of(1) }] },
  {
    $unknown: [
      { no: 16, wireType: WireType.LengthDelimited, data: Uint8Array.of(2, 7, 7) },
      { no: 15, wireType: WireType.Varint, data: Uint8Array.of(0x80, 1) },
    ],
  },
);
const fields = fc.record({
  key: fc.uint8Array({ maxLength: 200, size: 'max' }),
  createRevision: number,
  modRevision: number,
  version: number,
  value: fc.uint8Array({ maxLength: 200, size: 'max' }),
  lease: fc.oneof(fc.constant(0n), fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n)),
});
const record = fc
  .tuple(fields, unknownFields)
  .map(([known, unknown]) => ({ ...create(KeyValueSchema, known), ...unknown }));
const event = fc
  .tuple(
    fc.record({ type: fc.constantFrom(0, 1), kv: record, prevKv: record }, { requiredKeys: [] }),
    unknownFields,
  )
  .map(([known, unknown]): Event => ({ ...create(EventSchema, known), ...unknown }));

test('an event has the same bytes as with toBinary', async () => {
  await fc.assert(
    fc.property(event, (message) => {
      const bytes = new Uint8Array(eventBytes(message));
      expect(writeEvent(bytes, 0, message)).toBe(bytes.length);
      expect(bytes).toEqual(toBinary(EventSchema, message));
    }),
  );
});

test('an event is decoded as by fromBinary', async () => {
  const put = record.map((kv) => create(EventSchema, { kv }));
  await fc.assert(
    fc.property(fc.oneof(put, event), (message) => {
      const bytes = toBinary(EventSchema, message);
      expect(readEvent(bytes)).toEqual(fromBinary(EventSchema, bytes));
    }),
  );
});

test('a list is decoded as by fromBinary', async () => {
  const plain = fields.map((known) => create(KeyValueSchema, { ...known, lease: 0n }));
  const header = fc.record({ revision: number });
  const list = fc.record(
    { header, kvs: fc.array(fc.oneof(plain, plain, record)), count: number, last: record },
    { requiredKeys: [] },
  );
  await fc.assert(
    fc.property(list, (message) => {
      const bytes = toBinary(KeyListSchema, create(KeyListSchema, message));
      expect(readKeyList(bytes)).toEqual(fromBinary(KeyListSchema, bytes));
    }),
  );
});
