/**
 * The binding `KV` stores a key's metadata in a companion key, which counts only if it is not older than the value
 * (client/adapters/metadata.ts). A touch keeps the value, so it renews the companion too.
 */
import { create } from '@bufbuild/protobuf';
import {
  type RequestOp,
  RequestOpSchema,
  Compare_CompareResult as Result,
  TxnRequestSchema,
  TxnResponseSchema,
} from '../../../common/gen/rpc_pb.js';
import type { EtcdErrorName } from '../../../common/protocol/errors.ts';
import { maxTxnOps } from '../../../common/protocol/limits.ts';
import { joinBytes } from '../../../common/util/bytes.ts';
import { prepareTxn } from '../../../group/prepare.ts';
import { type Call, sendRequest } from '../../routing/call.ts';
import { Refusal, storeRefusal } from '../../routing/problems.ts';
import { compareOf, putOp, readOp } from '../../txn-parts.ts';
import { ttlMaxSeconds } from '../leases.ts';

const suffix = new TextEncoder().encode('\0metadata');
/** The two keys expire in separate revisions, and the value must go first. */
const companionOutlivesMs = 1_000;

export interface CompanionTouch {
  readonly type: 'companion';
  readonly key: Uint8Array;
  /** Contains one put, which runs only if the companion exists. */
  readonly op: RequestOp;
  /** In milliseconds. */
  readonly ttl: number;
}

type Send<T> = (companions: readonly CompanionTouch[]) => Promise<T>;

export function touchOfCompanion(touched: Uint8Array, ttlMs: number): CompanionTouch {
  const key = joinBytes([touched, suffix]);
  const value = {
    compare: [compareOf(key, 'version', 0n, { result: Result.GREATER })],
    success: [putOp({ key, ignoreValue: true })],
  };
  const op = create(RequestOpSchema, { request: { case: 'requestTxn', value } });
  const ttl = Math.min(ttlMs + companionOutlivesMs, ttlMaxSeconds * 1_000);
  return { type: 'companion', key, op, ttl };
}

/** Calls `send`, which adds the given companions to its write, and calls it with fewer if that write is refused. */
export function keepingMetadata<T>(
  call: Call,
  companions: readonly CompanionTouch[],
  send: Send<T>,
): Promise<T> {
  if (companions.length === 0) return send([]);
  return send(companions)
    .catch((error) => {
      if (!isRefused(error, 'TooManyOps', 'RequestTooLarge')) throw error;
      return sendWithExisting(call, companions, send);
    })
    .catch((error) => {
      // A role may grant a single key, without its companion.
      if (!isRefused(error, 'PermissionDenied')) throw error;
      return send([]);
    });
}

/** Most keys have no metadata, and their touches must not take two of a transaction's operations. */
async function sendWithExisting<T>(
  call: Call,
  companions: readonly CompanionTouch[],
  send: Send<T>,
): Promise<T> {
  const existing: CompanionTouch[] = [];
  for (let at = 0; at < companions.length; at += maxTxnOps) {
    const part = companions.slice(at, at + maxTxnOps);
    const success = part.map(({ key }) => readOp({ key, countOnly: true }));
    const read = prepareTxn(create(TxnRequestSchema, { success }));
    const { message } = await sendRequest(call, read, TxnResponseSchema);
    const exists = message.responses.map(
      ({ response }) => response.case === 'responseRange' && response.value.count > 0n,
    );
    existing.push(...part.filter((_, i) => exists[i]));
  }
  return send(existing).catch((error) => {
    if (existing.length === 0 || !isRefused(error, 'TooManyOps')) throw error;
    const detail = 'a touch of a key with Workers KV metadata counts twice; split the transaction';
    throw storeRefusal('TooManyOps', false, detail);
  });
}

const isRefused = (error: unknown, ...names: EtcdErrorName[]) =>
  error instanceof Refusal && names.some((name) => name === error.storeError);
