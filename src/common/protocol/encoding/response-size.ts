/**
 * Decides which calls may be batched with others (src/group/README.md): those whose response
 * has a bounded size and takes a bounded time, regardless of the store's contents.
 */

import { fromBinary } from '@bufbuild/protobuf';
import { rpcAt } from '../../etcd/rpcs.ts';
import type { Increments } from '../../gen/increment_pb.js';
import type {
  DeleteRangeRequest,
  PutRequest,
  RangeRequest,
  RequestOp,
  TxnRequest,
} from '../../gen/rpc_pb.js';
import { maxRequestBytes } from '../limits.ts';
import { keyOfRange, plainPut } from './fast-path-messages.ts';
import { fastPathTxn } from './fast-path-txn.ts';
import { hasTooManyMessages } from './message-count.ts';

/** A record with its key is no larger than the request that wrote it. */
const recordBytes = maxRequestBytes;
/** The memory that an operation's response needs in addition to a record. */
const operationBytes = 256;
/** The size of the reply to a single-key put, which may also count the key. */
export const fastPathReplyBytes = 3 * operationBytes;
/** A response below this size counts as small. It allows four records and their overhead. */
export const smallResponseBytes = 5 * recordBytes;
/** The reply that any request in a batch may have. Both sides hold a whole batch in memory. */
export const sharedReplyBytesMax = 16 * 1024;

/** `rpc` is the path below /v3/, and `request` is the encoded request. */
export function hasSmallResponse(rpc: string, request: Uint8Array): boolean {
  return responseBytesMax(rpc, request) < smallResponseBytes;
}

/** Returns the size of the largest possible response, or infinity if it is unbounded. */
export function responseBytesMax(rpc: string, request: Uint8Array): number {
  try {
    return bytesIn(rpc, request);
  } catch {
    // The service itself reports what is wrong with the request.
    return Number.POSITIVE_INFINITY;
  }
}

function bytesIn(rpc: string, request: Uint8Array): number {
  if (rpc === 'kv/put' && plainPut(request)) return recordResponseBytes(false);
  if (rpc === 'kv/range' && keyOfRange(request)) return recordResponseBytes(true);
  const txn = rpc === 'kv/txn' ? fastPathTxn(request) : null;
  if (txn) return txnResponseBytes(txn);
  const { method } = rpcAt(rpc) ?? {};
  if (method === undefined || hasTooManyMessages(method.input, request))
    return Number.POSITIVE_INFINITY;
  const decoded = { case: method.localName, value: fromBinary(method.input, request) };
  return responseBytesFor(decoded);
}

type DecodedRequest =
  | { readonly case: 'put'; readonly value: PutRequest }
  | { readonly case: 'range'; readonly value: RangeRequest }
  | { readonly case: 'deleteRange'; readonly value: DeleteRangeRequest }
  | { readonly case: 'txn' | 'readTxn'; readonly value: TxnRequest }
  | { readonly case: 'increment' | 'update'; readonly value: Increments }
  | { readonly case: 'leaseGrant'; readonly value: unknown };

/** Like `responseBytesMax`, for a decoded request. */
export function responseBytesFor(
  decoded: DecodedRequest | { readonly case: string | undefined },
): number {
  const known = decoded as DecodedRequest;
  switch (known.case) {
    case 'put':
      return recordResponseBytes(known.value.prevKv);
    case 'leaseGrant':
      return operationBytes;
    case 'increment':
    case 'update': {
      const { increments, txn } = known.value;
      return operationBytes * increments.length + (txn ? txnResponseBytes(txn) : 0);
    }
    case 'range':
      return rangeResponseBytes(known.value);
    case 'deleteRange':
      return deleteResponseBytes(known.value);
    case 'txn':
    case 'readTxn':
      return txnResponseBytes(known.value);
    default:
      return Number.POSITIVE_INFINITY;
  }
}

function recordResponseBytes(isReturned: boolean): number {
  return operationBytes + (isReturned ? recordBytes : 0);
}

function rangeResponseBytes({ key, rangeEnd, countOnly, keysOnly }: RangeRequest): number {
  if (rangeEnd.length > 0) return Number.POSITIVE_INFINITY;
  return keysOnly ? operationBytes + key.length : recordResponseBytes(!countOnly);
}

function deleteResponseBytes({ rangeEnd, prevKv }: DeleteRangeRequest): number {
  return rangeEnd.length === 0 ? recordResponseBytes(prevKv) : Number.POSITIVE_INFINITY;
}

/**
 * Uses the larger of the two branches. A compare of a range scans all of its keys, so it is
 * unbounded.
 */
function txnResponseBytes({ compare, success, failure }: TxnRequest): number {
  if (compare.some(({ rangeEnd }) => rangeEnd.length > 0)) return Number.POSITIVE_INFINITY;
  const sum = (ops: readonly RequestOp[]) =>
    ops.reduce((bytes, op) => bytes + opResponseBytes(op), 0);
  return operationBytes + Math.max(sum(success), sum(failure));
}

function opResponseBytes({ request }: RequestOp): number {
  switch (request.case) {
    case 'requestRange':
      return rangeResponseBytes(request.value);
    case 'requestPut':
      return recordResponseBytes(request.value.prevKv);
    case 'requestDeleteRange':
      return deleteResponseBytes(request.value);
    case 'requestTxn':
      return txnResponseBytes(request.value);
    case undefined:
      return 0;
    default:
      return request satisfies never;
  }
}
