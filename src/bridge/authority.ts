/**
 * Replaces an invalid `:authority` in a connection's first call. etcd's Go clients send such
 * values: `#initially=[127.0.0.1:2379]` (clientv3 3.5.0), `http://127.0.0.1:2379` (etcdctl 3.4).
 * Servers in Go accept them, but nghttp2 in Node ends the call. This file reads the bytes;
 * openings.ts handles the connections.
 */

export const preface = Buffer.from('PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n');

const headBytes = 9;
const types = { headers: 1, settings: 4 };
/** An empty SETTINGS frame, with which a server may begin too. */
export const emptySettings = Buffer.of(0, 0, 0, types.settings, 0, 0, 0, 0, 0);
const ack = 1;
const endHeaders = 4;
/** Flags for padding and priority, which change the layout. Go's clients do not use them. */
const otherLayout = 0x28;
/** The largest frame that a client may send. */
const frameBytesMax = 16_384;
/** A client may send 64 KiB and the headers of its calls before it hears anything. */
export const openingBytesMax = 128 * 1024;

/**
 * `greet`: send SETTINGS, because the client may wait for them before it calls. `rest`: no frame is
 * incomplete. `pass`: hand `heard` to gRPC.
 */
export type Step = 'wait' | 'greet' | 'rest' | 'pass';

/** The first frames of a client, after a complete preface. */
export class Opening {
  /**
   * Lacks the acknowledgement of SETTINGS that gRPC did not send: nghttp2 would call it an error.
   */
  heard: Buffer = Buffer.alloc(0);
  private at = preface.length;
  private isGreeted = false;
  private owesAck = false;
  /** Where the frame after SETTINGS begins. */
  private call: number | null = null;

  hear(data: Buffer): Step {
    this.heard = this.heard.length === 0 ? data : Buffer.concat([this.heard, data]);
    const { length } = this.heard;
    if (length < preface.length + headBytes) return 'wait';
    if (!this.isGreeted && !this.isOfGo()) return 'pass';
    const isWhole = this.readFrames();
    if (!isWhole || length > openingBytesMax) return 'pass';
    if (this.owesAck) return 'wait';
    if (this.call !== null) {
      this.heard = withHarmlessAuthority(this.heard, this.call);
      return 'pass';
    }
    if (this.at < this.heard.length) return 'wait';
    if (this.isGreeted) return 'rest';
    this.isGreeted = true;
    this.owesAck = true;
    return 'greet';
  }

  /** Go's clients send empty SETTINGS; others at least turn off server push. */
  private isOfGo(): boolean {
    return emptySettings.equals(this.heard.subarray(preface.length, preface.length + headBytes));
  }

  /** False: a frame is larger than allowed. */
  private readFrames(): boolean {
    while (this.at + headBytes <= this.heard.length) {
      const length = this.heard.readUIntBE(this.at, 3);
      const [type, flags = 0] = this.heard.subarray(this.at + 3);
      const end = this.at + headBytes + length;
      if (length > frameBytesMax) return false;
      if (end > this.heard.length) return true;
      if (this.owesAck && type === types.settings && (flags & ack) !== 0) {
        this.heard = Buffer.concat([this.heard.subarray(0, this.at), this.heard.subarray(end)]);
        this.owesAck = false;
        continue;
      }
      if (this.at > preface.length) this.call ??= this.at;
      this.at = end;
    }
    return true;
  }
}

/**
 * Changes the complete frame at `at` only if it is HEADERS with an authority that nghttp2 refuses.
 */
function withHarmlessAuthority(heard: Buffer, at: number): Buffer {
  const start = at + headBytes;
  const end = start + heard.readUIntBE(at, 3);
  const [type, flags = 0] = heard.subarray(at + 3);
  if (type !== types.headers || (flags & (endHeaders | otherLayout)) !== endHeaders) return heard;
  const block = harmless(heard.subarray(start, end));
  if (block === null || block.length > frameBytesMax) return heard;
  const head = Buffer.from(heard.subarray(at, start));
  head.writeUIntBE(block.length, 0, 3);
  return Buffer.concat([heard.subarray(0, at), head, block, heard.subarray(end)]);
}

/** The index in HPACK's static table. */
const authorityIndex = 1;
/** The characters that nghttp2 accepts. */
const isAccepted = /^[\w!$%&'()*+,.:;=[\]~-]*$/;

/**
 * Null: the block can stay as it is. The new value is as long as the old one, because both sides
 * count the length for their tables, and later calls refer to the value there.
 */
function harmless(block: Buffer): Buffer | null {
  const at = authorityAt(block);
  if (at === null) return null;
  const [length, start] = integerAt(block, at, 7);
  const end = start + length;
  if (end > block.length) return null;
  const bytes = block.subarray(start, end);
  const text = (block[at] ?? 0) >= 128 ? unpacked(bytes) : bytes.toString('latin1');
  if (text === null || isAccepted.test(text)) return null;
  const value = [lengthOf(text.length), Buffer.alloc(text.length, 'x')];
  return Buffer.concat([block.subarray(0, at), ...value, block.subarray(end)]);
}

/** Where the value of `:authority` begins: its length, then its text. */
function authorityAt(block: Buffer): number | null {
  for (let at = 0; at < block.length; ) {
    const first = block[at] ?? 0;
    // A reference into a table, or a new size for the table.
    if (first >= 128 || (first & 0xe0) === 0x20) {
      [, at] = integerAt(block, at, first >= 128 ? 7 : 5);
      continue;
    }
    const [name, afterIndex] = integerAt(block, at, first >= 64 ? 6 : 4);
    if (name === authorityIndex) return afterIndex;
    at = afterText(block, name === 0 ? afterText(block, afterIndex) : afterIndex);
  }
  return null;
}

function afterText(block: Buffer, at: number): number {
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
 * The length of a text without Huffman code. A length that needs more bytes does not fit into a
 * frame.
 */
function lengthOf(length: number): Buffer {
  if (length < 127) return Buffer.of(length);
  const rest = length - 127;
  return Buffer.of(127, (rest & 127) | 128, rest >> 7);
}

/**
 * HPACK's Huffman code: the characters by length in bits, in the order of their codes. Longer codes
 * do not occur in text.
 */
const characters: Readonly<Record<number, string>> = {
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

/** Null: a character is not among `characters`. */
function unpacked(bytes: Buffer): string | null {
  let text = '';
  let code = 0;
  let bits = 0;
  /** The first code of this many bits. */
  let first = 0;
  for (let n = 0; n < bytes.length * 8; n += 1) {
    code = code * 2 + (((bytes[n >> 3] ?? 0) >> (7 - (n & 7))) & 1);
    bits += 1;
    first *= 2;
    const some = characters[bits] ?? '';
    const found = some[code - first];
    first += some.length;
    if (found === undefined && bits === codeBitsMax) return null;
    if (found === undefined) continue;
    text += found;
    code = bits = first = 0;
  }
  return text;
}
