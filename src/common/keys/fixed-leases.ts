/**
 * A fixed lease is the lease of a key with a TTL (src/node-do/leases/README.md). Its ID has 19 decimal
 * digits: 14 for its deadline, 2 for a serial number, and 3 from a hash of its key. IDs therefore sort by
 * deadline, both as numbers and as strings. The serial number is odd if the lease has ended its key's previous one.
 */
import { WireType } from '@bufbuild/protobuf/wire';
import type { KeyValue } from '../gen/mvcc_pb.js';

export const minTtlMs = 100;
/** As for an ordinary lease in etcd. */
export const maxTtlMs = 9_000_000_000_000n;

const deadlineBase = 1e13;

/** Only the last two digits of `serial` are used. */
export function fixedLeaseId(deadline: number, key: Uint8Array, serial: number): string {
  let hash = deadline | 0;
  for (const byte of key) hash = Math.imul(hash ^ (hash >>> 15) ^ byte, 0x2c1b3c6d);
  const suffix = (serial % 100) * 1_000 + ((hash >>> 0) % 1_000);
  return `${deadlineBase + deadline}${String(suffix).padStart(5, '0')}`;
}

/** The deadline of a fixed lease, in milliseconds since the epoch. */
export function deadlineOf(id: string): number {
  return Number(id.slice(0, -5)) - deadlineBase;
}

/** Whether `fixedLeaseId` can return this ID for the key. That is true of one in 1,000 random IDs. */
export function isFixedLeaseIdOf(id: string, key: Uint8Array): boolean {
  return fixedLeaseId(deadlineOf(id), key, serialOf(id)) === id;
}

/** Like `isFixedLeaseIdOf`, but also requires a deadline that is at most the longest TTL after `time`. */
export function isPossibleLeaseOf(id: string, key: Uint8Array, time: number): boolean {
  return deadlineOf(id) - time <= maxTtlMs && isFixedLeaseIdOf(id, key);
}

export function serialOf(id: string): number {
  return Number(id.slice(-5, -3));
}

/** KeyValue is etcd's message, so the mark is a field that its schema and its JSON don't have. */
const fixedMark = { no: 1_000, wireType: WireType.Varint, data: Uint8Array.of(1) };

/** Records that the key's lease is fixed, which the ID alone does not prove. */
export function markFixed(kv: KeyValue): void {
  kv.$unknown = [fixedMark];
}

/** When the key expires, in milliseconds since the epoch, or null if it has no deadline. */
export function expiryOf({ $unknown, lease }: KeyValue): number | null {
  return $unknown?.some(({ no }) => no === fixedMark.no) ? deadlineOf(String(lease)) : null;
}
