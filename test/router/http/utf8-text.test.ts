import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { utf8Text } from '../../../src/router/http/query.ts';

const fatal = new TextDecoder('utf-8', { fatal: true, ignoreBOM: true });

function expected(bytes: Uint8Array): string | null {
  try {
    return fatal.decode(bytes);
  } catch {
    return null;
  }
}

test('decodes only valid UTF-8, including a literal replacement character', async () => {
  const text = fc
    .string({ unit: fc.constantFrom('a', 'é', '\uFFFD', '\uFEFF', '😀') })
    .map((value) => new TextEncoder().encode(value));
  const cut = fc.tuple(text, fc.nat(8)).map(([bytes, end]) => bytes.subarray(0, end));
  await fc.assert(
    fc.property(fc.oneof(text, cut, fc.uint8Array({ maxLength: 8 })), (bytes) => {
      expect(utf8Text(bytes)).toBe(expected(bytes));
    }),
    { numRuns: 2_000 },
  );
});

test('judges a long value by all its bytes, wherever its characters begin', () => {
  for (let shift = 0; shift < 4; shift++) {
    const text = 'a'.repeat(shift) + '😀'.repeat(2_000);
    const bytes = new TextEncoder().encode(text);
    expect(utf8Text(bytes)).toBe(text);
    for (const at of [0, 252, 253, 254, 255, 256, 257, bytes.length - 1])
      expect(utf8Text(bytes.with(at, 0xff))).toBeNull();
  }
});
