/** Decodes a JSON body in the encodings that programs and editors use. */

const utf8 = new TextDecoder('utf-8', { fatal: true, ignoreBOM: false });

/**
 * Decodes UTF-8, or UTF-16 as Windows saves it, and skips a byte order mark. Returns null for any
 * other encoding.
 *
 * JSON begins with an ASCII character and contains no zero byte, so a zero among the first two
 * bytes is half of a UTF-16 character. UTF-16 has an even number of bytes.
 */
export function decodeText(bytes: Uint8Array): string | null {
  const [first, second] = bytes;
  const isLittleEndian = (first === 0xff && second === 0xfe) || second === 0;
  const isBigEndian = (first === 0xfe && second === 0xff) || first === 0;
  try {
    if (bytes.length % 2 === 1) return utf8.decode(bytes);
    if (isLittleEndian)
      return new TextDecoder('utf-16le', { fatal: true, ignoreBOM: false }).decode(bytes);
    if (isBigEndian)
      return new TextDecoder('utf-16be', { fatal: true, ignoreBOM: false }).decode(bytes);
    return utf8.decode(bytes);
  } catch {
    return null;
  }
}
