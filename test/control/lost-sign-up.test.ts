// @module-tag long
/** A recovery loses a customer without a trace. Its saved ID must not open the name's next tenant. */
import { describe, expect, test } from 'vitest';
import { type Deployment, minute } from '../sim/disaster.ts';
import { beginIsolate } from '../support/isolate.ts';
import { scenario } from './operator.ts';
import { after, captureLog, create, deployed, open, put, read } from './recovery.ts';

captureLog();
const acme = '/admin/tenants/acme';

async function recovered(vars = {}) {
  const lost = await deployed(['kept'], vars);
  await lost.backUp();
  await create(lost, 'acme', 'lost');
  const site = after(lost, vars);
  await site.restore();
  return site;
}

const signUps = {
  creation: (site: Deployment) => site.must('PUT', acme, {}),
  clone: (site: Deployment) => site.must('POST', '/admin/tenants/kept/clone', { as: 'acme' }),
  restore: (site: Deployment) =>
    site.must('POST', `${acme}/restore`, { backup: site.bucket.names('kept/')[0] }),
};

describe.each(['true', 'false'])('with OPEN_TENANTS=%s', (OPEN_TENANTS) => {
  test.each(Object.entries(signUps))('a %s gets a generated ID', async (_, signUp) => {
    const site = await recovered({ OPEN_TENANTS });
    await signUp(site);
    await site.world.pass(1_000);
    beginIsolate();
    await put(site, 'acme', 'next');
    const { id, origin } = await site.must('GET', acme);
    // Without `is_first`, the lost customer's certificates do not select the tenant either.
    expect([id, origin]).toEqual([expect.stringMatching(/^_/), undefined]);
    await site.call('POST', '/admin/erasures', { id: 'acme' });
    await site.world.pass(5 * minute);
    beginIsolate();
    expect(await read(site, 'acme')).toBe('next');
    expect((await site.must('GET', '/admin/tenants/kept')).id).toBe('kept');
  });
});

test("an implicit tenant's data stops a creation, and its adoption keeps its ID", async () => {
  const site = await recovered(open);
  await put(site, 'acme', 'implicit');
  const { status, json } = await site.call('PUT', acme, {});
  expect([status, json.detail]).toEqual([409, expect.stringContaining('already has data')]);
  expect((await site.must('PUT', acme, { adopt: true })).id).toBe('acme');
  expect(await read(site, 'acme')).toBe('implicit');
});

test('a write that races with the creation is never stranded in a second group', async () => {
  const site = await recovered(open);
  for (let delayMs = 0; delayMs < 200; delayMs += 10) {
    const name = `race${delayMs}`;
    const write = site.sleep(delayMs).then(() => site.request('PUT', `/t/${name}/v1/kv/a`, 'v'));
    await site.call('PUT', `/admin/tenants/${name}`, {});
    const isAcknowledged = (await site.world.settle(write))?.status === 201;
    const { status, json } = await site.call('GET', `/admin/tenants/${name}`);
    const hasSecondGroup = site.group(name).status(1).born;
    expect(status === 200 && json.id !== name && hasSecondGroup).toBe(false);
    if (isAcknowledged) expect(await read(site, name)).toBe('v');
  }
});

scenario('a registry that has lost its quorum generates IDs too', 3, async (run) => {
  expect((await run.ok('PUT', '/admin/tenants/before', {})).id).toBe('before');
  await run.fleet.sleep(minute);
  run.stop(2, 3);
  await run.recover('_system');
  await run.startAll();
  expect((await run.insist('PUT', acme, {})).json.id).toMatch(/^_/);
});
