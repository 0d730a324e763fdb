/** WordHash depends only on the bytes and their order. */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { WordHash } from '../../src/kv/common/word-hash.ts';

function hashOf(...pieces: readonly Uint8Array[]): string {
  const hash = new WordHash();
  for (const piece of pieces) hash.addBytes(piece);
  return hash.digest();
}

test('the hash does not depend on how the bytes are split', async () => {
  await fc.assert(
    fc.property(fc.array(fc.uint8Array({ maxLength: 11 })), (pieces) => {
      expect(hashOf(...pieces)).toBe(hashOf(new Uint8Array(pieces.flatMap((piece) => [...piece]))));
    }),
  );
});

test('one wrong byte changes both halves of the hash', async () => {
  const anyBytes = fc.uint8Array({ minLength: 1, maxLength: 40 });
  await fc.assert(
    fc.property(anyBytes, fc.nat(), fc.integer({ min: 1, max: 255 }), (bytes, at, change) => {
      const wrong = bytes.map((byte, index) =>
        index === at % bytes.length ? byte ^ change : byte,
      );
      const [right, other] = [hashOf(bytes), hashOf(wrong)];
      expect(other.slice(0, 8)).not.toBe(right.slice(0, 8));
      expect(other.slice(8)).not.toBe(right.slice(8));
    }),
  );
});

test('trailing zeros change the hash', () => {
  const hashes = Array.from({ length: 20 }, (_, length) => hashOf(new Uint8Array(length)));
  expect(new Set(hashes).size).toBe(20);
});

test('a copy continues independently of the original', () => {
  const hash = new WordHash();
  hash.addBytes(Uint8Array.of(1, 2));
  const copy = hash.copy();
  hash.addBytes(Uint8Array.of(9));
  copy.addBytes(Uint8Array.of(3));
  expect(copy.digest()).toBe(hashOf(Uint8Array.of(1, 2, 3)));
});

test('ASCII text has the same hash as its bytes', async () => {
  await fc.assert(
    fc.property(fc.uint8Array(), fc.string({ unit: 'binary-ascii' }), (before, text) => {
      const hash = new WordHash();
      hash.addBytes(before);
      hash.addText(text);
      expect(hash.digest()).toBe(hashOf(before, new TextEncoder().encode(text)));
    }),
  );
});
