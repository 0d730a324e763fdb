// @module-tag long
/** Tests the operator's actions before and after an incomplete restore. */
import { expect, test } from 'vitest';
import { type Deployment, hour, minute } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { after, captureLog, deployed, issue, open, put, read } from './recovery.ts';

captureLog();

/** Loses the deployment after its next backups, and restores it. */
async function restoredAgain(site: Deployment, vars = {}) {
  await site.world.pass(hour);
  const { deployment } = await site.must('GET', '/admin/backups/status');
  const next = after(site, vars);
  return { next, report: await next.restore({ deployment }) };
}

test.each(['', '?purge=1'])(
  'a `default` that was emptied (%s) is restored without --replace',
  async (query) => {
    const lost = await deployed(['default']);
    const { token } = await issue(lost, 'default');
    await lost.backUp();
    const next = after(lost);
    await put(next, 'default', 'early');
    await next.must('DELETE', `/admin/tenants/default${query}`);
    expect(await next.restore()).toMatchObject({ incomplete: false, counts: { restored: 1 } });
    expect(await read(next, 'default', token)).toBe('default');
  },
);

test('a write to an emptied tenant during its restore is kept', async () => {
  const lost = await deployed(['default']);
  await lost.backUp();
  const next = after(lost);
  await put(next, 'default', 'early');
  await next.must('DELETE', '/admin/tenants/default');
  lost.bucket.before = async (operation, key) => {
    if (operation === 'get' && key.startsWith('default/'))
      await next.request('PUT', '/v1/kv/a', 'late');
  };
  expect(await next.restore()).toMatchObject({ incomplete: true, counts: { skipped: 1 } });
  expect([await read(next, 'default'), next.registryKeys('deleted/')]).toEqual([
    'late',
    ['deleted/default'],
  ]);
});

test('a tenant that got its data in another way survives the next disaster', async () => {
  const lost = await deployed(['default', 'acme']);
  await lost.backUp();
  const next = after(lost);
  lost.bucket.before = (operation, key) => {
    if (operation === 'get' && key.startsWith('default/')) throw new Error('unavailable');
  };
  expect(await next.restore()).toMatchObject({ counts: { failed: 1 } });
  lost.bucket.before = () => {};
  expect((await next.call('DELETE', '/admin/tenants/default')).json.detail).toMatch('--dismiss');
  await next.must('POST', '/admin/tenants/default/restore', {
    backup: lost.bucket.names('default/')[0],
  });
  await put(next, 'default', 'later');
  const third = await restoredAgain(next);
  expect([third.report.incomplete, await read(third.next, 'default')]).toEqual([false, 'later']);
});

test.each(['default', 'acme'])(
  'undeleting %s does not bypass a holder without a record',
  async (name) => {
    const lost = await deployed([name], open);
    const { id } = await lost.must('POST', `/admin/tenants/${name}/replace`, {});
    await lost.must('DELETE', `/admin/tenants/${name}?purge=1&id=${name}`);
    await put(lost, name, 'deleted');
    await lost.backUp();
    await lost.must('DELETE', `/admin/tenants/${name}`);
    await lost.world.pass(hour);
    const next = after(lost, open);
    await put(next, name, 'early');
    await next.restore();
    const path = `/admin/tenants/${name}/undelete`;
    expect((await next.call('POST', path, { id })).status).toBe(409);
    await next.must('POST', path, { id, replace: true });
    beginIsolate();
    expect(await read(next, name)).toBe('deleted');
  },
);

test('a restored `default` that had been replaced twice serves without the registry', async () => {
  const lost = await deployed(['default']);
  await lost.backUp();
  for (const _ of [1, 2]) await lost.must('DELETE', '/admin/tenants/default');
  await put(lost, 'default', 'third');
  const { next, report } = await restoredAgain(lost);
  expect(report.incomplete).toBe(false);
  next.group('_system').drop = () => true;
  beginIsolate();
  expect(await read(next, 'default')).toBe('third');
});

test('a fallback is still reported after the tenant was emptied', async () => {
  const lost = await deployed(['acme']);
  await lost.backUp();
  await put(lost, 'acme', 'new');
  await lost.world.pass(hour);
  const newest = lost.bucket.names('acme/').at(-1) as string;
  lost.bucket.corrupt(newest);
  const next = after(lost);
  await next.restore();
  await next.must('POST', '/admin/tenants/acme/replace', {});
  lost.bucket.corrupt(newest);
  expect(await next.restore({ replace: true })).toMatchObject({
    incomplete: true,
    items: [{ detail: expect.stringContaining(`to try ${newest}`) }],
  });
  await next.must('POST', '/admin/tenants/acme/restore', { backup: newest });
  expect(await read(next, 'acme')).toBe('new');
});

test.each([1, 5])(
  'on a cluster, a `default` of size %d gets a member on every node',
  async (size) => {
    const lost = await deployed(['default']);
    await lost.must('PATCH', '/admin/tenants/default', { size });
    await lost.backUp();
    const nodes = [1, 2, 3].map((number) => ({
      number,
      name: `n${number}`,
      url: `http://n${number}`,
    }));
    const ring = nodes.map(({ number }) => ({ node: number, since: 1 }));
    const NODES = JSON.stringify({ version: 1, next: 4, ring, nodes });
    const next = after(lost, { NODES, NODE: '1', MEMBERS: '' });
    const { incomplete } = await next.restore();
    const { members } = await next.must('POST', '/v3/cluster/member/list', {});
    const tenant = await next.must('GET', '/admin/tenants/default');
    expect([incomplete, members.length, tenant.size]).toEqual([false, 3, 3]);
  },
);

test('an attempt that has timed out cannot change the result afterwards', async () => {
  const lost = await deployed(['default']);
  await lost.backUp();
  const next = after(lost);
  await put(next, 'default', 'early');
  const lastAttemptMs = next.world.now + 6 * minute;
  lost.bucket.before = async (operation, key) => {
    if (operation !== 'get' || !key.startsWith('default/')) return;
    if (next.world.now < lastAttemptMs) throw new Error('unavailable');
    const successor = next.group(next.registryKeys('deleted/')[0]?.slice('deleted/'.length) ?? '');
    // The successor stores the backup, and then responds only after the step has timed out.
    lost.bucket.before = () => {};
    const carry = successor.carry.bind(successor);
    let calls = 0;
    successor.carry = async (...call) => {
      // The first call sends the frames, and the next ones try to commit them.
      const isLost = call[0].from === 0 && [2, 3, 4].includes(++calls);
      const response = await carry(...call);
      return isLost ? new Promise(() => {}) : response;
    };
  };
  await next.restore({ replace: true });
  await next.world.pass(5 * minute);
  expect(await next.must('GET', '/admin/restore')).toMatchObject({
    incomplete: true,
    items: [{ result: 'failed', incomplete: true }],
  });
  expect(await read(next, 'default')).toBe('early');
});

test.each(['acme', 'implicit'])(
  "%s's last write is backed up although its leader crashed before it could report",
  async (name) => {
    const lost = await deployed(['acme'], { OPEN_TENANTS: 'true' });
    await put(lost, name, 'first');
    await lost.backUp();
    await lost.world.pass(5 * hour);
    await read(lost, name);
    lost.group('_system').refuse = () => true;
    await put(lost, name, 'last');
    lost.group(name).stopAll();
    await lost.world.pass(1_000);
    lost.group('_system').refuse = () => false;
    await lost.world.pass(2 * hour);
    const next = after(lost, { OPEN_TENANTS: 'true' });
    await next.restore();
    expect(await read(next, name)).toBe('last');
  },
);
