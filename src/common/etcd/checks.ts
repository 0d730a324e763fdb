/**
 * etcd's stateless validation of keys, options and transactions (its
 * server/etcdserver/api/v3rpc/key.go). The router runs these checks to reject a request early. The
 * state machine runs them again, because it does not trust its callers. Each returns null if the
 * request is valid.
 */

import type {
  DeleteRangeRequest,
  PutRequest,
  RangeRequest,
  RequestOp,
  TxnRequest,
} from '../gen/rpc_pb.js';
import { RangeRequest_SortTarget } from '../gen/rpc_pb.js';
import type { EtcdErrorName } from '../protocol/errors.ts';
import { maxTxnDepth, maxTxnOps, maxTxnOpsInAll } from '../protocol/limits.ts';
import { binaryString, IntervalSet } from '../util/intervals.ts';

type ValidationError = EtcdErrorName | null;

/**
 * An unknown sort order means key order, because etcd 3.5.30 returns 200 for it. An unknown sort
 * target is rejected, because etcd has no behavior to copy (3.4 crashes).
 */
export function checkRange(request: RangeRequest): ValidationError {
  if (request.key.length === 0) return 'EmptyKey';
  if (RangeRequest_SortTarget[request.sortTarget] === undefined) return 'InvalidSortOption';
  return null;
}

export function checkPut(request: PutRequest): ValidationError {
  if (request.key.length === 0) return 'EmptyKey';
  if (request.ignoreValue && request.value.length !== 0) return 'ValueProvided';
  if (request.ignoreLease && request.lease !== 0n) return 'LeaseProvided';
  return null;
}

export function checkDelete(request: DeleteRangeRequest): ValidationError {
  return request.key.length === 0 ? 'EmptyKey' : null;
}

/**
 * Like `checkTxn`, but also limits the total number of operations. The state machine does not check
 * that, because a larger transaction that is in the log must keep its effect.
 */
export function checkNewTxn(request: TxnRequest, opsMax = maxTxnOps): ValidationError {
  return operationsIn(request) > maxTxnOpsInAll ? 'TooManyOps' : checkTxn(request, opsMax);
}

function operationsIn({ compare, success, failure }: TxnRequest): number {
  let count = compare.length + success.length + failure.length;
  for (const { request } of [...success, ...failure])
    if (request.case === 'requestTxn') count += operationsIn(request.value);
  return count;
}

/** Validates every operation of every branch, then checks that no branch writes a key twice. */
export function checkTxn(request: TxnRequest, opsMax = maxTxnOps): ValidationError {
  return (
    checkOps(request, opsMax, 1) ?? checkBranch(request.success) ?? checkBranch(request.failure)
  );
}

/** Whether the transaction has more operations than etcd allows. */
export function exceedsEtcdLimit(request: TxnRequest): boolean {
  return checkOps(request, maxTxnOps, 1) === 'TooManyOps';
}

/** A transaction that cannot write, even in a nested transaction, needs no log entry. */
export function isReadOnlyTxn(request: TxnRequest): boolean {
  return everyRange(request, () => true);
}

/**
 * Whether one run of the transaction may put and delete the same key. `checkTxn` allows that between
 * nested transactions, and with a delete up to the end of the key space.
 */
export function mayWriteKeyTwice(request: TxnRequest): boolean {
  return [request.success, request.failure].some((branch) => {
    const ops = flattened(branch);
    const deletes = ops.flatMap((op) => (op.case === 'requestDeleteRange' ? [op.value] : []));
    if (deletes.length === 0) return false;
    const puts = ops.flatMap((op) =>
      op.case === 'requestPut' ? [binaryString(op.value.key)] : [],
    );
    const deleted = IntervalSet.of(ops.flatMap((request) => deletedInterval({ request })));
    const endless = deletes.filter(({ rangeEnd }) => binaryString(rangeEnd) === '\0');
    const starts = endless.map(({ key }) => binaryString(key));
    return puts.some((key) => deleted.has(key) || starts.some((start) => key >= start));
  });
}

function flattened(ops: readonly RequestOp[]): RequestOp['request'][] {
  return ops.flatMap(({ request }) =>
    request.case === 'requestTxn'
      ? flattened([...request.value.success, ...request.value.failure])
      : [request],
  );
}

/**
 * Whether the transaction is read-only and all its ranges are serializable. A transaction without a
 * range does not count, because its client has not accepted stale compares.
 */
export function isSerializableTxn(request: TxnRequest): boolean {
  let ranges = 0;
  const allowed = everyRange(request, (range) => {
    ranges += 1;
    return range.serializable;
  });
  return allowed && ranges > 0;
}

/**
 * Validates a transaction's compares and operations. The longest of its three lists counts against
 * `budget`, and each nested transaction gets the remainder. A list of 128 therefore leaves no
 * operations for nested transactions.
 */
function checkOps(request: TxnRequest, budget: number, depth: number): ValidationError {
  const { compare, success, failure } = request;
  const longest = Math.max(compare.length, success.length, failure.length);
  if (longest > budget || depth > maxTxnDepth) return 'TooManyOps';
  for (const { key } of compare) {
    if (key.length === 0) return 'EmptyKey';
  }
  for (const branch of [success, failure]) {
    for (const op of branch) {
      const error = checkOp(op, budget - longest, depth);
      if (error) return error;
    }
  }
  return null;
}

function checkOp({ request }: RequestOp, nestedBudget: number, depth: number): ValidationError {
  switch (request.case) {
    case 'requestRange':
      return checkRange(request.value);
    case 'requestPut':
      return checkPut(request.value);
    case 'requestDeleteRange':
      return checkDelete(request.value);
    case 'requestTxn':
      return checkOps(request.value, nestedBudget, depth + 1);
    default:
      return 'KeyNotFound';
  }
}

function checkBranch(ops: readonly RequestOp[]): ValidationError {
  const writes = ops.filter(({ request }) => request.case !== 'requestRange');
  // Most branches have a single write, which cannot conflict unless it is a transaction.
  if (writes.length <= 1 && writes[0]?.request.case !== 'requestTxn') return null;
  return collectWrites(writes) === null ? 'DuplicateKey' : null;
}

interface Writes {
  readonly puts: Set<string>;
  readonly deletes: IntervalSet;
}

/**
 * Returns all keys that a branch and its nested transactions put and delete, or null if a key is
 * put twice or both put and deleted. Two branches of one nested transaction may put the same key,
 * since only one of them runs.
 *
 * The result depends on the order of sibling transactions exactly as in etcd (tested with 3.4): a
 * put is checked against the deletes of its own level and of earlier siblings, but not of later
 * ones.
 */
function collectWrites(ops: readonly RequestOp[]): Writes | null {
  const deletes = IntervalSet.of(ops.flatMap(deletedInterval));
  const puts = new Set<string>();
  const isWritten = (key: string) => puts.has(key) || deletes.has(key);
  for (const { request } of ops) {
    if (request.case !== 'requestTxn') continue;
    const success = collectWrites(request.value.success);
    const failure = success && collectWrites(request.value.failure);
    if (!success || !failure) return null;
    const nestedPuts = [...success.puts, ...failure.puts];
    if (nestedPuts.some(isWritten)) return null;
    for (const key of nestedPuts) puts.add(key);
    deletes.addAll(success.deletes);
    deletes.addAll(failure.deletes);
  }
  for (const { request } of ops) {
    if (request.case !== 'requestPut') continue;
    const key = binaryString(request.value.key);
    if (isWritten(key)) return null;
    puts.add(key);
  }
  return { puts, deletes };
}

/**
 * Returns the interval that an operation deletes, if any. A delete up to the end of the key space
 * ("\0") is an inverted interval here, as it is in etcd. A put inside it is accepted, and the
 * operations then run in order (tested with 3.4).
 */
function deletedInterval({ request }: Pick<RequestOp, 'request'>): [string, string][] {
  if (request.case !== 'requestDeleteRange') return [];
  const begin = binaryString(request.value.key);
  const { rangeEnd } = request.value;
  return [[begin, rangeEnd.length === 0 ? `${begin}\0` : binaryString(rangeEnd)]];
}

function everyRange(request: TxnRequest, predicate: (range: RangeRequest) => boolean): boolean {
  const isAllowed = ({ request: op }: RequestOp): boolean => {
    if (op.case === 'requestRange') return predicate(op.value);
    if (op.case === 'requestTxn') return everyRange(op.value, predicate);
    // An empty operation changes nothing, and `checkTxn` rejects it.
    return op.case === undefined;
  };
  return request.success.every(isAllowed) && request.failure.every(isAllowed);
}
