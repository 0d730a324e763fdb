/** The encryption of tokens in backups, with the real WebCrypto. */
import { expect, test } from 'vitest';
import { BackupSecret } from '../../src/backup/secret.ts';

test('only the same secret and owner decrypt, and any change is noticed', {
  tags: 'long',
}, async () => {
  const [secret, other] = [await BackupSecret.derive('hush'), await BackupSecret.derive('Hush')];
  const plain = new TextEncoder().encode('a signing key');
  const encrypted = await secret.encrypt('acme', plain);
  // Stored backups depend on these bytes.
  expect(Buffer.from(encrypted).toString('base64')).toBe(
    'Q7O3a3zHuZ73o/uhpUjbrD6N+zB2jqasKtCfoHVgD5VKYtVFJBUUkmJLrFH3Ag6IwA==',
  );
  expect(await secret.decrypt('acme', encrypted)).toEqual(plain);
  expect(await other.decrypt('acme', encrypted)).toBe('wrong-secret');
  expect(await secret.decrypt('shop', encrypted)).toBe('corrupt');
  const changed = encrypted.map((byte, at) => (at === 21 ? byte ^ 1 : byte));
  expect(await secret.decrypt('acme', changed)).toBe('corrupt');
});
