/** A Bloom filter of the stored responses' fingerprints. It spares nearly every new key a scan of their index. */
export class ResponseFilter {
  /** Each fingerprint sets two bits of one byte. */
  private readonly bits: Uint8Array;

  /** It also has room for the eighth by which the index can grow in place. */
  constructor(fingerprints: Int32Array) {
    this.bits = new Uint8Array(2 * fingerprints.length + 1_024);
    this.add(fingerprints);
  }

  get bytes(): number {
    return this.bits.length;
  }

  add(fingerprints: Int32Array): void {
    const { bits } = this;
    for (const fingerprint of fingerprints) {
      const at = this.byteOf(fingerprint);
      bits[at] = (bits[at] as number) | maskOf(fingerprint);
    }
  }

  mayHave(fingerprint: number): boolean {
    const mask = maskOf(fingerprint);
    return ((this.bits[this.byteOf(fingerprint)] as number) & mask) === mask;
  }

  private byteOf(fingerprint: number): number {
    return (fingerprint >>> 0) % this.bits.length;
  }
}

function maskOf(fingerprint: number): number {
  const mixed = Math.imul(fingerprint, 0x9e3779b1);
  return (1 << (mixed >>> 29)) | (1 << ((mixed >>> 26) & 7));
}
