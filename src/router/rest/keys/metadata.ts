/**
 * The binding `KV` stores a key's metadata in a companion key, which counts only if it is not older than the value
 * (client/adapters/metadata.ts). A touch keeps the value, so it renews the companion too.
 */
import { create } from '@bufbuild/protobuf';
import {
  type RequestOp,
  RequestOpSchema,
  Compare_CompareResult as Result,
} from '../../../common/gen/rpc_pb.js';
import { joinBytes } from '../../../common/util/bytes.ts';
import { compareOf, putOp } from '../../txn-parts.ts';
import { ttlMaxSeconds } from '../leases.ts';

const suffix = new TextEncoder().encode('\0metadata');
/** The two keys expire in separate revisions, and the value must go first. */
const companionOutlivesMs = 1_000;

export interface CompanionTouch {
  /** Contains one put, which runs only if the key has a companion. */
  readonly op: RequestOp;
  readonly ttlMs: number;
}

export function touchOfCompanion(key: Uint8Array, ttlMs: number): CompanionTouch {
  const companion = joinBytes([key, suffix]);
  const value = {
    compare: [compareOf(companion, 'version', 0n, { result: Result.GREATER })],
    success: [putOp({ key: companion, ignoreValue: true })],
  };
  const op = create(RequestOpSchema, { request: { case: 'requestTxn', value } });
  return { op, ttlMs: Math.min(ttlMs + companionOutlivesMs, ttlMaxSeconds * 1_000) };
}
