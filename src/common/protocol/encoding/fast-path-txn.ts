/**
 * Decodes a simple put, delete or transaction by hand, into the message that protobuf-es would return. A simple
 * transaction compares the version or revisions of single keys, and then reads or writes single
 * keys. All of Kubernetes' updates have this form, and so does each conditional write of /v1.
 */

import {
  type Compare,
  CompareSchema,
  type DeleteRangeRequest,
  type PutRequest,
  PutRequestSchema,
  type RangeRequest,
  RangeRequestSchema,
  type RequestOp,
  RequestOpSchema,
  Compare_CompareResult as Result,
  type TxnRequest,
  TxnRequestSchema,
} from '../../gen/rpc_pb.js';
import { maxTxnOps } from '../limits.ts';
import { type Field, fieldAt, numberTagOf, readVarint, tagOf } from './encoded-fields.ts';

const { key, value, lease } = PutRequestSchema.field;
const { keysOnly, countOnly } = RangeRequestSchema.field;
const { requestPut, requestDeleteRange, requestRange } = RequestOpSchema.field;
const { compare, success, failure } = TxnRequestSchema.field;
const compared = CompareSchema.field;
const tags = {
  compare: tagOf(compare),
  success: tagOf(success),
  failure: tagOf(failure),
  result: numberTagOf(compared.result),
  target: numberTagOf(compared.target),
  compared: tagOf(compared.key),
  put: tagOf(requestPut),
  delete: tagOf(requestDeleteRange),
  range: tagOf(requestRange),
  /** All three requests use the same tag for the key. */
  key: tagOf(key),
  value: tagOf(value),
  lease: numberTagOf(lease),
  keysOnly: numberTagOf(keysOnly),
  countOnly: numberTagOf(countOnly),
};
/** Indexed by compare target. */
const operandNames = ['version', 'createRevision', 'modRevision'] as const;
const operandTags = operandNames.map((name) => numberTagOf(compared[name]));
const noBytes = new Uint8Array();

/** Decodes the message within these bounds. Returns null if it is not simple, or has an unusual encoding. */
type Read<T> = (data: Uint8Array, bounds: Field) => T | null;

/** The only option of a simple put is its lease. */
export const readPut: Read<PutRequest> = (data, { from, end }) => {
  const key = keyAt(data, from, tags.key);
  if (!key) return null;
  const noField = { from: key.end, end: key.end };
  const value = (key.end < end && fieldAt(data, key.end, tags.value)) || noField;
  const hasLease = value.end < end && data[value.end] === tags.lease;
  const lease = hasLease ? longAt(data, value.end + 1) : { value: 0n, end: value.end };
  if (lease.end !== end) return null;
  return {
    $typeName: 'etcdserverpb.PutRequest',
    key: data.subarray(key.from, key.end),
    value: data.subarray(value.from, value.end),
    lease: lease.value,
    prevKv: false,
    ignoreValue: false,
    ignoreLease: false,
  };
};

/** A simple delete has one key, and no options. */
export const readDelete: Read<DeleteRangeRequest> = (data, { from, end }) => {
  const key = keyAt(data, from, tags.key);
  if (key?.end !== end) return null;
  return {
    $typeName: 'etcdserverpb.DeleteRangeRequest',
    key: data.subarray(key.from, end),
    rangeEnd: noBytes,
    prevKv: false,
  };
};

/** The transaction must be the last field of `data`. */
export const readTxn: Read<TxnRequest> = (data, { from, end }) => {
  const compares = readList(data, from, tags.compare, readCompare);
  const whenTrue = readList(data, compares.end, tags.success, readOp);
  const whenFalse = readList(data, whenTrue.end, tags.failure, readOp);
  if (whenFalse.end !== end) return null;
  const [compare, success, failure] = [compares.items, whenTrue.items, whenFalse.items];
  if (!isSimpleBranch(success) || !isSimpleBranch(failure)) return null;
  return { $typeName: 'etcdserverpb.TxnRequest', compare, success, failure };
};

/** Decodes a TxnRequest. Returns null if it is not simple. */
export function fastPathTxn(request: Uint8Array): TxnRequest | null {
  return readTxn(request, { from: 0, end: request.length });
}

/** A simple branch returns a record only if that is its only operation. */
function isSimpleBranch(ops: readonly RequestOp[]): boolean {
  return (
    ops.length <= 1 ||
    ops.every(({ request }) => request.case !== 'requestRange' || request.value.countOnly)
  );
}

interface List<T> {
  readonly items: T[];
  readonly end: number;
}

/**
 * Reads consecutive fields with this tag, starting at `at`. If one is unusual or there are too
 * many, the returned end is -1, where no field can follow.
 */
function readList<T>(data: Uint8Array, at: number, tag: number, read: Read<T>): List<T> {
  const items: T[] = [];
  let end = at;
  for (let field = fieldAt(data, end, tag); field; field = fieldAt(data, end, tag)) {
    const item = read(data, field);
    if (item === null || items.length === maxTxnOps) return { items, end: -1 };
    items.push(item);
    end = field.end;
  }
  return { items, end };
}

const readCompare: Read<Compare> = (data, { from, end }) => {
  const result = numberAt(data, from, tags.result);
  const target = numberAt(data, result.end, tags.target);
  const key = keyAt(data, target.end, tags.compared);
  const name = operandNames[target.value];
  if (!key || name === undefined || !(result.value in Result)) return null;
  const operand = numberAt(data, key.end, operandTags[target.value] as number);
  if (operand.end !== end) return null;
  return {
    $typeName: 'etcdserverpb.Compare',
    result: result.value,
    target: target.value,
    key: data.subarray(key.from, key.end),
    targetUnion:
      key.end === end ? { case: undefined } : { case: name, value: BigInt(operand.value) },
    rangeEnd: noBytes,
  };
};

const readOp: Read<RequestOp> = (data, { from, end }) => {
  const tag = data[from] ?? 0;
  const op = fieldAt(data, from, tag);
  const request = op?.end === end ? readRequest(data, tag, op) : null;
  return request && { $typeName: 'etcdserverpb.RequestOp', request };
};

function readRequest(data: Uint8Array, tag: number, op: Field): RequestOp['request'] | null {
  if (tag === tags.put) {
    const value = readPut(data, op);
    return value && { case: 'requestPut', value };
  }
  if (tag === tags.delete) {
    const value = readDelete(data, op);
    return value && { case: 'requestDeleteRange', value };
  }
  const value = tag === tags.range ? readRange(data, op) : null;
  return value && { case: 'requestRange', value };
}

const readRange: Read<RangeRequest> = (data, { from, end }) => {
  const key = keyAt(data, from, tags.key);
  if (!key) return null;
  const keysOnly = numberAt(data, key.end, tags.keysOnly);
  const countOnly = numberAt(data, keysOnly.end, tags.countOnly);
  if (countOnly.end !== end || countOnly.value > 1 || keysOnly.value > 1) return null;
  return rangeOfKey(data.subarray(key.from, key.end), keysOnly.value > 0, countOnly.value > 0);
};

/** Returns a request for the current version of one key. */
export function rangeOfKey(key: Uint8Array, keysOnly = false, countOnly = false): RangeRequest {
  return {
    $typeName: 'etcdserverpb.RangeRequest',
    key,
    rangeEnd: noBytes,
    limit: 0n,
    revision: 0n,
    sortOrder: 0,
    sortTarget: 0,
    serializable: false,
    keysOnly,
    countOnly,
    minModRevision: 0n,
    maxModRevision: 0n,
    minCreateRevision: 0n,
    maxCreateRevision: 0n,
  };
}

/** Returns null if the key is empty. */
function keyAt(data: Uint8Array, at: number, tag: number): Field | null {
  const field = fieldAt(data, at, tag);
  return field && field.from < field.end ? field : null;
}

/** The maximum length of a varint. */
const numberBytesMax = 10;

/**
 * Returns 0 for a missing field. The end is -1 if the number is negative or has more than 53 bits.
 */
function numberAt(data: Uint8Array, at: number, tag: number): { value: number; end: number } {
  if (data[at] !== tag) return { value: 0, end: at };
  const { value, end } = readVarint(data, at + 1);
  const isReadable = Number.isSafeInteger(value) && end - at <= 1 + numberBytesMax;
  return isReadable ? { value, end } : { value, end: -1 };
}

/** Reads a 64-bit number. The end is -1 if the varint is longer. */
function longAt(data: Uint8Array, at: number): { value: bigint; end: number } {
  let value = 0n;
  for (let length = 0; length < numberBytesMax; length += 1) {
    const byte = data[at + length] ?? 0;
    value |= BigInt(byte & 0x7f) << BigInt(7 * length);
    if (byte < 0x80) return { value: BigInt.asIntN(64, value), end: at + length + 1 };
  }
  return { value, end: -1 };
}
