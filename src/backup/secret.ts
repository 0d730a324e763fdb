/**
 * Encrypts the parts of a backup that grant access, with AES-256-GCM under a key derived from BACKUP_SECRET
 * or from one of QUORATE_BACKUP_KEYS (src/control/backups/tokens.ts).
 *
 *   8 bytes    the fingerprint of the secret, which tells a wrong secret from corrupt data
 *   12 bytes   the nonce
 *   the rest   the ciphertext and its tag
 *
 * The nonce is an HMAC of the content. A part of a backup may be written twice, and both writes must have
 * the same checksum.
 */
import { bytesEqual, joinBytes } from '../common/util/bytes.ts';

type Bytes = Uint8Array<ArrayBuffer>;

/** The most that Cloudflare allows. The secret may be a password. */
const iterations = 100_000;
const fingerprintBytes = 8;
const nonceBytes = 12;
const encoder = new TextEncoder();

export class BackupSecret {
  private readonly cipher: CryptoKey;
  private readonly mac: CryptoKey;
  private readonly secretId: Uint8Array;

  private constructor(cipher: CryptoKey, mac: CryptoKey, secretId: Uint8Array) {
    this.cipher = cipher;
    this.mac = mac;
    this.secretId = secretId;
  }

  static async derive(text: string): Promise<BackupSecret> {
    const { subtle } = crypto;
    const password = encoder.encode(text) as Bytes;
    const base = await subtle.importKey('raw', password, 'PBKDF2', false, ['deriveBits']);
    const salt = encoder.encode('quorate-backup-secret') as Bytes;
    const kdf = { name: 'PBKDF2', hash: 'SHA-512', salt, iterations };
    const bits = await subtle.deriveBits(kdf, base, 512);
    const hmac = { name: 'HMAC', hash: 'SHA-256' };
    const [cipher, mac] = await Promise.all([
      subtle.importKey('raw', bits.slice(0, 32), 'AES-GCM', false, ['encrypt', 'decrypt']),
      subtle.importKey('raw', bits.slice(32), hmac, false, ['sign']),
    ]);
    const secretId = await subtle.sign('HMAC', mac, encoder.encode('fingerprint') as Bytes);
    return new BackupSecret(cipher, mac, new Uint8Array(secretId, 0, fingerprintBytes));
  }

  get fingerprint(): string {
    return this.secretId.toHex();
  }

  /** `owner` is authenticated, so the result cannot be moved into another tenant's backup. */
  async encrypt(owner: string, data: Uint8Array): Promise<Uint8Array> {
    const additionalData = encoder.encode(`${owner}\n`) as Bytes;
    const signed = joinBytes([additionalData, data]) as Bytes;
    const iv = new Uint8Array(await crypto.subtle.sign('HMAC', this.mac, signed), 0, nonceBytes);
    const algorithm = { name: 'AES-GCM', iv, additionalData };
    const encrypted = await crypto.subtle.encrypt(algorithm, this.cipher, data as Bytes);
    return joinBytes([this.secretId, iv, new Uint8Array(encrypted)]);
  }

  async decrypt(owner: string, data: Uint8Array): Promise<Uint8Array | 'wrong-secret' | 'corrupt'> {
    if (!bytesEqual(data.subarray(0, fingerprintBytes), this.secretId)) return 'wrong-secret';
    const start = fingerprintBytes + nonceBytes;
    const iv = data.slice(fingerprintBytes, start);
    const additionalData = encoder.encode(`${owner}\n`) as Bytes;
    const algorithm = { name: 'AES-GCM', iv, additionalData };
    return crypto.subtle.decrypt(algorithm, this.cipher, data.slice(start)).then(
      (plain) => new Uint8Array(plain),
      () => 'corrupt' as const,
    );
  }
}
