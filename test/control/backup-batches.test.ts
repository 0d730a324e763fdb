// @module-tag long
/** A round finishes its small backups together, and takes their tenants' nightly reports along. */
import { expect, test } from 'vitest';
import { dayMs } from '../../src/common/util/parse-time.ts';
import { type Deployment, hour, minute } from '../sim/disaster.ts';
import { Application, mark } from './calls.ts';
import { captureLog, deployed, put } from './recovery.ts';

const log = captureLog();
const names = ['a', 'b', 'c'];

/** Each tenant has a backup, and two newer writes. The next round is a minute away. */
async function beforeRound() {
  const site = await deployed([], { BACKUP_EVERY: '1d', BACKUP_KEEP: '1 daily' });
  site.countsUsage = true;
  site.bucket.pageSize = 1_000;
  for (const name of names) await site.must('PUT', `/admin/tenants/${name}`, {});
  await site.backUp();
  for (const value of ['1', '2']) {
    await site.world.pass(3 * hour);
    for (const name of names) await put(site, name, value);
  }
  await site.world.pass(dayMs - (site.world.now % dayMs) - minute);
  return site;
}

const requestsOf = async (site: Deployment) =>
  (await site.must('GET', '/admin/usage?from=2027-01-01&to=2027-01-01')).items.map(
    ({ requests }: { requests: number }) => requests,
  );
const failing = async (site: Deployment) =>
  log.filter((line) => /backup of \w+ failed/.test(line)).length +
  (await site.must('GET', '/admin/tenants?attention=1')).items.length;

test('one listing after the writes shows all backups, and decides what is deleted', async () => {
  const site = await beforeRound();
  const operations: string[] = [];
  site.bucket.before = (operation, key) => {
    if (!key.startsWith('_')) operations.push(operation);
  };
  await site.world.pass(2 * minute);
  const afterReads = operations.slice(operations.lastIndexOf('get') + 1);
  expect(afterReads).toEqual(['list', 'delete', 'delete', 'delete']);
  expect(operations.filter((operation) => operation === 'get')).toHaveLength(3);
  for (const name of names)
    expect(site.bucket.names(`${name}/`)).toEqual([expect.stringMatching(/01-02T.*\.r3\./)]);
});

test('the round stores the nightly reports, so no tenant wakes for them', async () => {
  const site = await beforeRound();
  await site.world.pass(2 * minute);
  expect(await requestsOf(site)).toEqual([2, 2, 2]);
  const { items } = await site.must('GET', '/admin/tenants');
  expect(items).toMatchObject(names.map(() => ({ usage: { revision: 3 } })));
  expect(names.map((name) => site.group(name).alarmIn(1))).toEqual([null, null, null]);
  // That report also makes the next backup due.
  await site.world.pass(9 * hour);
  await put(site, 'a', '3');
  await site.world.pass(16 * hour);
  expect(site.bucket.names('a/').at(-1)).toMatch('.r4.');
});

test('tenants report at night if the round cannot save them', async () => {
  const site = await beforeRound();
  site.bucket.before = () => {
    throw new Error('denied (10003)');
  };
  await site.world.pass(6 * hour);
  expect(await requestsOf(site)).toEqual([2, 2, 2]);
});

test('a backup that is missing from the listing fails alone, and is repeated', async () => {
  const site = await beforeRound();
  const [old] = site.bucket.names('b/');
  site.bucket.before = (operation) => {
    const [, written] = site.bucket.names('b/');
    if (operation !== 'list' || !written) return;
    site.bucket.objects.delete(written);
    site.bucket.before = () => {};
  };
  await site.world.pass(minute + 2_000);
  expect(log.filter((line) => line.includes('failed'))).toEqual([
    expect.stringMatching(/backup of b failed: .* missing or incomplete/),
  ]);
  expect(site.bucket.names('b/')).toContain(old);
  await site.world.pass(5 * minute);
  for (const name of names) expect(site.bucket.names(`${name}/`).at(-1)).toMatch('.r3.');
});

test('an erasure of a backup that waits for its batch leaves neither a file nor a failure', async () => {
  const site = await beforeRound();
  let erasure: Promise<unknown> | undefined;
  site.bucket.before = async (operation, key) => {
    if (operation !== 'list' || key !== '' || site.bucket.names('b/').length < 2) return;
    erasure ??= site.request('POST', '/admin/erasures', { id: 'b' });
    await erasure;
  };
  await site.world.pass(5 * minute);
  expect(await erasure).toMatchObject({ json: { deleted_files: 2 } });
  expect([site.bucket.names('b/'), await failing(site)]).toEqual([[], 0]);
});

test('each round saves the writes of scheduled calls, although they cause no nightly report', async () => {
  const site = new Application({ BACKUP_EVERY: '1d' });
  site.countsUsage = true;
  await site.must('PUT', '/admin/tenants/acme', {});
  await site.withStore('acme', (db) =>
    db.transaction((tx) => void tx.schedule(mark, undefined, { id: 'a', every: '5h' })),
  );
  await site.backUp();
  for (let day = 0; day < 3; day += 1) {
    await site.world.pass(dayMs - (site.world.now % dayMs) - minute);
    const { usage } = await site.must('GET', '/admin/tenants/acme?fresh=true');
    await site.world.pass(5 * minute);
    expect(site.bucket.names('acme/').at(-1)).toMatch(`.r${usage.revision}.`);
  }
});
