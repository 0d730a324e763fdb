/**
 * `KV-Fence: {lock}={token}` on a write: the write takes effect only if that token still holds the
 * lock. A compare in the write's own transaction checks this, so a writer that was paused is
 * refused however late its request arrives.
 */
import { create, type DescMessage, type MessageShape } from '@bufbuild/protobuf';
import { checkNewTxn } from '../../../common/etcd/checks.ts';
import {
  type DeleteRangeRequest,
  RangeRequestSchema,
  RangeResponseSchema,
  type RequestOp,
  RequestOpSchema,
  type TxnRequest,
  TxnRequestSchema,
  type TxnResponse,
  TxnResponseSchema,
} from '../../../common/gen/rpc_pb.js';
import type { EtcdErrorName } from '../../../common/protocol/errors.ts';
import { type IdempotencyMark, prepareRange, prepareWrite } from '../../../group/prepare.ts';
import { percentEncoded } from '../../http/path.ts';
import { percentDecode } from '../../http/query.ts';
import { noneBefore, type Prefix, prefixOf } from '../../locks/keys.ts';
import { type Call, type GroupResponse, sendRequest } from '../../routing/call.ts';
import { Refusal } from '../../routing/problems.ts';
import { compareOf, deleteOp } from '../../txn-parts.ts';
import { preferredKey } from '../locks/preferences.ts';

export type WriteOp =
  | { readonly case: 'deleteRange'; readonly value: DeleteRangeRequest }
  | { readonly case: 'txn'; readonly value: TxnRequest };

interface Fence {
  readonly text: string;
  readonly prefix: Prefix;
  readonly token: bigint;
}

/**
 * Excludes U+FFFD, which workerd substitutes for invalid UTF-8, because the original name is then
 * lost.
 */
const fencePattern = /^([^\s\p{C}\ufffd]+)=([1-9]\d{0,15})$/u;

/** Throws Refusal for a malformed fence. */
export function fenceOf({ headers }: Request): Fence | null {
  const text = headers.get('kv-fence');
  if (text === null) return null;
  const [, lock = '', token = ''] = fencePattern.exec(text) ?? [];
  const name = percentDecode(percentEncoded(lock), false);
  if (name !== null && name.length > 0)
    return { text, prefix: prefixOf(name), token: BigInt(token) };
  const detail =
    'KV-Fence must be {lock}={token}: the percent-encoded lock name and its fencing token';
  throw new Refusal('bad-request', detail);
}

/** Sends a write, with a fence if the request has one. `ttls` apply to the puts of a transaction. */
export async function sendWrite<D extends DescMessage>(
  call: Call,
  op: WriteOp,
  check: () => EtcdErrorName | null,
  response: D,
  idempotency: IdempotencyMark | null,
  ttls: { put: number; ttlMs: bigint }[] = [],
): Promise<GroupResponse<MessageShape<D>>> {
  const commandOf = (write: WriteOp) =>
    write.case === 'txn' && ttls.length > 0
      ? ({ case: 'update', value: { txn: write.value, ttls } } as const)
      : write;
  const fence = await fenceFor(call, idempotency);
  if (fence === null)
    return sendRequest(call, prepareWrite(commandOf(op), check, idempotency), response);
  const txn = fence.around(op);
  const checkBoth = () => check() ?? checkNewTxn(txn);
  const prepared = prepareWrite(commandOf({ case: 'txn', value: txn }), checkBoth, idempotency);
  const data = await sendRequest(call, prepared, TxnResponseSchema);
  return { ...data, message: fence.unwrap(data.message, data.headers) as MessageShape<D> };
}

interface Fencing {
  /** Returns a transaction that runs `op` only while the token holds the lock. */
  around(op: WriteOp): TxnRequest;
  /** Extracts the response to `op`. Throws Refusal if the token did not hold the lock. */
  unwrap(response: TxnResponse, headers: Readonly<Record<string, string>>): unknown;
}

/** Returns null if the request has no fence. */
export async function fenceFor(
  call: Call,
  idempotency: IdempotencyMark | null,
): Promise<Fencing | null> {
  const fence = fenceOf(call.request);
  if (fence === null) return null;
  const { prefix, token } = fence;
  const key = preferredKey(call.request, prefix) ?? (await keyOfToken(call, fence));
  // A retried write may have succeeded while the lock was held. The state machine then returns the
  // stored result.
  if (key === null && idempotency === null) throw fencedOut(fence, {});
  const compare = [
    compareOf(key ?? prefix.key, 'createRevision', token),
    noneBefore(prefix, token),
  ];
  return {
    around: (op) => create(TxnRequestSchema, { compare, success: [operationOf(op)] }),
    unwrap({ succeeded, responses }, headers) {
      if (!succeeded) throw fencedOut(fence, headers);
      return responses[0]?.response.value;
    },
  };
}

/**
 * Returns the holder's key, which was created at the revision `token`, or null if there is none. No
 * other key of the lock is ever created at that revision, and the transaction checks that the key
 * still exists.
 */
async function keyOfToken(call: Call, { prefix, token }: Fence): Promise<Uint8Array | null> {
  const range = create(RangeRequestSchema, {
    ...prefix,
    minCreateRevision: token,
    maxCreateRevision: token,
    limit: 1n,
    keysOnly: true,
  });
  const data = await sendRequest(call, prepareRange(range), RangeResponseSchema, {
    withoutCount: true,
  });
  return data.message.kvs[0]?.key ?? null;
}

function operationOf(op: WriteOp): RequestOp {
  return op.case === 'deleteRange'
    ? deleteOp(op.value)
    : create(RequestOpSchema, { request: { case: 'requestTxn', value: op.value } });
}

function fencedOut({ text, token }: Fence, headers: Readonly<Record<string, string>>): Refusal {
  const detail = `${text.slice(0, 200)}: this token does not hold the lock`;
  return new Refusal('fenced-out', detail, { headers, extras: { token: Number(token) } });
}
