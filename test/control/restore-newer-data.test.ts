/** A recovery must find the newest data, even if a clock was wrong or an earlier recovery has failed. */
import { expect, test } from 'vitest';
import { correctDates, orderOf, orderWarning } from '../../src/backup/order.ts';
import { expiredChains, prune } from '../../src/backup/prune.ts';
import { backupsIn } from '../../src/backup/saved.ts';
import { type Deployment, hour, minute } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { after, captureLog, create, deployed, issue, open, put, read } from './recovery.ts';

captureLog();

const nowMs = 100 * hour;

function parse(name: string) {
  const [hours, revision, group = 'a'] = name.split(':');
  return { name, group, atMs: Number(hours) * hour, revision: Number(revision) };
}

/** Each backup is its date in hours, its revision, and optionally its group. The time is 100. */
test.for([
  ['a future date with a lower revision', '109:5 99:9 98:7', '', '99:9 98:7 109:5'],
  ['a future date with the highest revision', '109:9 99:5', '', '109:9 99:5'],
  ['equal revisions', '109:5 99:5', '', '109:5 99:5'],
  ['a past date, if the registry names the other', '99:5 98:9 97:2', '98:9', '98:9 99:5 97:2'],
  ['a rolled-back directory', '99:5 98:9', '99:5', '99:5 98:9'],
  ['a rollback, and then a fast clock', '109:6 99:5 98:9', '', '109:6 99:5 98:9'],
  ['a slow clock during the recovery', '103:9 102:7 99:5', '', '103:9 102:7 99:5'],
  ['a recovery from a future backup', '109:5 99:1e12:b', '', '99:1e12:b 109:5'],
  [
    'a recovery from a backup whose date has passed',
    '99:5 98:1e12:b 97:5',
    '',
    '98:1e12:b 99:5 97:5',
  ],
  ['an empty start after a recovery', '99:5 98:1e12:b', '98:1e12:b', '99:5 98:1e12:b'],
  ['an empty start, and then a fast clock', '109:6 99:5 98:1e12:b', '', '109:6 99:5 98:1e12:b'],
  ['an empty start with a fast clock', '109:5 98:9:b', '', '109:5 98:9:b'],
  ['a recorded empty start with a fast clock', '109:5 98:1e12:b', '109:5', '109:5 98:1e12:b'],
] as const)('the order of backups: %s', ([, byDate, recorded, expected]) => {
  const all = byDate.split(' ').map(parse);
  const order = orderOf(all, nowMs, recorded ? parse(recorded) : undefined);
  expect(all.toSorted(order).map(({ name }) => name)).toEqual(expected.split(' '));
});

test.for([
  ['99:5 98:1e12:b', 'has a higher revision'],
  ['99:5 98:5', 'no warning'],
  ['99:6 98:5', 'no warning'],
] as const)('the first of %s: %s', ([byDate, expected]) => {
  const all = byDate.split(' ').map(parse);
  const warning = orderWarning(all[0] as (typeof all)[0], all);
  expect(warning ?? 'no warning').toContain(expected);
});

async function runRound(site: Deployment): Promise<void> {
  await site.must('POST', '/admin/backups');
  await site.world.pass(minute);
}

async function misdateBackups(lost: Deployment): Promise<void> {
  await lost.backUp();
  const setClock = async (aheadMs: number) => {
    Date.now = () => Math.floor(lost.world.now) + aheadMs;
    for (const group of lost.groups.values()) {
      group.skew(1, aheadMs);
      group.evictIdle();
    }
    beginIsolate();
    await lost.backUp();
  };
  await setClock(9 * hour);
  await runRound(lost);
  await setClock(0);
}

/** The first backups are nine hours fast. After the correction, a write and a suspension are saved. */
async function withMisdatedBackups() {
  const lost = await deployed(['acme', 'leaver']);
  await misdateBackups(lost);
  await put(lost, 'acme', 'later');
  await lost.must('PATCH', '/admin/tenants/leaver', { state: 'suspended' });
  await runRound(lost);
  return lost;
}

async function stateOf(site: Deployment) {
  return [await read(site, 'acme'), (await site.must('GET', '/admin/tenants/leaver')).state];
}

test.for([0, 10])(
  'a recovery prefers newer data to a misdated backup, after the server has been idle for %i hours',
  { tags: 'long' },
  async (hours) => {
    const lost = await withMisdatedBackups();
    const files = lost.bucket.names('');
    await lost.world.pass(hours * hour);
    const next = after(lost);
    expect(await next.restore()).toMatchObject({ incomplete: false });
    expect(await stateOf(next)).toEqual(['later', 'suspended']);
    expect(next.bucket.names('')).toEqual(expect.arrayContaining(files));
  },
);

test.for([false, true])(
  'a misdated backup loses although its date passes after the loss (without a registry: %s)',
  { tags: 'long' },
  async (without_registry) => {
    const lost = await withMisdatedBackups();
    if (without_registry)
      for (const name of lost.bucket.names('_registry/')) lost.bucket.objects.delete(name);
    lost.world.now += 10 * hour;
    const next = after(lost);
    const report = await next.restore({ without_registry });
    expect(JSON.stringify(report)).not.toContain('was chosen although');
    expect(await stateOf(next)).toEqual(['later', without_registry ? 'active' : 'suspended']);
  },
);

test('a correction orders equal revisions, and is pruned with its backup', async () => {
  const [misdated, higher, newest] = ['090000Z.ga.r5', '100000Z.ga.r6', '010000Z.ga.r5'].map(
    (end) => `acme/2027-01-01T${end}.snapshot`,
  ) as [string, string, string];
  const listing = [misdated, higher, newest].map((name) => ({ name, bytes: 1 }));
  const write = async (name: string) => void listing.push({ name, bytes: 1 });
  for (const _run of [1, 2]) await correctDates({ write }, listing, newest);
  const correction = `${misdated}.before-2027-01-01T010000Z`;
  expect(listing.slice(3)).toEqual([{ name: correction, bytes: 1 }]);
  const [all, laterMs] = [backupsIn(listing), Date.parse('2027-02-01')];
  const names = all.toSorted(orderOf(all, laterMs)).map(({ name }) => name);
  expect(names).toEqual([higher, newest, misdated]);
  const removed: string[] = [];
  const remove = async (batch: readonly string[]) => void removed.push(...batch);
  await prune({ remove }, listing, [[1, 'daily']], laterMs);
  expect(removed).toEqual([newest, misdated, correction]);
  // Without the higher revision, the misdated backup has the latest date, but does not displace the newest.
  const rest = listing.filter(({ name }) => name !== higher);
  expect(expiredChains(rest, [[1, 'daily']], laterMs)).toEqual([]);
});

test('a recovery warns if a backup of version 0.12.0 may be misdated or rolled back', {
  tags: 'long',
}, async () => {
  const lost = await withMisdatedBackups();
  for (const name of lost.bucket.names(''))
    if (name.includes('.before-')) lost.bucket.objects.delete(name);
  const at = new Date(lost.world.now).toISOString();
  lost.world.now += 10 * hour;
  const next = after(lost);
  const { warnings } = await next.must('POST', '/admin/restore', { dry_run: true });
  expect(warnings).toEqual([expect.stringContaining('has a higher revision')]);
  await next.restore({ at });
  expect(await stateOf(next)).toEqual(['later', 'suspended']);
});

test.for([0, 10])(
  'later recoveries prefer new data to the misdated backup that the first one used, %i hours later',
  { tags: 'long' },
  async (hours) => {
    let site = await deployed(['acme']);
    await site.backUp();
    const { objects } = site.bucket;
    const [name = ''] = site.bucket.names('acme/');
    const date = new Date(site.world.now + 9 * hour).toISOString().slice(0, 19).replaceAll(':', '');
    objects.set(name.replace(/\/.*Z/, `/${date}Z`), objects.get(name) as Uint8Array);
    objects.delete(name);
    let before = 'acme';
    for (const value of ['second', 'third', 'fourth']) {
      const { deployment } = await site.must('GET', '/admin/backups/status');
      if (value === 'fourth') site.world.now += hours * hour;
      site = after(site);
      await site.restore({ deployment });
      expect(await read(site, 'acme')).toBe(before);
      await put(site, 'acme', value);
      await site.world.pass(minute);
      await runRound(site);
      before = value;
    }
  },
);

test('a misdated backup does not bring back a revoked token', { tags: 'long' }, async () => {
  const lost = await deployed(['acme']);
  const [revoked, kept] = [await issue(lost, 'acme'), await issue(lost, 'acme')];
  await misdateBackups(lost);
  await lost.must('DELETE', `/t/acme/v1/tokens/${revoked.id}`);
  await runRound(lost);
  const misdated = lost.bucket.names('_registry/').at(-1) as string;
  for (const name of lost.bucket.names(misdated.slice(0, 23))) lost.bucket.objects.delete(name);
  lost.world.now += 10 * hour;
  const next = after(lost);
  await next.restore();
  expect(await read(next, 'acme', kept.token)).toBe('acme');
  expect(await read(next, 'acme', revoked.token)).toBe(401);
});

test('a misdated backup is used if all newer ones are damaged', { tags: 'long' }, async () => {
  const lost = await withMisdatedBackups();
  const names = lost.bucket.names('acme/').filter((name) => name.endsWith('.snapshot'));
  for (const name of names.slice(0, -1)) lost.bucket.corrupt(name);
  const next = after(lost);
  expect(await next.restore()).toMatchObject({ incomplete: true, counts: { failed: 0 } });
  expect(await read(next, 'acme')).toBe('acme');
});

/** A read has created the group, and an unreachable slot keeps the recovery from removing it. */
async function withFailedTenant(hasGeneratedId = false) {
  const vars = { ...open, MEMBERS: '3' };
  const lost = await deployed(['acme'], vars);
  if (hasGeneratedId) {
    await lost.must('DELETE', '/admin/tenants/acme?purge=1');
    await create(lost, 'acme');
  }
  await lost.backUp();
  const failed = after(lost, vars);
  expect(await read(failed, 'acme')).toBe(404);
  failed.group('acme').refuse = ({ to }) => to === 5;
  expect(await failed.restore()).toMatchObject({ counts: { restored: 0, skipped: 0 } });
  return { failed, files: lost.bucket.names('acme'), vars };
}

test.for([false, true])(
  'a failed tenant that accepts writes is backed up (generated ID: %s)',
  { tags: 'long' },
  async (hasGeneratedId) => {
    const { failed, files, vars } = await withFailedTenant(hasGeneratedId);
    await put(failed, 'acme', 'later');
    await failed.world.pass(3 * hour);
    const { deployment } = await failed.must('GET', '/admin/backups/status');
    const next = after(failed, vars);
    await next.restore({ deployment });
    expect(await read(next, 'acme')).toBe('later');
    expect(next.bucket.names('acme')).toEqual(expect.arrayContaining(files));
  },
);

test.for([false, true])(
  'the empty group of a failed tenant is not backed up (generated ID: %s)',
  { tags: 'long' },
  async (hasGeneratedId) => {
    const { failed, files, vars } = await withFailedTenant(hasGeneratedId);
    await failed.world.pass(3 * hour);
    expect(failed.bucket.names('acme')).toEqual(files);
    const { deployment } = await failed.must('GET', '/admin/backups/status');
    const next = after(failed, vars);
    await next.restore({ deployment });
    expect(await read(next, 'acme')).toBe('acme');
  },
);
