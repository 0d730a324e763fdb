// @module-tag long
/**
 * If the router crashes during a restore or a clone, the result is either a complete tenant or
 * nothing.
 */

import { beforeEach, expect, test } from 'vitest';
import type { RouterEnv } from '../../src/router/env.ts';
import { type AdminClient, ManualFleet } from '../sim/manual-fleet.ts';
import { crashStep, firstCrash } from '../support/crash-points.ts';
import { dyingAfter } from '../support/crashing-env.ts';
import { beginIsolate } from '../support/isolate.ts';
import { createRouter } from '../support/router.ts';

let fleet: ManualFleet;
const send: AdminClient = (...args) => fleet.client()(...args);
const app = createRouter();

/** The snapshot of a tenant with the key `a`. */
let file: Uint8Array<ArrayBuffer>;

beforeEach(async () => {
  resetFleet();
  await send('PUT', '/admin/tenants/saved');
  await send('PUT', '/t/saved/v1/kv/a', 1);
  const headers = { authorization: 'Bearer secret' };
  const snapshot = await fleet.run(
    app.request('/t/saved/v1/snapshot', { headers }, fleet.fake.env),
  );
  file = new Uint8Array(await fleet.run(snapshot.arrayBuffer()));
});

function resetFleet(): void {
  beginIsolate();
  fleet = new ManualFleet();
}

/** Runs jobs until none is left. */
async function repair(): Promise<void> {
  for (let round = 0; round < 4; round += 1) {
    beginIsolate();
    fleet.skip(3_600_000);
    await fleet.runJobs();
  }
}

const groups = () => fleet.createdGroups().filter((name) => name !== '_system');

const upload = (env: RouterEnv) => {
  const headers = { authorization: 'Bearer secret' };
  const init = { method: 'POST', headers, body: file };
  return app.request('/t/acme/v1/restore', init, env);
};
const restore = () => fleet.run(upload(fleet.fake.env));

test.each([
  ['a new name', null],
  ['the name of an empty tenant', { plan: 'gold' }],
])(
  '%s ends up fully restored or unchanged, wherever the router crashes',
  { tags: 'scaled' },
  async (_, labels) => {
    for (let calls = firstCrash; ; calls += crashStep) {
      resetFleet();
      if (labels) await send('PUT', '/admin/tenants/acme', { labels });
      const { env, isDead } = dyingAfter(calls, fleet.fake.env);
      const response = await fleet.run(Promise.race([upload(env), isDead]));
      await repair();
      const label = `after ${calls} calls`;
      const { json, status } = await send('GET', '/admin/tenants/acme');
      if (labels) expect([label, json]).toMatchObject([label, { state: 'active', labels }]);
      expect([label, groups()]).toEqual([label, status === 200 ? [json.id] : []]);
      if (status === 200) expect([label, fleet.voters(json.id)]).toEqual([label, [1, 2, 3]]);
      const read = await send('GET', '/t/acme/v1/kv/a');
      if (read.status === 404) expect([label, (await restore()).status]).toEqual([label, 201]);
      expect([label, (await send('GET', '/t/acme/v1/kv/a')).status]).toEqual([label, 200]);
      if (response !== null) {
        expect([response.status, calls > 5]).toEqual([201, true]);
        return;
      }
    }
  },
);

test('a clone is either completed or never started, wherever the router crashes', {
  tags: 'scaled',
}, async () => {
  for (let calls = firstCrash; ; calls += crashStep) {
    resetFleet();
    await send('PUT', '/admin/tenants/source');
    await send('PUT', '/t/source/v1/kv/a', 1);
    const { env, isDead } = dyingAfter(calls, fleet.fake.env);
    const init = {
      method: 'POST',
      headers: { authorization: 'Bearer secret' },
      body: '{"as":"acme"}',
    };
    const clone = app.request('/admin/tenants/source/clone', init, env);
    const response = await fleet.run(Promise.race([clone, isDead]));
    await repair();
    const { json, status } = await send('GET', '/admin/tenants/acme');
    const [label, exists] = [`after ${calls} calls`, status === 200];
    expect([label, groups()]).toEqual([label, exists ? ['source', 'acme'] : ['source']]);
    if (exists) {
      expect([label, json.state, fleet.voters('acme')]).toEqual([label, 'active', [1, 2, 3]]);
      expect((await send('GET', '/t/acme/v1/kv/a')).json).toBe(1);
    }
    if (response === null) continue;
    expect([response.status, calls > 5]).toEqual([201, true]);
    return;
  }
});

test('a tenant that is created during a restore serves afterwards', async () => {
  resetFleet();
  const pull = async (controller: ReadableStreamDefaultController) => {
    // No empty group is created while a restore is in progress.
    const put = { method: 'PUT', headers: { authorization: 'Bearer secret' } };
    const created = await app.request('/admin/tenants/acme?timeout=1', put, fleet.fake.env);
    expect(created.status).toBe(503);
    controller.enqueue(file);
    controller.close();
  };
  // The stream is pulled only when the router reads from it.
  const body = new ReadableStream({ pull }, { highWaterMark: 0 });
  const headers = { authorization: 'Bearer secret' };
  const init = { method: 'POST', headers, body, duplex: 'half' } as RequestInit;
  const response = await fleet.run(app.request('/t/acme/v1/restore', init, fleet.fake.env));
  expect(response.status).toBe(409);
  await repair();
  expect((await send('PUT', '/t/acme/v1/kv/b', 1)).status).toBe(201);
  expect((await send('GET', '/t/acme/v1/kv/b')).json).toBe(1);
});

test('a tenant that is in use or suspended is not replaced, and the response explains why', async () => {
  resetFleet();
  await send('PUT', '/admin/tenants/acme');
  await send('PATCH', '/admin/tenants/acme', { state: 'suspended' });
  const detail = async () => ((await (await restore()).json()) as { detail: string }).detail;
  expect(await detail()).toContain('acme is suspended');
  await send('PATCH', '/admin/tenants/acme', { state: 'active' });
  await send('PUT', '/t/acme/v1/kv/a', 1);
  expect(await detail()).toContain('keys');
});
