/** Puts, deletes and transactions. */

import { checkDelete, checkPut, checkTxn } from '../../common/etcd/checks.ts';
import type { PutRequest, RequestOp, TxnRequest } from '../../common/gen/rpc_pb.js';
import { needsOfDelete, needsOfPut, needsOfTxn } from '../access/needs.ts';
import { boundsOf } from '../common/bounds.ts';
import { operatorRulesVersion } from '../common/rules-versions.ts';
import { hasMoreThan } from '../reads/range.ts';
import { failure } from '../state/outcome.ts';
import { writeAudit } from './audit.ts';
import { tagged } from './result.ts';
import type { CommandSpec } from './spec.ts';
import { runTxn } from './txn.ts';
import { changeLimitError, runChange } from './write.ts';

export const putCommand: CommandSpec<'put'> = {
  rulesVersion: () => 1,
  sender: () => 'client',
  needs: needsOfPut,
  refusal: (settings) => settings.writeRefusal,
  isRefusedIfCorrupt: () => true,
  bytesAdded: putBytes,
  operations: (value) => [{ request: { case: 'requestPut', value } }],
  allowsIdempotencyKey: true,
  auditEvent: null,
  *apply(store, request, { entry }) {
    const error = checkPut(request);
    if (error) return failure(error);
    const outcome = yield* runChange(store, entry, (change) => change.put(request));
    if (!outcome.ok) return outcome;
    const { response, created } = outcome;
    return { ok: true, response: { case: 'put', value: response, created } };
  },
};

export const deleteRangeCommand: CommandSpec<'deleteRange'> = {
  rulesVersion: () => 1,
  sender: () => 'client',
  needs: needsOfDelete,
  refusal: (settings) => settings.writeRefusal,
  isRefusedIfCorrupt: () => true,
  bytesAdded: () => 0,
  operations: (value) => [{ request: { case: 'requestDeleteRange', value } }],
  allowsIdempotencyKey: true,
  auditEvent: null,
  *apply(store, request, { entry }) {
    const error = checkDelete(request);
    if (error) return failure(error);
    const bounds = boundsOf(request.key, request.rangeEnd);
    const atMost = entry.changesLeft;
    const isTooMuch = bounds.single ? atMost < 1 : yield* hasMoreThan(store, bounds, atMost);
    if (isTooMuch) return failure(changeLimitError(store, entry));
    const outcome = yield* runChange(store, entry, (change) => change.deleteRange(request));
    return tagged('deleteRange', outcome);
  },
};

export const txnCommand: CommandSpec<'txn'> = {
  rulesVersion: () => 1,
  sender: () => 'client',
  needs: needsOfTxn,
  refusal: (settings, txn) => {
    // A browser's watch ticket is redeemed with an empty transaction, and a migrating tenant serves watches.
    const isEmpty = txn.compare.length + txn.success.length + txn.failure.length === 0;
    return isEmpty ? settings.closed : settings.writeRefusal;
  },
  isRefusedIfCorrupt: () => true,
  bytesAdded: txnBytes,
  operations: (value) => [{ request: { case: 'requestTxn', value } }],
  allowsIdempotencyKey: true,
  auditEvent: null,
  *apply(store, request, { entry, index, command }) {
    const error = checkTxn(request);
    if (error) return failure(error);
    const outcome = yield* runTxn(store, request, entry, (change, put) => change.put(put));
    // A registry transaction brings its own audit entry.
    const audit = store.progress.rulesVersion >= operatorRulesVersion && command.audit;
    if (audit && outcome.ok && outcome.response.succeeded) writeAudit(store, audit, index);
    return tagged('txn', outcome);
  },
};

/** What etcd's quota counts for a put, apart from its key and value. */
export const putOverheadBytes = 256;

function putBytes({ key, value }: PutRequest): number {
  return putOverheadBytes + key.length + value.length;
}

/** Counts the branch that can add more, because it is not known which one will run. */
function txnBytes({ success, failure: otherwise }: TxnRequest): number {
  return Math.max(opsBytes(success), opsBytes(otherwise));
}

function opsBytes(ops: readonly RequestOp[]): number {
  let bytes = 0;
  for (const { request } of ops) {
    if (request.case === 'requestPut') bytes += putBytes(request.value);
    else if (request.case === 'requestTxn') bytes += txnBytes(request.value);
  }
  return bytes;
}
