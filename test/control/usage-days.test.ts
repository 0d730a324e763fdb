/** KEEP_USAGE_DAYS. */
import { expect, test } from 'vitest';
import { inflateBackup, nameOf } from '../../bench/app/large-backup.ts';
import { hour } from '../sim/disaster.ts';
import { after, captureLog, deployed, put } from './recovery.ts';

captureLog();

test('a short history shrinks the backup, and exports that reach beyond it warn', {
  tags: 'long',
}, async () => {
  const name = nameOf(0);
  let site = await deployed([name]);
  await site.backUp();
  await site.world.settle(inflateBackup(site.bucket, 1, 100));
  const exportFrom = async (day: string) => {
    const init = { headers: { authorization: 'Bearer secret' } };
    const reply = await site.world.settle(
      site.fetch(`/admin/usage?from=${day}&as=csv&fresh=true`, init),
    );
    const days = new TextDecoder().decode(reply?.body).match(/^2026/gm)?.length;
    return [reply?.status, days, reply?.headers.get('kv-warning')];
  };
  const recoverWith = async (days: string, writes: boolean) => {
    const { deployment } = await site.must('GET', '/admin/backups/status');
    site = after(site, { QUORATE_KEEP_USAGE_DAYS: days } as object);
    site.countsUsage = writes;
    await site.restore({ deployment });
    if (writes) await put(site, name, 'again');
    await site.world.pass(2 * hour);
  };
  await recoverWith('35d', true);
  expect(await exportFrom('2026-01-01')).toEqual([
    200,
    100,
    expect.not.stringContaining('KEEP_USAGE_DAYS'),
  ]);
  await recoverWith('35', true);
  expect(await exportFrom('2026-01-01')).toEqual([200, 35, expect.stringContaining('2026-11-28')]);
  expect(await exportFrom('2026-11-28')).toEqual([
    200,
    34,
    expect.not.stringContaining('KEEP_USAGE_DAYS'),
  ]);
  // The tenant sends no report, so only the backup is shortened.
  await recoverWith('7', false);
  await recoverWith('', false);
  expect(await exportFrom('2026-01-01')).toEqual([200, 7, expect.stringContaining('2026-12-25')]);
});
