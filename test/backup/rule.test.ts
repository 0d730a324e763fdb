/** Which tenants need a backup, and which backups a retention rule keeps. */
import { expect, it } from 'vitest';
import { isUpToDate, retained } from '../../src/backup/rule.ts';
import { parseRule, type Rule } from '../../src/common/settings/settings.ts';

const hour = 3_600_000;
const day = 24 * hour;
const now = Date.parse('2026-12-22T12:30:00Z');
const saved = (atMs: number, revision = 1) => ({ atMs, revision });

it.each([
  ['never saved', saved(now - day, 5), undefined, false],
  ['never reported', undefined, saved(now, 5), false],
  ['reported newer', saved(now - day, 6), saved(now, 5), false],
  // Its leader reports at most once an hour, so a change may have come after the backup.
  ['saved soon after the report', saved(now - hour, 5), saved(now, 5), false],
  ['saved long after the report', saved(now - 3 * hour, 5), saved(now, 5), true],
] as const)('isUpToDate for a tenant that was %s', (_, reported, last, same) => {
  expect(isUpToDate(reported, last)).toBe(same);
});

it('retention keeps the newest backup of each period, and the newest overall', () => {
  const all = Array.from({ length: 24 * 60 }, (_, n) => saved(now - n * hour));
  const kept = retained(all, parseRule('3 hourly, 2 daily, 2 weekly, 2 monthly') as Rule);
  expect(kept.map(({ atMs }) => new Date(atMs).toISOString().slice(0, 13))).toEqual([
    ...['2026-12-22T12', '2026-12-22T11', '2026-12-22T10'],
    ...['2026-12-21T23', '2026-12-20T23', '2026-11-30T23'],
  ]);
  expect(retained([saved(0)], parseRule('1 hourly') as Rule)).toEqual([saved(0)]);
});

it.each(['7', 'daily', '0 daily', '7 dayly', '7 daily;', '7 toString'])(
  'parseRule rejects %s',
  (text) => {
    expect(parseRule(text)).toBe('invalid');
  },
);
