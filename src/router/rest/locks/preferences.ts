/**
 * Reads a lock's lease and waiter from the Prefer header. Older servers ignore that header, and unlike
 * a new one, it passes their CORS checks. A malformed preference is ignored (RFC 7240).
 */

import { create } from '@bufbuild/protobuf';
import { type LockWaiter, LockWaiterSchema } from '../../../common/gen/watch_pb.js';
import { protocolVersion } from '../../../common/protocol/limits.ts';
import { prepareWrite } from '../../../group/prepare.ts';
import { preferenceOf } from '../../http/accept.ts';
import { keyOf, noneBefore, type Prefix, prefixOf } from '../../locks/keys.ts';
import type { Call } from '../../routing/call.ts';
import { compareOf, deleteOp } from '../../txn-parts.ts';

export function preferredLease(request: Request): bigint | null {
  const lease = preferenceOf(request, 'lock-lease', /^-?\d{1,19}$/);
  return lease ? BigInt(lease) : null;
}

/** Returns the client's key in the lock's queue, if `lock-lease` names its lease. */
export function preferredKey(request: Request, prefix: Prefix): Uint8Array | null {
  const lease = preferredLease(request);
  return lease === null ? null : keyOf(prefix, lease);
}

/** With `lock-waiter={token}`, a client that watches a lock's prefix leaves its queue on disconnecting. */
export function waiterOf(
  { request, credentials }: Call,
  watched: Uint8Array,
): LockWaiter | undefined {
  const token = BigInt(preferenceOf(request, 'lock-waiter', /^[1-9]\d{0,15}$/) ?? 0);
  const prefix = prefixOf(watched.subarray(0, -1));
  const key = preferredKey(request, prefix);
  if (!token || !key) return undefined;
  // The key is deleted only while an older one exists, so a holder is never removed.
  const unlessFirst = { compare: [noneBefore(prefix, token)], failure: [deleteOp({ key })] };
  const success = [{ request: { case: 'requestTxn' as const, value: unlessFirst } }];
  const compare = [compareOf(key, 'createRevision', token)];
  const prepared = prepareWrite({ case: 'txn', value: { compare, success } });
  if (prepared.kind === 'refused') return undefined;
  const leave = { ...credentials, protocol: protocolVersion, op: prepared.op, mayPropose: true };
  return create(LockWaiterSchema, { token, leave });
}
