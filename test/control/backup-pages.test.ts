/** The tenants of a backup round share the pages of an R2 listing. */
import { describe, expect, test } from 'vitest';
import { R2Files } from '../../src/backup/r2.ts';
import { FolderPages } from '../../src/control/backups/folder-pages.ts';
import { Bucket, type Deployment, hour } from '../sim/disaster.ts';
import { captureLog, deployed, put, read } from './recovery.ts';

const log = captureLog();

test.each([1, 2, 3, 7, 1_000])('pages of %i files show each folder whole', async (pageSize) => {
  // This is the order of the tenants' names, which differs from that of their files.
  const folders = ['default', 'a', 'a-1', 'a0._1f', 'a1', 'b', 'z', 'zz', 'a._2e'];
  const names = folders.flatMap((folder, at) =>
    Array.from({ length: (at + 1) % 4 }, (_, n) => `${folder}/${n}`),
  );
  const bucket = new Bucket(
    [...names, '_registry/0', 'a0', 'é'].map((name) => [name, new Uint8Array()]),
  );
  bucket.pageSize = pageSize;
  const pages = new FolderPages();
  const check = async (folder: string) => {
    const { files } = await pages.list(new R2Files(bucket.binding()), folder);
    expect(files.map(({ name }) => name)).toEqual(bucket.names(`${folder}/`));
  };
  for (const folder of folders) await check(folder);
  await Promise.all(folders.map(check));
});

describe('a round', { tags: 'long' }, () => {
  /** A round saves four tenants at once, so z has to wait for these. */
  const first = ['a', 'b', 'c', 'd'];
  const all = [...first, 'z'];
  const nextRound = (site: Deployment) => site.world.pass(24 * hour);
  const backupsOf = ({ bucket }: Deployment, name: string) =>
    bucket.names(`${name}/`).filter((file) => file.endsWith('.snapshot'));

  async function backedUp() {
    const site = await deployed(all, { BACKUP_EVERY: '1d', BACKUP_KEEP: '1 daily' });
    site.bucket.pageSize = 1_000;
    await site.backUp();
    await nextRound(site);
    return site;
  }

  function addExpired(site: Deployment, name: string) {
    const [newest = ''] = backupsOf(site, name);
    const expired = newest.replace('2027', '2026');
    site.bucket.objects.set(expired, site.bucket.objects.get(newest) as Uint8Array);
    return { newest, expired };
  }

  /** Returns the round's calls for tenants' files. `meanwhile` runs after the page is read, and before z's turn. */
  async function callsOfRound(site: Deployment, meanwhile?: () => unknown) {
    const calls: string[] = [];
    let change: Promise<unknown> | undefined;
    if (meanwhile) for (const name of first) await put(site, name, 'changed');
    site.bucket.before = async (operation, key) => {
      if (!key.startsWith('_')) calls.push(`${operation} ${key.split('/')[0]}`.trim());
      if (!meanwhile || operation !== 'put' || !/^[a-d]\//.test(key)) return;
      change ??= Promise.resolve().then(meanwhile);
      await change;
    };
    await nextRound(site);
    await change;
    return calls;
  }

  test('lists idle tenants once, and no more than once each if all need pruning', async () => {
    const site = await backedUp();
    expect(await callsOfRound(site)).toEqual(['list']);
    const kept = all.map((name) => addExpired(site, name).newest);
    const calls = await callsOfRound(site);
    expect(calls.filter((call) => call.startsWith('list'))).toHaveLength(all.length);
    expect(all.flatMap((name) => backupsOf(site, name))).toEqual(kept);
  });

  test('replaces a backup that was deleted during the previous round', async () => {
    const site = await backedUp();
    await callsOfRound(site, () => site.bucket.objects.delete(String(backupsOf(site, 'z')[0])));
    expect(await callsOfRound(site)).toContain('put z');
    expect(backupsOf(site, 'z')).toHaveLength(1);
  });

  test('keeps an expired backup that a deletion has made the only one, until it has a new one', async () => {
    const site = await backedUp();
    const { newest } = addExpired(site, 'z');
    const calls = await callsOfRound(site, () => site.bucket.objects.delete(newest));
    expect(calls.filter((call) => /(put|delete) z/.test(call))).toEqual(['put z', 'delete z']);
  });

  test('keeps a slow manual backup that finishes meanwhile', async () => {
    const site = await backedUp();
    const name = 'z/2027-01-01T000000Z.gff.r2.snapshot';
    const write = (file: string) => site.bucket.objects.set(file, new Uint8Array(1));
    write(`${name}.0001`);
    await callsOfRound(site, () => write(name));
    expect(site.bucket.names(name)).toEqual([name, `${name}.0001`]);
  });

  test('leaves both copies of a tenant that is restored meanwhile with a backup', async () => {
    const site = await backedUp();
    const { newest: backup } = addExpired(site, 'z');
    await callsOfRound(site, () =>
      site.request('POST', '/admin/tenants/z/restore', { backup, replace: true }),
    );
    expect(backupsOf(site, 'z')).toEqual([backup, expect.any(String)]);
    await nextRound(site);
    const { id } = await site.must('GET', '/admin/tenants/z');
    expect(backupsOf(site, `z.${id}`)).toHaveLength(1);
    expect(await read(site, 'z')).toBe('z');
  });

  test('brings back nothing of a tenant that is erased meanwhile', async () => {
    const site = await backedUp();
    await put(site, 'z', 'changed');
    await callsOfRound(site, () => site.request('POST', '/admin/erasures', { id: 'z' }));
    expect([await read(site, 'z'), site.bucket.names('z/')]).toEqual([404, []]);
  });

  test('fails only one tenant when a page stalls', async () => {
    const site = await backedUp();
    site.bucket.before = (operation, key) => {
      if (operation !== 'list' || key !== '') return;
      site.bucket.before = () => {};
      return new Promise(() => {});
    };
    await nextRound(site);
    expect(log.filter((line) => line.startsWith('backup of'))).toEqual([
      expect.stringMatching(/^backup of a .*listing/),
    ]);
  });
});
