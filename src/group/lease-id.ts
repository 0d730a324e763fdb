/** Lease ids are signed 64-bit integers. Those that the router draws are positive. */
const sixtyThreeBits = 2n ** 63n - 1n;

/** Never 0: in a request 0 means "choose an id for me". */
export function randomLeaseId(): bigint {
  for (;;) {
    const [bits = 0n] = crypto.getRandomValues(new BigUint64Array(1));
    const id = bits & sixtyThreeBits;
    if (id !== 0n) return id;
  }
}

/** The same id for the same hash, which has at least 8 bytes. */
export function leaseIdFrom(hash: Uint8Array): bigint {
  const bits = new DataView(hash.buffer, hash.byteOffset).getBigUint64(0) & sixtyThreeBits;
  return bits === 0n ? 1n : bits;
}
