/**
 * The protobuf form of /v3 beside JSON (etcd/node/bridge/README.md): its content type, and for
 * streams gRPC's frames: a byte of flags, four bytes of length, the message.
 */
export const protobufType = 'application/protobuf';

export const frameHeadBytes = 5;
/**
 * The flag of a frame that ends a stream with an error, and holds its JSON. Other frames have no
 * flags.
 */
export const errorFlag = 0x80;

export function frame(flags: number, bytes: Uint8Array): Uint8Array {
  const framed = new Uint8Array(frameHeadBytes + bytes.length);
  framed.set(bytes, frameHeadBytes);
  return writeFrameHead(framed, flags, bytes.length);
}

export function frameHead(flags: number, length: number): Uint8Array {
  return writeFrameHead(new Uint8Array(frameHeadBytes), flags, length);
}

/** Writes byte by byte, because a DataView would move a small array off V8's heap. */
export function writeFrameHead<T extends Uint8Array>(into: T, flags: number, length: number): T {
  into[0] = flags;
  into[1] = length >>> 24;
  into[2] = length >>> 16;
  into[3] = length >>> 8;
  into[4] = length;
  return into;
}
