/**
 * Encodes the responses to fast-path gets and writes, without protobuf-es's walk over the schema.
 */

import { create, type MessageInitShape, toBinary } from '@bufbuild/protobuf';
import { type TtlPutResponse, TtlPutResponseSchema } from '../../common/gen/expiry_pb.js';
import {
  CounterSchema,
  type Incremented,
  IncrementedSchema,
} from '../../common/gen/increment_pb.js';
import type { KeyValue } from '../../common/gen/mvcc_pb.js';
import {
  type DeleteRangeResponse,
  DeleteRangeResponseSchema,
  PutResponseSchema,
  RangeResponseSchema,
  type ResponseHeader,
  ResponseHeaderSchema,
} from '../../common/gen/rpc_pb.js';
import {
  encodedField,
  encodedNumber,
  fieldBytes,
  longBytes,
  numberTagOf,
  tagOf,
  varintBytes,
  writeFieldHeader,
  writeLong,
  writeVarint,
} from '../../common/protocol/encoding/encoded-fields.ts';
import { encodeShortTxn } from '../../common/protocol/encoding/fast-path-responses.ts';
import { joinBytes } from '../../common/util/bytes.ts';
import type { NewestVersion } from '../../kv/state/recent-reads.ts';
import { keyValue } from '../../kv/state/reply.ts';
import { withRecords } from './large-replies.ts';

const revisionTag = numberTagOf(ResponseHeaderSchema.field.revision);
const countOfOne = encodedNumber(numberTagOf(RangeResponseSchema.field.count), 1);
const deletedOne = encodedNumber(numberTagOf(DeleteRangeResponseSchema.field.deleted), 1);

/** Encodes the header field, which has the same number in all responses. */
export type HeaderAt = (revision: number) => Uint8Array;

const headerTag = tagOf(PutResponseSchema.field.header);
const none = new Uint8Array();

/** Returns an encoder for headers that differ only in their revision. */
export function headersLike({ clusterId, memberId, raftTerm }: ResponseHeader): HeaderAt {
  const encode = (fields: MessageInitShape<typeof ResponseHeaderSchema>) =>
    toBinary(ResponseHeaderSchema, create(ResponseHeaderSchema, fields));
  const before = encode({ clusterId, memberId });
  const after = encode({ raftTerm });
  return (revision) => {
    const length = before.length + 1 + varintBytes(revision) + after.length;
    const bytes = new Uint8Array(fieldBytes(length));
    const start = writeFieldHeader(bytes, 0, headerTag, length);
    bytes.set(before, start);
    bytes[start + before.length] = revisionTag;
    bytes.set(after, writeVarint(bytes, start + before.length + 1, revision));
    return bytes;
  };
}

const countersTag = tagOf(IncrementedSchema.field.counters);

/** Encodes the response to a single increment. */
export function encodeCounter(header: Uint8Array, { counters }: Incremented): Uint8Array {
  const encoded = counters.map((counter) =>
    encodedField(countersTag, toBinary(CounterSchema, counter)),
  );
  return joinBytes([header, ...encoded]);
}

/** Encodes the response to a range of one key. */
export function encodeGet(
  header: Uint8Array,
  key: Uint8Array,
  version: NewestVersion | null,
  mark = (kv: KeyValue) => kv,
): Uint8Array {
  if (version === null) return header;
  const { rev, created, version: count, lease, value } = version;
  return withRecords(
    header,
    [mark(keyValue({ key, rev, created, version: count, lease }, value))],
    countOfOne,
  );
}

/** Encodes the response to a transaction that counts a key and puts it. */
export function encodeCountedPut(header: Uint8Array, revision: number, isNew: boolean): Uint8Array {
  return encodeShortTxn(header, true, [
    { kind: 'range', revision: revision - 1, count: isNew ? 0 : 1 },
    { kind: 'put', revision, count: 0 },
  ]);
}

const whenCreated = encodedNumber(numberTagOf(TtlPutResponseSchema.field.created), 1);
const leaseTag = numberTagOf(TtlPutResponseSchema.field.lease);

export function encodeTtlPut(header: Uint8Array, { created, lease }: TtlPutResponse): Uint8Array {
  return joinBytes([header, created ? whenCreated : none, encodeLeaseId(lease)]);
}

/** The ID is positive, but too large for the number that `encodedNumber` takes. */
function encodeLeaseId(id: bigint): Uint8Array {
  const bytes = new Uint8Array(1 + longBytes(id));
  writeLong(bytes, writeVarint(bytes, 0, leaseTag), id);
  return bytes;
}

/** Encodes the response to a delete of one key. */
export function encodeDelete(header: Uint8Array, { deleted }: DeleteRangeResponse): Uint8Array {
  return joinBytes([header, deleted ? deletedOne : none]);
}
