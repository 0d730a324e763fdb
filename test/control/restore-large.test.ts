// @module-tag long
/** Recoveries from a registry backup with many parts. */
import { expect, test } from 'vitest';
import { inflateBackup, nameOf } from '../../bench/app/large-backup.ts';
import { after, captureLog, deployed, read } from './recovery.ts';

captureLog();

async function afterLossOf(count: number, days: number, partBytes: number) {
  const lost = await deployed([nameOf(0)]);
  await lost.backUp();
  lost.bucket.pageSize = 1_000;
  await lost.world.settle(inflateBackup(lost.bucket, count, days, partBytes));
  return after(lost);
}

test('a backup that takes a minute to read is imported, despite restarts', async () => {
  const site = await afterLossOf(1, 400, 1);
  const parts = site.bucket.names('_registry');
  site.bucket.before = async (operation, key) => {
    if (operation === 'get' && parts.includes(key)) await site.sleep(15_000);
  };
  await site.must('POST', '/admin/restore', {});
  for (const ms of [35_000, 70_000, 150_000]) {
    await site.world.pass(ms);
    site.group('_system').stopAll();
  }
  expect(await site.must('GET', '/admin/restore')).toMatchObject({
    state: 'done',
    incomplete: false,
  });
  expect(await read(site, nameOf(0))).toBe(nameOf(0));
  expect(site.registryKeys('used/')).toHaveLength(1);
});

test.for([false, true])(
  'a dry run lists each tenant once (without_registry: %s)',
  async (without_registry) => {
    const site = await afterLossOf(300, 400, 1);
    const { bucket } = site;
    if (without_registry) for (const name of bucket.names('_registry')) bucket.objects.delete(name);
    // All copies share one empty group.
    const group = site.group.bind(site);
    site.group = (id) => group(id.replace(/^\d+/, nameOf(0)));
    const plan = (cursor?: string) =>
      site.must('POST', '/admin/restore', { dry_run: true, without_registry, cursor });
    const names: string[] = [];
    for (let cursor: string | null = '00'; cursor !== null;) {
      const calls: string[] = [];
      bucket.before = (operation) => void calls.push(operation);
      const page = await plan(cursor);
      expect(page).toMatchObject({ incomplete: false, counts: { total: 300 } });
      if (names.length > 0 && page.next_cursor) expect(calls.length).toBeLessThan(37);
      names.push(...page.items.map(({ name }: { name: string }) => name));
      cursor = page.next_cursor;
    }
    expect(names).toEqual(Array.from({ length: 300 }, (_, index) => nameOf(index)));
    expect((await plan()).next_cursor).toBe('32');
    const numbered = await plan('64');
    expect([numbered.items[0].name, numbered.next_cursor]).toEqual([nameOf(64), '96']);
    await expect(plan('e30')).rejects.toThrow(/400 cursor: must be/);
    expect(site.registryKeys()).toEqual([]);
  },
);
