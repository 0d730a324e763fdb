// @module-tag long
/**
 * Crashes a tenant's replacement at a sample of its writes and calls. CRASH_POINTS=100000 tries all
 * of them.
 */
import { afterEach, beforeEach, expect, test, vi } from 'vitest';
import { Bucket, Deployment, hour, minute } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { Random } from '../support/random.ts';
import { restoreClock } from '../support/real-clock.ts';
import { testSeed } from '../support/seed.ts';
import { numberFromEnvironment, scaled } from '../support/settings.ts';

beforeEach(() => void vi.spyOn(console, 'error').mockImplementation(() => {}));
afterEach(() => {
  restoreClock();
  vi.restoreAllMocks();
  vi.unstubAllGlobals();
});

const deletedIds = async (deployment: Deployment): Promise<string[]> =>
  (await deployment.must('GET', '/admin/tenants?state=deleted&include=default')).items.map(
    ({ id }: { id: string }) => id,
  );

/** A client writes all the time while an undelete replaces `default`. Returns the number of crash points. */
async function replaceWithCrashAt(point: number): Promise<number> {
  const deployment = new Deployment(new Bucket(), { BACKUP_EVERY: '', MEMBERS: '3' });
  await deployment.must('PUT', '/v1/kv/first', '');
  const { replaced_by: second } = await deployment.must('DELETE', '/admin/tenants/default');
  await deployment.must('PUT', '/v1/kv/second', '');
  let count = 0;
  deployment.onCrashPoint = (crash) => {
    count += 1;
    if (count === point) crash();
  };
  const acknowledged: [key: string, revision: number][] = [];
  const write = async (name: string) => {
    const response = await deployment.request('PUT', `/v1/kv/${name}`, '');
    if (response?.status === 201) acknowledged.push([name, response.json.revision]);
  };
  const writing = (async () => {
    for (let at = 0; at < 8; at += 1) await deployment.sleep(6).then(() => write(`key-${at}`));
  })();
  const body = { id: 'default', replace: true };
  const replacing = deployment.request('POST', '/admin/tenants/default/undelete', body);
  const [response] = await deployment.world.settle(Promise.all([replacing, writing]));
  deployment.onCrashPoint = null;
  await deployment.world.pass(20 * minute);

  const { id } = await deployment.must('GET', '/admin/tenants/default');
  if (response?.status === 200 || response?.status === 202) expect(id).toBe('default');
  const other = id === 'default' ? second : 'default';
  expect(await deletedIds(deployment)).toEqual([other]);
  expect(deployment.newestOf(other)?.settings).toMatchObject({
    closed: 'TenantDeleted',
    replacedBy: id,
  });
  expect(deployment.registryKeys('due/').filter((due) => due.endsWith(`/${id}`))).toEqual([]);
  deployment.group('_system').refuse = () => true;
  beginIsolate();
  await deployment.world.settle(write('last'));
  expect(deployment.holderOf('last')).toBe(id);
  const holders = acknowledged.map(([name]) => deployment.holderOf(name));
  expect(holders).toEqual(holders.toSorted((a, b) => Number(a === id) - Number(b === id)));
  expect(holders).not.toContain(null);
  expect(holders.length).toBeGreaterThan(1);
  const revisions = acknowledged.map(([, revision]) => revision);
  expect(revisions).toEqual([...new Set(revisions)].sort((a, b) => a - b));
  return count;
}

test('a crash at any step leaves exactly one group serving, and loses no acknowledged write', {
  tags: 'scaled',
  timeout: 3 * hour,
}, async () => {
  const count = await replaceWithCrashAt(0);
  expect(count).toBeGreaterThan(100);
  const random = new Random(testSeed);
  const points = Array.from({ length: count }, (_, at) => at + 1);
  const sampleSize = Math.min(count, numberFromEnvironment('CRASH_POINTS', scaled(30)));
  const draw = () => points.splice(random.integer(0, points.length - 1), 1);
  for (const point of Array.from({ length: sampleSize }, draw).flat())
    await replaceWithCrashAt(point).catch((cause) => {
      throw new Error(`crash point ${point} of ${count}`, { cause });
    });
});
