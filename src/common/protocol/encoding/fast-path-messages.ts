/**
 * Encodes and decodes the most common gets and puts by hand, which is faster than protobuf-es. Each
 * function handles one shape of message, and returns null for any other.
 */
import { toBinary } from '@bufbuild/protobuf';
import { CommandSchema } from '../../gen/command_pb.js';
import { TtlPutSchema } from '../../gen/expiry_pb.js';
import type { KeyValue } from '../../gen/mvcc_pb.js';
import {
  PutRequestSchema,
  type RangeRequest,
  RangeRequestSchema,
  RangeResponseSchema,
  RequestOpSchema,
  type ResponseHeader,
  ResponseHeaderSchema,
  ResponseOpSchema,
  TxnRequestSchema,
  TxnResponseSchema,
} from '../../gen/rpc_pb.js';
import { bytesEqual } from '../../util/bytes.ts';
import {
  encodedField,
  encodedNumber,
  type Field,
  fieldAt,
  fieldBytes,
  numberTagOf,
  readVarint,
  tagOf,
  varintBytes,
  writeField,
  writeFieldHeader,
  writeVarint,
} from './encoded-fields.ts';
import { readPlainRecord } from './records.ts';

export interface CountedPutResult {
  readonly header: Pick<ResponseHeader, 'revision'>;
  /** The key did not exist. */
  readonly isNew: boolean;
}

export interface SingleKeyRange {
  readonly header: Pick<ResponseHeader, 'revision'>;
  readonly kvs: readonly KeyValue[];
}

export interface KeyAndValue {
  readonly key: Uint8Array;
  readonly value: Uint8Array;
}

/** RangeRequest and PutRequest use the same tag for the key. */
const keyTag = tagOf(PutRequestSchema.field.key);
const valueTag = tagOf(PutRequestSchema.field.value);
const putTag = tagOf(CommandSchema.field.put);
const txnTag = tagOf(CommandSchema.field.txn);
const successTag = tagOf(TxnRequestSchema.field.success);
const failureTag = tagOf(TxnRequestSchema.field.failure);
const rangeOpTag = tagOf(RequestOpSchema.field.requestRange);
const putOpTag = tagOf(RequestOpSchema.field.requestPut);
const limitTag = numberTagOf(RangeRequestSchema.field.limit);
const countOnlyTag = numberTagOf(RangeRequestSchema.field.countOnly);
const countOnly = encodedNumber(countOnlyTag, 1);
const keysOnly = encodedNumber(numberTagOf(RangeRequestSchema.field.keysOnly), 1);
const headerTag = tagOf(TxnResponseSchema.field.header);
const responsesTag = tagOf(TxnResponseSchema.field.responses);
const rangeResponseTag = tagOf(ResponseOpSchema.field.responseRange);
const putResponseTag = tagOf(ResponseOpSchema.field.responsePut);
const revisionTag = numberTagOf(ResponseHeaderSchema.field.revision);
const kvsTag = tagOf(RangeResponseSchema.field.kvs);
/** The size of the field `succeeded`. */
const succeededBytes = 2;
const emptyBytes = new Uint8Array();

/**
 * Returns the key of a single-key range at the current revision, ignoring its limit. Returns null
 * if the request has other fields.
 */
export function keyOfRange(request: Uint8Array): Uint8Array | null {
  const key = fieldAt(request, 0, keyTag);
  if (key === null) return null;
  const hasLimit = request[key.end] === limitTag;
  const end = hasLimit ? readVarint(request, key.end + 1).end : key.end;
  return end === request.length ? request.subarray(key.from, key.end) : null;
}

export function encodeRange(request: RangeRequest): Uint8Array {
  const { rangeEnd, revision, serializable, keysOnly, countOnly } = request;
  const { sortOrder, sortTarget, minModRevision, maxModRevision } = request;
  const { minCreateRevision, maxCreateRevision } = request;
  const hasOnlyKey =
    !(rangeEnd.length > 0 || revision || serializable || keysOnly || countOnly) &&
    !(sortOrder || sortTarget || minModRevision || maxModRevision) &&
    !(minCreateRevision || maxCreateRevision);
  return hasOnlyKey ? encodedField(keyTag, request.key) : toBinary(RangeRequestSchema, request);
}

/**
 * Decodes a put without options. Returns null if the request has other fields, or an unusual field
 * order.
 */
export function plainPut(request: Uint8Array): KeyAndValue | null {
  const key = fieldAt(request, 0, keyTag);
  if (!key || key.from === key.end) return null;
  const name = request.subarray(key.from, key.end);
  if (key.end === request.length) return { key: name, value: emptyBytes };
  const value = fieldAt(request, key.end, valueTag);
  if (value?.end !== request.length) return null;
  return { key: name, value: request.subarray(value.from, value.end) };
}

/** Encodes a Command that puts a key, as the log stores it. */
export function putCommand(put: KeyAndValue): Uint8Array {
  const putBytes = putSize(put);
  const command = new Uint8Array(fieldBytes(putBytes));
  writePut(command, writeFieldHeader(command, 0, putTag, putBytes), put);
  return command;
}

const ttlPutTag = tagOf(CommandSchema.field.ttlPut);
const ttlMsTag = numberTagOf(TtlPutSchema.field.ttlMs);

/** Encodes a Command that puts a key with a TTL. */
export function ttlPutCommand(put: KeyAndValue, ttlMs: number): Uint8Array {
  const ttlBytes = 1 + varintBytes(ttlMs);
  const length = putSize(put) + ttlBytes;
  const command = new Uint8Array(varintBytes(ttlPutTag) + varintBytes(length) + length);
  writePut(command, writeVarint(command, writeVarint(command, 0, ttlPutTag), length), put);
  writeVarint(command, writeVarint(command, command.length - ttlBytes, ttlMsTag), ttlMs);
  return command;
}

/**
 * Encodes a Command that counts the key and then puts it, so that the client learns whether the key
 * was new. With `hasFailure`, it also has the failure branch of a conditional put, which reads the key.
 */
export function countedPutCommand(put: KeyAndValue, hasFailure = false): Uint8Array {
  const putBytes = putSize(put);
  const rangeBytes = fieldBytes(fieldBytes(fieldBytes(put.key.length) + countOnly.length));
  const txnBytes = (hasFailure ? 2 : 1) * rangeBytes + fieldBytes(fieldBytes(putBytes));
  const command = new Uint8Array(fieldBytes(txnBytes));
  let at = writeFieldHeader(command, 0, txnTag, txnBytes);
  at = writeRangeOp(command, at, successTag, put.key, countOnly);
  at = writeFieldHeader(command, at, successTag, fieldBytes(putBytes));
  at = writeFieldHeader(command, at, putOpTag, putBytes);
  writePut(command, at, put);
  if (hasFailure) writeRangeOp(command, at + putBytes, failureTag, put.key, keysOnly);
  return command;
}

/** Writes a transaction's read of one key, and returns the offset after it. `flag` is an encoded field. */
function writeRangeOp(
  bytes: Uint8Array,
  start: number,
  branchTag: number,
  key: Uint8Array,
  flag: Uint8Array,
): number {
  const rangeBytes = fieldBytes(key.length) + flag.length;
  let at = writeFieldHeader(bytes, start, branchTag, fieldBytes(rangeBytes));
  at = writeField(bytes, writeFieldHeader(bytes, at, rangeOpTag, rangeBytes), keyTag, key);
  bytes.set(flag, at);
  return at + flag.length;
}

/** Decodes the response to such a command. Returns null for an unexpected encoding. */
export function readCountedPutResult(response: Uint8Array): CountedPutResult | null {
  const header = fieldAt(response, 0, headerTag);
  const first = header && fieldAt(response, header.end + succeededBytes, responsesTag);
  const range = first && fieldAt(response, first.from, rangeResponseTag);
  const before = range && fieldAt(response, range.from, headerTag);
  const second = before && fieldAt(response, first.end, responsesTag);
  const put = second && fieldAt(response, second.from, putResponseTag);
  const after = put && fieldAt(response, put.from, headerTag);
  if (!after || response[after.from] !== revisionTag) return null;
  const revision = BigInt(readVarint(response, after.from + 1).value);
  // A count of 0 is the default, which is not written.
  return { header: { revision }, isNew: before.end === range.end };
}

/**
 * Decodes the response to a single-key range, whose key may not exist. Returns null if the key has
 * a lease, or for an unexpected encoding.
 */
export function readSingleKeyRange(response: Uint8Array): SingleKeyRange | null {
  const header = fieldAt(response, 0, headerTag);
  if (header === null) return null;
  const revision = revisionIn(response, header);
  if (header.end === response.length) return { header: { revision }, kvs: [] };
  const field = fieldAt(response, header.end, kvsTag);
  const kv = field && readPlainRecord(response, field);
  return kv && { header: { revision }, kvs: [kv] };
}

/** All fields of a header are numbers. */
function revisionIn(response: Uint8Array, { from, end }: Field): bigint {
  for (let at = from; at < end;) {
    if (response[at] === revisionTag) return BigInt(readVarint(response, at + 1).value);
    do at += 1;
    while ((response[at] ?? 0) >= 0x80);
    at += 1;
  }
  return 0n;
}

/** An empty value is the default, which is not written. */
function putSize({ key, value }: KeyAndValue): number {
  return fieldBytes(key.length) + (value.length === 0 ? 0 : fieldBytes(value.length));
}

function writePut(bytes: Uint8Array, at: number, { key, value }: KeyAndValue): void {
  const end = writeField(bytes, at, keyTag, key);
  if (value.length > 0) writeField(bytes, end, valueTag, value);
}

/**
 * Extracts the put from a counted put, as a command of its own. Returns null for any other command.
 */
export function putOfCounted(command: Uint8Array): Uint8Array | null {
  const txn = fieldAt(command, 0, txnTag);
  const first = txn && fieldAt(command, txn.from, successTag);
  const range = first && fieldAt(command, first.from, rangeOpTag);
  const key = range && fieldAt(command, range.from, keyTag);
  if (!key || command[key.end] !== countOnlyTag || command[key.end + 1] !== 1) return null;
  if (range.end !== key.end + countOnly.length || first.end !== range.end) return null;
  const second = fieldAt(command, first.end, successTag);
  const op = second && fieldAt(command, second.from, putOpTag);
  if (op?.end !== command.length) return null;
  const put = command.subarray(op.from, op.end);
  const counted = command.subarray(key.from, key.end);
  return bytesEqual(plainPut(put)?.key, counted) ? encodedField(putTag, put) : null;
}
