/** Keys for tests of encrypted backups. */
import { createHash } from 'node:crypto';

export function backupKey(byte: number) {
  const bytes = Buffer.alloc(32, byte);
  const id = createHash('sha256').update(bytes).digest('hex').slice(0, 16);
  return { bytes, id, text: bytes.toString('base64') };
}

/** The ID of the key in a file's header, or `none`. This deliberately uses no code of the product. */
export function keyIdOfFile(file: Uint8Array): string {
  if (file[19] !== 3) return 'none';
  const [header = ''] = Buffer.from(file).toString('latin1', 21, 1_024).split('.');
  return JSON.parse(Buffer.from(header, 'base64url').toString()).kid;
}
