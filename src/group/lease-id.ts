/** Lease IDs are signed 64-bit integers. Those that the router generates are positive. */
const sixtyThreeBits = 2n ** 63n - 1n;

/**
 * The highest bit puts an ID above those of fixed leases (src/common/keys/fixed-leases.ts). The lowest
 * keeps it from ending in the mark of a lock or an election (src/router/locks/kind.ts).
 */
const ordinaryBits = (1n << 62n) | 1n;

export function randomLeaseId(): bigint {
  const [bits = 0n] = crypto.getRandomValues(new BigUint64Array(1));
  return (bits & sixtyThreeBits) | ordinaryBits;
}

/** Derives a lease ID from a hash of at least 8 bytes. */
export function leaseIdFrom(hash: Uint8Array): bigint {
  const bits = new DataView(hash.buffer, hash.byteOffset).getBigUint64(0) & sixtyThreeBits;
  return bits === 0n ? 1n : bits;
}
