import { expect, test } from 'vitest';
import { RecentMap } from '../../src/common/util/recent-map.ts';

test('RecentMap evicts the least recently set entry, and only when it is full', () => {
  const map = new RecentMap<string, number>(2);
  map.set('a', 1).set('b', 2).set('a', 3);
  expect([...map]).toEqual([
    ['b', 2],
    ['a', 3],
  ]);
  map.set('c', 4);
  expect([...map.keys()]).toEqual(['a', 'c']);
});

test('stays bounded when entries are inserted on demand', () => {
  const map = new RecentMap<string, number>(2);
  expect([map.getOrInsert('a', 1), map.getOrInsert('a', 2)]).toEqual([1, 1]);
  for (const key of ['b', 'c']) map.getOrInsertComputed(key, () => 3);
  expect([...map.keys()]).toEqual(['b', 'c']);
});

test('keeps an entry that is requested on demand again and again', () => {
  const map = new RecentMap<string, number>(2);
  for (const [value, key] of ['hot', 'a', 'hot', 'b', 'hot'].entries())
    map.getOrInsertComputed(key, () => value);
  expect(map.get('hot')).toBe(0);
});
