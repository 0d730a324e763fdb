/**
 * An ordinary key under a lock's name blocks the lock, as in etcd. `/v1` names such a key, but never
 * shows its value as an owner, and never changes it on a holder's behalf. It omits the key's lease too,
 * because clients release a lock by revoking that lease.
 */
import type { KeyValue } from '../../../common/gen/mvcc_pb.js';
import { utf8Text } from '../../http/query.ts';
import { keyText } from '../keys/item.ts';

/** Returns null if `kv`, which is under `{name}/`, belongs to one of the lock's clients. */
export function blockerOf(name: Uint8Array, { key, lease }: KeyValue) {
  const ending = utf8Text(key.subarray(name.length + 1));
  // The npm package etcd3 writes the lease ID in decimal.
  const isClient = lease !== 0n && (ending === lease.toString(16) || ending === String(lease));
  return isClient ? null : keyText(key);
}

export function blockedText(key: string, hasLease: boolean): string {
  const what = hasLease ? 'does not belong to this lock' : 'has no lease';
  return `the key ${key.slice(0, 200)} ${what}, and blocks the lock until it is deleted; rename the lock so that no other keys are under its name`;
}
