/** Encodes the response to a transaction that returns no record, with the same bytes as protobuf-es. */

import {
  DeleteRangeResponseSchema,
  RangeResponseSchema,
  ResponseHeaderSchema,
  type ResponseOp,
  ResponseOpSchema,
  type TxnResponse,
  TxnResponseSchema,
} from '../../gen/rpc_pb.js';
import {
  fieldBytes,
  numberTagOf,
  tagOf,
  varintBytes,
  writeFieldHeader,
  writeVarint,
} from './encoded-fields.ts';

/** All responses use the same tag for the header. */
const headerTag = tagOf(TxnResponseSchema.field.header);
const revisionTag = numberTagOf(ResponseHeaderSchema.field.revision);
const succeededTag = numberTagOf(TxnResponseSchema.field.succeeded);
const responsesTag = tagOf(TxnResponseSchema.field.responses);
const { field } = ResponseOpSchema;
const opTags = {
  put: { op: tagOf(field.responsePut), count: 0 },
  range: { op: tagOf(field.responseRange), count: numberTagOf(RangeResponseSchema.field.count) },
  delete: {
    op: tagOf(field.responseDeleteRange),
    count: numberTagOf(DeleteRangeResponseSchema.field.deleted),
  },
};

/** The response to an operation that has nothing but a revision and the number of keys that it found or deleted. */
export interface ShortOp {
  readonly kind: keyof typeof opTags;
  readonly revision: number;
  readonly count: number;
}

/** Returns null if an operation's response has more than a `ShortOp` does. */
export function shortOpsOf({ responses }: TxnResponse): ShortOp[] | null {
  const ops = responses.map(shortOpOf);
  return ops.every((op) => op !== null) ? ops : null;
}

function shortOpOf({ response }: ResponseOp): ShortOp | null {
  const revision = Number(response.value?.header?.revision);
  switch (response.case) {
    case 'responsePut': {
      // A granted lease is an unknown field.
      const { prevKv, $unknown } = response.value;
      return prevKv || $unknown ? null : { kind: 'put', revision, count: 0 };
    }
    case 'responseRange': {
      const { kvs, more, count } = response.value;
      return kvs.length > 0 || more ? null : { kind: 'range', revision, count: Number(count) };
    }
    case 'responseDeleteRange': {
      const { prevKvs, deleted } = response.value;
      return prevKvs.length > 0 ? null : { kind: 'delete', revision, count: Number(deleted) };
    }
    default:
      return null;
  }
}

/** `header` is the encoded header field. */
export function encodeShortTxn(
  header: Uint8Array,
  succeeded: boolean,
  ops: readonly ShortOp[],
): Uint8Array {
  const opsBytes = ops.reduce((sum, op) => sum + fieldBytes(fieldBytes(bytesOf(op))), 0);
  const bytes = new Uint8Array(header.length + numberBytes(Number(succeeded)) + opsBytes);
  bytes.set(header);
  let at = writeNumber(bytes, header.length, succeededTag, Number(succeeded));
  for (const op of ops) {
    const tags = opTags[op.kind];
    const length = bytesOf(op);
    at = writeFieldHeader(bytes, at, responsesTag, fieldBytes(length));
    at = writeFieldHeader(bytes, at, tags.op, length);
    at = writeNumber(bytes, writeHeader(bytes, at, op.revision), tags.count, op.count);
  }
  return bytes;
}

/** Encodes a header field that has only a revision, as the state machine's responses do. */
export function encodeHeader(revision: number): Uint8Array {
  const bytes = new Uint8Array(fieldBytes(numberBytes(revision)));
  writeHeader(bytes, 0, revision);
  return bytes;
}

function bytesOf({ revision, count }: ShortOp): number {
  return fieldBytes(numberBytes(revision)) + numberBytes(count);
}

function writeHeader(bytes: Uint8Array, at: number, revision: number): number {
  const start = writeFieldHeader(bytes, at, headerTag, numberBytes(revision));
  return writeNumber(bytes, start, revisionTag, revision);
}

/** 0 is the default, which is not written. */
function numberBytes(value: number): number {
  return value === 0 ? 0 : 1 + varintBytes(value);
}

function writeNumber(bytes: Uint8Array, at: number, tag: number, value: number): number {
  return value === 0 ? at : writeVarint(bytes, writeVarint(bytes, at, tag), value);
}
