/** Each key has exactly one name in the console, and each name has exactly one URL. */
import * as fc from 'fast-check';
import { expect, it } from 'vitest';
import {
  displayName,
  folderOf,
  isBelow,
  keyInHash,
  keyName,
  keyOfHash,
  movedName,
  nameOf,
  nameToBytes,
} from '../../console/core/names.ts';

it('any key survives a round trip through its name and its URL', { tags: 'long' }, async () => {
  const key = fc.oneof(
    fc.uint8Array({ maxLength: 12 }),
    fc.string({ unit: 'binary' }).map((text) => new TextEncoder().encode(text)),
  );
  await fc.assert(
    fc.property(key, (bytes) => {
      const name = nameOf(bytes);
      expect(nameToBytes(name)).toEqual(new Uint8Array(bytes));
      expect(keyOfHash(keyInHash(name))).toBe(name);
    }),
    // This character's low surrogate is also the code for a key's trailing slash.
    { examples: [[Uint8Array.from([0xf0, 0x9c, 0x90, 0xaf])]] },
  );
});

it('distinguishes a key with a trailing slash from the folder of the same name', () => {
  const key = nameOf(new TextEncoder().encode('dir/'));
  expect([key === 'dir/', displayName(key), isBelow('dir/', key)]).toEqual([false, 'dir/', true]);
  expect([keyOfHash('dir/'), keyOfHash('dir%2f')]).toEqual(['dir/', key]);
  expect(movedName(key, 'dir/', 'other/')).toBe(keyName('other/'));
});

it('displays printable characters unchanged and escapes invisible ones', () => {
  expect(displayName('\u202egpj.exe \u200d🚲 ')).toBe('\\u202egpj.exe \u200d🚲\\x20');
  expect(displayName(nameOf(Uint8Array.of(0x61, 0x2f, 0xff, 0xc3, 0xa4)))).toBe('a/\\xffä');
  expect(keyInHash('a b/ä?')).toBe('a%20b/%C3%A4%3F');
});

it.each([
  ['a', ''],
  ['a/b', 'a/'],
  ['a/b/', 'a/'],
  ['a/', ''],
  ['', ''],
  ['/', ''],
  ['/a', '/'],
])('the parent folder of %j is %j', (name, folder) => {
  expect(folderOf(name)).toBe(folder);
});
