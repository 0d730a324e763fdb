/**
 * Base64 as etcd's gateway accepts it: standard or URL-safe alphabet, padded or not, with line
 * breaks anywhere. Everything else is refused. Otherwise a key that was typed as text would be
 * stored as other bytes.
 */
import { base64Decode } from '@bufbuild/protobuf/wire';

const digits = /^[A-Za-z0-9+/]*={0,2}$/;
const urlSafeDigits = /^[A-Za-z0-9_-]*={0,2}$/;

/** Returns null if `text` is not valid base64. */
export function decodeBase64(text: string): Uint8Array | null {
  const compact = text.includes('\n') || text.includes('\r') ? text.replace(/[\r\n]/g, '') : text;
  if (!digits.test(compact) && !urlSafeDigits.test(compact)) return null;
  const rest = compact.length % 4;
  // Padding fills up a group of four, or is left out completely.
  if (rest !== 0 && (rest === 1 || compact.endsWith('='))) return null;
  return base64Decode(compact);
}
