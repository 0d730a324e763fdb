/**
 * The binding `KV` stores a key's metadata in a companion key, which counts only if it is not older than the value
 * (client/adapters/metadata.ts). A touch keeps the value, so it renews the companion too.
 */
import { create } from '@bufbuild/protobuf';
import { checkNewTxn } from '../../../common/etcd/checks.ts';
import {
  type Compare,
  type RequestOp,
  RequestOpSchema,
  Compare_CompareResult as Result,
  TxnRequestSchema,
  TxnResponseSchema,
} from '../../../common/gen/rpc_pb.js';
import { joinBytes } from '../../../common/util/bytes.ts';
import { prepareWrite } from '../../../group/prepare.ts';
import { type Call, sendRequest } from '../../routing/call.ts';
import { Refusal } from '../../routing/problems.ts';
import { compareOf, putOp } from '../../txn-parts.ts';
import { readRights } from '../access/me.ts';
import { ttlMaxSeconds } from '../leases.ts';
import { contains, type Interval } from './interval.ts';

const suffix = new TextEncoder().encode('\0metadata');
/** The two keys expire in separate revisions, and the value must go first. */
const companionOutlivesMs = 1_000;

export interface CompanionTouch {
  readonly type: 'companion';
  readonly valueKey: Uint8Array;
  readonly key: Uint8Array;
  /** In milliseconds. */
  readonly ttl: number;
}

export function touchOfCompanion(valueKey: Uint8Array, ttlMs: number): CompanionTouch {
  const ttl = Math.min(ttlMs + companionOutlivesMs, ttlMaxSeconds * 1_000);
  return { type: 'companion', valueKey, key: joinBytes([valueKey, suffix]), ttl };
}

/** Contains one put, which runs only if the companion exists and the conditions hold. */
export function companionOp({ key }: CompanionTouch, ...conditions: Compare[]): RequestOp {
  const value = {
    compare: [compareOf(key, 'version', 0n, { result: Result.GREATER }), ...conditions],
    success: [putOp({ key, ignoreValue: true })],
  };
  return create(RequestOpSchema, { request: { case: 'requestTxn', value } });
}

const isTooLarge = (error: unknown) =>
  error instanceof Refusal &&
  (error.storeError === 'TooManyOps' || error.storeError === 'RequestTooLarge');

/** A role may grant a single key, without its companion. */
const isDenied = (error: unknown) =>
  error instanceof Refusal && error.storeError === 'PermissionDenied';

/** Returns the call with which to repeat a write without its companions. Throws `error` if they cannot have caused it. */
export function callForRepeat(call: Call, error: unknown): Call {
  // The router refuses a large write itself, so the rate limit has not counted it yet.
  if (isTooLarge(error)) return call;
  if (isDenied(error)) return { ...call, isFollowUp: true };
  throw error;
}

/** Renews the companions of a transaction that was refused with them, and has committed at `revision` without them. */
export async function touchAfterwards(
  call: Call,
  companions: readonly CompanionTouch[],
  revision: number,
): Promise<void> {
  try {
    await touchInParts({ ...call, isFollowUp: true }, companions, BigInt(revision));
  } catch (error) {
    if (!(error instanceof Refusal)) throw error;
    // The caller must not take this for a refusal. An idempotent retry finishes the work.
    const detail = `could not renew the Workers KV metadata of the touched keys: ${error.message}`;
    throw new Refusal('commit-timeout', detail, { outcome: 'unknown' });
  }
}

async function touchInParts(
  call: Call,
  companions: readonly CompanionTouch[],
  revision: bigint,
): Promise<void> {
  if (companions.length === 0) return;
  const success = companions.map((companion) =>
    companionOp(companion, compareOf(companion.valueKey, 'modRevision', revision)),
  );
  const txn = create(TxnRequestSchema, { success });
  const ttls = companions.map(({ ttl }, put) => ({ put, ttlMs: BigInt(ttl) }));
  const write = prepareWrite({ case: 'update', value: { txn, ttls } }, () => checkNewTxn(txn));
  try {
    await sendRequest(call, write, TxnResponseSchema);
  } catch (error) {
    if (!isDenied(error) && !isTooLarge(error)) throw error;
    if (companions.length === 1) return;
    if (isDenied(error)) {
      const permitted = await permittedOf(call, companions);
      if (permitted.length === companions.length) throw error;
      return touchInParts(call, permitted, revision);
    }
    const half = companions.length >> 1;
    await touchInParts(call, companions.slice(0, half), revision);
    await touchInParts(call, companions.slice(half), revision);
  }
}

async function permittedOf(call: Call, companions: readonly CompanionTouch[]) {
  const { read, write } = (await readRights(call)).message;
  const has = (ranges: readonly Interval[], key: Uint8Array) =>
    ranges.some((range) => contains(range, key));
  return companions.filter(
    ({ key, valueKey }) => has(write, key) && has(read, key) && has(read, valueKey),
  );
}
