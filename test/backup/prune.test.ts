/** The names of backups, and which files pruning deletes. */
import { expect, it } from 'vitest';
import { prune } from '../../src/backup/prune.ts';
import { backupsIn, chainOf, folderOf, nameOf, partsNamed } from '../../src/backup/saved.ts';
import { parseRule, type Rule } from '../../src/common/settings/settings.ts';

const hour = 3_600_000;
const day = 24 * hour;
const now = Date.parse('2026-12-22T12:30:00Z');
const filesOf = (...names: string[]) => names.map((name, at) => ({ name, bytes: at + 1 }));
const named = (atMs: number, revision: number, group?: string, since: number | null = null) =>
  nameOf('acme', { atMs, revision, group, since });

/** The deleted files, in order. */
async function pruned(names: string[], rule: string | null, isLocked = (_: string) => false) {
  const deleted: string[] = [];
  const remove = async (batch: readonly string[]) => {
    if (batch.some(isLocked)) throw new Error('locked');
    deleted.push(...batch);
  };
  await prune({ remove }, filesOf(...names), rule === null ? null : (parseRule(rule) as Rule), now);
  return deleted;
}

it('a name holds the tenant, the time, the group and the revision', () => {
  const id = { atMs: now, group: '00ff', revision: 181, since: null };
  const name = nameOf(folderOf({ name: 'acme', id: '_1' }), id);
  expect(name).toBe('acme._1/2026-12-22T123000Z.g00ff.r181.snapshot');
  expect(backupsIn(filesOf(name))).toEqual([{ ...id, name, bytes: 1, parts: [name] }]);
});

it('the names of version 0.1.0 are still read', () => {
  const full = 'acme/2026-12-22T010000Z.r181.snapshot';
  const next = 'acme/2026-12-22T020000Z.r190.since-2026-12-22T010000Z.snapshot';
  const all = backupsIn(filesOf(full, `${full}.0001`, next));
  expect(chainOf(all, all[0] as never)).toMatchObject([
    { revision: 181, parts: [`${full}.0001`, full] },
    { revision: 190, parts: [next] },
  ]);
});

it('a backup is finished once it has its last part', () => {
  const name = named(now, 5);
  const [second, first] = [`${name}.0002`, `${name}.0001`];
  expect(backupsIn(filesOf(second, first, `${name}.partial`, 'acme/notes.txt'))).toEqual([]);
  const [whole] = backupsIn(filesOf(second, name, first));
  expect(whole).toMatchObject({ bytes: 6, parts: [first, second, name] });
  expect(partsNamed(filesOf(second, name, first), name)).toEqual([first, second, name]);
  expect(partsNamed(filesOf('mine', 'mine.txt', 'mine.0001'), 'mine')).toEqual([
    'mine.0001',
    'mine',
  ]);
  expect(partsNamed(filesOf(first), name)).toEqual([]);
});

it('an incremental backup keeps the backups that it builds on', async () => {
  const oldest = named(now - 3 * day, 5, 'a');
  const needed = [named(now - 2 * day, 6, 'a'), named(now - day, 7, 'a', now - 2 * day)];
  needed.push(named(now, 8, 'a', now - day));
  expect(await pruned([oldest, ...needed], '1 hourly')).toEqual([oldest]);
  const broken = backupsIn(filesOf(oldest, named(now - 2 * day, 6, 'b'), ...needed.slice(1)));
  expect(chainOf(broken, broken[0] as never)).toBe('broken');
});

it.each([
  ['another group', 'a', 'b', 500],
  ['a group, after version 0.1.0', undefined, 'b', 500],
  ['the same group, rolled back', 'a', 'a', 1],
  ['an empty tenant, both from version 0.1.0', undefined, undefined, 1],
])('the last backup of lost data is not displaced by %s', async (_, lost, next, revision) => {
  const before = [named(now - 4 * hour, 99, lost), named(now - 3 * hour, 100, lost)];
  const after = [named(now - 2 * hour, revision, next), named(now - hour, revision + 1, next)];
  expect(await pruned([...before, ...after], '1 daily')).toEqual([before[0], after[0]]);
});

it('a backup that cannot be restored displaces none that can', async () => {
  const good = named(now - 3 * hour, 5, 'a');
  const orphan = named(now - hour, 7, 'a', now - 2 * hour);
  const gap = named(now, 8, 'a');
  expect(await pruned([good, orphan, gap, `${gap}.0002`], '1 daily')).toEqual([orphan]);
});

it('abandoned uploads are deleted after a day', async () => {
  const old = named(now - 25 * hour, 5);
  const young = named(now - hour, 6);
  const left = [`${named(now - 26 * hour, 4)}.0001`, `${old}.partial`];
  const others = [old, `${young}.partial`, `${young}.0001`, 'acme/mine.partial'];
  expect(await pruned([...left, ...others], null)).toEqual(left);
});

it('the last part of an old backup is deleted first', async () => {
  const [old, young] = [named(now - 3 * day, 5), named(now, 6)];
  const names = [`${old}.0001`, young, old, `${old}.0002`, `${young}.0001`];
  expect(await pruned(names, '1 daily')).toEqual([old, `${old}.0001`, `${old}.0002`]);
});

it('a locked backup keeps its base, and does not protect other backups', async () => {
  const base = named(now - 4 * day, 5, 'a');
  const locked = named(now - 3 * day, 6, 'a', now - 4 * day);
  const other = named(now - 2 * day, 7, 'a');
  const names = [base, locked, other, named(now, 8, 'a')];
  expect(await pruned(names, '1 daily', (name) => name === locked)).toEqual([other]);
});

it('pruning stops if the bucket forbids deletes, or if its time runs out', async () => {
  const listing = filesOf(...Array.from({ length: 50 }, (_, n) => named(now - n * day, 1)));
  const rule = parseRule('1 daily') as Rule;
  const forbidden = { remove: () => Promise.reject(new Error('AccessDenied')) };
  expect(await prune(forbidden, listing, rule, now)).toEqual(Array(3).fill('AccessDenied'));
  let deletes = 0;
  const remove = async () => {
    deletes += 1;
  };
  await prune({ remove }, listing, rule, now, () => deletes < 7);
  expect(deletes).toBe(7);
});
