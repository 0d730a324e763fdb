/**
 * A hash of 64 bits over a stream of bytes, several times as fast as FNV (hashes/logical.ts), because it takes
 * four bytes at a time. How the stream is cut into pieces does not matter.
 *
 * It has two halves of 32 bits. In each half, two words never lead from one state to the same next
 * state, and neither do two states with one word. So a single wrong word always shows.
 */
const wordBytes = 4;
const fullWord = new DataView(new ArrayBuffer(wordBytes));

export class WordHash {
  private one = 0x2545f491;
  private other = 0x1b873593;
  /** The last bytes, if they do not fill a word. */
  private rest = 0;
  private restLength = 0;

  /** Another one that goes on from here. */
  copy(): WordHash {
    return Object.assign(new WordHash(), this);
  }

  addBytes(data: Uint8Array): void {
    const { length } = data;
    let at = 0;
    while (this.restLength > 0 && at < length) this.addByte(data[at++] as number);
    const end = length - ((length - at) % wordBytes);
    this.addWords(new DataView(data.buffer, data.byteOffset + at, end - at));
    for (at = end; at < length; at += 1) this.addByte(data[at] as number);
  }

  /** 16 hex digits. */
  digest(): string {
    const whole = this.copy();
    // Each byte that fills the last word says how many there are.
    const missing = wordBytes - this.restLength;
    for (let count = 0; count < missing; count += 1) whole.addByte(missing);
    const hex = (half: number) => (half >>> 0).toString(16).padStart(8, '0');
    return hex(whole.one) + hex(whole.other);
  }

  private addByte(byte: number): void {
    this.rest |= byte << (8 * this.restLength);
    this.restLength += 1;
    if (this.restLength < wordBytes) return;
    fullWord.setInt32(0, this.rest, true);
    this.rest = 0;
    this.restLength = 0;
    this.addWords(fullWord);
  }

  private addWords(words: DataView): void {
    const { byteLength } = words;
    let { one, other } = this;
    for (let at = 0; at < byteLength; at += wordBytes) {
      const word = words.getInt32(at, true);
      one = Math.imul(one ^ word, 0x2c1b3c6d);
      one ^= one >>> 15;
      other = Math.imul((other ^ (other >>> 13)) + word, 0x297a2d39);
    }
    this.one = one;
    this.other = other;
  }
}
