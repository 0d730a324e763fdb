/**
 * The format of an encrypted file: one part of a backup (format.ts) as a JWE (RFC 7516). A256GCM encrypts the part under
 * a random key of its own, and A256KW wraps that key with the operator's (RFC 7518, sections 5.3 and 4.4).
 *
 *   line 1     "quorate-snapshot" and the format version 3
 *   line 2     the compact JWE without its ciphertext
 *   the rest   the ciphertext, in binary, because base64 would add a third
 *
 * The protected header has the key's ID and the file's directory and name, so a file cannot pose as another tenant's,
 * or as a newer one. No byte is returned before the whole file has been authenticated.
 */
import { base64Decode, base64Encode } from '@bufbuild/protobuf/wire';
import { bytesEqual, joinBytes } from '../common/util/bytes.ts';
import { BadSnapshot, encryptedStart } from './format.ts';
import { type Key, KeyError, keysName } from './keys.ts';

type Bytes = Uint8Array<ArrayBuffer>;

/** The first two lines fit into this many bytes. */
export const headBytesMax = 1024;
const [contentKeyBytes, ivBytes, tagBytes] = [32, 12, 16];
const algorithms = { alg: 'A256KW', enc: 'A256GCM' } as const;

/** The lengths are those of a wrapped key, an IV and a tag. The unused bits of a last character must be zero. */
const envelopePattern = /^([\w-]+)\.([\w-]{53}[AQgw])\.([\w-]{16})\.\.([\w-]{21}[AQgw])\n/;

export const isEncrypted = (head: Uint8Array) =>
  bytesEqual(head.subarray(0, encryptedStart.length), encryptedStart);

export async function encrypt(key: Key, name: string, part: Uint8Array): Promise<Uint8Array> {
  const { subtle } = crypto;
  const [secret, iv] = [randomBytes(contentKeyBytes), randomBytes(ivBytes)];
  const contentKey = await subtle.importKey('raw', secret, 'AES-GCM', true, ['encrypt']);
  const wrapped = await subtle.wrapKey('raw', contentKey, await wrappingKey(key), 'AES-KW');
  const fields = { ...algorithms, kid: key.id, file: boundName(name) };
  const header = base64url(utf8(JSON.stringify(fields)));
  const sealed = new Uint8Array(await subtle.encrypt(gcm(iv, header), contentKey, part as Bytes));
  const values = [new Uint8Array(wrapped), iv, new Uint8Array(), sealed.subarray(-tagBytes)];
  const envelope = utf8(`${[header, ...values.map(base64url)].join('.')}\n`);
  return joinBytes([encryptedStart, envelope, sealed.subarray(0, -tagBytes)]);
}

/** Parses the second line of an encrypted file, or returns null. The result is not authenticated. */
export function envelopeIn(head: Uint8Array) {
  const decoder = new TextDecoder();
  const text = decoder.decode(head.subarray(encryptedStart.length, headBytesMax));
  const [line = '', header = '', wrapped = '', iv = '', tag = ''] =
    envelopePattern.exec(text) ?? [];
  try {
    const fields = JSON.parse(decoder.decode(bytesOf(header))) as Record<string, unknown>;
    const { alg, enc, kid, file, crit, zip } = fields;
    // RFC 7516 requires a reader to reject extensions and compression that it does not support.
    if (alg !== algorithms.alg || enc !== algorithms.enc || crit !== undefined || zip !== undefined)
      return null;
    if (typeof kid !== 'string' || !/^[\da-f]{16}$/.test(kid)) return null;
    return { kid, file, header, wrapped, iv, tag, end: encryptedStart.length + line.length };
  } catch {
    return null;
  }
}

export const damaged = (name: string) => new BadSnapshot(`${name} is damaged, or has been altered`);

/** `readRest` returns what follows `head`, and is called only if a key fits. Throws BadSnapshot or KeyError. */
export async function decrypt(
  keys: readonly Key[],
  name: string,
  head: Uint8Array,
  readRest: () => Promise<Uint8Array[]>,
): Promise<Uint8Array> {
  const { subtle } = crypto;
  const envelope = envelopeIn(head);
  if (envelope === null) throw damaged(name);
  const { kid, file, header, wrapped, iv, tag, end } = envelope;
  const unwrap = async (key: Key) =>
    subtle.unwrapKey('raw', bytesOf(wrapped), await wrappingKey(key), 'AES-KW', 'AES-GCM', false, [
      'decrypt',
    ]);
  // Trying every key distinguishes a damaged ID from a missing key.
  const contentKey = await Promise.any(keys.map(unwrap)).catch(() => {
    if (keys.some(({ id }) => id === kid)) throw damaged(name);
    throw new KeyError(`${name} is encrypted with the key ${kid}; add that key to ${keysName}`);
  });
  const sealed = joinBytes([head.subarray(end), ...(await readRest()), bytesOf(tag)]) as Bytes;
  const part = await subtle.decrypt(gcm(bytesOf(iv), header), contentKey, sealed).catch(() => {
    throw damaged(name);
  });
  if (file !== boundName(name))
    throw new BadSnapshot(
      `${name} was written as ${file}, and opens only with that directory and name`,
    );
  return new Uint8Array(part);
}

/** A file keeps this much of its path in a copy of the destination. */
const boundName = (name: string) => name.split('/').slice(-2).join('/');

const wrappingKey = ({ bytes }: Key) =>
  crypto.subtle.importKey('raw', bytes, 'AES-KW', false, ['wrapKey', 'unwrapKey']);

const gcm = (iv: Bytes, header: string) => ({
  name: 'AES-GCM',
  iv,
  additionalData: utf8(header),
  tagLength: 8 * tagBytes,
});

const randomBytes = (length: number) => crypto.getRandomValues(new Uint8Array(length));
const utf8 = (text: string) => new TextEncoder().encode(text) as Bytes;
const base64url = (bytes: Uint8Array) => base64Encode(bytes, 'url');
const bytesOf = (base64: string) => base64Decode(base64) as Bytes;
