/** Converting an encoded response directly to JSON gives the same result as decoding it first. */
import {
  create,
  type DescField,
  type DescMessage,
  type MessageInitShape,
  ScalarType,
  toBinary,
  toJsonString,
} from '@bufbuild/protobuf';
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import { encodedToJson } from '../../etcd/worker/encoded-json.ts';
import { MemberListResponseSchema } from '../../src/common/gen/cluster_pb.js';
import { AlarmResponseSchema, StatusResponseSchema } from '../../src/common/gen/maintenance_pb.js';
import {
  AuthRoleGetResponseSchema,
  LeaseLeasesResponseSchema,
  LeaseTimeToLiveResponseSchema,
  RangeResponseSchema,
  TxnResponseSchema,
} from '../../src/common/gen/rpc_pb.js';

const depthMax = 4;

/** Generates arbitrary messages of this type. */
function messageOf(desc: DescMessage, depth: number): fc.Arbitrary<object> {
  const plain = desc.fields.filter(({ oneof }) => oneof === undefined);
  const fields = plain.map((field) => [field.localName, fieldOf(field, depth)] as const);
  const oneofs = desc.oneofs.map((oneof) => {
    const cases = oneof.fields.map((field) =>
      fieldOf(field, depth).map((value) => ({ case: field.localName, value })),
    );
    return [oneof.localName, fc.oneof(...cases)] as const;
  });
  return fc.record(Object.fromEntries([...fields, ...oneofs]), { requiredKeys: [] });
}

function fieldOf(field: DescField, depth: number): fc.Arbitrary<unknown> {
  const value = scalarOrMessage(field, depth);
  const maxLength = depth < depthMax ? 3 : 0;
  return field.fieldKind === 'list' ? fc.array(value, { maxLength }) : value;
}

function scalarOrMessage({ message, enum: named, scalar }: DescField, depth: number) {
  if (message) return depth < depthMax ? messageOf(message, depth + 1) : fc.constant({});
  if (named)
    return fc.oneof(fc.constantFrom(...named.values.map(({ number }) => number)), fc.nat());
  const byType: Partial<Record<ScalarType, fc.Arbitrary<unknown>>> = {
    [ScalarType.BYTES]: fc.uint8Array({ maxLength: 300 }),
    [ScalarType.STRING]: fc.string({ unit: 'binary' }),
    [ScalarType.INT64]: fc.oneof(fc.bigInt(-(2n ** 63n), 2n ** 63n - 1n), fc.bigInt(0n, 2n ** 50n)),
    [ScalarType.UINT64]: fc.bigInt(0n, 2n ** 64n - 1n),
    [ScalarType.INT32]: fc.integer(),
    [ScalarType.UINT32]: fc.integer({ min: 0, max: 2 ** 32 - 1 }),
    [ScalarType.BOOL]: fc.boolean(),
  };
  return byType[scalar as ScalarType] as fc.Arbitrary<unknown>;
}

it.each([
  AlarmResponseSchema,
  AuthRoleGetResponseSchema,
  LeaseLeasesResponseSchema,
  LeaseTimeToLiveResponseSchema,
  MemberListResponseSchema,
  RangeResponseSchema,
  StatusResponseSchema,
  TxnResponseSchema,
])('converts $typeName like the protobuf library', async (desc: DescMessage) => {
  await fc.assert(
    fc.property(messageOf(desc, 0), (init) => {
      const message = create(desc, init as MessageInitShape<DescMessage>);
      const text = toJsonString(desc, message, { useProtoFieldName: true });
      expect(encodedToJson(desc, toBinary(desc, message))).toBe(text);
    }),
  );
});

it('omits unknown fields', () => {
  const known = toBinary(RangeResponseSchema, create(RangeResponseSchema, { count: 3n }));
  // A varint, a fixed64, a three-byte string and a fixed32.
  const unknownFields = [
    0x50,
    0x96,
    1,
    0x51,
    ...Array(8).fill(1),
    0x52,
    3,
    1,
    2,
    3,
    0x55,
    1,
    2,
    3,
    4,
  ];
  const message = new Uint8Array([...unknownFields, ...known, ...unknownFields]);
  expect(encodedToJson(RangeResponseSchema, message)).toBe('{"count":"3"}');
});
