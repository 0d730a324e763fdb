/** The job runner, and the list of jobs. */
import { beforeEach, expect, test, vi } from 'vitest';
import { memberPaths } from '../../src/common/protocol/member.ts';
import { steadyMs } from '../../src/common/runtime/clock.ts';
import { dueKey, failureKey, parseJobKey } from '../../src/control/jobs/job.ts';
import { commit, readRow, readRows } from '../../src/control/registry.ts';
import { startDeadline } from '../../src/group/deadline.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { beginIsolate } from '../support/isolate.ts';

const minute = 60_000;
let fleet: ManualFleet;
const send: AdminClient = (...args) => fleet.client()(...args);
const context = () => ({ env: fleet.fake.env, deadline: startDeadline(null, steadyMs()) });
const put = (...rows: [string, string][]) =>
  fleet.run(commit(context(), { unchanged: [], put: rows, drop: [] }));
const jobs = async (query = '') => (await send('GET', `/admin/jobs${query}`)).json.items;
const runAfter = (ms: number) => {
  fleet.skip(ms);
  return fleet.runJobs();
};

beforeEach(() => {
  beginIsolate();
  fleet = new ManualFleet({ MEMBERS: '1' });
  vi.spyOn(console, 'error').mockImplementation(() => {});
});

/** Starts a purge that fails until the returned function is called. */
async function startFailingPurge(name: string): Promise<() => void> {
  await send('PUT', `/admin/tenants/${name}`);
  const { onOtherRequest: other } = fleet.fake;
  fleet.fake.onOtherRequest = (member, ...rest) =>
    member === `${name}/2` ? new Response(null, { status: 500 }) : other(member, ...rest);
  expect((await send('DELETE', `/admin/tenants/${name}?purge=1`)).status).toBe(202);
  return () => {
    fleet.fake.onOtherRequest = other;
  };
}

test.each([
  ['acme', 'tenant', 'acme'],
  ['_eu_0a1b', 'tenant', '_eu_0a1b'],
  ['*nodes', 'rebalance', ''],
  ['*backups', 'backups', ''],
  ['alert/acme', 'alert', 'acme'],
  ['used/acme', 'expiry', 'used/acme'],
  ['move/acme', 'move', 'acme'],
  ['resplit/acme', 'unknown', 'resplit/acme'],
])('the stored id %s is a job of the kind %s', (id, kind, subject) => {
  expect(parseJobKey(`due/1800000000000/${id}`)).toMatchObject({ id, kind, subject });
});

test('a failing job is listed with its error, backs off to an hour, and leaves nothing behind', {
  tags: 'long',
}, async () => {
  const repair = await startFailingPurge('acme');
  expect(await jobs()).toMatchObject([{ kind: 'tenant', subject: 'acme', state: 'pending' }]);
  expect(await jobs('?failing=1')).toEqual([]);
  const pauses: number[] = [];
  for (let pause = minute; pauses.length < 8; pauses.push(pause / minute)) {
    await runAfter(pause);
    const [job] = await jobs('?failing=1');
    expect(job).toMatchObject({ state: 'failing', failures: pauses.length + 1 });
    expect(job.error).toContain('member 2 of acme');
    pause = Date.parse(job.next_run_at) - Date.now();
  }
  expect(pauses).toEqual([1, 2, 4, 8, 16, 32, 60, 60]);
  repair();
  await runAfter(60 * minute);
  expect(await jobs()).toEqual([]);
  expect(await fleet.run(readRows(context(), 'failures/', 'failures0', 1))).toEqual([]);
});

test('the record names its rescheduled job, which version 0.1.0 would delete otherwise', async () => {
  await startFailingPurge('acme');
  await runAfter(minute);
  const record = JSON.parse((await fleet.run(readRow(context(), 'deleted/acme')))?.text ?? '');
  expect(await fleet.run(readRow(context(), record.due))).toMatchObject({ text: 'acme' });
});

test('a request that finishes the work removes the error', async () => {
  const repair = await startFailingPurge('acme');
  await runAfter(minute);
  repair();
  expect((await send('DELETE', '/admin/tenants/acme?purge=1&id=acme')).status).toBe(204);
  expect(await fleet.run(readRows(context(), 'failures/', 'failures0', 1))).toEqual([]);
});

test('jobs of a newer version are postponed with their state, and none overwrites another', async () => {
  await put(
    [dueKey(Date.now() - 2, 'resplit/acme'), 'a'],
    [dueKey(Date.now() - 1, 'resplit/acme'), 'b'],
  );
  await runAfter(0);
  const rows = await fleet.run(readRows(context(), 'due/', 'due0', 9));
  expect(rows.map(({ text }) => text).sort()).toEqual(['a', 'b']);
  expect(await jobs()).toMatchObject(Array(2).fill({ kind: 'unknown', state: 'failing' }));
});

test('a job that throws does not hold up the others', async () => {
  const now = Date.now();
  await put([dueKey(now - 2, 'alert/x'), 'not JSON'], ['used/y', ''], [dueKey(now, 'used/y'), '']);
  await runAfter(0);
  expect(await jobs()).toMatchObject([{ kind: 'alert', state: 'failing' }]);
  expect(await fleet.run(readRow(context(), 'used/y'))).toBeNull();
});

test('a job that no record names is dropped', async () => {
  await send('PUT', '/admin/tenants/acme');
  await put([dueKey(Date.now(), 'acme'), 'acme']);
  await runAfter(0);
  expect(await jobs()).toEqual([]);
});

test('an abandoned job stays listed for a week', async () => {
  await send('PUT', '/admin/tenants/acme');
  const record = JSON.parse((await fleet.run(readRow(context(), 'tenants/acme')))?.text ?? '');
  const due = dueKey(Date.now(), 'copy');
  const copy = { from: 'acme', revision: 999, stream: null };
  const clone = { ...record, name: 'copy', id: 'copy', state: 'creating', due, copy };
  await put(['tenants/copy', JSON.stringify(clone)], [due, 'copy']);
  for (let slot = 1; slot <= 5; slot += 1)
    await fleet.run(fleet.fake.onOtherRequest(`acme/${slot}`, memberPaths.wipe, new Uint8Array()));
  await runAfter(0);
  expect(await jobs('?failing=1')).toMatchObject([{ subject: 'copy', state: 'failed' }]);
  await runAfter(7 * 24 * 60 * minute);
  expect(await jobs()).toEqual([]);
});

test('a clone with a generated ID that starts over keeps its complete copy with OPEN_TENANTS', async () => {
  fleet = new ManualFleet({ MEMBERS: '1', OPEN_TENANTS: 'true' });
  for (const name of ['acme', 'copy']) await send('PUT', `/admin/tenants/${name}`);
  await send('DELETE', '/admin/tenants/copy?purge=1');
  const { id } = (await send('POST', '/admin/tenants/acme/clone', { as: 'copy' })).json;
  const record = JSON.parse((await fleet.run(readRow(context(), 'tenants/copy')))?.text ?? '');
  const due = dueKey(Date.now(), id);
  const copy = { from: 'acme', revision: 1, stream: null };
  await put(
    ['tenants/copy', JSON.stringify({ ...record, state: 'creating', due, copy })],
    [due, 'copy'],
  );
  await runAfter(0);
  expect((await send('GET', '/admin/tenants/copy')).json).toMatchObject({ id, state: 'active' });
});

test('the list is paginated, and omits errors whose job an older version has finished', async () => {
  const failure = JSON.stringify({ error: 'x', count: 1, sinceMs: 0 });
  const keys = ['a', 'b', 'c'].map((id, at) => dueKey(Date.now() + minute + at, id));
  await put(
    ...keys.map((key): [string, string] => [key, '']),
    [failureKey(keys[2] as string), failure],
    [failureKey(dueKey(Date.now(), 'gone')), failure],
  );
  const first = (await send('GET', '/admin/jobs?limit=2')).json;
  expect(first.items).toMatchObject([{ subject: 'a' }, { subject: 'b' }]);
  const second = (await send('GET', `/admin/jobs?limit=2&cursor=${first.next_cursor}`)).json;
  expect(second).toMatchObject({ items: [{ subject: 'c', state: 'failing' }], next_cursor: null });
});
