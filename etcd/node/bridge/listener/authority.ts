/**
 * Replaces an invalid `:authority` in a connection's first call. etcd's Go clients send such
 * values: `#initially=[127.0.0.1:2379]` (clientv3 3.5.0), `http://127.0.0.1:2379` (etcdctl 3.4).
 * Servers in Go accept them, but nghttp2 in Node ends the call. This file reads the bytes;
 * handshakes.ts handles the connections.
 */

export const preface = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');

const frameHeaderBytes = 9;
const frameTypes = { headers: 1, settings: 4 };
/** An empty SETTINGS frame, with which a server may begin too. */
export const emptySettings = Buffer.of(0, 0, 0, frameTypes.settings, 0, 0, 0, 0, 0);
const ack = 1;
const endHeaders = 4;
/** Flags for padding and priority, which change the layout. Go's clients do not use them. */
const otherLayout = 0x28;
/** The largest frame that a client may send. */
const frameBytesMax = 16_384;
/** A client may send 64 KiB and the headers of its calls before it receives anything. */
export const handshakeBytesMax = 128 * 1024;

/**
 * `greet`: send SETTINGS, because the client may wait for them before it calls. `rest`: the client
 * is idle and no frame is incomplete. `pass`: hand the received bytes to gRPC.
 */
export type HandshakeAction = 'wait' | 'greet' | 'rest' | 'pass';

/** The first frames of a client, after a complete preface. */
export class HandshakeParser {
  /**
   * The bytes received so far, without the acknowledgement of our own SETTINGS. gRPC did not send
   * those, so nghttp2 would treat the acknowledgement as an error.
   */
  received: Buffer = Buffer.alloc(0);
  private at = preface.length;
  private hasSentSettings = false;
  private isAwaitingAck = false;
  /** The offset of the first frame after SETTINGS. */
  private firstCallOffset: number | null = null;

  receive(data: Buffer): HandshakeAction {
    this.received = this.received.length === 0 ? data : Buffer.concat([this.received, data]);
    const { length } = this.received;
    if (length < preface.length + frameHeaderBytes) return 'wait';
    if (!this.hasSentSettings && !this.isGoClient()) return 'pass';
    const isValid = this.readFrames();
    if (!isValid || length > handshakeBytesMax) return 'pass';
    if (this.isAwaitingAck) return 'wait';
    if (this.firstCallOffset !== null) {
      this.received = withValidAuthority(this.received, this.firstCallOffset);
      return 'pass';
    }
    if (this.at < this.received.length) return 'wait';
    if (this.hasSentSettings) return 'rest';
    this.hasSentSettings = true;
    this.isAwaitingAck = true;
    return 'greet';
  }

  /** Go's clients send empty SETTINGS; others at least turn off server push. */
  private isGoClient(): boolean {
    return emptySettings.equals(
      this.received.subarray(preface.length, preface.length + frameHeaderBytes),
    );
  }

  /** Returns false if a frame is larger than allowed. */
  private readFrames(): boolean {
    while (this.at + frameHeaderBytes <= this.received.length) {
      const length = this.received.readUIntBE(this.at, 3);
      const [type, flags = 0] = this.received.subarray(this.at + 3);
      const end = this.at + frameHeaderBytes + length;
      if (length > frameBytesMax) return false;
      if (end > this.received.length) return true;
      if (this.isAwaitingAck && type === frameTypes.settings && (flags & ack) !== 0) {
        this.received = Buffer.concat([
          this.received.subarray(0, this.at),
          this.received.subarray(end),
        ]);
        this.isAwaitingAck = false;
        continue;
      }
      if (this.at > preface.length) this.firstCallOffset ??= this.at;
      this.at = end;
    }
    return true;
  }
}

/**
 * Changes the complete frame at `at` only if it is HEADERS with an authority that nghttp2 refuses.
 */
function withValidAuthority(received: Buffer, at: number): Buffer {
  const start = at + frameHeaderBytes;
  const end = start + received.readUIntBE(at, 3);
  const [type, flags = 0] = received.subarray(at + 3);
  if (type !== frameTypes.headers || (flags & (endHeaders | otherLayout)) !== endHeaders)
    return received;
  const block = replaceInvalidAuthority(received.subarray(start, end));
  if (block === null || block.length > frameBytesMax) return received;
  const head = Buffer.from(received.subarray(at, start));
  head.writeUIntBE(block.length, 0, 3);
  return Buffer.concat([received.subarray(0, at), head, block, received.subarray(end)]);
}

/** The index in HPACK's static table. */
const authorityIndex = 1;
/** The characters that nghttp2 accepts. */
const validAuthority = /^[\w!$%&'()*+,.:;=[\]~-]*$/;

/**
 * Returns null if the block needs no change. The new value is as long as the old one, because both
 * sides use the length to size their HPACK tables, and later calls refer to that table entry.
 */
function replaceInvalidAuthority(block: Buffer): Buffer | null {
  const at = authorityAt(block);
  if (at === null) return null;
  const [length, start] = integerAt(block, at, 7);
  const end = start + length;
  if (end > block.length) return null;
  const bytes = block.subarray(start, end);
  const text = (block[at] ?? 0) >= 128 ? decodeHuffman(bytes) : bytes.toString('latin1');
  if (text === null || validAuthority.test(text)) return null;
  const value = [encodeLength(text.length), Buffer.alloc(text.length, 'x')];
  return Buffer.concat([block.subarray(0, at), ...value, block.subarray(end)]);
}

/** Returns the offset of the `:authority` value, which is a length followed by the string. */
function authorityAt(block: Buffer): number | null {
  for (let at = 0; at < block.length;) {
    const first = block[at] ?? 0;
    // This is an indexed field or a table size update.
    if (first >= 128 || (first & 0xe0) === 0x20) {
      [, at] = integerAt(block, at, first >= 128 ? 7 : 5);
      continue;
    }
    const [name, afterIndex] = integerAt(block, at, first >= 64 ? 6 : 4);
    if (name === authorityIndex) return afterIndex;
    at = skipString(block, name === 0 ? skipString(block, afterIndex) : afterIndex);
  }
  return null;
}

function skipString(block: Buffer, at: number): number {
  const [length, start] = integerAt(block, at, 7);
  return start + length;
}

/** Reads an HPACK integer and returns where it ends. Four bytes are enough for any block. */
function integerAt(block: Buffer, at: number, prefixBits: number): [value: number, end: number] {
  const full = 2 ** prefixBits - 1;
  let value = (block[at] ?? 0) & full;
  if (value < full) return [value, at + 1];
  for (let n = 0; n < 3; n += 1) {
    const byte = block[at + 1 + n] ?? 0;
    value += (byte & 127) << (7 * n);
    if (byte < 128) return [value, at + 2 + n];
  }
  return [value, block.length];
}

/**
 * Encodes the length of a string without Huffman coding. A length that needs more bytes does not
 * fit into a frame.
 */
function encodeLength(length: number): Buffer {
  if (length < 127) return Buffer.of(length);
  const rest = length - 127;
  return Buffer.of(127, (rest & 127) | 128, rest >> 7);
}

/**
 * HPACK's Huffman code: the characters by length in bits, in the order of their codes. Longer codes
 * do not occur in text.
 */
const huffmanCharacters: Readonly<Record<number, string>> = {
  5: '012aceiost',
  6: ' %-./3456789=A_bdfghlmnpru',
  7: ':BCDEFGHIJKLMNOPQRSTUVWYjkqvwxyz',
  8: '&*,;XZ',
  10: '!"()?',
  11: "'+|",
  12: '#>',
  13: '\0$@[]~',
  14: '^}',
  15: '<`{',
};
const codeBitsMax = 15;

/** Returns null if a character is not in the table above. */
function decodeHuffman(bytes: Buffer): string | null {
  let text = '';
  let code = 0;
  let bits = 0;
  /** The first code of this many bits. */
  let first = 0;
  for (let n = 0; n < bytes.length * 8; n += 1) {
    code = code * 2 + (((bytes[n >> 3] ?? 0) >> (7 - (n & 7))) & 1);
    bits += 1;
    first *= 2;
    const candidates = huffmanCharacters[bits] ?? '';
    const found = candidates[code - first];
    first += candidates.length;
    if (found === undefined && bits === codeBitsMax) return null;
    if (found === undefined) continue;
    text += found;
    code = bits = first = 0;
  }
  return text;
}
