/** Pages whose keys share prefixes in many ways, while keys are added and removed. */
import * as fc from 'fast-check';
import { expect, test } from 'vitest';
import { defaultPackedLimits } from '../../src/kv/storage/limits.ts';
import type { Page, PurgedKey, WrittenKey } from '../../src/kv/storage/page-types.ts';
import { entriesFrom, KeyPages } from '../../src/kv/storage/pages.ts';
import { createPackedTables } from '../../src/kv/storage/staging.ts';
import { NodeSql } from '../support/node-sql.ts';
import { bytes, text } from './support.ts';

const anyKey = fc.string({ unit: fc.constantFrom('a', 'b'), maxLength: 5 });

test('pages contain exactly the keys that were written and not purged', {
  tags: 'long',
}, async () => {
  await fc.assert(
    fc.property(
      fc.array(fc.dictionary(anyKey, fc.boolean(), { maxKeys: 12 }), { maxLength: 8 }),
      fc.constantFrom(30, 100, 10_000),
      (steps, pageBytesMax) => {
        const sql = new NodeSql();
        createPackedTables(sql);
        const pages = new KeyPages(sql, { ...defaultPackedLimits, pageBytesMax });
        const expected = new Map<string, number>();
        for (const [at, step] of steps.entries()) {
          const names = Object.keys(step).sort();
          const changes: (WrittenKey | PurgedKey)[] = [];
          for (const name of names) {
            const key = bytes(name);
            const past = expected.get(name);
            const latest = { rev: at + 1, sub: 0, created: 1, version: 1, lease: '', value: key };
            if (step[name]) changes.push({ key, latest: { ...latest, key }, older: [] });
            else if (past) changes.push({ key, rev: past, sub: 0, isGone: true });
          }
          pages.update(changes);
          for (const name of names)
            if (step[name]) expected.set(name, at + 1);
            else expected.delete(name);
        }
        const found: [string, number][] = [];
        for (let page = pages.before(null); page; page = pages.before((page as Page).first)) {
          const entries = [...entriesFrom(page, bytes(''))].reverse();
          found.push(...entries.map(({ key, rev }): [string, number] => [text(key), rev]));
          if (page.first.length === 0) break;
        }
        expect(found.reverse()).toEqual([...expected].sort(([a], [b]) => (a < b ? -1 : 1)));
        for (const name of ['', 'a', 'ab', 'aba', 'b', 'bb'])
          expect(pages.find(bytes(name))?.rev).toBe(expected.get(name));
        sql.close();
      },
    ),
  );
});
